"""Neither a copy nor a migration takes the middle of a rename or a drop for a whole state."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import pytest
from click.testing import CliRunner

import pynori
from pynori.api.migrations import exclusion
from pynori.api.migrations.lease import Lease
from pynori.backup import writing
from pynori.backup.destinations import UNFINISHED_SUFFIX
from pynori.cli.main import cli
from pynori.client.http import HttpClient
from pynori.documents.operation_marks import require_whole, running_marks
from pynori.errors import InvalidArgument, OperationFailed
from pynori.parts.collections.work import StageWork
from tests.api.test_renaming import before_step, fail, to_cents
from tests.waiting import wait_until

COUNT = 4
NUMBERS = count()


@pytest.fixture(params=["folder", "server", "shards"])
def address(request, tmp_path, server):
    if request.param == "folder":
        return str(tmp_path / "db")
    name = f"half{next(NUMBERS)}"
    shards = {"Sharding": {"Shards": {"0": {}, "1": {}}}} if request.param == "shards" else {}
    with HttpClient(server.url) as client:
        client.call("PUT", "/admin/databases", {"DatabaseName": name} | shards)
    return f"{server.url}/{name}"


def fill(db):
    parts = db.collection("Parts")
    parts.put_many({"price": 1} for _ in range(COUNT))
    return parts


def prices(db, name="Items"):
    return [document["price"] for document in db.collection(name)]


def run(*arguments):
    return CliRunner().invoke(cli, list(map(str, arguments)))


@contextmanager
def halfway(monkeypatch, operation):
    """Hold an operation after its first write, until the block ends or sets the event that it is given."""
    is_held = threading.Event()
    may_go_on = threading.Event()

    def hold():
        is_held.set()
        may_go_on.wait()

    before_step(monkeypatch, 2, hold)
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(operation)
        try:
            wait_until(is_held.is_set)
            yield may_go_on
        finally:
            may_go_on.set()
        assert running.result() == COUNT


def releasing(snapshot, may_go_on):
    """Return the running marks, and let a held operation go on once a backup has seen it."""
    if etags := running_marks(snapshot):
        may_go_on.set()
    return etags


def on_wait(monkeypatch, act):
    """Call a function when a migration begins to wait for an operation."""
    wait_for_end = exclusion.wait_for_end

    def waiting(*arguments):
        act()
        return wait_for_end(*arguments)

    monkeypatch.setattr(exclusion, "wait_for_end", waiting)


@pytest.mark.parametrize("kind", ["rename", "drop"])
def test_a_backup_or_a_copy_does_not_restore_half_done(address, tmp_path, monkeypatch, kind):
    monkeypatch.setattr(pynori.limits, "BACKUP_STALL_MS_MAX", 100)
    backups = tmp_path / "backups"
    with pynori.open(address) as db:
        parts = fill(db)
        db.backup(backups)
        with halfway(monkeypatch, parts.drop if kind == "drop" else lambda: parts.rename("Items", full_ids=True)):
            for options in ({}, {"incremental": True}):
                with pytest.raises(OperationFailed, match="half done"):
                    db.backup(backups, **options)
            refused = run("copy", address, tmp_path / "copy")
            assert refused.exit_code and "half done" in refused.stderr and not (tmp_path / "copy").exists()
        db.backup(backups, incremental=True)
    with pynori.restore(backups, tmp_path / "restored") as restored:
        assert (prices(restored, "Parts"), prices(restored)) == ([], [] if kind == "drop" else [1] * COUNT)


@pytest.mark.parametrize("unseen_count", [0, 1])
def test_a_backup_waits_for_a_rename(address, tmp_path, monkeypatch, unseen_count):
    """If the first look misses the rename, as one that begins just after it, the backup takes another moment."""
    looks = count()
    with pynori.open(address) as db:
        parts = fill(db)
        with halfway(monkeypatch, lambda: parts.rename("Items", full_ids=True)) as may_go_on:

            def release_when_seen(snapshot):
                return {} if next(looks) < unseen_count else releasing(snapshot, may_go_on)

            monkeypatch.setattr(writing, "running_marks", release_when_seen)
            db.backup(tmp_path / "backups")
            assert may_go_on.is_set()
    with pynori.restore(tmp_path / "backups", tmp_path / "restored") as restored:
        assert (prices(restored, "Parts"), prices(restored)) == ([], [1] * COUNT)


@pytest.mark.parametrize("address", ["shards"], indirect=True)
def test_a_sharded_backup_does_not_fail_for_a_rename_that_begins_after_its_wait(address, tmp_path, monkeypatch):
    with pynori.open(address) as db:
        parts = fill(db)
        with halfway(monkeypatch, lambda: parts.rename("Items", full_ids=True)) as may_go_on:

            def check_cut(snapshot):
                releasing(snapshot, may_go_on)
                require_whole(snapshot)

            monkeypatch.setattr(writing, "require_whole", check_cut)
            monkeypatch.setattr(
                writing, "running_marks", lambda snapshot: running_marks(snapshot) if may_go_on.is_set() else {}
            )
            db.backup(tmp_path / "backups")
            assert may_go_on.is_set()
    assert not list((tmp_path / "backups").rglob(f"*{UNFINISHED_SUFFIX}"))
    with pynori.restore(tmp_path / "backups", tmp_path / "restored") as restored:
        assert (prices(restored, "Parts"), prices(restored)) == ([], [1] * COUNT)


def test_the_last_snapshot_of_a_backup_does_not_supply_the_documents_of_a_rename(tmp_path, monkeypatch):
    behind_counts = []
    approach = writing.Backup._approach_moment

    def measured(backup, *arguments):
        have_ended = approach(backup, *arguments)
        behind_counts.append(backup._last_etag() - backup._etag)
        return have_ended

    with pynori.open(tmp_path / "db") as db:
        parts = fill(db)
        with halfway(monkeypatch, lambda: parts.rename("Items", full_ids=True)) as may_go_on:
            monkeypatch.setattr(writing.Backup, "_approach_moment", measured)
            monkeypatch.setattr(writing, "running_marks", lambda snapshot: releasing(snapshot, may_go_on))
            db.backup(tmp_path / "backups")
    assert behind_counts[-1] < COUNT - 1


def test_a_series_of_overlapping_drops_does_not_hold_a_backup_for_ever(tmp_path, monkeypatch):
    with pynori.open(tmp_path / "db") as db:
        parts = fill(db)
        with halfway(monkeypatch, parts.drop):
            monkeypatch.setattr(writing, "running_marks", lambda _: {f"drop {next(NUMBERS)}": 1})
            with pytest.raises(OperationFailed, match="half done"):
                db.backup(tmp_path / "backups")


@pytest.mark.parametrize("address", ["server", "shards"], indirect=True)
@pytest.mark.parametrize("form", ["dump", "jsonl", "extensions"])
def test_an_export_of_a_server_does_not_import_half_done(address, tmp_path, monkeypatch, form):
    url, _, name = address.rpartition("/")
    output = tmp_path / ("out.ravendbdump" if form == "dump" else "out.jsonl")
    export = ["export", "--url", url, "--database", name, "--output", output]
    with pynori.open(address) as db:
        parts, others = fill(db), db.collection("Others")
        id = others.put({})
        if form == "extensions":
            others.counters(id).increment("views")
        with halfway(monkeypatch, lambda: parts.rename("Items", full_ids=True)):
            for selection in ([], ["--collection", "Parts"], ["--collection", "Items"]):
                refused = run(*export, *selection)
                assert refused.exit_code and "half done" in refused.stderr and not output.exists()
            assert run(*export, "--collection", "Others").exit_code == 0
        output.unlink()
        assert run(*export).exit_code == 0


def test_a_failed_rename_stops_migrations_but_not_backups(address, tmp_path, monkeypatch):
    with pynori.open(address) as db:
        before_step(monkeypatch, 2, fail)
        with pytest.raises(InvalidArgument):
            fill(db).rename("Items", full_ids=True)
        db.backup(tmp_path / "backups")
        with pynori.restore(tmp_path / "backups", tmp_path / "restored") as restored:
            for database in (db, restored):
                with pytest.raises(InvalidArgument, match="half done"):
                    database.collection("Items").migrate(to_cents)
                database.collection("Parts").rename("Items", full_ids=True)
                assert database.collection("Items").migrate(to_cents) == COUNT


def test_a_migration_of_the_new_name_skips_no_document(address, monkeypatch):
    with pynori.open(address) as holder, pynori.open(address) as db:
        parts = fill(holder)
        with halfway(monkeypatch, lambda: parts.rename("Items", full_ids=True)) as may_go_on:
            on_wait(monkeypatch, may_go_on.set)
            db.migrate([pynori.Migration("cents", "Items", to_cents)])
        assert prices(db) == [100] * COUNT


def test_a_migration_of_the_old_name_does_not_run_twice(address, monkeypatch):
    with pynori.open(address) as db:
        parts = fill(db)
        with halfway(monkeypatch, lambda: parts.rename("Items", full_ids=True)) as may_go_on:
            on_wait(monkeypatch, may_go_on.set)
            with pytest.raises(InvalidArgument, match="were renamed"):
                parts.migrate(to_cents)
        db.collection("Items").migrate(to_cents)
        assert prices(db) == [100] * COUNT


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_rename_between_the_checks_and_the_claim_of_a_migration_is_seen(address, monkeypatch, has_ended):
    """The rename has copied the records of migrations, so it cannot see the claim."""
    acquire, write = Lease.acquire, StageWork._write
    is_held = threading.Event()
    may_go_on = threading.Event()

    def hold():
        is_held.set()
        may_go_on.wait()

    async def held_write(work):
        await asyncio.to_thread(hold)
        await write(work)

    def overtaken(lease):
        if not is_held.is_set():
            renaming = pool.submit(parts.rename, "Items", full_ids=True)
            wait_until(is_held.is_set)
            if has_ended:
                may_go_on.set()
                renaming.result()
        return acquire(lease)

    with pynori.open(address) as db, ThreadPoolExecutor(1) as pool:
        parts = fill(db)
        monkeypatch.setattr(StageWork, "_write", held_write)
        monkeypatch.setattr(Lease, "acquire", overtaken)
        on_wait(monkeypatch, may_go_on.set)
        try:
            with pytest.raises(InvalidArgument, match="were renamed"):
                parts.migrate(to_cents)
        finally:
            may_go_on.set()
        db.collection("Items").migrate(to_cents)
        assert prices(db) == [100] * COUNT


def test_a_rename_does_not_move_documents_from_under_a_migration(address, monkeypatch):
    def overtaken(*arguments, **options):
        with pytest.raises(InvalidArgument, match="is running"):
            parts.rename("Items", full_ids=True)

    with pynori.open(address) as db:
        parts = fill(db)
        monkeypatch.setattr(exclusion, "check_collection", overtaken)
        assert parts.migrate(to_cents) == COUNT
