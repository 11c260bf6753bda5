"""Loads databases when they are asked for, and unloads those that nobody uses.

A database is unloaded when it has been idle for long enough. If too many databases are loaded, or they hold too many
open files, the least recently used ones are unloaded sooner.

A database is never unloaded to make room for connections. Nor is it unloaded while a request for it is running, one of
its parts is busy, or others rely on it (`Instances.stays_loaded`). Loads and unloads run in tasks of their own, so a
client that disconnects cannot interrupt them.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from dataclasses import dataclass
from typing import Any

from pynori import limits
from pynori.errors import Overloaded
from pynori.letters import to_lower
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.ticks import sleep_until_tick
from pynori.runtime.time.clock import Clock
from pynori.server.databases.instances import Instances
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.databases.open_databases import OpenDatabases
from pynori.server.process import open_files

_RECENT_USE_MS = 5_000  # A database that was used within this time gives up its files only for another database.
_CLOSING_S = 0.05  # The time that the transport gets to close the sockets of aborted connections.


@dataclass(frozen=True, slots=True)
class UnloadRules:
    """When databases are unloaded."""

    idle_ms: int
    loaded_max: int  # The most that may be loaded, not counting those that must stay loaded.


class Loading:
    """Decides which databases of one node are loaded. Belongs to one event loop."""

    def __init__(self, databases: OpenDatabases, instances: Instances, clock: Clock, rules: UnloadRules | None) -> None:
        self.rules = rules  # None: no database is unloaded
        self.users: list[Callable[[], Iterable[str]]] = []  # each names the databases that it uses at the moment
        # Closes idle connections to free so many files, and returns whether it has closed any.
        self.free_files: Callable[[int], bool] = lambda file_count: False
        self._databases = databases
        self._instances = instances
        self._clock = clock
        self._borrowed = Counter[str]()  # by lower-case name
        self._gate = asyncio.Semaphore(limits.DATABASES_OPENING_MAX)
        self._loads: dict[str, asyncio.Task[None]] = {}  # under way, by lower-case name
        self._running: set[asyncio.Task[None]] = set()

    async def load(self, name: str) -> None:
        """Load a database if it is unloaded. A failure to open it is reported by the next `find`.

        Raises Overloaded if the process has too few file descriptors left.
        """
        key = to_lower(name)
        if key in self._databases.unloaded:
            if key not in self._loads:
                self._loads[key] = self._start(self._load(key))
            await shield(self._loads[key])

    async def make_room(self, name: str, file_count: int) -> None:
        """Free `file_count` file descriptors for a database, by unloading others and closing idle connections.

        Raises Overloaded if there are still too few.
        """
        await shield(self._start(self._unload_surplus(file_count)))
        if self.free_files(file_count):
            await asyncio.sleep(_CLOSING_S)
        open_files.check_room(f"Database '{name}'", file_count)

    @contextlib.asynccontextmanager
    async def borrowed(self, name: str) -> AsyncIterator[OpenDatabase]:
        """Load a database for the server's own work, and keep it loaded during the `async with` block.

        If it was loaded only for this, it counts as idle afterwards. Raises the same errors as `find`.
        """
        key = to_lower(name)
        was_unloaded = key in self._databases.unloaded
        self._borrowed[key] += 1
        try:
            await self.load(key)
            opened = self._databases.find(key)
            if was_unloaded:
                opened.used_ms = float("-inf")
            yield opened
        finally:
            self._borrowed -= Counter([key])

    async def run(self) -> None:
        """Look every DATABASE_IDLE_POLL_MS, until cancelled."""
        while True:
            await sleep_until_tick(limits.DATABASE_IDLE_POLL_MS)
            await self.look()

    async def look(self) -> None:
        """Unload idle and surplus databases, and load those that have been waiting for file descriptors."""
        await shield(self._start(self._unload_surplus(0)))
        for key in [key for key, unloaded in self._databases.unloaded.items() if unloaded.lacks_files]:
            if open_files.leave_free(limits.FILES_RESERVED_PERCENT, limits.FILES_PER_ENVIRONMENT):
                with contextlib.suppress(Overloaded):  # the next look tries again
                    await self.load(key)

    async def close(self) -> None:
        """Finish the loads and unloads that are under way."""
        await asyncio.gather(*self._running, return_exceptions=True)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        return task

    async def _load(self, key: str) -> None:
        instances = self._instances
        try:
            async with self._gate:
                if instances.may_load(key):
                    await self.make_room(key, instances.file_count(key))
                async with self._databases.turn(key):
                    if instances.may_load(key) and not self._databases.is_closing:
                        await instances.open(key)
        finally:
            del self._loads[key]

    async def _unload_surplus(self, file_count: int) -> None:
        """Unload databases, the least recently used first, while they are idle or exceed a limit.

        `file_count` is the number of files needed by a database that is about to open, or 0 if there is none.
        """
        rules = self.rules
        databases = self._databases
        if rules is None:
            return
        in_use = self._note_users()
        candidates = [
            opened
            for opened in databases.roster.list_awake()
            if not (opened.may_rest or self._instances.stays_loaded(opened.name))
        ]
        staying_count = len(databases.roster.databases) - len(candidates)
        for opened in sorted(candidates, key=lambda opened: opened.used_ms):
            unused_ms = self._clock.monotonic_ms() - opened.used_ms
            is_idle = unused_ms >= rules.idle_ms
            keeps_files = not file_count and unused_ms < _RECENT_USE_MS
            is_within_count = len(databases.roster.databases) - staying_count + bool(file_count) <= rules.loaded_max
            if not is_idle and is_within_count:
                has_enough_files = keeps_files or open_files.leave_free(limits.FILES_UNLOAD_PERCENT, file_count)
                if has_enough_files:
                    return
            if to_lower(opened.name) in in_use or databases.has_turn(opened.name):
                continue
            async with databases.turn(opened.name):
                if self._may_unload(opened):
                    await databases.unload(opened)

    def _may_unload(self, opened: OpenDatabase) -> bool:
        """Return whether a database can be unloaded now. One that is busy counts as just used."""
        key = to_lower(opened.name)
        if self._databases.is_closing or self._databases.look_up(key)[0] is not opened:
            return False
        if opened.is_busy():
            opened.used_ms = self._clock.monotonic_ms()
            return False
        return not self._instances.stays_loaded(key) and key not in self._note_users()

    def _note_users(self) -> set[str]:
        """Return the lower-case names of the databases in use, and reset the idle time of those that clients use."""
        keys = {to_lower(name) for names in self.users for name in names()}
        for key in keys:
            opened, _ = self._databases.look_up(key)
            if opened is not None:
                opened.used_ms = self._clock.monotonic_ms()
        return keys | self._borrowed.keys()
