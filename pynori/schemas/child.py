"""Validates documents in a child process, because the validator holds the GIL and cannot be interrupted.

`SchemaChild` is the parent's side. Run as a program, this file is the child. A request is a schema and some documents,
and the response has the violations of each document. They travel over pipes as frames that begin with their size. The
documents are JSON, and everything else is MessagePack.

The child ends itself by SIGALRM when a request takes too long or none arrives, so the parent needs no timer.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Sequence
from functools import lru_cache
from typing import IO

import msgspec

from pynori import limits
from pynori.errors import DatabaseClosed, InvalidArgument, LimitExceeded, Unavailable
from pynori.runtime.time.clock import SystemClock
from pynori.schemas.schema import Violation, compile_schema

_IDLE_SECONDS = 60  # after which a child ends; the parent stops using it at half of that
_SIZE_FIELD_BYTES = 8
_OUT_OF_MEMORY_STATUS = 3
_CHECKED_SCHEMAS_CACHED = 256


class SchemaChild:
    """The parent's side of one child, which starts when it is needed. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # held for one request
        self._queue = asyncio.Lock()  # the callers on an event loop wait here, so that they hold no thread
        self._process: subprocess.Popen[bytes] | None = None
        self._used_ms = 0.0
        self._is_closed = False

    async def validate_in_thread(self, schema: str, documents: Sequence[bytes]) -> list[list[Violation]]:
        """Await `validate`."""
        async with self._queue:
            return await asyncio.to_thread(self.validate, schema, documents)

    def validate(self, schema: str, documents: Sequence[bytes]) -> list[list[Violation]]:
        """Return the violations of each document. Blocks. Raises InvalidArgument for a wrong schema."""
        with self._lock:
            process = self._running_process()
            assert process.stdin is not None
            assert process.stdout is not None
            try:
                # The documents follow one by one, since encoding them together would copy them under the GIL.
                for frame in (msgspec.msgpack.encode((schema, len(documents))), *documents):
                    _write(process.stdin, frame)
                process.stdin.flush()
                response = _read(process.stdout)
            except OSError, EOFError:
                raise _failure(self._stop()) from None
            except BaseException:
                self._stop()
                raise
            self._used_ms = SystemClock().monotonic_ms()
        result: str | list[list[Violation]] = msgspec.msgpack.decode(response, type=str | list[list[Violation]])
        if isinstance(result, str):
            raise InvalidArgument(result)
        return result

    def close(self) -> None:
        """End the child, and with it a request that is running."""
        self._is_closed = True
        if (process := self._process) is not None:
            process.kill()
        with self._lock:
            self._stop()

    def _running_process(self) -> subprocess.Popen[bytes]:
        if self._is_closed:
            raise DatabaseClosed("the database is closed")
        idle_seconds = (SystemClock().monotonic_ms() - self._used_ms) / 1_000
        if self._process is not None and self._process.poll() is None and idle_seconds < _IDLE_SECONDS / 2:
            return self._process
        self._stop()
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "pynori.schemas.child", str(limits.SCHEMA_TIME_MS_MAX)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                env=environment,
            )
        except OSError as error:
            raise Unavailable(f"cannot start a process for schema validation: {error}") from error
        return self._process

    def _stop(self) -> int:
        """End the child if there is one, and return its exit status."""
        process = self._process
        self._process = None
        if process is None:
            return 0
        with contextlib.suppress(BrokenPipeError), process:
            process.kill()
        return process.wait()


@lru_cache(_CHECKED_SCHEMAS_CACHED)
def check_schema(text: str) -> None:
    """Raise InvalidArgument for a wrong schema. The first call for one that is slow to compile waits for a child."""
    if compile_schema(text).is_slow_to_compile:
        with contextlib.closing(SchemaChild()) as child:
            child.validate(text, [])


def _failure(status: int) -> Exception:
    """Return the error for a child that has ended. Imports and tasks leave a document out only for LimitExceeded."""
    if status == -signal.SIGALRM:
        return LimitExceeded(f"schema validation took longer than SCHEMA_TIME_MS_MAX ({limits.SCHEMA_TIME_MS_MAX})")
    if status == -signal.SIGSEGV:
        return LimitExceeded("the schema nests its references too deeply for this document. Simplify the schema.")
    if status in (-signal.SIGABRT, _OUT_OF_MEMORY_STATUS):  # the library aborts when it gets no memory
        return LimitExceeded(
            f"schema validation needed more than SCHEMA_MEMORY_BYTES_MAX ({limits.SCHEMA_MEMORY_BYTES_MAX})"
        )
    return Unavailable(f"the process for schema validation ended with status {status}")


def _write(pipe: IO[bytes], frame: bytes) -> None:
    pipe.write(len(frame).to_bytes(_SIZE_FIELD_BYTES, "little"))
    pipe.write(frame)


def _read(pipe: IO[bytes]) -> bytes:
    field = pipe.read(_SIZE_FIELD_BYTES)
    size = int.from_bytes(field, "little")
    if len(field) < _SIZE_FIELD_BYTES or len(frame := pipe.read(size)) < size:
        raise EOFError
    return frame


def _serve(requests: IO[bytes], responses: IO[bytes], time_ms: int) -> None:
    """Respond to one request."""
    signal.alarm(_IDLE_SECONDS)
    text, count = msgspec.msgpack.decode(_read(requests))
    documents = [_read(requests) for _ in range(count)]
    signal.setitimer(signal.ITIMER_REAL, time_ms / 1_000)
    try:
        schema = compile_schema(text)
        schema.compile()
        result: object = list(map(schema.violations, documents))
    except InvalidArgument as error:
        result = error.message
    _write(responses, msgspec.msgpack.encode(result))
    responses.flush()


def _main() -> None:
    import resource

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a core file would hold documents
    with contextlib.suppress(ValueError):  # the parent has a lower limit
        resource.setrlimit(resource.RLIMIT_DATA, (limits.SCHEMA_MEMORY_BYTES_MAX, limits.SCHEMA_MEMORY_BYTES_MAX))
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C in a terminal is for the parent
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGALRM])
    with contextlib.suppress(EOFError, BrokenPipeError):
        while True:
            _serve(sys.stdin.buffer, sys.stdout.buffer, int(sys.argv[1]))


if __name__ == "__main__":
    try:
        _main()
    except MemoryError:
        sys.exit(_OUT_OF_MEMORY_STATUS)
