"""Jobs that write in many transactions let documents swap unique values, and still refuse real duplicates."""

import io
import json
import random
import subprocess
import sys

import pytest

import pynori
from pynori import limits
from pynori.client.http import HttpClient
from pynori.documents import handovers
from pynori.documents.database import Batch
from pynori.dumps.options import TYPES, DumpOptions
from pynori.dumps.result import DumpResult
from pynori.dumps.writes import Writes
from pynori.embed.dumps import import_into_folder
from pynori.runtime.time.clock import SystemClock
from tests.api.rules import with_forced_rules
from tests.waiting import wait_until

OF_REVISION = {"@change-vector": f"Z:1-{'A' * 22}", "@last-modified": "2020-01-01T00:00:00.0000000Z"}


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """Thirty seats with two unique fields. An import has a transaction for each document."""
    monkeypatch.setattr(limits, "DUMP_COMMIT_COMMANDS", 1)
    with pynori.open(tmp_path / "db") as db:
        seats = db.collection("Seats", unique=["a", "b"])
        for number in range(30):
            seats.put({"a": number, "b": number}, id=number)
    return tmp_path / "db"


def seat(number, metadata=None, **fields):
    return {**fields, "@metadata": {"@id": f"seats/{number}", "@collection": "Seats", **(metadata or {})}}


def import_sections(folder, collections=(b"seats",), **sections):
    """Return the sentences about what was left out. Without `collections`, documents take the fast path."""
    result = DumpResult(SystemClock())
    file = io.BytesIO(json.dumps({"BuildVersion": 72000, **sections}, separators=(",", ":")).encode())
    import_into_folder(folder, file, DumpOptions(TYPES, collections=frozenset(collections)), result)
    return result.left_out


@pytest.mark.parametrize("seed", range(8))
def test_an_import_takes_any_permutation_and_refuses_only_the_duplicate(folder, seed):
    rand = random.Random(seed)
    second_values = rand.sample(range(1, 34), 29) if seed % 2 else range(1, 30)
    wanted = [{"a": a, "b": b} for a, b in zip(rand.sample(range(1, 32), 29), second_values, strict=True)]
    documents = [seat(number, **fields) for number, fields in enumerate(wanted, 1)]
    documents.insert(15, seat(99, a=0))
    (sentence,) = import_sections(folder, () if seed < 4 else (b"seats",), Docs=documents)
    assert "'seats/99': a must be unique" in sentence
    with pynori.open(folder) as db:
        assert db.collection("Seats").get_many([*range(1, 30), 99]) == [*wanted, None]


def test_a_swap_with_a_real_duplicate_changes_nothing(folder):
    assert len(import_sections(folder, Docs=[seat(1, a=2), seat(2, a=1, b=0), seat(3, a=4), seat(4, a=3)])) == 2
    with pynori.open(folder) as db:
        assert [db.get(f"seats/{number}")["a"] for number in range(5)] == [0, 1, 2, 4, 3]


def test_a_document_waits_for_a_tombstone_with_all_that_it_has(folder):
    with pynori.open(folder) as db:
        db.collection("Seats").counters(1).increment("old")
    left_out = import_sections(
        folder,
        Docs=[seat(1, a=2), seat(3, a=0)],
        RevisionDocuments=[seat(1, OF_REVISION, a=77), seat(3, OF_REVISION, a=78)],
        Tombstones=[{"Key": "seats/2", "Type": "Document", "Collection": "Seats"}],
        Counters=[{"DocId": f"seats/{number}", "Name": "new", "Value": 5} for number in (1, 3)],
    )
    assert len(left_out) == 3 and all("seats/3" in sentence for sentence in left_out)
    with pynori.open(folder) as db:
        seats = db.collection("Seats")
        assert seats.get_many([1, 2, 3]) == [{"a": 2}, None, {"a": 3, "b": 3}]
        assert [seats.counters(number).all() for number in (1, 3)] == [{"old": 1, "new": 5}, {}]
        assert [[revision.value["a"] for revision in seats.revisions(number)] for number in (1, 3)] == [[77], []]


@pytest.mark.parametrize("collections", [(), (b"seats",)])
def test_a_postponed_document_does_not_replace_its_later_version(folder, collections):
    import_sections(folder, collections, Docs=[seat(1, a=2), seat(1, a=50), seat(2, a=51)])
    with pynori.open(folder) as db:
        assert db.get("seats/1")["a"] == 50


def test_an_import_reports_what_it_has_no_room_to_postpone(folder, monkeypatch):
    monkeypatch.setattr(limits, "HANDOVER_ITEMS_MAX", 3)
    left_out = import_sections(folder, Docs=[seat(number, a=number + 1) for number in range(30)])
    with pynori.open(folder) as db:
        assert 0 < len(left_out) == sum("b" in stored for stored in db.collection("Seats"))


def test_a_long_cycle_takes_one_attempt_for_each_write():
    count = 20_000
    search = handovers.Handovers({b"%d" % number: number for number in range(count)})
    sizes = []
    for group in search:
        sizes.append(len(group))
        assert len(group) == count or search.will_retry(str((group[0] + 1) % count))
    assert sizes == [1] * count + [count]


@pytest.fixture
def group_sizes(monkeypatch):
    """The number of writes in each transaction that `Handovers` asks for."""
    sizes = []
    groups_of = handovers.Handovers.__iter__

    def count_groups(search):
        for group in groups_of(search):
            sizes.append(len(group))
            yield group

    monkeypatch.setattr(handovers.Handovers, "__iter__", count_groups)
    return sizes


@pytest.mark.parametrize("shape", ["ladder", "random"])
def test_swaps_under_two_rules_do_not_take_quadratic_work(folder, group_sizes, shape):
    count = 300
    with pynori.open(folder) as db, db.batch() as batch:
        for number in range(count + 1):
            db.collection("Seats").put({"a": number, "b": number}, id=number, batch=batch)
    if shape == "ladder":
        second_values = [(number + (1 if number % 2 else -1)) % count for number in range(count)]
    else:
        second_values = random.Random(0).sample(range(count), count)
    documents = [seat(number, a=number ^ 1, b=b) for number, b in enumerate(second_values)]
    assert len(import_sections(folder, Docs=[*documents, seat(999, a=count)])) == 1
    assert sum(group_sizes) <= 7 * count


def test_the_first_group_does_not_ignore_the_byte_limit(folder, group_sizes, monkeypatch):
    monkeypatch.setattr(limits, "DUMP_COMMIT_SIZE_BYTES", 3_000)
    assert not import_sections(folder, Docs=[seat(number, a=number ^ 1, text="x" * 1_000) for number in range(30)])
    assert max(group_sizes) == 2


@pytest.mark.parametrize("collection", ["Seats", "Others", None])
@pytest.mark.parametrize("is_freed", [True, False])
def test_a_client_write_does_not_part_a_postponed_document_from_its_extensions(
    folder, monkeypatch, collection, is_freed
):
    """The result is that of the client's write followed by the import. Without a collection, the client deletes."""
    postpone = Writes._postpone
    batch = Batch()
    batch.delete("seats/1")
    if collection:
        batch.put("seats/1", json.dumps(seat(1, {"@collection": collection}, a=60)).encode())
    client_batches = [batch]

    def postpone_and_write(writes, *arguments):
        postpone(writes, *arguments)
        if client_batches:
            writes.on_loop(lambda: writes.database.submit(client_batches.pop()))

    monkeypatch.setattr(Writes, "_postpone", postpone_and_write)
    left_out = import_sections(
        folder,
        Docs=[seat(1, {"@flags": "HasRevisions"}, a=2), seat(2, a=50 if is_freed else 2)],
        RevisionDocuments=[seat(1, OF_REVISION, a=77)],
        Tombstones=[],
        Counters=[{"DocId": "seats/1", "Name": "new", "Value": 5}],
    )
    assert len(left_out) == (0 if is_freed else 3)
    with pynori.open(folder) as db:
        seats = db.collection("Seats")
        assert db.get("seats/1") == ({"a": 2} if is_freed else collection and {"a": 60})
        if is_freed or collection == "Seats":
            assert seats.counters(1).all() == ({"new": 5} if is_freed else {})
            assert [revision.value["a"] for revision in seats.revisions(1)] == ([77] if is_freed else [])


def test_a_revert_undoes_swaps(server, url):
    with pynori.open(url) as db, HttpClient(server.url) as client:
        seats = db.collection("Seats", unique=["a"])
        seats.put({"a": 9}, id=9)  # It has no revision of that time, and so keeps the value that it takes later.
        db.backend.operations.configure("Revisions", {"Default": {"Disabled": False}})
        for number in range(6):
            time = db.put(f"seats/{number}", {"a": number}).last_modified
        with db.batch() as batch:
            for number, value in {0: 1, 1: 2, 2: 0, 3: 8, 4: 3, 5: 7}.items():
                seats.put({"a": value}, id=number, batch=batch)
        db.backend.operations.configure("Revisions", {"Default": {"Disabled": True}})
        seats.put({"a": 5}, id=9)
        db.backend.operations.configure("Revisions", {"Default": {"Disabled": False}})
        started = client.call("POST", f"/databases/{db.name}/revisions/revert", {"Time": time})
        state = f"/databases/{db.name}/operations/state?id={started['OperationId']}"
        wait_until(lambda: client.get_json(state)["Status"] == "Completed")
        assert [stored["a"] for stored in seats.get_many(range(6))] == [0, 1, 2, 3, 4, 7]
        result = client.get_json(state)["Result"]
        assert result["RevertedDocuments"] == 5 and "must be unique" in result["Warnings"]["seats/5"]


def test_incremental_backups_and_copies_keep_swaps_and_earlier_duplicates(folder, tmp_path):
    with pynori.open(folder) as db:
        db.collection("Rows").put_many([{"a": 1}] * 2)
        with_forced_rules(db, "Rows", unique=["a"])
        db.backup(tmp_path / "backups")
        for number, value in [(1, None), (2, 1), (1, 2)]:
            db.update(f"seats/{number}", a=value)
            db.backup(tmp_path / "backups", incremental=True)
    pynori.restore(tmp_path / "backups", tmp_path / "restored").close()
    subprocess.run([sys.executable, "-m", "pynori", "copy", folder, tmp_path / "copied"], check=True)
    for name in ("restored", "copied"):
        with pynori.open(tmp_path / name) as db:
            assert [db.get(f"seats/{number}")["a"] for number in (1, 2)] == [2, 1]
            assert len(db.collection("Rows").duplicates()) == 1
