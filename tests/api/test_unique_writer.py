"""The writer enforces unique rules for every client, and agrees with a model of them."""

import asyncio
import json
import random
import subprocess
import sys
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest
from pynori_core.documents import Batch
from pynori_core.tools import backup_records, check

import pynori
from pynori.api.collection import collection_of
from pynori.client.http import HttpClient, RequestFailed
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.unique_rules import FieldReading, FieldType, UniqueRule, encode_rules, value_under
from pynori.embed.configuration import read_configuration, save_configuration
from pynori.embed.store import open_store
from pynori.errors import DuplicateValue, InvalidArgument
from pynori.runtime.time.clock import SystemClock
from pynori.server.parts.unique_rules import DatabaseUniqueRules
from tests.api.rules import force_rule, record_with, with_forced_rules
from tests.waiting import wait_until

USERS = {"@metadata": {"@collection": "Users"}}
TAKEN = {"email": "ada", **USERS}
PUT = {"Type": "PUT", "Id": "users/3", "Document": TAKEN}
SIMPLE_SCRIPT = {"Script": "this.email = 'ada'"}
REPLACEMENT = {"Operations": [{"op": "replace", "path": "/email", "value": "ada"}]}
REQUESTS = {
    "put": ("PUT", "/docs?id=users/3", TAKEN),
    "put with a new id": ("PUT", "/docs?id=users/", TAKEN),
    "batch": ("POST", "/bulk_docs", {"Commands": [{**PUT, "Id": "users/4", "Document": USERS}, PUT]}),
    "identity": ("POST", "/bulk_docs", {"Commands": [{**PUT, "Id": "people|"}]}),
    "cluster-wide": ("POST", "/bulk_docs", {"Commands": [PUT], "TransactionMode": "ClusterWide"}),
    "cluster-wide without guards": (
        "POST",
        "/bulk_docs?disableAtomicDocumentWrites=true",
        {"Commands": [PUT], "TransactionMode": "ClusterWide"},
    ),
    "native patch": ("POST", "/bulk_docs", {"Commands": [{"Type": "PATCH", "Id": "users/2", "Patch": SIMPLE_SCRIPT}]}),
    "script": ("PATCH", "/docs?id=users/2", {"Patch": {"Script": f"put('users/3', {json.dumps(TAKEN)})"}}),
    "JSON patch": ("PATCH", "/json-patch?id=users/2", REPLACEMENT),
    "bulk insert": ("POST", "/bulk_insert?id=1", [PUT]),
}
SCALARS = """
    1 1.0 10e-1 0.1e1 -1 0 -0 0.0 0e9 100 1e2 1E+2 0.10 1e-1 12345678901234567890123 1.2345678901234567890123e22
    12345678901234567890124 9007199254740993 9007199254740992.0 true false null "1" "true" "" "a" "A" "\\u0061" "ä" "Ä"
    "İ" "i" "2026-03-01" "2026-03-01T00:00:00" "2026-03-01T00:00:00Z" "2026-03-01T02:00+02:00" "2026-02-30T00:00:00Z"
    "2026-02-28T19:00:00.000-0500" "2026-03-01T00:00:00.0000001Z" "2026-03-01T00:00:00.000001Z"
""".split()  # noqa: SIM905


def send(server, db, method, path, body):
    with HttpClient(server.url) as client:
        return client.call(method, f"/databases/{db.name}{path}", body)


def entries(db):
    with closing(db.backend.snapshot()) as snapshot:
        return [key for key, _ in backup_records(snapshot, False, b"unique/", 10**6) if key.startswith(b"unique/")]


@pytest.mark.parametrize("sent", REQUESTS.values(), ids=REQUESTS)
def test_a_rule_binds_every_request(server, url, sent):
    with pynori.open(url) as db:
        users = db.collection("Users", unique=["email"])
        users.put({"email": "ada"}, id=1)
        users.put({"email": "bob"}, id=2)
        with pytest.raises(RequestFailed, match=r"document 'users/1' already has \(rule 'Unique/Users/email'") as error:
            send(server, db, *sent)
        assert error.value.status == 409
        assert [user["email"] for user in users] == ["ada", "bob"]
        users.delete(1)
        send(server, db, sent[0], sent[1].replace("insert?id=1", "insert?id=2"), sent[2])
        assert users.count("email = 'ada'") == 1


def test_cluster_wide_and_ordinary_writes_never_share_a_value(server, url):
    with pynori.open(url) as db:
        users = db.collection("Users", unique=["email"])

        def take(number):
            user = {"email": number // 3, **USERS}
            batch = {"Commands": [{**PUT, "Id": f"users/{number}", "Document": user}], "TransactionMode": "ClusterWide"}
            with suppress(DuplicateValue, RequestFailed):
                if number % 3 == 0:
                    send(server, db, "POST", "/bulk_docs", batch)
                else:
                    db.put(f"users/{number}", user)

        with ThreadPoolExecutor(6) as pool:
            list(pool.map(take, range(150)))
        assert sorted(user["email"] for user in users) == list(range(50))


def test_a_unique_put_is_one_request(url, requests_of):
    with pynori.open(url) as db:
        users = db.collection("Users", unique=["email"])
        users.put({"email": "ada"})
        sent = requests_of(db)
        users.put({"email": "bob"})
        assert sent == ["bulk_docs"]


def test_health_reports_earlier_duplicates_until_they_are_gone(server, url):
    with pynori.open(url) as db, HttpClient(server.url) as client:
        first, second = db.collection("Users").put_many([{"email": "ada"}] * 2)
        users = with_forced_rules(db, "Users", unique=["email"])
        wait_until(lambda: f"'{first}' and '{second}'" in json.dumps(client.get_json("/health")))
        send(server, db, "PUT", f"/docs?id={first}", {**TAKEN, "visits": 1})
        users.delete(second)
        wait_until(lambda: "duplicates" not in json.dumps(client.get_json("/health")))


VALUE_COUNTS = {
    "any": 30,
    "string": 30,
    "integer": 26,
    "float": 24,
    "decimal": 26,
    "date": 24,
    "datetime": 25,
    "uuid": 30,
    "time": 30,
    "duration": 30,
    "base64": 30,
}


@pytest.mark.parametrize(
    ("options", "value_count"),
    [({}, 30), ({"ignores_case": True}, 25), ({"time_paths": frozenset({("v",)})}, 27)]
    + [({"readings": (FieldReading(field_type),)}, VALUE_COUNTS[field_type]) for field_type in FieldType],
)
def test_equal_values_meet_in_the_index(memory, options, value_count):
    rule = UniqueRule("Rows", (("v",),), **options)
    force_rule(memory, rule)
    owners = {}
    for number, scalar in enumerate(SCALARS):
        id = f"rows/{number}"
        body = f'{{"v":{scalar},"@metadata":{{"@collection":"Rows"}}}}'.encode()
        try:
            owner = memory.put(id, body).id
        except DuplicateValue as error:
            owner = error.document_id
        assert owner == owners.setdefault(value_under(rule, body) or id, id), scalar
    assert len(owners) == value_count


@pytest.mark.parametrize("options", [{}, {"ignores_case": True}, {"time_paths": frozenset({("v",)})}])
@pytest.mark.parametrize("paths", [(("v",),), (("box", "v"), ("v",))])
def test_duplicates_are_the_documents_with_equal_values(memory, options, paths):
    rule = UniqueRule("Rows", paths, **options)
    groups = {}
    for number, scalar in enumerate([*SCALARS, "[]", "{}"] * 2):
        body = f'{{"v":{scalar},"box":{{"v":1}},"@metadata":{{"@collection":"Rows"}}}}'.encode()
        groups.setdefault(value_under(rule, body), []).append(memory.put(f"rows/{number:03}", body).id)
    del groups[None]
    force_rule(memory, rule)
    assert [group.ids for group in memory.collection("Rows").duplicates()] == sorted(groups.values())


@pytest.mark.parametrize("seed", range(3))
def test_random_batches_are_refused_exactly_if_they_leave_a_duplicate(tmp_path, seed):
    rand = random.Random(seed)
    stored = {}
    for _ in range(3):
        with pynori.open(tmp_path / "db") as db:
            rows = db.collection("Rows", unique=[("a", "b")])
            for _ in range(150):
                after = dict(stored)
                batch = db.batch()
                for _ in range(rand.randint(1, 4)):
                    id = f"rows/{rand.randrange(12)}"
                    if rand.random() < 0.2:
                        after.pop(id, None)
                        batch.delete(id)
                    else:
                        after[id] = {"a": rand.choice(["", "x", "xx", None]), "b": rand.choice(["", "x", "xx"])}
                        rows.put(after[id], id=id, batch=batch)
                values = [tuple(row.values()) for row in after.values() if row["a"] is not None]
                if len(values) == len(set(values)):
                    batch.commit()
                    stored = after
                    assert len(entries(db)) <= len(values) + 1  # with the position of the rule
                else:
                    with pytest.raises(DuplicateValue):
                        batch.commit()
                assert {row.id: dict(row) for row in rows} == stored
    assert check(tmp_path / "db") == []


def test_a_rule_is_built_and_dropped_in_several_steps(memory):
    for start in range(0, 270_000, 90_000):
        batch = Batch()
        for number in range(start, start + 90_000):
            batch.put(f"r/{number}", b'{"n":%d,"@metadata":{"@collection":"Rows"}}' % number)
        memory.backend.execute(batch)
    rows = memory.collection("Rows", unique=["n"])
    for number in (0, 262_142, 262_143, 262_144, 269_999):
        with pytest.raises(DuplicateValue, match=f"'r/{number}'"):
            rows.put({"n": number})
    memory.delete_index("Unique/Rows/n")
    assert entries(memory) == []


def test_a_list_is_refused_unless_it_was_there_before_the_rule(db):
    old = db.collection("Rows").put({"login": [{"name": "a"}]})
    rows = db.collection("Rows", unique=["login.name"])
    assert rows.update(old, n=1)["n"] == 1
    for login in ([{"name": "b"}], {"name": ["b"]}, {"name": {}}):
        with pytest.raises(InvalidArgument, match=r"'login\.name' must hold a string or a number"):
            rows.put({"login": login})


def test_a_patch_by_query_stops_at_a_duplicate(db):
    users = db.collection("Users", unique=["email"])
    users.put_many({"email": number} for number in range(3))
    with pytest.raises(pynori.errors.PynoriError, match="email must be unique"):
        db.backend.operations.change_matching(b'{"Query":"from Users update { this.email = 7 }"}', True)
    assert users.duplicates() == []


def test_a_rule_that_cannot_be_built_stops_only_its_own_new_values(tmp_path):
    with pynori.open(tmp_path) as db:
        db.collection("Users").put_many({"email": f"user-{number}-", "text": "x" * 500} for number in range(500))
        db.collection("Items").put_many({"sku": number} for number in range(500))
    data = tmp_path / "data.pynori"
    data.write_bytes(data.read_bytes().replace(b"user-250-", b"USER-250-"))
    rules = [UniqueRule("Users", (("email",),)), UniqueRule("Items", (("sku",),))]
    save_configuration(tmp_path, record_with(*rules), None)
    with pynori.open(tmp_path) as db:
        with pytest.raises(pynori.errors.Unavailable, match=r"'Unique/Users/email' takes no new values.*page"):
            db.put("users/new", {"email": "new"})
        with pytest.raises(DuplicateValue):
            db.put("items/new", {"sku": 7})
        db.put("items/new", {"sku": -1})
        db.update("users/1-A", text="")
        assert db.delete("users/2-A").deleted
    data.write_bytes(data.read_bytes().replace(b"USER-250-", b"user-250-"))
    with pynori.open(tmp_path) as db, pytest.raises(DuplicateValue):
        db.put("users/new", {"email": "user-400-"})


def test_an_import_into_a_folder_obeys_its_schema_and_a_rule_that_no_writer_has_stored(tmp_path):
    folder = tmp_path / "db"
    with pynori.open(folder) as db:
        db.collection("Users").set_schema({"properties": {"email": {"maxLength": 3}}})
        db.collection("Users").put({"email": "ada"})
    rule = UniqueRule("Users", (("email",),))
    save_configuration(folder, read_configuration(folder, None) | record_with(rule), None)
    (tmp_path / "users.csv").write_text("email,n\nbob,1\nada,2\nbob,3\nlonger,4\n", encoding="utf-8")
    arguments = ["import", tmp_path / "users.csv", "--folder", folder, "--collection", "Users"]
    ended = subprocess.run([sys.executable, "-m", "pynori", *arguments], capture_output=True, text=True, check=False)
    assert "3 rows rejected" in ended.stdout + ended.stderr
    with pynori.open(folder) as db:
        assert [user["email"] for user in db.collection("Users")] == ["ada", "bob"]


def test_a_failed_declaration_stops_only_the_writes_of_its_collection(db):
    db.put("items/1", {"sku": 1})
    db.put("items/2", {"sku": 1})
    items = collection_of(db.connected, "Items", unique=["sku"])  # As with asyncio, the next write declares it.
    users = db.collection("Users", unique=["email"])
    id = users.put({"email": "ada"})
    assert users.upsert({"email": "ada"}, on="email") == id
    db.update(id, n=1)
    assert users.increment(id, n=1)["n"] == 2
    for write in (
        lambda: items.put({"sku": 1}),
        lambda: items.put_many([{"sku": 1}]),
        lambda: items.increment(1, sku=1),
        lambda: items.upsert({"sku": 1}, on="sku"),
        lambda: db.update("items/1", sku=2),
    ):
        with pytest.raises(InvalidArgument, match="cannot be declared"):
            write()
    assert items.duplicates() == [("Unique/Items/sku", ["items/1", "items/2"])]
    db.delete("items/2")
    with pytest.raises(DuplicateValue, match="must be unique"):
        db.collection("Items", unique=["sku"]).put({"sku": 1})


def test_health_reports_a_rule_until_it_is_built_or_deleted(tmp_path, monkeypatch):
    monkeypatch.setattr("pynori.server.parts.unique_rules._PROBE_INTERVAL_MS", 10)
    with pynori.open(tmp_path) as db:
        db.collection("Users").put_many({"email": f"user-{number}-", "text": "x" * 500} for number in range(500))
    data = tmp_path / "data.pynori"
    offset = data.read_bytes().index(b"user-250-")

    def overwrite(text):
        with data.open("r+b") as file:
            file.seek(offset)
            file.write(text)

    overwrite(b"USER")
    rules = [UniqueRule("Users", (("email",),)), UniqueRule("Items", (("sku",),))]
    record = record_with(*rules)

    async def steps():
        database = Database(open_store(tmp_path, False, None), tmp_path, "db", DatabaseOptions(), SystemClock())
        part = DatabaseUniqueRules(database, record, None)
        try:
            await asyncio.to_thread(wait_until, lambda: part._unbuilt)
            (problem,) = part.problems()
            assert problem.key == "unique-rule/Unique/Users/email" and "page" in problem.text
            assert await part.suspected_duplicates(rules[0].name) is None
            part.follow({})
            assert part.problems() == []
            part.follow(record)
            await asyncio.to_thread(wait_until, lambda: part._unbuilt)
            overwrite(b"user")
            await asyncio.to_thread(wait_until, lambda: not part._unbuilt)
        finally:
            await part.close()
            await database.close()

    asyncio.run(steps())


def test_duplicates_are_listed_without_a_scan_unless_they_are_many(db, monkeypatch):
    ids = [f"Rows/Äİ{number:03}" for number in range(400)]
    with db.batch() as batch:
        for number, id in enumerate(ids):
            batch.put(id, {"n": max(number, 299)})
    rows = with_forced_rules(db, "Rows", unique=["n"])
    with monkeypatch.context() as patch:
        patch.setattr(db.backend, "scan", None)
        patch.setattr(db.backend, "scan_without_conflicts", None)
        assert rows.duplicates() == [("Unique/Rows/n", ids[:300])]
    monkeypatch.setattr("pynori.documents.unique_reports._SUSPECTS_MAX", 299)
    assert db.backend.suspected_duplicates("Unique/Rows/n") is None
    assert rows.duplicates() == [("Unique/Rows/n", ids[:300])]


def test_the_writer_does_not_keep_every_set_of_rules_that_it_was_given(memory):
    database = memory.backend.parts().database
    rules = [UniqueRule(f"Rows{number}", (("email",),)) for number in range(400)]
    database.enforce_unique(rules)
    tracemalloc.start()
    try:
        for count in range(300, 400):
            database.enforce_unique(rules[:count])
            memory.put("notes/1", {"count": count})
        kept_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert kept_bytes < 20 * len(encode_rules(rules))
