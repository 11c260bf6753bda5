"""Expiry in transactions, read-only folders, copies of a database, and under a clock that a test has set."""

import asyncio
import json
import random
import shutil
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
from pynori_core.tools import check
from pynori_core.values import due_documents

import pynori
from pynori.api import watch
from pynori.client.http import HttpClient
from pynori.documents.guards import Guards, PrecedenceRequest
from pynori.dumps import importing
from pynori.errors import ConcurrencyError, DuplicateValue, InvalidArgument, PynoriError, SchemaViolation
from pynori.importer import run as importer_run
from pynori.runtime.time.clock import SystemClock
from tests.api.test_verbs import run
from tests.waiting import wait_until

BY_USER = "from t in docs.Tokens select new { t.user }"


class SetClock:
    """Sets the program's time of day, which then stands still."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, year: int) -> None:
        self._time = datetime(year, 1, 1, tzinfo=UTC)
        monkeypatch.setattr(SystemClock, "now", lambda clock: self._time)

    def tick(self, seconds: int) -> None:
        self._time += timedelta(seconds=seconds)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SetClock:
    return SetClock(monkeypatch, 2020)


def test_a_transaction_runs_again_if_what_it_has_read_expires(memory, clock) -> None:
    seats = memory.collection("Seats")
    seen = []

    def renew(session):
        seen.append(hold := session.get(seats, 1))
        clock.tick(61)
        if hold is not None:
            session.metadata(hold)["@expires"] = "2999-01-01"

    seats.put({}, id=1, ttl=60)
    memory.transaction(renew)
    assert seen == [{}, None] and len(seats) == 0


def test_a_session_does_not_revive_what_has_expired_since_its_read(memory, clock) -> None:
    seats = memory.collection("Seats")
    seats.put({}, id=1, ttl=60)
    with pytest.raises(ConcurrencyError), memory.session() as session:
        session.metadata(session.get(seats, 1))["@expires"] = "2999-01-01"
        clock.tick(61)


def test_steady_expiries_do_not_starve_a_transaction(memory, clock) -> None:
    seats = memory.collection("Seats")

    def count(session):
        held_count = session.where(seats, seats.fields.is_held == True).count()  # noqa: E712
        clock.tick(1)
        session.put({"held": held_count}, id="reports/1")
        return held_count

    for seconds in range(1, 100):
        seats.put({"is_held": True}, ttl=seconds)
    assert 0 < memory.transaction(count) < 99


def test_a_read_does_not_wait_for_precedence(memory, clock) -> None:
    seats = memory.collection("Seats")
    seats.put({}, id=1, ttl=60)
    precedence = memory.backend.take_precedence(PrecedenceRequest(30_000, 1_000, read_ids=["seats/1"]))
    clock.tick(61)
    assert seats.get(1) is None and memory.backend.parts().database.precedence.find(precedence)
    with pytest.raises(ConcurrencyError):
        memory.backend.confirm_reads({"seats/1": "A:1-" + memory.id}, Guards(precedence=precedence))


def test_a_frozen_future_deletes_only_what_was_written_since_the_opening(tmp_path: Path, monkeypatch) -> None:
    with pynori.open(tmp_path) as db:
        db.collection("Leases").put({}, id="real", ttl=3_600)
    with pynori.open(tmp_path) as db:
        leases = db.collection("Leases")
        leases.put({}, id="tested", ttl=3_600)
        SetClock(monkeypatch, 2999)
        assert [lease.id for lease in leases] == ["leases/real"]


def test_asyncio_finds_no_expired_document() -> None:
    async def read() -> None:
        async with pynori.aopen("mem://") as db:
            tokens = db.collection("Tokens")
            for call in (lambda: tokens.get(1), lambda: db.get("tokens/1"), lambda: db.query("from Tokens")):
                await tokens.put({}, id=1, ttl=-1)
                assert not await call() and await tokens.count() == 0

    asyncio.run(read())


def test_threads_that_meet_the_same_expired_documents_all_succeed(memory) -> None:
    tokens = memory.collection("Tokens")

    def churn(number: int) -> bool:
        tokens.put({}, id=number, ttl=-1)
        return tokens.get(number) is None and len(tokens) <= 3  # Each other thread may put one during the call.

    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(churn, range(200)))
    assert len(tokens) == 0


def files_in(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize("key", [None, bytes(range(32))])
def test_a_reader_hides_expired_documents_and_changes_no_file(tmp_path: Path, key: bytes | None, clock) -> None:
    with pynori.open(tmp_path, key=key) as db:
        tokens = db.collection("Tokens")
        with db.batch() as batch:
            for number in range(5_000):
                tokens.put({"user": "ada"}, id=number, ttl=60 if number else None, batch=batch)
        tokens.attachments(1).put("file", b"of ada")
        db.put_index("ByUser", BY_USER)
        assert len(db.query("from index ByUser")) == 5_000
        last_etag, position = db.last_etag, db.watch().position
    files = files_in(tmp_path)
    with pynori.open(tmp_path, read_only=True, key=key) as db:
        assert len(db.query("from index ByUser")) == 5_000
        clock.tick(61)
        assert db.get("tokens/1") is None and len(db.collection("Tokens")) == 1
        assert len(db.query("from index ByUser")) == len(db.query("from Tokens where user = 'ada'")) == 1
        # The folder will give the next etags to other changes.
        assert db.last_etag == last_etag and db.watch().position == position
        assert [item.id for item in db.changes()] == ["tokens/0"]
    assert files_in(tmp_path) == files


@pytest.mark.parametrize(
    "steps",
    [
        ["copy db new"],
        ["export --folder db --output all.jsonl", "import all.jsonl --folder new --create"],
        ["compact db"],
    ],
)
def test_a_ttl_goes_wherever_its_document_does(tmp_path: Path, monkeypatch, steps: list[str]) -> None:
    monkeypatch.chdir(tmp_path)
    with pynori.open("db") as db:
        db.collection("Tokens").put({}, id=1, ttl=timedelta(days=1))
    for step in steps:
        run(*step.split())
    SetClock(monkeypatch, 2999)
    with pynori.open("db" if "compact" in steps[0] else "new", read_only=True) as db:
        assert db.get("tokens/1") is None and len(db) == 0


@pytest.mark.parametrize("file", ["all.jsonl", "all.ravendbdump"])
def test_the_import_and_export_of_a_folder_meet_no_expired_document(tmp_path: Path, monkeypatch, clock, file) -> None:
    monkeypatch.chdir(tmp_path)
    with pynori.open("source") as source, pynori.open("target") as target:
        source.backend.operations.configure("Expiration", {"DeleteFrequencyInSec": 3_600})
        source.put("tokens/1", {"is_new": True})
        source.put("tokens/2", {"@metadata": {"@expires": "2020-01-01T00:01:00Z"}})
        source.collection("Tokens").put({}, id=3, ttl=60)
        target.collection("Tokens").put({}, id=1, ttl=60)
        target.collection("Tokens").attachments(1).put("file", b"of ada")
    clock.tick(61)
    files = files_in(tmp_path / "source")
    run("export", "--folder", "source", "--output", file)
    assert "tokens/3" not in run("query", "source", "from Tokens").stdout
    assert files_in(tmp_path / "source") == files
    run("import", file, "--folder", "target")
    clock.tick(-61)  # An expired document that was exported would now be found.
    with pynori.open("target") as target:
        assert list(target.scan()) == [{"is_new": True}] and not target.collection("Tokens").attachments(1).all()


@pytest.fixture(params=["folder", "server"])
def source(request, tmp_path: Path, monkeypatch) -> tuple[str, list[str]]:
    """The address of an empty database, and the options that name it to a command."""
    monkeypatch.chdir(tmp_path)
    if request.param == "folder":
        return "source", ["--folder", "source"]
    url = request.getfixturevalue("url")
    server_url, _, name = url.rpartition("/")
    return url, ["--url", server_url, "--database", name]


def test_json_lines_do_not_make_a_document_of_configured_expiration_last_for_ever(source, monkeypatch) -> None:
    address, options = source
    with pynori.open(address) as db, pynori.open("target") as target:
        db.put("tokens/1", {"@metadata": {"@expires": "2900-01-01"}})
        db.put("tokens/2", {"@expires": "2900-01-01", "@metadata": {"@expires": None}})
        target.put("invoices/1", {"@metadata": {"@expires": "2001-01-01"}})
    assert "@ttl" not in run("export", *options).stdout
    with pynori.open(address) as db:
        db.backend.operations.configure("Expiration", {})
    run("export", *options, "--output", "all.jsonl")
    run("import", "all.jsonl", *options)  # It differs from nothing there.
    run("import", "all.jsonl", "--folder", "target")
    SetClock(monkeypatch, 2999)
    with pynori.open("target", read_only=True) as target:
        assert [document.id for document in target.scan()] == ["invoices/1", "tokens/2"]
    monkeypatch.undo()


def test_json_lines_do_not_leave_out_rules_in_silence_and_a_dump_has_them(source) -> None:
    address, options = source
    with pynori.open(address) as db:
        db.put("notes/1", {})
    assert "dump" not in run("export", *options).stderr
    with pynori.open(address) as db:
        tokens = db.collection("Tokens", unique=["user"], indexes=["kind"])
        tokens.put({"user": "ada"})
        tokens.set_schema({"required": ["user"]})
        db.put_index("ByUser", BY_USER)
    result = run("export", *options)
    assert "The static indexes were not exported" in result.stderr and "--format dump" in result.stderr
    assert all("@metadata" in json.loads(line) for line in result.stdout.splitlines())
    assert "dump" not in run("export", *options, "--collection", "Notes").stderr
    for folder, choice in (("all", []), ("one", ["--collection", "Tokens"])):
        run("export", *options, *choice, "--output", f"{folder}.ravendbdump")
        run("import", f"{folder}.ravendbdump", "--folder", folder, "--create")
        with pynori.open(folder) as db:
            assert db.query("from index ByUser") and db.backend.parts().catalog.indexes
            for document, error in (({"user": "ada"}, DuplicateValue), ({}, SchemaViolation)):
                with pytest.raises(error):
                    db.collection("Tokens").put(document)


def import_while_a_token_expires(monkeypatch, clock, file: str, *options: str, code: int = 0) -> pynori.Database:
    """Import a token over one that expires after the import has compared them, and return the target."""
    with pynori.open("source") as source, pynori.open("target") as target:
        source.collection("Tokens").put({"user": "bob"}, id=1)
        tokens = target.collection("Tokens")
        tokens.put({"secret": "of ada"}, id=1, ttl=60)
        tokens.attachments(1).put("file", b"of ada")
        tokens.counters(1).increment("uses")
    run("export", "--folder", "source", "--output", file)
    for owner, name in ((importer_run._Run, "store"), (importing._Import, "run")):

        def later(*arguments, plain=getattr(owner, name)):  # noqa: B008
            clock.tick(61)
            return plain(*arguments)

        monkeypatch.setattr(owner, name, later)
    run("import", file, "--folder", "target", *options, code=code)
    return pynori.open("target")


@pytest.mark.parametrize("file", ["all.jsonl", "all.ravendbdump"])
def test_an_import_inherits_nothing_from_a_document_that_expires_during_it(tmp_path, monkeypatch, clock, file) -> None:
    monkeypatch.chdir(tmp_path)
    with import_while_a_token_expires(monkeypatch, clock, file, "--replace") as target:
        token = target.get("tokens/1")
        assert token == {"user": "bob"} and token.metadata.keys().isdisjoint({"@attachments", "@counters", "@expires"})


def test_an_import_does_not_merge_into_a_document_that_expires_during_it(tmp_path, monkeypatch, clock) -> None:
    monkeypatch.chdir(tmp_path)
    with import_while_a_token_expires(monkeypatch, clock, "all.jsonl", "--merge", code=8) as target:
        assert len(target) == 0 and "has expired" in Path("all.jsonl.rejected.jsonl").read_text()


@pytest.mark.parametrize("shards", [0, 2])
def test_a_server_lets_no_dump_inherit_from_what_expires_during_it(server, tmp_path, monkeypatch, shards) -> None:
    plain = importing._Import.run
    numbers = range(8)

    def let_expire_first(self) -> None:
        with HttpClient(server.url) as client:
            expired = {"@metadata": {"@collection": "Tokens", "@expires": "2001-01-01"}}
            puts = [{"Type": "PUT", "Id": f"tokens/{number}", "Document": expired} for number in numbers]
            client.call("POST", f"/databases/{name}/bulk_docs", {"Commands": puts})
        plain(self)

    with pynori.open(tmp_path / "source") as source:
        source.collection("Tokens").put_many([{"id": number} for number in numbers], id="id")
    run("export", "--folder", tmp_path / "source", "--output", tmp_path / "all.ravendbdump")
    with server.database(shards) as name, pynori.open(f"{server.url}/{name}") as db:
        db.backend.operations.configure("Expiration", {"DeleteFrequencyInSec": 3_600})
        tokens = db.collection("Tokens")
        for number in numbers:
            tokens.put({}, id=number)
            tokens.counters(number).increment("uses")
        monkeypatch.setattr(importing._Import, "run", let_expire_first)
        run("import", tmp_path / "all.ravendbdump", "--url", server.url, "--database", name, "--replace")
        assert ["@counters" in token.metadata for token in tokens] == [False] * 8


def test_a_waiting_subscription_delivers_no_expired_document(memory, clock) -> None:
    tokens = memory.collection("Tokens")
    tokens.put({"number": 1})
    numbers = []
    for batch in memory.subscribe("tokens", "Tokens", timeout=0):
        numbers += [token["number"] for token in batch]
        if numbers == [1]:
            tokens.put({"number": 2})
            tokens.put({"number": 3}, ttl=60)
            clock.tick(61)
    assert numbers == [1, 2]


def test_a_put_of_a_read_dict_keeps_a_renewal_that_comes_during_it(memory, monkeypatch) -> None:
    tokens = memory.collection("Tokens")
    token = tokens[tokens.put({}, id=1, ttl=60)]
    read_latest = memory.backend.read_latest

    def read_and_renew(id):
        stored = read_latest(id)
        monkeypatch.undo()
        tokens.update(1, {"@metadata": {"@expires": "2999-01-01"}})
        return stored

    monkeypatch.setattr(memory.backend, "read_latest", read_and_renew)
    token["user"] = "ada"
    tokens.put(token)
    assert tokens[1] == token and tokens[1].metadata["@expires"] == "2999-01-01"


def test_a_ttl_is_any_number_of_seconds_but_not_a_bool(memory, clock) -> None:
    tokens = memory.collection("Tokens")
    for ttl in (np.int64(60), np.float32(60)):
        assert tokens[tokens.put({}, ttl=ttl)].metadata["@expires"].startswith("2020-01-01T00:01:00")
    for ttl in (True, np.True_, "60", np.timedelta64(60, "ns")):
        with pytest.raises(InvalidArgument, match="ttl must be"):
            tokens.put({}, ttl=ttl)


def test_a_server_sweeps_while_no_call_comes(server, url: str) -> None:
    with pynori.open(url) as db, HttpClient(server.url) as client:
        db.collection("Tokens").put({}, id=1, ttl=-1)
        wait_until(lambda: client.call("GET", f"/databases/{db.name}/stats")["CountOfDocuments"] == 0)


@pytest.mark.parametrize("shards", [0, 2])
def test_the_aggressive_cache_does_not_count_an_expired_document(server, late_first_sweep, requests_of, shards) -> None:
    with server.database(shards) as name, pynori.open(f"{server.url}/{name}", cache="aggressive") as db:
        db.backend.operations.configure("Expiration", {"DeleteFrequencyInSec": 3_600})
        tokens = db.collection("Tokens")
        tokens.put({"user": "ada", "@metadata": {"@expires": "2999-01-01"}}, id=1)
        routes = requests_of(db)

        def counts() -> tuple[int, int]:
            return tokens.where(tokens.fields.user == "ada").count(), len(db.query("from Tokens select user"))

        def is_cached() -> bool:
            routes.clear()
            return bool(counts()) and "queries" not in routes

        wait_until(is_cached)
        due = SystemClock().now() + timedelta(seconds=1.5)  # between two requests of the watch, which settle
        tokens.put({"user": "ada", "@metadata": {"@expires": due.isoformat()}}, id=2)
        wait_until(lambda: counts() and SystemClock().now() > due)
        assert counts() == (1, 1)
        wait_until(is_cached)


def test_a_read_that_cannot_delete_names_the_cause_and_the_remedy(tmp_path: Path, clock) -> None:
    with pynori.open(tmp_path / "db") as db:
        tokens = db.collection("Tokens")
        tokens.put({}, id=1, ttl=60)
        shutil.copytree(tmp_path / "db", tmp_path / "copy", ignore=shutil.ignore_patterns("socket"))
        shutil.rmtree(tmp_path / "db")
        clock.tick(61)
        for read in (lambda: tokens.get(1), lambda: len(tokens)):
            with pytest.raises(PynoriError, match=r"expired document has to be deleted.*was deleted.*read_only=True"):
                read()
    with pynori.open(tmp_path / "copy", read_only=True) as db:
        assert db.get("tokens/1") is None and len(db) == 0


def test_the_schedule_has_exactly_the_times_of_the_documents(tmp_path: Path) -> None:
    seed = random.randrange(2**32)
    print("seed", seed)
    rand = random.Random(seed)
    years = {}
    with pynori.open(tmp_path) as db:
        for _ in range(300):
            id, year, by_ttl = f"rows/{rand.randrange(12)}", rand.randrange(2900, 2910), rand.random() < 0.5
            years.pop(id, None)
            if rand.random() < 0.2:
                db.delete(id)
            elif rand.random() < 0.2:
                db.put(id, {})
            else:
                db.put(id, {"@metadata": {"@expires": f"{year}-01-01", "@ttl": by_ttl}})
                years[id] = (not by_ttl, year, id)
        with db.backend.snapshot() as snapshot:
            ids = [head.id for by_ttl in (True, False) for _, head in due_documents(snapshot, by_ttl, b"", 2**63, 99)]
    assert ids == sorted(years, key=years.get) and check(tmp_path) == []


def test_a_slow_consumer_of_a_watch_gets_the_deletion_instead_of_the_expired_document(clock) -> None:
    async def consume() -> list[tuple[str, str]]:
        async with pynori.aopen("mem://") as db:
            tokens = db.collection("Tokens")
            async with tokens.watch(timeout=0) as changes:
                await tokens.put({}, id=1)
                await tokens.put({}, id=2, ttl=60)
                assert (await anext(changes)).id == "tokens/1"
                clock.tick(61)
                return [(change.kind, change.id) async for change in changes]

    assert asyncio.run(consume()) == [("delete", "tokens/2")]


def test_a_watch_of_a_reader_delivers_no_expired_document(tmp_path: Path, clock) -> None:
    with pynori.open(tmp_path) as db:
        db.collection("Tokens").put({}, id=1, ttl=60)
        db.collection("Tokens").put({}, id=2, ttl=120)
    clock.tick(61)
    with pynori.open(tmp_path, read_only=True) as db:
        assert [change.id for change in db.watch(since="", timeout=0)] == ["tokens/2"]


def test_a_watch_whose_clock_is_slow_delivers_no_expired_document(url, monkeypatch) -> None:
    monkeypatch.setattr(watch, "_CLOCK", SimpleNamespace(now=lambda: datetime.now(UTC) - timedelta(hours=1)))
    with pynori.open(url) as db:
        id = db.collection("Tokens").put({}, ttl=0.5)
        changes = db.watch(since="", timeout=0)
        wait_until(lambda: db.get(id) is None)
        assert "put" not in [change.kind for change in changes]
