"""A rename loses nothing when it is interrupted or disturbed, and all that follows the documents sees the move."""

import asyncio
from contextlib import closing
from dataclasses import dataclass

import numpy as np
import pytest

import pynori
from pynori.client.http import HttpClient, RequestFailed
from pynori.errors import AlreadyExists, CollectionMismatch, DuplicateValue, InvalidArgument, SchemaViolation
from pynori.parts.collections.work import StageWork
from pynori.queries import by_query
from tests.documents.test_replication import pull, with_two
from tests.dumps.remote import Remote

TIMES = np.arange(3_000).astype("datetime64[s]")  # several segments


@dataclass
class Part:
    id: int


def fill(db):
    parts = db.collection("Parts")
    for number in range(4):
        db.put(f"p/{number}", {"number": number}, collection="Parts")
    parts.attachments("p/0").put("plan", b"drawing")
    parts.counters("p/0").increment("views", 3)
    parts.series("p/0", "price").append(TIMES, np.ones(len(TIMES)))
    return parts


def assert_moved(db):
    items = db.collection("Items")
    assert (len(db.collection("Parts")), len(items)) == (0, 4)
    with items.attachments("p/0").open("plan") as file:
        assert file.read() == b"drawing"
    assert items.counters("p/0").all() == {"views": 3}
    assert items.series("p/0", "price").get().values.sum() == len(TIMES)


def assert_batch_spares(db):
    """Check a batch of deletes that a rename overtakes. It has enough ids to reach several shards."""
    old = db.collection("Old")
    ids = [db.put(f"o/{number}", {}, collection=old.name).id for number in range(8)]
    with db.batch() as batch:
        for id in (*ids, "o/late"):
            db.collection("OLD").delete(id, batch=batch)
        old.rename("New")
        old.put({}, id="o/late")
    assert [result.deleted for result in batch.results] == [False] * 8 + [True]
    assert (len(old), len(db.collection("New"))) == (0, 8)


def before_step(monkeypatch, number, act):
    """Let a rename or a drop write one document at a time, and call a function between one read and its write."""
    write_rows = StageWork._write_rows
    steps = []

    async def disturbed(work, rows):
        steps.append(rows)
        if len(steps) == number:
            await asyncio.to_thread(act)
        await write_rows(work, rows)

    monkeypatch.setattr(pynori.limits, "BY_QUERY_BATCH", 1)
    monkeypatch.setattr(StageWork, "_write_rows", disturbed)


def fail():
    raise InvalidArgument("a document is refused")


def to_cents(part):
    part["price"] *= 100


def revert(server, db, id, change_vector):
    with HttpClient(server.url) as client:
        client.call("POST", f"/databases/{db.name}/revisions/revert/docs", {"IdToChangeVector": {id: change_vector}})


def test_a_rename_that_a_document_has_stopped_can_be_repeated(memory, monkeypatch):
    parts = fill(memory)
    before_step(monkeypatch, 2, fail)
    with pytest.raises(InvalidArgument, match="Each document is in"):
        parts.rename("Items")
    assert (len(parts), len(memory.collection("Items"))) == (3, 1)
    assert parts.rename("Items") == 3
    assert_moved(memory)


def test_writes_during_a_rename_are_kept(db, monkeypatch):
    def write():
        parts.update("p/2", number=20)
        parts.delete("p/3")
        parts.put({"number": 4})

    parts = fill(db)
    before_step(monkeypatch, 2, write)
    assert parts.rename("Items", full_ids=True) == 4
    assert_moved(db)
    assert sorted(item["number"] for item in db.collection("Items")) == [0, 1, 4, 20]


def test_an_ordinary_put_still_cannot_change_the_collection(memory):
    fill(memory).rename("Items")
    item = memory.get("p/0")
    with pytest.raises(CollectionMismatch):
        memory.put(item.id, item, collection="Parts", expected_change_vector=item.change_vector)
    with pytest.raises(CollectionMismatch):
        memory.put(item.id, {"@metadata": {"@former-collections": ["Items"]}}, collection="Parts")


def test_watches_and_indexes_of_extensions_follow(memory):
    def sums():
        return [sum(row["N"] for row in memory.query(f"from index 'Items{kind}' select N")) for kind in "CS"]

    parts = fill(memory)
    memory.put_index("ItemsC", "counters.Items.Select(c => new { N = c.Value })")
    memory.put_index("ItemsS", "timeSeries.Items.Select(s => new { N = s.Count })")
    assert sums() == [0, 0]
    changes = parts.watch(timeout=0)
    parts.rename("Items")
    assert [change.kind for change in changes] == ["delete"] * 4
    assert sums() == [3, len(TIMES)]
    for name, source in ("PartsC", "counters.Parts"), ("PartsS", "timeSeries.Parts"):
        memory.put_index(name, f"{source}.Select(row => new {{ N = 1 }})")
        assert list(memory.query(f"from index '{name}' select N")) == []


def test_an_incremental_backup_has_the_rename(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        parts = fill(db)
        db.backup(tmp_path / "backups")
        parts.rename("Items")
        db.backup(tmp_path / "backups", incremental=True)
    with pynori.restore(tmp_path / "backups", tmp_path / "restored") as restored:
        assert_moved(restored)


def test_settings_of_time_series_follow(db):
    db.backend.operations.configure("TimeSeries", {"NamedValues": {"Parts": {"price": ["euros"]}}})
    fill(db).rename("Items")
    assert db.backend.operations.configuration("TimeSeries")["NamedValues"]["Items"] == {"price": ["euros"]}


def test_revisions_stay_readable_after_the_document_is_replaced(memory):
    parts, items = memory.collection("Parts"), memory.collection("Items")
    parts.keep_revisions()
    id = parts.put({"number": 1})
    parts.rename("Items", full_ids=True)
    items.put({"number": 2}, id=id)
    assert [revision.value["number"] for revision in items.revisions(id)] == [2, 1, 1]
    assert memory.collection("Others").revisions(id) == []


@pytest.mark.parametrize("count", [10, 0])
def test_a_revert_to_before_the_rename_keeps_the_name_and_the_time_series(server, url, count):
    with pynori.open(url) as db:
        db.collection("Parts").keep_revisions()
        parts = fill(db)
        vectors = {id: parts.revisions(id)[0].change_vector for id in ("p/0", "p/1")}
        parts.keep_revisions(count)
        parts.rename("Things")
        db.put("p/0", {"number": 9}, collection="Things")
        db.collection("Things").rename("Items")
        db.delete("p/1")
        for id, vector in vectors.items():
            assert vector in [revision.change_vector for revision in db.collection("Items").revisions(id)]
            revert(server, db, id, vector)
        assert db.get("p/0") == {"number": 0}
        assert_moved(db)


def test_a_revert_keeps_the_time_series_after_the_revision_of_the_move_is_deleted(server, url):
    with pynori.open(url) as db, HttpClient(server.url) as client:
        db.collection("Parts").keep_revisions()
        parts = fill(db)
        vector = parts.revisions("p/0")[0].change_vector
        parts.rename("Items")
        items = db.collection("Items")
        items.put({"number": 9}, id="p/0")
        moved = items.revisions("p/0")[1].change_vector
        choice = {"DocumentIds": ["p/0"], "RevisionsChangeVectors": [moved]}
        client.call("DELETE", f"/databases/{db.name}/admin/revisions", choice)
        assert moved not in [revision.change_vector for revision in items.revisions("p/0")]
        revert(server, db, "p/0", vector)
        assert db.get("p/0") == {"number": 0}
        assert_moved(db)


def test_a_revert_restores_the_collection_that_a_cluster_wide_put_has_replaced(server, url):
    with pynori.open(url) as db, HttpClient(server.url) as client:
        parts = db.collection("Parts")
        parts.keep_revisions()
        id = parts.put({"number": 1})
        vector = parts.revisions(id)[0].change_vector
        put = {"Type": "PUT", "Id": id, "Document": {"@metadata": {"@collection": "Others"}}}
        unchecked = f"/databases/{db.name}/bulk_docs?disableAtomicDocumentWrites=true"
        client.call("POST", unchecked, {"TransactionMode": "ClusterWide", "Commands": [put]})
        assert db.get(id).collection == "Others"
        revert(server, db, id, vector)
        assert parts.get(id) == {"number": 1}


def test_a_rename_pushes_no_revision_out(memory):
    parts = memory.collection("Parts")
    parts.keep_revisions(2)
    id = parts.put({"number": 1})
    parts.update(id, number=2)
    history = parts.revisions(id)
    parts.rename("Things", full_ids=True)
    memory.collection("Things").rename("Items")
    assert memory.collection("Items").revisions(id) == history


def test_a_dump_of_the_new_name_has_the_earlier_revisions(server):
    with (
        closing(Remote(server.url)) as source,
        closing(Remote(server.url)) as target,
        pynori.open(f"{server.url}/{source.name}") as db,
    ):
        db.collection("Parts").keep_revisions()
        fill(db).rename("Items")
        db.delete("p/1")
        target.load(source.export(Collections=["Items"]), Collections=["Items"])
        for id in ("p/0", "p/1", "p/2"):
            history = target.get("revisions", id=id)["Results"]
            assert len(history) == len(db.collection("Items").revisions(id))
            assert history[-1]["@metadata"]["@collection"] == "Parts"
            assert "@collection-renamed-to" not in history[-1]["@metadata"]


def test_the_migrations_of_a_dropped_collection_do_not_count_for_its_successor(db):
    parts, items, others = map(db.collection, ("Parts", "Items", "Items/Old"))
    for collection in (parts, items, others):
        collection.put({"price": 2})
    items.migrate(to_cents)
    others.migrate(to_cents)
    items.drop()
    with pytest.raises(InvalidArgument, match="has run in 'Items'"):
        parts.rename("Items", full_ids=True)
    db.delete("@migrations/Items/to_cents")
    parts.rename("Items", full_ids=True)
    assert (items.migrate(to_cents), others.migrate(to_cents)) == (1, 0)


def test_a_migration_that_has_finished_under_another_name_does_not_run_again(memory, monkeypatch):
    monkeypatch.setattr(pynori.limits, "MIGRATION_STEP_DOCUMENTS", 1)
    parts, items = map(memory.collection, ("Parts", "Items"))
    _, id = parts.put_many([{"price": 1}, {}])
    with pytest.raises(KeyError):
        parts.migrate(to_cents)
    parts.rename("Items", full_ids=True)
    items.update(id, price=2)
    items.migrate(to_cents)
    items.rename("Parts")
    assert (parts.migrate(to_cents), parts.get(id)) == (0, {"price": 200})


def test_a_second_rename_merges_only_on_request_and_with_equal_migrations(db):
    parts, items = map(db.collection, ("Parts", "Items"))
    parts.put({"price": 1})
    parts.rename("Items", full_ids=True)
    parts.put({"price": 2})
    with pytest.raises(AlreadyExists):
        parts.rename("Items", full_ids=True)
    items.migrate(to_cents)
    with pytest.raises(InvalidArgument, match="to_cents"):
        parts.rename("Items", merge=True, full_ids=True)
    parts.migrate(to_cents)
    assert parts.rename("Items", merge=True, full_ids=True) == 1
    assert sorted(item["price"] for item in items) == [100, 200]


@pytest.mark.parametrize(("source", "target"), [("Parts", "Items"), ("Items", "Parts")])
def test_a_second_rename_does_not_take_a_half_of_one_that_has_failed(db, monkeypatch, source, target):
    parts = fill(db)
    before_step(monkeypatch, 2, fail)
    with pytest.raises(InvalidArgument, match="Each document is in"):
        parts.rename("Items")
    for name in ("Parts", "Items"):
        with pytest.raises(InvalidArgument, match="failed halfway"):
            db.collection(name).rename("Others", merge=True)
    db.collection(source).rename(target, merge=True)
    assert db.collection(target).rename("Others") == 4


def test_a_drop_ends_an_unfinished_rename(memory, monkeypatch):
    parts = fill(memory)
    before_step(monkeypatch, 2, fail)
    with pytest.raises(InvalidArgument):
        parts.rename("Items")
    parts.drop()
    parts.put({})
    with pytest.raises(AlreadyExists):
        parts.rename("Items")


@pytest.mark.parametrize("key", [7, "parts/tea", "12-A"])
def test_chosen_keys_are_refused_without_a_class_too(memory, key):
    parts = memory.collection("Parts")
    parts.put({}, id=key)
    with pytest.raises(InvalidArgument, match="full_ids"):
        parts.rename("Items")
    assert parts.rename("Items", full_ids=True) == 1


def test_a_key_that_is_written_during_a_rename_stops_it(db, monkeypatch):
    parts = fill(db)
    before_step(monkeypatch, 2, lambda: parts.put({}, id=7))
    for _ in range(2):
        with pytest.raises(InvalidArgument, match="full_ids=True"):
            parts.rename("Items")
        assert 7 in parts
    parts.rename("Items", full_ids=True)
    assert (len(parts), len(db.collection("Items"))) == (0, 5)


def test_the_rules_of_an_empty_collection_move(memory):
    memory.collection("Parts", unique=["sku"]).set_schema({"required": ["sku"]})
    parts, items = map(memory.collection, ("Parts", "Items"))
    assert parts.rename("Items") == 0
    assert (parts.schema(), items.schema()) == (None, {"required": ["sku"]})
    with pytest.raises(DuplicateValue):
        items.put_many([{"sku": 1}, {"sku": 1}])


def test_a_program_that_goes_on_writing_under_the_old_name_keeps_its_rule(url):
    with pynori.open(url) as running, pynori.open(url) as renaming:
        parts = running.collection("Parts", unique=["sku"])
        parts.put({"sku": 1})
        renaming.collection("Items", unique=["name"])
        renaming.collection("Parts").rename("Items", full_ids=True)
        parts.put_many([{"sku": 2, "name": "bolt"}, {"sku": 3, "name": "bolt"}])
        with pytest.raises(DuplicateValue):
            parts.put({"sku": 2})


def test_a_rename_that_could_do_harm_moves_nothing(memory):
    parts = fill(memory)
    parts.rename("Items")
    memory.collection("Items").rename("Parts")
    memory.collection("Items").put({})
    memory.collection("Short").keep_revisions(1)
    with pytest.raises(AlreadyExists):
        parts.rename("Items")
    for name in ("PARTS", " ", "@hilo", None, "Short", "Items|", "Items\n", "I" * 500):
        with pytest.raises(InvalidArgument):
            parts.rename(name)
    with pytest.raises(InvalidArgument, match="the keys in"):
        memory.collection(Part).rename("Others")
    with pytest.raises(InvalidArgument, match="transaction"):
        memory.transaction(lambda _: parts.drop())
    with pytest.raises(InvalidArgument):
        memory.collection("@all_docs").drop()
    assert len(parts) == 4


def test_asyncio_renames_and_drops(url):
    async def run():
        async with pynori.aopen(url) as db:
            await db.collection("Parts").put_many([{"a": 1, "b": 2}, {"a": 2, "b": 2}])
            assert await db.collection("Parts").rename("Items", full_ids=True) == 2
            items = db.collection("Items")
            P = items.fields
            assert await items.where(P.a < P.b).one() == {"a": 1, "b": 2}
            assert await items.where().distinct(P.b) == [2]
            assert await items.drop() == 2

    asyncio.run(run())


@pytest.mark.parametrize("update", ["", "update { this.number = 9 }", "update { del(id(this)) }"])
def test_a_write_by_query_spares_what_has_moved_since_the_query(url, monkeypatch, update):
    batches_of = by_query.batches_of

    async def overtaken(*arguments):
        async for ids in batches_of(*arguments):
            await asyncio.to_thread(parts.rename, "Items")
            await asyncio.to_thread(other.delete, "p/3")
            await asyncio.to_thread(db.put, "p/3", {"number": 3}, collection="Parts")
            yield ids

    with pynori.open(url) as db, pynori.open(url) as other:
        parts = fill(other)
        monkeypatch.setattr(by_query, "batches_of", overtaken)
        db.backend.operations.change_matching(b'{"Query": "from parts %b"}' % update.encode(), bool(update))
        assert sorted(item["number"] for item in db.collection("Items")) == [0, 1, 2]
        assert list(parts) == ([{"number": 9}] if "9" in update else [])


def test_a_batched_delete_does_not_starve_beside_writes(memory, monkeypatch):
    parts = fill(memory)
    write = memory.connected.write

    def overtaken(transaction):
        memory.put("p/1", {"number": 9}, collection="Parts")
        return write(transaction)

    with memory.batch() as batch:
        parts.delete("p/1", batch=batch)
        monkeypatch.setattr(memory.connected, "write", overtaken)
    assert memory.get("p/1") is None


def test_a_batch_that_corrects_a_guessed_collection_still_spares(memory):
    parts = fill(memory)
    with memory.batch() as batch:
        parts.delete("p/1", batch=batch)
        batch.put("p/2", {})
        parts.rename("Items")
    assert_moved(memory)


@pytest.mark.parametrize("names", [(b"Old", b"Old"), (b"Old", b"New"), (b"New", b"Old")])
def test_a_delete_by_query_deletes_a_conflict_unless_a_version_has_moved(names):
    async def body(here, there):
        for number, database in enumerate((here, there)):
            await database.put("p/1", b'{"n":%d,"@metadata":{"@collection":"%b"}}' % (number, names[number]))
        await pull(here, there)
        assert len(here.conflicts("p/1")) == 2
        await by_query.deletion(here, "Old")(["p/1"])
        assert len(here.conflicts("p/1")) == (2 if b"New" in names else 0)

    with_two(body)


@pytest.mark.parametrize(("mode", "is_prefix"), [("ClusterWide", False), ("SingleNode", True)])
def test_a_batch_that_could_not_spare_a_document_is_refused(server, url, mode, is_prefix):
    delete = {"Type": "DELETE", "Id": "p/1", "OnlyCollection": "Old", "IdPrefixed": is_prefix}
    with pynori.open(url) as db, HttpClient(server.url) as client:
        parts = fill(db)
        with pytest.raises(RequestFailed, match="OnlyCollection"):
            client.call("POST", f"/databases/{db.name}/bulk_docs", {"Commands": [delete], "TransactionMode": mode})
        assert len(parts) == 4


def test_no_duplicate_enters_either_name_during_a_rename(db, monkeypatch):
    def write_duplicates():
        for name, number in ("Items", 1), ("Parts", 3):
            with pytest.raises(DuplicateValue):
                db.collection(name).put({"number": number})
        with pytest.raises(SchemaViolation):
            db.collection("Items").put({})
        refused.append(True)

    refused = []
    fill(db)
    parts = db.collection("Parts", unique=["number"])
    parts.set_schema({"required": ["number"]})
    before_step(monkeypatch, 2, write_duplicates)
    assert (parts.rename("Items"), refused) == (4, [True])


def test_a_value_that_both_names_have_taken_stops_a_rename(memory, monkeypatch):
    fill(memory)
    parts, items = memory.collection("Parts", unique=["number"]), memory.collection("Items")
    before_step(monkeypatch, 2, lambda: items.put({"number": 3}, id="rival"))
    with pytest.raises(DuplicateValue):
        parts.rename("Items")
    assert sorted(memory.catalog()) == ["Items", "Parts"]
    with pytest.raises(DuplicateValue, match="cannot be merged"):
        parts.rename("Items")
    items.delete("rival")
    parts.rename("Items")
    assert_moved(memory)


@pytest.mark.parametrize("refusal", [DuplicateValue, SchemaViolation])
def test_a_rename_that_a_write_has_stopped_loses_nothing_and_says_how_to_go_on(db, monkeypatch, refusal):
    fill(db)
    parts, items = db.collection("Parts", unique=["number"]), db.collection("Items")
    items.set_schema({"required": ["number"]})
    written, value = (items, {"number": 3}) if refusal is DuplicateValue else (parts, {})
    before_step(monkeypatch, 2, lambda: written.put(value, id="rival"))
    with pytest.raises(refusal, match=r"Each document is in 'Parts' or in 'Items'.*call rename\(\) again"):
        parts.rename("Items", full_ids=True)
    assert sorted(row.get("number", 3) for row in [*parts, *items]) == [0, 1, 2, 3, 3]
    written.delete("rival")
    parts.rename("Items")
    assert_moved(db)
    assert sorted(db.catalog()) == ["Items", "Parts"]


def test_an_encrypted_database_renames_and_drops_without_a_plain_name_in_its_files(tmp_path):
    key = bytes(range(32))
    with pynori.open(tmp_path, key=key) as db:
        fill(db)
        db.collection("Logs").put({})
        assert db.collection("Parts", unique=["number"]).rename("Items") == 4
        assert db.collection("Logs").drop() == 1
    for content in (path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()):
        assert not any(name in content for name in (b"Parts", b"Items", b"drawing"))
    with pynori.open(tmp_path, key=key) as db:
        assert_moved(db)
        assert len(db.collection("Logs")) == 0
        with pytest.raises(DuplicateValue):
            db.collection("Items").put({"number": 0})


def test_documents_need_not_fit_the_schema_that_moves_with_them(db):
    parts = fill(db)
    parts.set_schema({"required": ["name"]})
    assert parts.rename("Items") == 4


def test_a_full_list_of_compressed_collections_refuses_a_rename_before_any_change(memory):
    parts = fill(memory)
    parts.keep_revisions(1)
    memory.set_compression(["Parts", *(f"c{number}" for number in range(255))])
    with pytest.raises(InvalidArgument, match="at most 256"):
        parts.rename("Items")
    assert list(memory.backend.operations.configuration("Revisions")["Collections"]) == ["Parts"]


def test_a_rename_that_has_moved_nothing_does_not_allow_a_merge(memory):
    parts, items = fill(memory), memory.collection("Items")
    items.set_schema({"required": ["name"]})
    with pytest.raises(SchemaViolation):
        parts.rename("Items")
    items.put({"name": "other"})
    with pytest.raises(AlreadyExists):
        parts.rename("Items")


def test_compression_follows_a_rename(db):
    db.set_compression(["parts"])
    fill(db).rename("Items")
    assert db.compression() == ["parts", "Items"]


def test_a_rename_discards_no_schema(memory):
    parts, items = fill(memory), memory.collection("Items")
    parts.set_schema({"required": ["number"]})
    items.set_schema({"type": "object"})
    with pytest.raises(InvalidArgument, match="another schema"):
        parts.rename("Items")
    assert (parts.schema(), len(items)) == ({"required": ["number"]}, 0)
    items.remove_schema()
    assert parts.rename("Items") == 4 and items.schema() == {"required": ["number"]}
