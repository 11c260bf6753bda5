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
from pynori.dumps.options import TYPES, DumpOptions
from pynori.dumps.result import DumpResult
from pynori.embed.dumps import import_into_folder
from pynori.runtime.time.clock import SystemClock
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


def test_a_postponed_document_does_not_replace_its_later_version(folder):
    import_sections(folder, Docs=[seat(1, a=2), seat(1, a=50), seat(2, a=51)])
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
        db.collection("Rows", unique=["a"])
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
