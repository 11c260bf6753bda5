"""Processes share a folder: one holds it, the others join, and one of them takes over when the holder ends."""

import json
import os
import random
import signal
import stat
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from pynori_core.tools import check

import pynori
from pynori import errors
from tests.embed.compile import ENVIRONMENT, run

Start = Callable[[str], "subprocess.Popen[str]"]
# Each step is one transaction: it counts, and logs the count under an id that the database chooses.
WORKER = """
import itertools, os
vector = ""
for n in itertools.count():
    with db.batch() as batch:
        batch.put(f"counters/{os.getpid()}", {"n": n}, expected_change_vector=vector)
        batch.put("steps/", {"n": n, "by": os.getpid()})
    vector = batch.results[0].change_vector
    os.write(1, f"{batch.results[1].id}\\n".encode())
"""


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """start(program): a process that has opened the folder `db`, and then runs the program."""
    processes = []

    def started(program: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-c", f"import pynori\ndb = pynori.open('db')\nprint(flush=True)\n{program}"]
        pipe = subprocess.PIPE
        processes.append(subprocess.Popen(command, cwd=tmp_path, env=ENVIRONMENT, stdin=pipe, stdout=pipe, text=True))
        assert processes[-1].stdout.readline() == "\n"
        return processes[-1]

    yield started
    for process in processes:
        with process:
            process.kill()


def test_holders_are_killed_amid_writes(start: Start, tmp_path: Path) -> None:
    """No survivor sees an error, each acknowledged write is there, and none is there twice."""
    chance = random.Random(19)
    workers = {each.pid: each for each in (start(WORKER) for _ in range(4))}
    acknowledged: dict[int, list[str]] = {pid: [] for pid in workers}
    while workers:
        for pid, worker in workers.items():
            acknowledged[pid] += [worker.stdout.readline().strip() for _ in range(chance.randrange(1, 5))]
        pid = next((each for each in workers if f"process {each} " in (tmp_path / "db/lock").read_text()), None)
        assert all(each.poll() is None for each in workers.values())
        if pid is not None:
            workers[pid].kill()
            acknowledged[pid] += workers.pop(pid).stdout.read().split()
    with pynori.open(tmp_path / "db") as db:
        steps = list(db.collection("Steps"))
    for pid, ids in acknowledged.items():
        stored = [each.id for each in steps if each["by"] == pid]
        assert ids in (stored, stored[:-1])
    assert check(tmp_path / "db") == []


def test_a_holder_dies_between_commit_and_answer(start: Start, tmp_path: Path) -> None:
    """The write is not repeated, and its results are those of the first time."""
    holder = start("import os\ndb.put('old', {})\ndb.backend._sleepers.add(lambda: os._exit(0))\ninput('\\n')")
    holder.stdout.readline()
    with pynori.open(tmp_path / "db") as db:
        with db.batch() as batch:
            batch.put("logs/", {"n": 1})
            batch.put("logs/", {"n": 1})
            batch.put("new", {}, expected_change_vector="")
            batch.delete("old")
            batch.delete("never")
        assert holder.wait() == 0 and db.last_etag == 5
        assert [(each.id, each.change_vector) for each in batch.results[:3]] == [
            (each.id, each.change_vector) for each in db.scan()
        ]
        assert [each.deleted for each in batch.results[3:]] == [True, False]


def test_queries_and_watches_outlive_the_holder(start: Start, tmp_path: Path) -> None:
    """Also when it has a child that lives on. Its snapshots end, and its ids do not come again."""
    holder = start("import os, sys\ninput()\nif os.fork(): print(flush=True)\nsys.stdin.read()")
    with pynori.open(tmp_path / "db") as db:
        rows, watch = db.collection("Rows"), db.watch()
        first = rows.put({"n": 1})
        snapshot = db.snapshot()
        rows.delete(first)
        assert rows.count("n = 1") == 0 and snapshot.get(first) == {"n": 1} and snapshot.collections() == {"Rows": 1}
        assert [each.kind for each in db.changes()] == ["TOMBSTONE"] and db.statistics().tombstones == 1
        print(file=holder.stdin, flush=True)
        holder.stdout.readline()
        holder.kill()
        holder.wait()
        second = rows.put({"n": 1})
        assert rows.query("n = 1").ids == [second] and [next(watch).id, next(watch).id] == [first, second]
        with pytest.raises(errors.DatabaseClosed, match="holder"):
            snapshot.get(first)


def test_holders_close_amid_queries(tmp_path: Path) -> None:
    """Openers race to make the database, and come and go; each sees its writes, and no error."""

    def visit(number: int) -> None:
        with pynori.open(tmp_path / "db") as db:
            rows, field = db.collection("Rows"), f"field{number % 5}"
            for count in range(1, 2 + number % 4):
                rows.put({field: number})
                assert rows.count(f"{field} = $number", number=number) == count

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(visit, range(24)))
    assert check(tmp_path / "db") == []


def test_a_stopped_holder_is_named(start: Start, tmp_path: Path) -> None:
    holder = start("import os, signal\nos.kill(os.getpid(), signal.SIGSTOP)")
    assert os.WSTOPSIG(os.waitpid(holder.pid, os.WUNTRACED)[1]) == signal.SIGSTOP
    with pytest.raises(errors.DatabaseInUse, match=f"process {holder.pid} .* did not respond"):
        pynori.open(tmp_path / "db", timeout=0.05)


def test_a_cell_of_a_notebook_runs_again(tmp_path: Path) -> None:
    """The new database joins the old, and takes over when that is dropped. The socket is the owner's, at any depth."""
    folder = tmp_path / ("long" * 30)
    for count in (1, 2, 3):
        rows = pynori.open(folder).collection("Rows")
        assert rows.put({"n": 1}) == f"rows/{count}-A" and rows.count("n = 1") == count
    assert stat.S_IMODE((folder / "socket").stat().st_mode) == 0o600
    del rows
    read, scan = pynori.open(folder).read, pynori.open(folder).scan()
    assert len(list(scan)) == 3 and read("rows/1-A").body["n"] == 1


def test_the_last_functions_of_a_program_may_use_it(tmp_path: Path) -> None:
    """A thread that outlives the main one, and `atexit`; the program ends without a word, and leaves no socket."""
    program = """
import atexit, threading
ask = lambda: (rows.put({"n": 1}), print(rows.count("n = 1")))
atexit.register(ask)
import pynori
rows = pynori.open("db").collection("Rows")
threading.Thread(target=lambda: (threading.main_thread().join(), ask())).start()
"""
    done = run(sys.executable, "-c", program, directory=tmp_path)
    assert (done.stdout, done.stderr, done.returncode) == ("1\n2\n", "", 0)
    assert not (tmp_path / "db/socket").exists()


def test_the_last_functions_of_a_program_may_export(tmp_path: Path) -> None:
    program = """
import atexit, pynori
db = pynori.open("db")
db.collection("Rows").put_many({"n": n} for n in range(6_000))
atexit.register(lambda: print(len(db.query("from Rows select n"))))
"""
    done = run(sys.executable, "-c", program, directory=tmp_path)
    assert (done.stdout, done.stderr) == ("6000\n", "")


def test_a_holder_serves_the_children_for_which_it_waits(tmp_path: Path) -> None:
    """`multiprocessing` waits for them at the very end of the program."""
    program = """
import atexit, multiprocessing
context = multiprocessing.get_context("fork")
ending = context.Event()
atexit.register(ending.set)
import pynori
db = pynori.open("db")
context.Process(target=lambda: (ending.wait(), print(pynori.open("db").collection("Rows").put({})))).start()
"""
    assert run(sys.executable, "-c", program, directory=tmp_path).stdout == "rows/1-A\n"


def test_definitions_of_format_1_are_read(tmp_path: Path) -> None:
    """Another format and damage are refused by name, and the documents stay usable."""
    path = tmp_path / "indexes.json"
    with pynori.open(tmp_path) as db:
        db.put("rows/1", {"n": 1})
        for text, words in (("{", "is damaged"), ('{"Format": 3}', "has format 3")):
            path.write_text(text)
            with pytest.raises(errors.StorageFailed, match=words):
                db.query("from Rows")
        definition = {"Name": "ByN", "Maps": ["from r in docs.Rows select new { r.n }"], "LockMode": "Unlock"}
        path.write_text(json.dumps({"Format": 1, "Indexes": {"ByN": definition}, "AutoIndexes": {}}))
        assert db.query("from index ByN where n = 1").ids == ["rows/1"]
