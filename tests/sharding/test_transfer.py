"""Bulk inserts, imports, exports and dumps of sharded databases."""

import http.client
import json
from contextlib import closing
from datetime import datetime

import pytest
import ravendb
from ravendb.json.metadata_as_dictionary import MetadataAsDictionary

from tests.compat.test_exports import GOLDEN, member_of
from tests.dumps import every_kind
from tests.dumps.remote import Remote, dump_of
from tests.sharding.databases import Db, Refused, put, stable
from tests.waiting import wait_until

MOST_TYPES = (
    "DatabaseRecord, Documents, Attachments, RevisionDocuments, Conflicts, Identities, CompareExchange, "
    "CounterGroups, TimeSeries"
)
COUNTED = ("Documents", "RevisionDocuments", "Conflicts", "Counters", "TimeSeries", "Identities", "CompareExchange")


def exported(db, **query):
    """Return the documents of an export in their order, and its other lines in an order of their own."""
    reply = db.send("GET", "/export", **query)
    assert reply.status == 200, reply.body
    lines = [json.loads(line) for line in reply.body.splitlines()]
    documents = [line for line in lines if "@extension" not in line]
    assert lines[: len(documents)] == documents
    others = {json.dumps(stable(line), sort_keys=True) for line in lines[len(documents) :]}
    return stable(documents), sorted(others)


def dump(db, **options):
    """Return a dump, and the counts of its operation."""
    id = db.ask("GET", "/operations/next-operation-id")["Id"]
    reply = db.send("POST", "/smuggler/export", {"OperateOnTypes": MOST_TYPES, **options}, operationId=id)
    assert reply.status == 200, reply.body
    result = db.finish({"OperationId": id})
    return reply.body, {kind: result[kind]["ReadCount"] for kind in COUNTED}


def load(db, file):
    assert db.ask("POST", "/smuggler/import", file)["LeftOut"] == []


def load_form(db, file, **options):
    parts = (("importOptions", json.dumps(options).encode()), ("file", file))
    form = b"".join(
        b'--edge\r\nContent-Disposition: form-data; name="%b"\r\n\r\n%b\r\n' % (name.encode(), body)
        for name, body in parts
    )
    headers = {"Content-Type": "multipart/form-data; boundary=edge"}
    assert db.send("POST", "/smuggler/import", form + b"--edge--\r\n", headers).json["LeftOut"] == []


@pytest.fixture(scope="module")
def filled(cluster):
    """An unsharded database and a sharded one that have imported the same dump of every kind, and that dump."""
    with closing(Remote(cluster.nodes[0].url, "A")) as origin:
        every_kind.fill(origin, 5)
        file, _ = dump(Db(origin.url, origin.name))
    with cluster.database() as plain, cluster.database(3) as sharded:
        load(plain, file)
        load(sharded, file)
        yield plain, sharded, file


def test_an_imported_dump_exports_the_lines_of_an_unsharded_database(cluster, filled):
    plain, sharded, _ = filled
    expected = exported(plain)
    kinds = {json.loads(line)["@extension"] for line in expected[1]}
    assert kinds >= {"Content", "Attachment", "Counter", "TimeSeries", "Revision", "Conflict"}
    for node in cluster.nodes:
        assert exported(sharded.through(node)) == expected
    assert exported(sharded, collection="people") == exported(plain, collection="people")
    assert all(shard["DocumentCount"] for shard in sharded.status()["Shards"])


def test_a_dump_of_shards_fits_an_unsharded_database(cluster, filled, plain):
    unsharded, sharded, _ = filled
    file, counts = dump(sharded.through(cluster.nodes[1]))
    assert counts == dump(unsharded)[1]
    load(plain, file)
    assert exported(plain) == exported(unsharded)
    assert plain.ask("GET", "/debug/identities") == unsharded.ask("GET", "/debug/identities")


def test_the_options_of_a_dump_reach_each_shard(filled, plain):
    unsharded, sharded, _ = filled
    options = {"Collections": ["Things"], "TransformScript": "if (this.size == 1) throw 'skip'; this.seen = true"}
    file, counts = dump(sharded, **options)
    assert counts == dump(unsharded, **options)[1]
    load(plain, file)
    assert [plain.load("things/0")["seen"], plain.load("things/1"), plain.load("people/1")] == [True, None, None]
    assert plain.load("Raven/Hilo/things")["Max"] == unsharded.load("Raven/Hilo/things")["Max"]


def test_deletions_in_a_dump_reach_each_shard(filled, pair):
    def tombstone(kind, *key):
        return {"Key": "\x1e".join(key), "Type": kind, "Collection": None, "LastModified": None}

    revision = filled[0].ask("GET", "/revisions", id="people/2")["Results"][-1]["@metadata"]["@change-vector"]
    twin = next(named for named in filled[0].load("things/1")["@metadata"]["@attachments"] if named["Name"] == "twin")
    tombstones = [
        *(tombstone("Document", f"things/{number}") for number in range(10, 20)),
        tombstone("Counter", "things/2", "Zähler1"),
        tombstone("Attachment", "things/1", "d", "twin", twin["Hash"], twin["ContentType"]),
        tombstone("Revision", revision),
    ]
    for database in pair:
        load(database, filled[2])
        load_form(database, json.dumps({"Tombstones": tombstones}).encode(), OperateOnTypes="Tombstones")
    assert exported(pair.sharded) == exported(pair.plain) != exported(filled[0])


def test_the_lines_of_an_export_are_imported_into_shards(filled, pair):
    lines = filled[1].send("GET", "/export").body.splitlines(keepends=True)
    documents = b"".join(line for line in lines if not line.startswith(b'{"@extension"'))
    for database in pair:
        assert database.ask("POST", "/import", documents, name="all.jsonl")["RejectedRows"] == []
        assert database.ask("POST", "/import/extensions", b"".join(lines)[len(documents) :]) == {"Refused": {}}
    assert exported(pair.sharded) == exported(pair.plain)


def test_a_table_is_imported_and_previewed_as_without_shards(pair):
    table = ("id,size\n" + "".join(f"rows/{number},{number}\n" for number in range(40))).encode()
    options = {"name": "rows.csv", "collection": "Rows", "id-field": "id"}
    for dry_run in ("false", "true", "false"):
        pair.same("POST", "/import", table, **options, **{"dry-run": dry_run})
    assert exported(pair.sharded) == exported(pair.plain)
    assert len(exported(pair.sharded)[0]) == 40


def test_a_preview_counts_a_document_in_conflict_as_replaced(pair):
    options = {"name": "rows.csv", "collection": "Things", "id-field": "id", "dry-run": "true"}
    for db in (pair.plain, pair.sharded):
        load(db, dump_of(Conflicts=every_kind.conflict("things/1", "one", "other")))
        assert db.ask("POST", "/import", b"id,n\nthings/1,1\n", **options)["RowsReplacing"] == 1


def test_sample_data_needs_all_shards_empty(pair):
    pair.sharded.store({(id := pair.sharded.id_in(2)): {}})
    with pytest.raises(Refused, match="already contains documents"):
        pair.sharded.ask("POST", "/studio/sample-data")
    pair.sharded.ask("DELETE", "/docs", id=id)
    pair.same("POST", "/studio/sample-data", operateOnTypes="Documents,Attachments")
    assert exported(pair.sharded) == exported(pair.plain)


def test_versions_come_from_each_shard(filled):
    ids = ["people/1", "things/5", "missing", "disputed", "THINGS/5", *(f"things/{number}" for number in range(9))]
    plain, sharded = (database.ask("POST", "/docs/versions", ids) for database in filled[:2])
    assert [version and version[0] for version in sharded] == [version and version[0] for version in plain]
    assert sharded[1][1] == filled[1].load("things/5")["@metadata"]["@change-vector"]


# ---------------------------------------------------------------- bulk inserts


class OpenInsert:
    """A bulk insert whose body is sent a few commands at a time."""

    def __init__(self, db: Db):
        self.db = db
        self.id = db.ask("GET", "/operations/next-operation-id")["Id"]
        self._separator = b"["
        self._connection = http.client.HTTPConnection(db.url.removeprefix("http://"), timeout=60)
        self._connection.putrequest("POST", f"/databases/{db.name}/bulk_insert?id={self.id}")
        self._connection.putheader("Transfer-Encoding", "chunked")
        self._connection.endheaders()

    def store(self, numbers):
        commands = [json.dumps(put(f"things/{number}", {"Number": number})).encode() for number in numbers]
        self._send(self._separator + b",".join(commands))
        self._separator = b","

    def state(self):
        return self.db.ask("GET", "/operations/state", id=self.id) or {}

    def wait_for(self, count):
        wait_until(lambda: self.db.load(f"things/{count - 1}"))

    def end(self):
        self._send(b"]")
        self._send(b"")
        return self._connection.getresponse().status

    def close(self):
        self._connection.close()

    def _send(self, data):
        self._connection.send(b"%x\r\n%b\r\n" % (len(data), data))


def test_the_official_client_inserts_documents_with_extensions(pair):
    class Thing:
        def __init__(self, number):
            self.number = number

    for database in pair:
        with closing(ravendb.DocumentStore(database.url, database.name)) as store:
            store.initialize()
            with store.bulk_insert() as insert:
                for number in range(30):
                    id = f"things/{number}"
                    insert.store_as(Thing(number), id, MetadataAsDictionary())  # all calls share the default one
                    insert.counters_for(id).increment("Likes", number + 1)
                    with insert.time_series_for(id, "Beats") as series:
                        series.append(datetime(2026, 1, 1), [number])
                    insert.attachments_for(id).store("photo", bytes([number]) * (600_000 if number < 4 else 9))
    assert exported(pair.sharded) == exported(pair.plain)
    assert len(exported(pair.sharded)[0]) == 30


def test_unchanged_documents_of_all_shards_are_skipped(db):
    before = db.store({f"things/{number}": {"Number": number} for number in range(200)})
    commands = [put(f"things/{number}", {"Number": max(number, 10)}) for number in range(200)]
    commands += [put("things/0", {"Number": 0})]  # as it is stored, but another write comes first
    assert db.send("POST", "/bulk_insert", commands, skipOverwriteIfUnchanged="true").status == 201
    after = db.ask("POST", "/docs/versions", [result["@id"] for result in before])
    is_changed = [old["@change-vector"] != new[1] for old, new in zip(before, after, strict=True)]
    assert is_changed == [True] * 10 + [False] * 190
    assert db.load("things/0")["Number"] == 0


def test_a_bulk_insert_goes_on_through_a_conversion_and_a_split(plain):
    with closing(OpenInsert(plain)) as insert:
        for step, action in enumerate(({"action": "divide", "shards": 2}, {"action": "split", "shard": 0})):
            insert.store(range(50 * step, 50 * step + 50))
            insert.wait_for(50 * step + 50)
            plain.reshard(**action)
        insert.store(range(100, 150))
        assert insert.end() == 201
    assert sorted(document["Number"] for document in exported(plain)[0]) == list(range(150))


def test_the_import_of_a_dump_goes_on_through_a_conversion(filled, plain):
    unsharded, _, file = filled
    connection = http.client.HTTPConnection(plain.url.removeprefix("http://"), timeout=60)
    id = plain.ask("GET", "/operations/next-operation-id")["Id"]

    def body():
        yield file[: len(file) // 2]
        wait_until(lambda: plain.ask("GET", "/operations/state", id=id))
        plain.reshard("divide", shards=3)
        yield file[len(file) // 2 :]

    with closing(connection):
        connection.request("POST", f"/databases/{plain.name}/smuggler/import?operationId={id}", body())
        assert json.load(connection.getresponse()).get("LeftOut") == []
    assert exported(plain) == exported(unsharded)


def test_a_waiting_bulk_insert_is_killed_through_a_node_without_shards(cluster):
    with cluster.database(2) as database, closing(OpenInsert(database.through(cluster.nodes[2]))) as insert:
        insert.store(range(20))
        insert.wait_for(20)
        database.ask("POST", "/operations/kill", id=insert.id)
        wait_until(lambda: insert.state()["Status"] == "Canceled")


def test_json_lines_carry_rules_into_and_out_of_shards(db):
    db.store({db.id_in(shard): {} for shard in range(3)})
    assert db.ask("POST", "/import", GOLDEN.read_bytes())["Stored"] == 2
    assert member_of(db.send("GET", "/export").body) == member_of(GOLDEN.read_bytes())
    for shard in range(3):
        with pytest.raises(Refused, match="must be unique"):
            db.store({db.id_in(shard, "others/"): {"email": "ada"}}, "Users")


def test_an_imported_rule_is_checked_against_all_shards(db):
    db.store({db.id_in(shard, "others/"): {"email": "eve"} for shard in (1, 2)}, "Users")
    with pytest.raises(Refused, match="may break its new unique rule"):
        db.ask("POST", "/import", GOLDEN.read_bytes())
    dump = dump_of(DatabaseRecord={"Catalog": member_of(GOLDEN.read_bytes())["Catalog"]})
    with pytest.raises(Refused, match="have the same value"):
        db.ask("POST", "/smuggler/import", dump)
    assert "Rules" not in db.ask("GET", "/catalog")["Collections"]["users"]
