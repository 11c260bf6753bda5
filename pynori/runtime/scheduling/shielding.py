"""Waits for work that goes on when its caller is cancelled.

Once a caller has been cancelled, `asyncio.shield` logs the work's exception as unhandled, even if other callers share
the work and handle it. Here an exception is logged only if nobody retrieves it, as for any future.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable


def shield[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Return a future with the outcome of `work`. Cancelling it does not cancel the work."""
    inner = asyncio.ensure_future(work)
    if inner.done():
        return inner
    outer: asyncio.Future[T] = inner.get_loop().create_future()

    def pass_on(_: object) -> None:
        if inner.cancelled():
            outer.cancel()
        elif (error := inner.exception()) is not None:
            if not outer.done():
                outer.set_exception(error)
        elif not outer.done():
            outer.set_result(inner.result())

    inner.add_done_callback(pass_on)
    outer.add_done_callback(lambda _: inner.remove_done_callback(pass_on))
    return outer
