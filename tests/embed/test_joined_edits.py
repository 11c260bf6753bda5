"""An edit or an upsert of a joined process is one request, and is applied once whatever becomes of the holder."""

import random
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from pynori_core.documents import Batch
from pynori_core.tools import backup_records, check

import pynori
from pynori import errors
from pynori.documents import receipts
from pynori.embed import joined
from pynori.embed.channel import Channel
from tests.embed.compile import ENVIRONMENT

Start = Callable[..., "subprocess.Popen[str]"]
DIES = """
execute = db.backend.execute
def execute_and_die(batch):
    if {is_stored}:
        execute(batch)
    os.kill(os.getpid(), 9)
db.backend.execute = execute_and_die
"""
# For each line that it reads, it makes three calls and prints each result at once.
WORKER = """
jobs, totals = db.collection("Jobs"), db.collection("Totals")
for line in sys.stdin:
    os.write(1, b"count %d\\n" % totals.increment(1, count=1)["count"])
    os.write(1, b"job %d\\n" % jobs.where(jobs.fields.by == 0).order_by(jobs.fields.n).claim(by=os.getpid())["n"])
    os.write(1, b"sum %d\\n" % totals.where(totals.fields.sum >= 0).update(sum=totals.fields.sum + 1))
"""
# Each call has its result, the values of `n` that it leaves, and the number of versions that it writes.
CALLS: dict[str, tuple[Callable[[Any], object], object, list[int], int]] = {
    "update": (lambda rows: rows.update(1, n=7)["n"], 7, [2, 3, 7], 1),
    "increment": (lambda rows: rows.increment(1, n=10)["n"], 11, [2, 3, 11], 1),
    "delete": (lambda rows: rows.delete(1), True, [2, 3], 1),
    "claim": (
        lambda rows: rows.where(rows.fields.n > 0).order_by(rows.fields.n).claim(n=0)["name"],
        "row 1",
        [0, 2, 3],
        1,
    ),
    "update where": (lambda rows: rows.where(rows.fields.n > 1).update(n=rows.fields.n + 10), 2, [1, 12, 13], 2),
    "delete where": (lambda rows: rows.where(rows.fields.n > 1).delete(), 2, [1], 2),
    "upsert": (lambda rows: rows.upsert({"name": "row 2", "n": 8}, on="name"), "rows/2", [1, 3, 8], 1),
}


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    with pynori.open(tmp_path / "db") as db:
        for n in (1, 2, 3):
            db.collection("Rows", unique=["name"]).put({"name": f"row {n}", "n": n}, id=n)
    yield tmp_path / "db"
    assert check(tmp_path / "db") == []


@pytest.fixture
def start(folder: Path) -> Iterator[Start]:
    """Returns a function that starts a process, which has opened the folder and run `setup`, and then runs `work`."""
    processes = []

    def start_process(setup: str = "", work: str = "input()") -> subprocess.Popen[str]:
        program = f"import os, sys, pynori\ndb = pynori.open('db')\n{setup}\nprint(flush=True)\n{work}"
        pipe = subprocess.PIPE
        process = subprocess.Popen(
            [sys.executable, "-c", program], cwd=folder.parent, env=ENVIRONMENT, stdin=pipe, stdout=pipe, text=True
        )
        processes.append(process)
        assert process.stdout.readline() == "\n"
        return process

    yield start_process
    for process in processes:
        with process:
            process.kill()


def before_reconnecting(monkeypatch: pytest.MonkeyPatch, holder: subprocess.Popen[str], action: Callable) -> None:
    """Run an action after the death of the holder, before this process competes for the folder."""

    def reconnect(*arguments: Any, **keywords: Any) -> Any:
        monkeypatch.undo()
        assert holder.wait() == -signal.SIGKILL
        action()
        return joined._hold_or_connect(*arguments, **keywords)

    monkeypatch.setattr(joined, "_hold_or_connect", reconnect)


def values_in(db: pynori.Database) -> list[int]:
    return sorted(row["n"] for row in db.collection("Rows"))


@pytest.mark.parametrize("name", CALLS)
def test_a_call_is_one_request_and_one_commit(folder: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    call, result, values, _ = CALLS[name]
    with pynori.open(folder) as holder, pynori.open(folder) as db:
        rows = db.collection("Rows")
        rows.put({"name": "row 1", "n": 1}, id=1)
        requests, commits = [], []
        send, execute = Channel.call, holder.backend.execute
        monkeypatch.setattr(Channel, "call", lambda *arguments: requests.append(arguments[1]) or send(*arguments))
        monkeypatch.setattr(holder.backend, "execute", lambda batch: commits.append(execute(batch)) or commits[-1])
        assert call(rows) == result
        assert requests == (["new_ids", "upsert"] if name == "upsert" else ["edit"]) and len(commits) == 1
        assert values_in(db) == values


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize(
    ("name", "successor"),
    [
        *((name, "caller") for name in CALLS),
        *((name, "other") for name in ("claim", "upsert")),
    ],
)
def test_the_holder_is_killed_during_a_call(
    start: Start, folder: Path, monkeypatch: pytest.MonkeyPatch, name: str, successor: str, is_stored: bool
) -> None:
    call, result, values, version_count = CALLS[name]
    holder = start(DIES.format(is_stored=is_stored))
    with pynori.open(folder) as db:
        etag = db.last_etag
        if successor != "caller":
            before_reconnecting(monkeypatch, holder, start)
        assert call(db.collection("Rows")) == result
        assert holder.wait(60) == -signal.SIGKILL and db.backend.is_local == (successor == "caller")
        assert values_in(db) == values and db.last_etag == etag + version_count


@pytest.mark.parametrize("is_stored", [False, True])
def test_the_next_holder_does_not_repeat_a_transaction(
    start: Start, folder: Path, monkeypatch: pytest.MonkeyPatch, is_stored: bool
) -> None:
    def add_count(session: Any) -> None:
        session.get("Rows", 1)["n"] += session.where("Rows").count()

    holder = start(DIES.format(is_stored=is_stored))
    with pynori.open(folder) as db:
        before_reconnecting(monkeypatch, holder, start)
        db.transaction(add_count)
        assert holder.wait(60) == -signal.SIGKILL and values_in(db) == [2, 3, 4]


def test_the_result_is_not_that_of_a_later_write(start: Start, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    holder = start(DIES.format(is_stored=True))
    with pynori.open(folder) as db:
        before_reconnecting(monkeypatch, holder, lambda: start("db.collection('Rows').increment(1, n=100)"))
        assert db.collection("Rows").increment(1, n=10)["n"] == 11 and values_in(db) == [2, 3, 111]


def test_receipts_are_bounded_and_an_edit_that_has_lost_one_is_not_repeated(
    start: Start, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def displace_receipts() -> None:
        with pynori.open(folder) as successor, pynori.open(folder) as other:
            other.collection("Large").put({"text": "x" * 900_000}, id=1)
            for _ in range(45):
                other.collection("Large").increment(1, n=1)
            with successor.backend.snapshot() as snapshot:
                totals = dict(backup_records(snapshot, False, b"receipts", 1))[b"receipts"]
            assert int.from_bytes(totals[8:], "little") <= 32 << 20

    holder = start(DIES.format(is_stored=True))
    with pynori.open(folder) as db:
        before_reconnecting(monkeypatch, holder, displace_receipts)
        with pytest.raises(errors.OutcomeNotKnown, match=r"^the write is stored"):
            db.collection("Rows").increment(1, n=10)
        assert values_in(db) == [2, 3, 11]


def test_an_edit_drops_expired_receipts_and_no_tombstones(folder: Path) -> None:
    name = bytes(24)
    with pynori.open(folder) as holder, pynori.open(folder) as db:
        receipts.Receipt(name, 0).add(batch := Batch())
        holder.backend._writer.limit_time(-11 * 60_000)
        holder.backend.execute(batch)
        holder.backend._writer.limit_time(None)
        with holder.backend.snapshot() as snapshot:
            assert receipts.find(snapshot, name) is not None
        assert db.collection("Rows").delete(1) and db.collection("Rows").delete(2)
        with holder.backend.snapshot() as snapshot:
            assert receipts.find(snapshot, name) is None
        assert db.statistics().tombstones == 2


@pytest.mark.parametrize("seed", [1, 2])
def test_holders_are_killed_or_closed_amid_edits(start: Start, folder: Path, seed: int) -> None:
    """The first holder only serves, and is closed. Then workers hold the folder, and each may die with one call."""
    chance = random.Random(seed)
    with pynori.open(folder) as db:
        with db.batch() as batch:
            batch.put("totals/1", {"count": 0, "sum": 0})
            for n in range(400):
                batch.put(f"jobs/{n}", {"n": n, "by": 0})
        workers = [start(work=WORKER) for _ in range(4)]
        lines: dict[int, list[str]] = {worker.pid: [] for worker in workers}

        def run_workers() -> None:
            for worker in workers:
                print(end="\n" * 20, file=worker.stdin, flush=True)
            for worker in workers:
                wanted_count = len(lines[worker.pid]) // 60 * 60 + 60 * bool(lines[worker.pid]) + chance.randint(1, 9)
                while len(lines[worker.pid]) < wanted_count:
                    lines[worker.pid].append(worker.stdout.readline())
                    assert lines[worker.pid][-1], "a worker has failed"

        run_workers()
    for _ in range(3):
        run_workers()
        holder = next(worker for worker in workers if f"process {worker.pid} " in (folder / "lock").read_text())
        holder.kill()
        workers.remove(holder)
        lines[holder.pid] += holder.stdout.readlines()
    (survivor,) = workers
    survivor.stdin.close()
    lines[survivor.pid] += survivor.stdout.readlines()
    assert survivor.wait() == 0
    with pynori.open(folder) as db:
        jobs = list(db.collection("Jobs"))
        totals = db.get("totals/1")
    for position, field in ((0, "count"), (2, "sum")):
        acknowledged_count = sum(len(output[position::3]) for output in lines.values())
        interrupted_count = sum(len(output) % 3 == position for pid, output in lines.items() if pid != survivor.pid)
        assert acknowledged_count <= totals[field] <= acknowledged_count + interrupted_count
    counts = [line for output in lines.values() for line in output[::3]]
    assert len(set(counts)) == len(counts)
    for pid, output in lines.items():
        claimed = sorted(job["n"] for job in jobs if job["by"] == pid)
        assert [int(line.split()[1]) for line in output[1::3]] in (claimed, claimed[:-1])
