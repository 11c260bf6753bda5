"""Keeps track of background tasks that nobody awaits, so that their owner can end them together.

The exception of a task that fails is logged.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Coroutine
from typing import Any

from pynori.runtime.reporting import log
from pynori.runtime.scheduling.jobs import context_without_job


class Tasks:
    """The running tasks of one owner."""

    __slots__ = ("_running",)

    def __init__(self) -> None:
        # asyncio holds tasks weakly, so an unlisted task can vanish in the middle of its work. Unlike a set, a
        # dictionary cancels them in the same order in every run of a simulation.
        self._running: dict[asyncio.Task[None], None] = {}

    def start(self, name: str, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run `coroutine` on the running loop. Log lines call it `name`."""
        task = asyncio.get_running_loop().create_task(coroutine, name=name, context=context_without_job())
        self._running[task] = None
        task.add_done_callback(self._finished)
        return task

    def _finished(self, task: asyncio.Task[None]) -> None:
        del self._running[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("tasks", f"{task.get_name()} failed: {error}", error=error)

    async def finish(self) -> None:
        """Wait until all tasks are done by themselves."""
        while self._running:
            await asyncio.wait(set(self._running))

    async def cancel(self) -> None:
        """Ask all tasks to end and wait until they have."""
        for task in self._running:
            task.cancel()
        await self.finish()


def cancel_with_arguments(task: asyncio.Task[Any]) -> None:
    """Cancel a task. If it has not begun, close the coroutines that it was given, which it will never await."""
    _close_arguments(task.get_coro())
    task.cancel()


def _close_arguments(coroutine: Any) -> None:
    if inspect.iscoroutine(coroutine) and inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
        for argument in filter(inspect.iscoroutine, list(inspect.getcoroutinelocals(coroutine).values())):
            _close_arguments(argument)
            argument.close()
