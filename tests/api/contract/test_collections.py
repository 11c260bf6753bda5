"""Comparisons, `distinct`, `one`, hybrid search, `rename` and `drop` on every kind of database."""

from dataclasses import dataclass, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal

import pytest

import pynori
from pynori.errors import DocumentDoesNotExist, DuplicateValue, InvalidArgument, SchemaViolation, SeveralMatches
from tests.api.test_renaming import assert_batch_spares, before_step


@dataclass
class Note:
    text: str
    embedding: pynori.Vector[2]
    year: int = 2024


def test_comparisons_select_for_reads_and_writes(db):
    parts = db.collection("Parts")
    parts.put_many([{"have": 1, "need": 5, "tags": ["b", "a"]}, {"have": 7, "need": 5, "tags": ["a"]}, {"need": 2}])
    P = parts.fields
    assert parts.where(P.have < P.need).one()["have"] == 1
    assert parts.where().distinct(P.tags) == [None, "a", "b"]
    assert parts.where(P.need == 5, P.have != P.need).distinct(pynori.Length(P.tags)) == [1, 2]
    assert parts.where().order_by(P.need).limit(1).one()["need"] == 2
    with pytest.raises(SeveralMatches):
        parts.where(P.have * 2 > 1).one()
    assert db.transaction(lambda session: session.where("Parts", P.need - P.have > 0).update(have=P.need)) == 1
    with pytest.raises(DocumentDoesNotExist):
        parts.where(P.have < P.need).one()
    assert parts.where(P.have >= P.need).delete() == 2
    assert list(parts) == [{"need": 2}]


def test_a_search_fuses_the_ranks_of_stems_and_vectors(db):
    notes = db.collection(Note)
    near, both, far = notes.put_many(
        [Note("Wohnung", [1, 0]), Note("alte Häuser", [1, 1]), Note("ein Haus am See", [0, 1], 2020)]
    )
    P = notes.fields

    def scores(**keywords):
        return [(match.id, match.score) for match in notes.search("altes Haus?", field=P.text, **keywords)]

    fused = [(both, 0.5 / 62 + 0.5 / 61), (far, 0.5 / 63 + 0.5 / 62), (near, 0.5 / 61)]
    assert scores(language="German", vector=[1, 0]) == fused
    assert scores(language="german", vector_weight=0, where=P.year < 2024) == [(far, 1 / 61)]
    assert scores(vector_weight=0) == [(far, 1 / 61)]
    assert notes.drop() == 3
    assert not db.indexes()


def test_a_renamed_collection_keeps_everything_and_its_rules_survive_a_drop(db):
    def double(part):
        part["sku"] *= 2

    parts = db.collection("Parts", unique=["sku"])
    parts.keep_revisions()
    ids = parts.put_many({"sku": 2 * number + 1, "price": Decimal("1234567890123456.70")} for number in range(7))
    parts.migrate(double)
    parts.set_schema({"required": ["sku"]})
    for id in ids:
        parts.attachments(id).put("plan", id.encode())
        parts.counters(id).increment("views", 3)
        parts.series(id, "price").append([datetime(2024, 1, 1, tzinfo=UTC)], [2.5])
    history = parts.revisions(ids[0])
    assert parts.count("sku > 0") == 7

    parts = db.collection("Parts")
    assert [parts.rename("Items", full_ids=True), parts.rename("Items", full_ids=True)] == [7, 0]
    items = db.collection("Items")
    assert (len(parts), parts.count("sku > 0"), parts.schema(), items.migrate(double)) == (0, 0, None, 0)
    assert items.revisions(ids[0]) == history
    for id in ids:
        assert b"1234567890123456.70" in db.get_json(id)
        with items.attachments(id).open("plan") as file:
            assert file.read() == id.encode()
        assert items.counters(id).increment("views") == 4
        assert items.series(id, "price").get().values.sum() == 2.5
    with pytest.raises(DuplicateValue):
        items.put({"sku": 2})
    with pytest.raises(SchemaViolation):
        items.put({})
    parts.put_many([{"sku": 2}, {"sku": 4}, {}])
    with pytest.raises(DuplicateValue):
        parts.put({"sku": 2})

    assert [items.drop(), items.drop(), len(parts)] == [7, 0, 3]
    assert items.revisions(ids[0], skip=2) == history
    with pytest.raises(DuplicateValue):
        items.put_many([{"sku": 2}, {"sku": 2}])
    with pytest.raises(SchemaViolation):
        items.put({})
    assert items.counters(items.put({"sku": 2}, id=ids[0])).all() == {}


def test_a_batched_delete_follows_changes_but_not_a_move(db):
    old = db.collection("Old")
    changed, replaced, moved = old.put_many({"n": n} for n in range(3))
    with db.batch() as batch:
        old.put({"n": 7}, id=replaced, batch=batch)
        for id in (changed, changed, replaced, "late/1", "never/1"):
            old.delete(id, batch=batch)
        old.update(changed, n=8)
        old.put({"n": 9}, id="late/1")
    assert [result.deleted for result in batch.results[1:]] == [True, False, True, True, False]
    with db.batch() as batch:
        old.delete(moved, batch=batch)
        old.rename("New", full_ids=True)
    assert not batch.results[0].deleted
    assert list(db.collection("New")) == [{"n": 2}]


def test_a_batch_deletes_only_what_has_stayed(db):
    assert_batch_spares(db)


def test_a_spared_document_keeps_its_unique_value(db):
    old = db.collection("Old", unique=["n"])
    batch = db.batch()
    old.delete(old.put({"n": 1}), batch=batch)
    old.rename("New", full_ids=True)
    db.collection("New").put({"n": 1}, batch=batch)
    with pytest.raises(DuplicateValue):
        batch.commit()


def test_a_drop_spares_what_is_written_after_its_beginning(db, monkeypatch):
    def write():
        old.put({"n": 9}, id=ids[0])
        old.put_many({"n": 9} for _ in range(3))

    old = db.collection("Old")
    ids = old.put_many({} for _ in range(4))
    before_step(monkeypatch, 1, write)
    assert old.drop() == 3
    assert list(old) == [{"n": 9}] * 4
    assert "@migrations" not in db.collections()


@pytest.mark.parametrize("ruled", ["Old", "New"])
def test_a_merge_stores_no_duplicate(db, ruled):
    old, new = (db.collection(name, unique=["n"] if name == ruled else []) for name in ("Old", "New"))
    old.put_many([{"n": 1}, {"n": 2}])
    rival = new.put({"n": 2})
    with pytest.raises(DuplicateValue, match="cannot be merged"):
        old.rename("New", merge=True, full_ids=True)
    new.update(rival, n=3)
    assert old.rename("New", merge=True, full_ids=True) == 2
    with pytest.raises(DuplicateValue):
        new.put({"n": 1})


@pytest.mark.parametrize("is_among_old", [False, True])
def test_a_merge_finds_a_duplicate_wherever_its_documents_are(db, is_among_old):
    old, new = db.collection("Old"), db.collection("New", unique=["n"])
    old.put({"n": 1}, id="things/first")
    new.put({"n": 2})
    for number in range(4):  # so that some pair is on two shards
        rival = (old if is_among_old else new).put({"n": 1}, id=f"things/{number}")
        with pytest.raises(DuplicateValue):
            old.rename("New", merge=True, full_ids=True)
        assert (len(old), len(new)) == ((2, 1) if is_among_old else (1, 2))
        db.delete(rival)


def test_a_merge_does_not_bring_a_rule_over_duplicates_in_the_target(db):
    old, new = db.collection("Old", unique=["n"]), db.collection("New")
    old.put({"n": 1})
    new.put({"n": 2})
    for number in range(4):  # so that some pair is on two shards
        rival = new.put({"n": 2}, id=number)
        with pytest.raises(DuplicateValue):
            old.rename("New", merge=True, full_ids=True)
        assert "New" not in db.catalog()
        db.delete(rival)


@pytest.mark.parametrize("name", ["İLLER", "ΟΔΟΣ"])
def test_a_rename_knows_the_numbers_of_a_name_with_two_lower_cases(db, name):
    id = db.collection(name).put({})
    assert db.collection(name).rename("Places", full_ids=True) == 1
    assert db.collection("Places").put({}).partition("/")[2] != id.partition("/")[2]


def test_a_rule_binds_the_collection_that_takes_the_place_of_a_renamed_one(db):
    goods = db.collection("Goods", unique=["sku"])
    goods.put({"sku": "a"})
    db.collection("Fresh").put({"sku": "b"})
    goods.rename("Former", full_ids=True)
    db.collection("Fresh").rename("Goods", full_ids=True)
    with pytest.raises(DuplicateValue):
        goods.put({"sku": "b"})


def test_a_finished_migration_does_not_run_again_on_a_copy_that_is_renamed_into_place(db):
    def to_cents(tariff):
        tariff["price"] *= 100

    live, staging = db.collection("Tariffs"), db.collection("Staging")
    live.put({"price": 2})
    live.migrate(to_cents, name="cents")
    staging.put({"price": 200})
    live.drop()
    with pytest.raises(InvalidArgument, match=r"db\.put\('@migrations/Staging/cents'"):
        staging.rename("Tariffs", full_ids=True)
    db.put("@migrations/Staging/cents", db.get("@migrations/Tariffs/cents"))
    staging.rename("Tariffs", full_ids=True)
    assert (live.migrate(to_cents, name="cents"), list(live)) == (0, [{"price": 200}])


def test_a_move_obeys_the_unique_fields_of_its_new_collection(db):
    old = db.collection("Old")
    old.put_many([{"n": 1}, {"n": 1}])
    new = db.collection("New", unique=["n"])
    with pytest.raises(DuplicateValue):
        old.rename("New", full_ids=True)
    assert (len(old), len(new)) == (2, 0)
    assert list(db.catalog()) == ["New"]


@pytest.mark.parametrize("connect", ["strong shards"], indirect=True)
def test_shards_with_several_copies_rename_and_drop(db):
    db.collection("Old").put_many({} for _ in range(8))
    assert [
        db.collection("Old").rename("New", full_ids=True),
        db.collection("New").drop(),
        len(db.collection("New")),
    ] == [8, 8, 0]


@pytest.mark.parametrize("connect", ["multi-master"], indirect=True)
def test_a_multi_master_database_drops_but_does_not_rename(db):
    old = db.collection("Old")
    old.put_many({} for _ in range(3))
    with pytest.raises(InvalidArgument, match=r"multi-master.*strong"):
        old.rename("New", full_ids=True)
    assert (old.drop(), len(old)) == (3, 0)


def test_a_subclass_neither_drops_nor_renames_the_documents_of_other_classes(db):
    animal = make_dataclass("Animal", [("name", str)])
    dog = make_dataclass("Dog", [("tricks", int)], bases=(animal,))
    animals = db.collection(animal, subclasses=[dog])
    animals.put_many([animal("Tom"), dog("Rex", 2)])
    dogs = db.collection(dog, "Animals")
    for call in (dogs.drop, lambda: dogs.rename("Pets", full_ids=True)):
        with pytest.raises(InvalidArgument, match="other classes"):
            call()
    assert animals.drop() == 2


def test_the_length_of_a_collection_is_read_without_those_of_the_others(db: pynori.Database) -> None:
    db.collection("Others").put({})
    db.collection("ΟΔΟΣ & Straße").put_many([{}, {}])
    assert len(db.collection("ΟΔΟΣ & STRAßE")) == 2
    assert len(db.collection("Missing")) == 0
    assert db.backend.whole_counts("others") == {"others": 1}
