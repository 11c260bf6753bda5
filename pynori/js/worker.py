"""Runs programs in child processes. This is for scripts that may not be short, since only a process can be killed.

The first half of this file is the parent's side. Run as a program, the file is the child.

The parent sends an *order*: a program and its calls. The child responds with frames of results, at least one every few
milliseconds. An order lasts for one turn of the scheduler (shares.py), and calls that have not begun by then are left
to the next order. Between orders, a child keeps only its compiled programs.

A call that has used up its time is stopped at its next step. If that step never comes, a timer makes the kernel end the
child. As a last resort, the parent kills a child that computes for much longer without responding. The unanswered calls
are then repeated one by one, so that only the faulty call fails.

All these limits count CPU time, so a child may wait for the CPU for as long as it has to. Two failures are not the
script's fault. A child that neither runs nor waits for the CPU is killed, and the caller is told to try again. If
something else kills a child, such as a kernel that is short of memory, another child repeats the calls. While the
parent waits, it checks whether its thread's job has ended, and then kills the child.

A frame is a size of four bytes, little-endian, followed by msgpack. The texts of calls and results follow the frame
unencoded, since packing a large one would hold the GIL.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Sequence
from typing import IO, Any

import msgspec
from pynori_core.base import bytes_of

from pynori.errors import JavaScriptError, OperationCanceled, Overloaded
from pynori.js.engine import (
    RUN_FETCHING,
    Fetch,
    Program,
    ProgramCall,
    ScriptContext,
    ScriptEngine,
    ScriptLimits,
    ScriptTooSlow,
    definition_error,
    load_engine,
)
from pynori.limits import (
    MIB,
    SCRIPT_FETCH_COST_BYTES,
    SCRIPT_IDLE_MS,
    SCRIPT_POLL_MS,
    SCRIPT_STEP_TIME_MS_MAX,
    SCRIPT_TURN_MS,
    SCRIPT_WORKER_BATCH_CALLS,
    SCRIPT_WORKER_FRAME_SIZE_BYTES_MAX,
    SCRIPT_WORKER_NICE,
    SCRIPT_WORKER_WAIT_MS,
    SCRIPT_WORKERS_MAX,
)
from pynori.runtime.scheduling import jobs
from pynori.runtime.scheduling.script_shares import Shares
from pynori.runtime.system.host import cpu_time_ms, is_runnable, volunteer_for_oom_kill
from pynori.runtime.time.clock import SystemClock

FLUSH_MS = 5  # The longest time for which results are buffered to be sent together.
PIPE_SIZE_BYTES = 64 * 1024
LOST_CHILD_RETRIES = 2
EXIT_FAILED_CALL = os.EX_SOFTWARE
EXIT_UNKNOWN = 0  # in a program that ignores SIGCHLD
# The exit statuses for which the script is to blame. A negative one is the signal that has ended the child.
STATUSES_OF_SCRIPTS = {EXIT_FAILED_CALL} | {
    -number for number in (signal.SIGPROF, signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT, signal.SIGILL, signal.SIGFPE)
}


class WorkOrder(msgspec.Struct, array_like=True):
    """A frame from the parent to the child. If `calls` is empty, the child only compiles the program."""

    kind: str
    sources: tuple[str, ...]
    names: tuple[str, ...]
    realm: str
    calls: list[tuple[str, int]]  # the operation, and the size of the text
    memory_size_bytes_max: int = 0


class Answer(msgspec.Struct, array_like=True):
    """The outcome of one call."""

    text: bytes | None  # empty within a frame
    error: str = ""
    line: int = 0
    column: int = 0
    slow: bool = False

    @classmethod
    def of(cls, outcome: bytes | JavaScriptError) -> Answer:
        if isinstance(outcome, bytes):
            return cls(outcome)
        return cls(None, str(outcome), outcome.line, outcome.column, isinstance(outcome, ScriptTooSlow))

    def outcome(self) -> bytes | JavaScriptError:
        if self.text is not None:
            return self.text
        error = (ScriptTooSlow if self.slow else JavaScriptError)(self.error)
        error.line, error.column = self.line, self.column
        return error


class Answers(msgspec.Struct, array_like=True):
    """A frame to the parent. `failure`: the program does not compile."""

    answers: list[Answer]
    described: Any = None
    failure: Answer | None = None
    ends_turn: bool = False  # the remaining calls are not run
    wanted: tuple[str, str] | None = None  # arguments of a Fetch; the child waits for a frame with its result
    sizes: list[int] = []  # of the text of each answer


clock = SystemClock()
encode = msgspec.msgpack.Encoder().encode
decode_order = msgspec.msgpack.Decoder(WorkOrder).decode
decode_answers = msgspec.msgpack.Decoder(Answers).decode


# ---- the parent


class WorkerDied(Exception):
    """The child was ended by its script, or because of it."""


class WorkerLost(Exception):
    """The child could not start, or somebody else has killed it."""


class ScriptWorker:
    """The parent's handle on one child process. `check` is called during waits, and raises to abort them."""

    def __init__(self, limits: ScriptLimits, check: Callable[[], None] = jobs.check) -> None:
        load_engine()  # In the child, an unusable library would look like the fault of a script.
        self._check = check
        self._unread = b""  # bytes that were read from the pipe but not yet consumed
        self._charged_ms: float | None = None  # the CPU time that jobs have paid for; None: it is still starting
        self._silent_cpu_ms = 0.0  # what it was seen to use in the latest wait for it
        self._time_ms = limits.time_ms
        self.used_ms = clock.monotonic_ms()
        self.is_grown = False  # it had large documents, and may keep their memory
        limit_arguments = [limits.time_ms, limits.memory_size_bytes, limits.stack_size_bytes]
        # The child finds the packages where this process has them, however that was arranged.
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}
        self._process = subprocess.Popen(
            [sys.executable, "-m", "pynori.js.worker", *map(str, limit_arguments)],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, bufsize=0,
        )  # fmt: skip
        assert self._process.stdin is not None
        self._input = self._process.stdin
        os.set_blocking(self._input.fileno(), False)

    @property
    def is_alive(self) -> bool:
        return self._process.poll() is None

    @property
    def output(self) -> IO[bytes]:
        assert self._process.stdout is not None
        return self._process.stdout

    def order(
        self, program: Program, calls: Sequence[ProgramCall], answers: list[Answer], fetch: Fetch | None = None
    ) -> Any:
        """Send calls to the child, and append the results of one turn to `answers`. Return the program's description.

        Raises WorkerDied, WorkerLost, Overloaded if the child makes no progress, and JavaScriptError if the program
        does not compile.
        """
        program_fields = program.kind, program.sources, program.names, program.realm
        texts = [call.encoded() for call in calls]
        sized = [(call.operation, len(text)) for call, text in zip(calls, texts, strict=True)]
        frame = framed(encode(WorkOrder(*program_fields, sized, program.memory_size_bytes_max)), *texts)
        size = max(map(len, texts), default=0)
        expected_count = len(answers) + len(calls)
        try:
            self._write(frame)
            while True:
                response = self._read_answers(SCRIPT_WORKER_WAIT_MS * (1 + size // MIB))
                self._charged_ms = self._charge()
                if response.wanted is not None and fetch is not None:
                    fetched = fetch(*response.wanted)
                    assert fetched is not None, "a child waits for each document"
                    size += len(fetched)
                    self._write(framed(fetched))
                answers.extend(response.answers)
                if response.failure is not None or response.ends_turn or len(answers) >= expected_count:
                    break
        except (BrokenPipeError, EOFError) as error:
            status = self._exit_status()
            if status in STATUSES_OF_SCRIPTS or (status == EXIT_UNKNOWN and self._silent_cpu_ms >= self._time_ms):
                raise WorkerDied from error
            raise WorkerLost(f"exit status {status}") from error
        except BaseException:
            self.kill()
            raise
        self.used_ms = clock.monotonic_ms()
        self.is_grown |= size >= MIB
        if response.failure is not None:
            failure = response.failure.outcome()
            assert isinstance(failure, JavaScriptError)
            raise definition_error(failure)
        return response.described

    def _exit_status(self) -> int:
        """Wait for a child that has closed its pipes."""
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(SCRIPT_WORKER_WAIT_MS / 1_000)
        finally:
            self.kill()
        return self._process.returncode

    def _write(self, frame: memoryview) -> None:
        # The pipe does not block, so a write takes a part of the frame, or returns None if the pipe is full.
        while frame := frame[self._input.write(frame) or 0 :]:
            self._wait(self._input, select.POLLOUT, SCRIPT_WORKER_WAIT_MS)

    def _read_answers(self, wait_ms: int) -> Answers:
        response = decode_answers(self._read(int.from_bytes(self._read(4, wait_ms), "little"), wait_ms))
        texts = memoryview(self._read(sum(response.sizes), wait_ms))
        for answer, size in zip(response.answers, response.sizes, strict=True):
            if size:
                answer.text, texts = bytes_of(texts[:size]), texts[size:]
        return response

    def _read(self, size: int, wait_ms: int) -> bytes:
        if size > SCRIPT_WORKER_FRAME_SIZE_BYTES_MAX:
            raise WorkerDied
        pieces = []
        while size:
            if not self._unread:
                self._wait(self.output, select.POLLIN, wait_ms)
                self._unread = self.output.read(PIPE_SIZE_BYTES)
            if not self._unread:
                raise EOFError
            pieces.append(self._unread[:size])
            self._unread = self._unread[size:]
            size -= len(pieces[-1])
        return b"".join(pieces)

    def _wait(self, pipe: IO[bytes], event: int, wait_ms: int) -> None:
        """Wait for a pipe. Raises WorkerDied after `wait_ms` of the child's CPU time, Overloaded if it stands still."""
        poll = select.poll()
        poll.register(pipe, event)
        began_cpu_ms = last_cpu_ms = self._charge()
        alive_at_ms = clock.monotonic_ms()
        self._silent_cpu_ms = 0.0
        self._check()
        while not poll.poll(SCRIPT_POLL_MS):
            cpu_ms = self._charge()
            self._check()
            self._silent_cpu_ms = cpu_ms - began_cpu_ms
            if self._silent_cpu_ms > wait_ms:
                raise WorkerDied
            now_ms = clock.monotonic_ms()
            is_overdue = now_ms - alive_at_ms > wait_ms
            if cpu_ms > last_cpu_ms or (is_overdue and is_runnable(self._process.pid)):
                last_cpu_ms = cpu_ms
                alive_at_ms = now_ms
            elif is_overdue and self._charge() == cpu_ms:  # else it has just run, and sleeps because it is done
                raise Overloaded(
                    f"the machine did not run the process of a script for {wait_ms / 1_000:g} s. Try again."
                )

    def _charge(self) -> float:
        """Add the child's new CPU time to the job of this thread, and return all that the child has used."""
        try:
            cpu_ms = cpu_time_ms(self._process.pid)
        except OSError:  # a program that ignores SIGCHLD keeps no child that has ended
            raise EOFError from None
        if self._charged_ms is not None:
            jobs.charge(cpu_ms - self._charged_ms)
            self._charged_ms = cpu_ms
        return cpu_ms

    def kill(self) -> None:
        """End it, whatever it is doing."""
        self._process.kill()
        self._process.wait()
        self.output.close()
        self._input.close()


class ScriptWorkers:
    """A pool of child processes. Its methods block, so they are called from threads, which wait for their turn.

    count_max: how many children one owner may use at once. The owner is that of the calling thread's job, or else the
    program's realm.
    """

    def __init__(self, limits: ScriptLimits | None = None, count_max: int = SCRIPT_WORKERS_MAX) -> None:
        self.limits = limits or ScriptLimits()
        self._count_max = count_max
        self._shares = Shares(count_max, self.check)
        self._memory_limits: dict[str, int] = {}  # by realm
        self._is_stopped = False
        self._lock = threading.Lock()  # over the next two
        self._idle: list[ScriptWorker] = []  # the one that was used last at the end
        self._retiring: threading.Timer | None = None

    def limit_memory(self, realm: str, size_bytes: int) -> None:
        """Give each call of a realm's programs at most so much memory; 0: what the limits of all allow."""
        if size_bytes:
            self._memory_limits[realm] = size_bytes
        else:
            self._memory_limits.pop(realm, None)

    def define(self, program: Program) -> Any:
        """Compile a program, and return its description, such as what an index maps. Raises JavaScriptError."""
        program.check()
        with contextlib.suppress(WorkerDied, Overloaded):  # The child may have been dying already, so try another.
            return self._order(program, [], [])
        try:
            return self._order(program, [], [])
        except WorkerDied:
            raise JavaScriptError("the script worker exited while compiling the script") from None

    def run(self, program: Program, calls: Sequence[ProgramCall]) -> list[bytes | JavaScriptError]:
        """Make the calls, and return each one's output or error. Raises JavaScriptError if compiling fails."""
        program.check()
        answers: list[Answer] = []
        is_one_at_a_time = False  # one call at a time, since a child died among several
        while len(answers) < len(calls):
            count = 1 if is_one_at_a_time else SCRIPT_WORKER_BATCH_CALLS
            part = calls[len(answers) : len(answers) + count]
            try:
                self._order(program, part, answers)
            except WorkerDied:
                if len(part) == 1:
                    answers.append(Answer.of(self._killed(part[0].text)))
                is_one_at_a_time = True
        return [answer.outcome() for answer in answers]

    def run_fetching(self, program: Program, text: str | bytes, fetch: Fetch) -> bytes | JavaScriptError:
        """As in FetchingRunner."""
        answers: list[Answer] = []
        try:
            self._order(program, [ProgramCall(RUN_FETCHING, text)], answers, fetch)
        except WorkerDied:
            return self._killed(text)
        except JavaScriptError as error:
            return error
        return answers[0].outcome()

    def _killed(self, text: str | bytes) -> JavaScriptError:
        return JavaScriptError(
            f"the script did not end within SCRIPT_TIME_MS_MAX ({self.limits.for_input(len(text)).time_ms}), or it "
            "crashed; its process was killed"
        )

    def _order(
        self, program: Program, calls: Sequence[ProgramCall], answers: list[Answer], fetch: Fetch | None = None
    ) -> Any:
        """Wait for a turn, and send an order to a child. If that child is lost, another gets the remaining calls."""
        if size_bytes := self._memory_limits.get(program.realm):
            program = msgspec.structs.replace(program, memory_size_bytes_max=size_bytes)
        job = jobs.current()
        earlier_answers = len(answers)
        for _ in range(1 + LOST_CHILD_RETRIES):
            with self._shares.turn(job.owner if job and job.owner else program.realm):
                worker = self._take()
                try:
                    return worker.order(program, calls[len(answers) - earlier_answers :], answers, fetch)
                except WorkerLost as error:
                    loss = error
                finally:
                    self._give_back(worker)
        raise Overloaded(f"the process of a script was ended ({loss}), perhaps for lack of memory. Try again.")

    def _take(self) -> ScriptWorker:
        with self._lock:
            while self._idle:
                worker = self._idle.pop()
                if worker.is_alive:
                    return worker
                worker.kill()
        return ScriptWorker(self.limits, self.check)

    def _give_back(self, worker: ScriptWorker) -> None:
        with self._lock:
            if self._is_stopped or worker.output.closed:
                worker.kill()
            else:
                self._idle.append(worker)
                self._plan_retiring()

    def _surplus(self) -> list[ScriptWorker]:
        """Return the idle children to end: those that have grown large, and all but the `count_max` most recent."""
        return [
            worker
            for recency, worker in enumerate(reversed(self._idle))
            if worker.is_grown or recency >= self._count_max
        ]

    def _plan_retiring(self) -> None:
        if self._retiring is None and self._surplus():
            self._retiring = threading.Timer(SCRIPT_IDLE_MS / 1_000, self._retire)
            self._retiring.daemon = True
            self._retiring.start()

    def _retire(self) -> None:
        with self._lock:
            for worker in self._surplus():
                if worker.is_grown or clock.monotonic_ms() - worker.used_ms >= SCRIPT_IDLE_MS:
                    self._idle.remove(worker)
                    worker.kill()
            self._retiring = None
            self._plan_retiring()

    def check(self) -> None:
        """Raise when the scripts of this thread have to end."""
        if self._is_stopped:
            raise OperationCanceled("the script was ended, because the server is stopping")
        jobs.check()

    def stop(self) -> None:
        """Let the calls under way, and all later ones, raise OperationCanceled."""
        self._is_stopped = True

    def close(self) -> None:
        """End the children that are idle; those at work end with their call."""
        with self._lock:
            if self._retiring is not None:
                self._retiring.cancel()
                self._retiring = None
            while self._idle:
                self._idle.pop().kill()


def framed(frame: bytes, *texts: bytes) -> memoryview:
    """A frame with its size in front, and its texts behind. Raises JavaScriptError."""
    if len(frame) + sum(map(len, texts)) > SCRIPT_WORKER_FRAME_SIZE_BYTES_MAX:
        name = f"SCRIPT_WORKER_FRAME_SIZE_BYTES_MAX ({SCRIPT_WORKER_FRAME_SIZE_BYTES_MAX})"
        raise JavaScriptError(f"the documents of a script are larger than {name}")
    return memoryview(b"".join((len(frame).to_bytes(4, "little"), frame, *texts)))


# ---- the child


def write_all(target: IO[bytes], frame: bytes, *texts: bytes) -> None:
    """Write a frame and its texts."""
    view = framed(frame, *texts)
    while view:
        view = view[target.write(view) :]


def write_answers(target: IO[bytes], said: Answers) -> None:
    """Write a frame of results, followed by their texts. This empties the `text` of each answer."""
    texts = [answer.text or b"" for answer in said.answers]
    said.sizes = [len(text) for text in texts]
    for answer in said.answers:
        if answer.text:
            answer.text = b""
    write_all(target, encode(said), *texts)


def read_frame(source: IO[bytes]) -> bytes:
    """The next frame; b"" when the parent has gone."""
    return source.read(int.from_bytes(source.read(4), "little"))


def serve(source: IO[bytes], target: IO[bytes], engine: ScriptEngine) -> None:
    """Answer orders until the parent has gone."""
    fetching = FetchingCalls(source, target, engine.limits)
    while frame := read_frame(source):
        order = decode_order(frame)
        calls = [ProgramCall(operation, source.read(size)) for operation, size in order.calls]
        program = Program(order.kind, order.sources, order.names, order.realm, order.memory_size_bytes_max)
        die_after(engine.limits)
        try:
            described = engine.define(program)
        except JavaScriptError as error:
            write_all(target, encode(Answers([], None, Answer.of(error))))
            continue
        began_ms = flushed_ms = clock.monotonic_ms()
        answers: list[Answer] = []
        for count, call in enumerate(calls, 1):
            die_after(engine.limits.for_input(len(call.text)))
            outcome = fetching.run(program, call) if call.operation == RUN_FETCHING else engine.run(program, (call,))[0]
            answers.append(Answer.of(outcome))
            now_ms = clock.monotonic_ms()
            if count == len(calls) or now_ms - began_ms > SCRIPT_TURN_MS:
                break
            if now_ms - flushed_ms > FLUSH_MS:
                write_answers(target, Answers(answers))
                answers = []
                flushed_ms = now_ms
        write_answers(target, Answers(answers, described, ends_turn=True))


def die_after(limits: ScriptLimits) -> None:
    """Let the kernel end this process when a call goes on beyond its time."""
    signal.setitimer(signal.ITIMER_PROF, (limits.time_ms + SCRIPT_STEP_TIME_MS_MAX) / 1_000)


class FetchingCalls:
    """Runs the calls that ask the parent for each document. Their limits grow with what they get."""

    _script: ScriptContext  # of `_program`

    def __init__(self, source: IO[bytes], target: IO[bytes], limits: ScriptLimits) -> None:
        self._source = source
        self._target = target
        self._limits = limits
        self._program: Program | None = None
        self._size = 0  # of all that the call has got

    def run(self, program: Program, call: ProgramCall) -> bytes | JavaScriptError:
        try:
            if program != self._program or self._script.spoilt:
                self._program, self._script = program, ScriptContext(program, self._limits)
            self._size = len(call.text)
            self._script.allow(self._limits.for_input(self._size))
            return self._script.call(call.operation, call.encoded(), self._fetch)
        except JavaScriptError as error:
            return error

    def _fetch(self, part: str, name: str) -> bytes:
        """Ask the parent for a document or a value, and raise the running call's limits by its size."""
        write_all(self._target, encode(Answers([], wanted=(part, name))))
        fetched = read_frame(self._source)
        before = self._limits.for_input(self._size)
        self._size += len(fetched) + SCRIPT_FETCH_COST_BYTES
        limits = self._limits.for_input(self._size)
        if limits != before:
            self._script.allow(limits)
            left_s, _ = signal.getitimer(signal.ITIMER_PROF)
            signal.setitimer(signal.ITIMER_PROF, left_s + (limits.time_ms - before.time_ms) / 1_000)
        return fetched


def main() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent decides when to end
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, os.getpriority(os.PRIO_PROCESS, os.getppid()) + SCRIPT_WORKER_NICE)
    volunteer_for_oom_kill()  # a kernel without memory ends a child, not the server
    time_ms, memory_size_bytes, stack_size_bytes = map(int, sys.argv[1:4])
    limits = ScriptLimits(time_ms, memory_size_bytes, stack_size_bytes)
    engine = ScriptEngine(limits)
    with os.fdopen(0, "rb") as source, os.fdopen(1, "wb", buffering=0) as target:
        try:
            serve(source, target, engine)
        except BrokenPipeError:  # the parent has gone
            return
        except MemoryError:  # of the machine, since a script's own limit is a JavaScriptError
            raise
        except Exception:
            traceback.print_exc()
            sys.exit(EXIT_FAILED_CALL)


if __name__ == "__main__":
    main()
