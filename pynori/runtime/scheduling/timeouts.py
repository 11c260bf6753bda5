"""Timeouts for code that runs in an application's own task.

Such a task may have been asked to cancel before: it is cleaning up, or has caught the failure of a `TaskGroup`. Before
Python 3.11.3, `asyncio.timeout` then raises CancelledError in place of TimeoutError. Debian 12 has 3.11.2.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Final

_NEEDS_CORRECTION: Final = sys.version_info < (3, 11, 3)


def timeout(seconds: float | None) -> AbstractAsyncContextManager[asyncio.Timeout]:
    """Do what `asyncio.timeout` does."""
    limit = asyncio.timeout(seconds)
    return _ignore_earlier_cancellations(limit) if _NEEDS_CORRECTION else limit


def timeout_at(deadline: float | None) -> AbstractAsyncContextManager[asyncio.Timeout]:
    """Do what `asyncio.timeout_at` does."""
    limit = asyncio.timeout_at(deadline)
    return _ignore_earlier_cancellations(limit) if _NEEDS_CORRECTION else limit


@asynccontextmanager
async def _ignore_earlier_cancellations(limit: asyncio.Timeout) -> AsyncIterator[asyncio.Timeout]:
    task = asyncio.current_task()
    assert task is not None
    earlier_count = task.cancelling()
    try:
        async with limit:
            yield limit
    except asyncio.CancelledError as error:
        if limit.expired() and task.cancelling() <= earlier_count:
            raise TimeoutError from error
        raise
