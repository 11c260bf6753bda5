"""Decides where each script runs: in the server's own process if it is known to be short, and otherwise in a child.

A call in the server's process delays everything else, and could not be stopped if it hung. So only programs whose steps
are short (short.py) run there, with small inputs and tight limits on time, memory and stack. A call that exceeds those
limits is repeated in a child process, and its program is sent to children for the next few seconds. A child can always
be killed when its time is up.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from typing import Any

from pynori.errors import JavaScriptError
from pynori.js.bridge import Input, Load, ScriptOutcome, call_all
from pynori.js.engine import Fetch, Program, ProgramCall, ScriptEngine, ScriptLimits, ScriptTooSlow
from pynori.js.short import is_short
from pynori.js.worker import ScriptWorkers
from pynori.limits import (
    KIB,
    LOOP_BODY_SIZE_BYTES_MAX,
    SCRIPT_CONTEXTS_MAX,
    SCRIPT_SERVER_TIME_MS_MAX,
    SCRIPT_SHORT_CALLS_MAX,
    SCRIPT_SHORT_INPUT_SIZE_MAX,
    SCRIPT_SHORT_MEMORY_SIZE_BYTES_MAX,
    SCRIPT_THREADS_MAX,
    SCRIPT_WORKERS_MAX,
)
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.time.clock import SystemClock

RUNNING_KINDS = ("map", "reduce")  # their sources run when they are compiled; those of other kinds do not
SLOW_PAUSE_MS = 5_000  # One unusual document must not slow down all later calls of its program.
# A call in this process uses the stack of its caller, which may be a small thread of a program that embeds Pynori.
SHORT_STACK_SIZE_BYTES = 192 * KIB

_now_ms = SystemClock().monotonic_ms


class ScriptWouldBlock(Exception):
    """Raised on the event loop for calls that need a child process. The caller must repeat them in a thread."""


class Scripts:
    """A ProgramRunner that chooses between the engine of this process and the child processes."""

    def __init__(self, server_time_ms: int = SCRIPT_SERVER_TIME_MS_MAX, limits: ScriptLimits | None = None) -> None:
        self.engine = ScriptEngine(
            ScriptLimits(server_time_ms, SCRIPT_SHORT_MEMORY_SIZE_BYTES_MAX, SHORT_STACK_SIZE_BYTES, is_guarded=True)
        )
        self.workers = ScriptWorkers(limits)
        self._is_short_by_program: LruCache[Program, bool] = LruCache(SCRIPT_CONTEXTS_MAX)  # the verdicts of short.py
        # For programs that were too slow in this process, the time until which they go to a child
        self._slow_until_ms: LruCache[Program, float] = LruCache(SCRIPT_CONTEXTS_MAX)
        self._threads = ThreadPoolExecutor(SCRIPT_THREADS_MAX, "pynori-script")

    def define(self, program: Program) -> Any:
        """Compile a program, and return its description, such as what an index maps. Raises JavaScriptError.

        It may wait for a child, so it belongs in a thread.
        """
        if program.kind not in RUNNING_KINDS or self.is_short(program):
            with contextlib.suppress(ScriptTooSlow):  # a child has more time
                return self.engine.define(program)
        return self.workers.define(program)

    def run(self, program: Program, calls: Sequence[ProgramCall]) -> list[bytes | JavaScriptError]:
        """Make the calls, and return each one's output or error. Raises JavaScriptError if compiling fails.

        Raises ScriptWouldBlock on the event loop when it has to wait for a child.
        """
        self.workers.check()
        if len(calls) > SCRIPT_SHORT_CALLS_MAX or not self.is_short(program):
            return self._run_in_child(program, calls)
        if any(len(call.text) > SCRIPT_SHORT_INPUT_SIZE_MAX for call in calls):
            return self._run_in_child(program, calls)
        try:
            results = self.engine.run(program, calls)
        except ScriptTooSlow:  # while it was compiled
            self._slow_until_ms.put(program, _now_ms() + SLOW_PAUSE_MS)
            return self._run_in_child(program, calls)
        slow_positions = [position for position, result in enumerate(results) if isinstance(result, ScriptTooSlow)]
        if slow_positions:
            self._slow_until_ms.put(program, _now_ms() + SLOW_PAUSE_MS)
            child_results = self._run_in_child(program, [calls[position] for position in slow_positions])
            for position, result in zip(slow_positions, child_results, strict=True):
                results[position] = result
        return results

    def _run_in_child(self, program: Program, calls: Sequence[ProgramCall]) -> list[bytes | JavaScriptError]:
        if asyncio._get_running_loop() is not None:
            raise ScriptWouldBlock
        return self.workers.run(program, calls)

    def run_side_by_side(self, program: Program, calls: Sequence[ProgramCall]) -> list[bytes | JavaScriptError]:
        """Like `run`, but spread the calls over as many child processes as one owner may use."""
        if asyncio._get_running_loop() is not None:
            raise ScriptWouldBlock
        calls_per_child = max(1, math.ceil(len(calls) / SCRIPT_WORKERS_MAX))
        futures = [
            self.begin(program, calls[start : start + calls_per_child])
            for start in range(calls_per_child, len(calls), calls_per_child)
        ]
        return self.workers.run(program, calls[:calls_per_child]) + [
            result for future in futures for result in future.result()
        ]

    def begin(self, program: Program, calls: Sequence[ProgramCall]) -> Future[list[bytes | JavaScriptError]]:
        """Start the calls in a child process, and return a future. They count as work of the caller's job."""
        return self._threads.submit(copy_context().run, self.workers.run, program, calls)

    def run_fetching(self, program: Program, text: str | bytes, fetch: Fetch) -> bytes | JavaScriptError:
        """As in FetchingRunner. Raises ScriptWouldBlock on the event loop."""
        if asyncio._get_running_loop() is not None:
            raise ScriptWouldBlock
        return self.workers.run_fetching(program, text, fetch)

    def call_short(
        self, program: Program, input: Input, load: Load, value_of: Load | None = None
    ) -> ScriptOutcome | None:
        """Run one call on the event loop, or return None if it needs a child process. Raises JavaScriptError."""
        if input.size_bytes > LOOP_BODY_SIZE_BYTES_MAX:
            return None
        try:
            (outcome,) = call_all(self, program, [input], load, value_of)
        except ScriptWouldBlock:
            return None
        if isinstance(outcome, JavaScriptError):
            raise outcome
        return outcome

    def call_long(
        self, program: Program, inputs: Sequence[Input], load: Load, value_of: Load | None = None
    ) -> list[ScriptOutcome | JavaScriptError]:
        """Run calls in a child. Blocks, so it belongs in a thread. Raises JavaScriptError when it does not compile."""
        return call_all(self.workers, program, inputs, load, value_of)

    async def call_in_child(
        self, program: Program, input: Input, load: Load, value_of: Load | None = None, job: Job | None = None
    ) -> ScriptOutcome:
        """Run one call in a child, as a step of a job, while the event loop goes on. Raises JavaScriptError."""
        call = partial(self.call_long, program, [input], load, value_of)
        (outcome,) = await asyncio.get_running_loop().run_in_executor(self._threads, (job or Job()).step, call)
        if isinstance(outcome, JavaScriptError):
            raise outcome
        return outcome

    def is_short(self, program: Program) -> bool:
        """Return whether small calls of a program run in this process at present."""
        short = self._is_short_by_program.get(program)
        if short is None:
            short = is_short(program)
            self._is_short_by_program.put(program, short)
        return short and _now_ms() >= (self._slow_until_ms.get(program) or 0)

    def close(self) -> None:
        """End the children."""
        self.workers.close()
