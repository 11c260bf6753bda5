"""Scripts in child processes: the same answers, and an end for those that do not end."""

from __future__ import annotations

import itertools
import json
import os
import resource
import signal
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from pynori.errors import JavaScriptError, Overloaded
from pynori.js import engine as engine_module
from pynori.js import worker as worker_module
from pynori.js.engine import Program, ProgramCall, ScriptEngine, ScriptLimits, ScriptTooSlow
from pynori.js.scripts import Scripts
from pynori.js.worker import ScriptWorkers
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.system.host import is_runnable


@pytest.fixture
def workers() -> Iterator[ScriptWorkers]:
    made = ScriptWorkers(ScriptLimits(time_ms=300))
    yield made
    made.close()


def call(n: int) -> ProgramCall:
    return ProgramCall("run", json.dumps({"self": {"n": n}, "id": None, "args": {}, "beside": []}))


def test_the_same_answers(workers: ScriptWorkers) -> None:
    """A child answers what the engine in this process answers, errors and their places included."""
    program = Program("patch", ("if (this.n % 7 == 3)\n  throw new Error('no ' + this.n); this.n++;",))
    calls = [call(n) for n in range(3_000)]
    ours = ScriptEngine().run(program, calls)
    theirs = workers.run(program, calls)
    assert [str(answer) for answer in theirs] == [str(answer) for answer in ours]
    assert isinstance(theirs[3], JavaScriptError) and theirs[3].line == 2
    described = workers.define(Program("map", ("map('Users', u => u)",)))
    assert described == [{"source": "Documents", "collections": ["Users"], "name": None}]


def test_what_does_not_compile(workers: ScriptWorkers) -> None:
    """A program that does not compile is said so, and the child goes on."""
    for _ in range(2):
        with pytest.raises(JavaScriptError, match=r"line 1, column 3") as failed:
            workers.run(Program("patch", ("a b",)), [call(1)])
        assert failed.value.line == 1
    assert workers.run(Program("patch", ("this.n = 2",)), [call(1)]) == [b'{"document":{"n":2}}']


def test_a_loop_ends_and_costs_no_other_call(workers: ScriptWorkers) -> None:
    """An endless call ends by its own limit; those before and after it have their answers."""
    program = Program("patch", ("while (this.n == 1) {}",))
    first, second, third = workers.run(program, [call(0), call(1), call(2)])
    assert (first, third) == (b'{"document":{"n":0}}', b'{"document":{"n":2}}')
    assert isinstance(second, ScriptTooSlow)


def test_a_child_that_says_nothing_is_killed(workers: ScriptWorkers, monkeypatch: pytest.MonkeyPatch) -> None:
    """A child that its own limit does not stop is killed after much CPU time, the others' calls are repeated."""
    endless = ScriptWorkers(ScriptLimits(time_ms=60_000))
    program = Program("patch", ("while (this.n == 1) {}",))
    endless.define(program)
    monkeypatch.setattr(worker_module, "SCRIPT_WORKER_WAIT_MS", 2_000)  # of CPU time, within which a child starts
    first, second, third = endless.run(program, [call(0), call(1), call(2)])
    endless.close()
    assert first == b'{"document":{"n":0}}'
    assert isinstance(second, JavaScriptError) and "killed" in second.message
    assert third == b'{"document":{"n":2}}'


def test_a_child_that_waits_for_the_cpu_is_not_killed(workers: ScriptWorkers, monkeypatch: pytest.MonkeyPatch) -> None:
    """An hour passes on the wall at each look, while the child starts and computes."""
    hours = itertools.count()
    monkeypatch.setattr(worker_module, "clock", SimpleNamespace(monotonic_ms=lambda: next(hours) * 3_600_000))
    monkeypatch.setattr(worker_module, "is_runnable", lambda process_id: True)  # it may also read its files
    program = Program("patch", ("for (let n = 0; n < 300000; n++) this.n = n",))
    assert workers.run(program, [call(1)]) == [b'{"document":{"n":299999}}']


def test_a_child_that_stands_still_is_not_the_fault_of_its_script(
    workers: ScriptWorkers, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The caller of a stopped child is told to try again, and then gets another child."""
    program = Program("patch", ("this.n++",))
    workers.define(program)
    child = workers._idle[0]._process.pid
    os.kill(child, signal.SIGSTOP)
    os.waitpid(child, os.WUNTRACED)
    assert not is_runnable(child) and is_runnable(threading.get_native_id())
    with monkeypatch.context() as patch, pytest.raises(Overloaded, match=r"did not run .* Try again"):
        patch.setattr(worker_module, "SCRIPT_WORKER_WAIT_MS", 50)
        workers.run(program, [call(1)])
    assert workers.run(program, [call(1)]) == [b'{"document":{"n":2}}']


def test_a_job_pays_for_the_cpu_time_of_its_scripts(workers: ScriptWorkers) -> None:
    """Its own thread only waits, and yet it uses up its limit."""
    program = Program("patch", ("while (true) {}",))
    workers.define(program)
    with pytest.raises(TimeoutError):
        Job().step(lambda: workers.run(program, [call(1)]), 100, of_cpu=True)


def test_a_program_that_compiles_slowly_in_the_server_goes_to_a_child(monkeypatch: pytest.MonkeyPatch) -> None:
    """A child has more time for the top level of a source than the server's process."""
    monkeypatch.setattr(engine_module, "DEFINE_TIME_MS", 0.001)
    program = Program("map", ("for (let n = 0; n < 100000; n++) {} map('Users', u => u)",))
    with closing(Scripts()) as scripts:
        monkeypatch.setattr(scripts, "is_short", lambda program: True)
        with pytest.raises(ScriptTooSlow):
            scripts.engine.define(program)
        assert len(scripts.define(program)) == 1
        assert scripts.run(program, []) == []


def test_a_child_that_was_killed_is_replaced(workers: ScriptWorkers) -> None:
    """When a child is killed from outside while idle, the next call gets a new one."""
    program = Program("patch", ("this.n++",))
    assert workers.run(program, [call(1)]) == [b'{"document":{"n":2}}']
    os.kill(workers._idle[0]._process.pid, signal.SIGKILL)
    answers = workers.run(program, [call(1), call(5)])
    assert answers == [b'{"document":{"n":2}}', b'{"document":{"n":6}}']


def kill_at_work(monkeypatch: pytest.MonkeyPatch, kills: int, number: int = signal.SIGKILL) -> None:
    """Send a signal to each of the next children that get an order."""
    write = worker_module.ScriptWorker._write
    orders = itertools.count()

    def kill_and_write(worker, frame):
        if next(orders) < kills:
            os.kill(worker._process.pid, number)
        write(worker, frame)

    monkeypatch.setattr(worker_module.ScriptWorker, "_write", kill_and_write)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM], ids=lambda number: number.name)
def test_a_call_is_not_blamed_for_a_kill_from_outside(workers, monkeypatch, number) -> None:
    kill_at_work(monkeypatch, 2, number)
    assert workers.run(Program("patch", ("this.n++",)), [call(1)]) == [b'{"document":{"n":2}}']


def test_children_that_are_killed_again_and_again_fail_no_call(workers, monkeypatch) -> None:
    program = Program("patch", ("this.n++",))
    kill_at_work(monkeypatch, 3)
    with pytest.raises(Overloaded, match=r"exit status -9.*Try again"):
        workers.run(program, [call(1), call(2)])
    assert workers.run(program, [call(1)]) == [b'{"document":{"n":2}}']


def test_a_crash_is_the_fault_of_its_call(workers, monkeypatch) -> None:
    kill_at_work(monkeypatch, 1, signal.SIGPROF)
    (outcome,) = workers.run(Program("patch", ("this.n++",)), [call(1)])
    assert isinstance(outcome, JavaScriptError) and "killed" in outcome.message


def test_without_exit_statuses_the_cpu_time_tells_who_is_at_fault(workers, monkeypatch) -> None:
    """A program that ignores SIGCHLD learns nothing about the end of its children."""
    monkeypatch.setattr(worker_module.ScriptWorker, "_exit_status", lambda worker: worker.kill() or 0)
    kill_at_work(monkeypatch, 1)
    assert workers.run(Program("patch", ("this.n++",)), [call(1)]) == [b'{"document":{"n":2}}']
    one_long_step = Program("patch", ("Array.prototype.reverse.call({ length: 2 ** 50 })",))
    (outcome,) = workers.run(one_long_step, [call(1)])
    assert isinstance(outcome, JavaScriptError) and "killed" in outcome.message


@pytest.mark.skipif("ASAN_OPTIONS" in os.environ, reason="a sanitizer has an allocator of its own")
def test_a_call_is_not_blamed_for_memory_that_the_system_refuses() -> None:
    """The script has the usual time, because a slow machine needs more than the fixture's to fill 30 MB."""
    program = Program("patch", ("this.n = 'x'.repeat(30000000).length",))
    with closing(ScriptWorkers(ScriptLimits())) as workers:
        workers.define(program)
        child = workers._idle[0]._process.pid
        size_bytes = int(Path(f"/proc/{child}/statm").read_text().split()[0]) * resource.getpagesize()
        resource.prlimit(child, resource.RLIMIT_AS, (size_bytes + 2**21, size_bytes + 2**21))
        assert workers.run(program, [call(1)]) == [b'{"document":{"n":30000000}}']


def test_several_threads(workers: ScriptWorkers) -> None:
    """Threads share the children, each with its own answers."""
    failures: list[object] = []

    def ask(n: int) -> None:
        program = Program("patch", (f"this.n += {n}",))
        for k in range(20):
            answers = workers.run(program, [call(k)])
            if answers != [f'{{"document":{{"n":{k + n}}}}}'.encode()]:
                failures.append(answers)

    threads = [threading.Thread(target=ask, args=(n,)) for n in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not failures
    assert len(workers._idle) <= 2
