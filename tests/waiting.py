"""Waits for a condition, in a coroutine or in a blocking test. A wait that times out names its condition."""

import asyncio
import inspect
import time
from collections.abc import Callable

WAIT_SECONDS = 60  # far above what any condition needs, since only a failing test waits that long
POLL_SECONDS = 0.01
BLOCKING_POLL_SECONDS_MAX = 0.05


async def until(holds: Callable[[], object], seconds: float = WAIT_SECONDS) -> None:
    """Wait until `holds`, a function or a coroutine function, returns something true."""
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while not (await result if inspect.isawaitable(result := holds()) else result):
        assert now() < deadline, _timeout_message(holds, seconds)
        await asyncio.sleep(POLL_SECONDS)


def wait_until(
    holds: Callable[[], object], seconds: float = WAIT_SECONDS, ignore: tuple[type[Exception], ...] = ()
) -> None:
    """Block until `holds` returns something true. An exception in `ignore` counts as false.

    The pauses grow to a tenth of the time waited so far, within limits. Most conditions send requests to a server, and
    frequent ones would take the processor away from the work that the test is waiting for.
    """
    start = time.monotonic()
    deadline = start + seconds
    while True:
        try:
            if holds():
                return
        except ignore:
            if time.monotonic() >= deadline:
                raise
        assert time.monotonic() < deadline, _timeout_message(holds, seconds)
        pause = max((time.monotonic() - start) / 10, POLL_SECONDS)
        time.sleep(min(pause, BLOCKING_POLL_SECONDS_MAX))


def _timeout_message(holds: Callable[[], object], seconds: float) -> str:
    code = getattr(holds, "__code__", None)
    where = f"at {code.co_filename}:{code.co_firstlineno}" if code else repr(holds)
    return f"the condition {where} did not hold within {seconds} s"
