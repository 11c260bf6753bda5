"""The registry of this node's open databases: finds them by name, opens and closes them, and restarts failed ones.

`find` is a plain lookup and never waits. For a database that is unloaded it raises DatabaseNotLoaded, and `loading.py`
then loads it.

Each name has a lock, called its *turn*. Whoever opens, closes or changes a database must take its turn first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from weakref import WeakValueDictionary

from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.model.records import Record, group_id
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import (
    DatabaseDisabled,
    DatabaseDoesNotExist,
    DatabaseLoadFailure,
    DatabaseNotLoaded,
    DatabaseNotRelevant,
    PynoriError,
    Unavailable,
    from_engine,
    lacks_space,
)
from pynori.etl.folders import Folders
from pynori.indexes.worker import IndexThreads
from pynori.letters import to_lower
from pynori.runtime.files.folder_names import fold
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.clock import Clock
from pynori.server.databases.files import DatabaseFiles
from pynori.server.databases.folder_owners import set_owner
from pynori.server.databases.left_behind import open_instance
from pynori.server.databases.open_database import OpenDatabase, UnloadedDatabase
from pynori.server.databases.polls import Poll, Roster
from pynori.server.databases.receivers import OutdatedRecord
from pynori.server.databases.record_checks import why_failed
from pynori.server.parts.sharding.instance import ShardHost
from pynori.server.parts.strong.instance import StrongNode
from pynori.server.parts.tenants.part import Tenants
from pynori.server.process import open_files


class OpenDatabases:
    """The open databases of one node. Belongs to one event loop."""

    def __init__(
        self, files: DatabaseFiles, state: ClusterState, clock: Clock, tenants: Tenants, etl_folders: Folders
    ) -> None:
        self.files = files
        self.is_closing = False  # The server is stopping, so nothing is opened any more.
        # By lower-case name, from the beginning of an unload to the end of the next load.
        self.unloaded: dict[str, UnloadedDatabase] = {}
        self.tenants = tenants
        self.etl_folders = etl_folders
        self._state = state
        self._clock = clock
        self._open: dict[str, OpenDatabase] = {}  # by lower-case name
        self.roster = Roster(clock)
        self._failures: dict[str, PynoriError] = {}  # why a database that should be open is not
        self._restarts: dict[str, int] = {}  # how often a database was opened again after a failed sync
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._failure_poll = self.create_poll()
        self._problem_poll = self.create_poll()
        # Those that are asked for their problems even while they rest, because they have some or work by themselves.
        self._may_have_problems: list[OpenDatabase] = []
        self._index_threads = IndexThreads()
        self._measure_spare_bytes: Callable[[], int] | None = None  # None: the data is in memory
        self._open_listeners: list[Callable[[Database], None]] = []
        self._admission_listeners: list[Callable[[OpenDatabase], None]] = []
        self._shard_host: ShardHost | None = None
        self._strong_node: StrongNode | None = None

    # ------------------------------------------------------------ registration, by services that need this object

    def listen_to_opens(self, listener: Callable[[Database], None]) -> None:
        """Call a listener with each database that has been opened, before its first request."""
        self._open_listeners.append(listener)

    def listen_to_admissions(self, listener: Callable[[OpenDatabase], None]) -> None:
        """Call a listener with each database and its parts, just before requests can find it."""
        self._admission_listeners.append(listener)

    def register_disk(self, measure_spare_bytes: Callable[[], int]) -> None:
        """Take the function that measures the space which copies of shards may take. It may block."""
        self._measure_spare_bytes = measure_spare_bytes

    def register_shard_host(self, host: ShardHost) -> None:
        """Take what the instances of shards need of their node. Call it before the first database is opened."""
        self._shard_host = host

    def register_strong_node(self, node: StrongNode) -> None:
        """Take what the instances of strong databases need. Call it before the first database is opened."""
        self._strong_node = node

    # ------------------------------------------------------------ reading

    def find(self, name: str) -> OpenDatabase:
        """Return the open database of this name, which is case-insensitive.

        Raises DatabaseDoesNotExist, DatabaseDisabled, DatabaseNotLoaded or DatabaseLoadFailure, which all give a 503,
        or DatabaseNotRelevant if this node does not serve the database.
        """
        found = self._open.get(to_lower(name))
        if found is not None:
            # A removed node has forgotten its databases a moment before it closes them.
            if self._state.was_removed and not self._state.records.has(name):
                raise DatabaseDoesNotExist(name)
            if found.is_retired:
                raise DatabaseNotRelevant(f"Database '{name}' is being removed from node {self._state.node_tag}")
            if found.disk_failure:
                raise DatabaseLoadFailure(f"database '{name}' cannot be served here: {found.disk_failure}")
            found.used_ms = self._clock.monotonic_ms()
            self.roster.note_awake(found)
            return found
        failure = self._failures.get(to_lower(name))
        if failure is not None:
            raise DatabaseLoadFailure(str(failure)) from failure
        if self.is_closing:
            raise Unavailable("the server is stopping")
        if refusal := self._state.recovery.refusal(name):
            raise DatabaseLoadFailure(f"database '{name}' cannot be served here: {refusal}")
        if not self._state.records.is_here(name):  # raises when there is none
            raise DatabaseNotRelevant(f"Database '{name}' is not on node {self._state.node_tag}")
        if self._state.records.restoring_on(name):
            raise DatabaseDisabled(f"database '{name}' is being restored")
        if self._state.records.is_disabled(name):
            raise DatabaseDisabled(f"The database '{name}' is disabled")
        if to_lower(name) in self.unloaded:
            raise DatabaseNotLoaded(name)
        # The record is there, and the files are being opened or closed.
        raise DatabaseLoadFailure(f"database '{name}' is being opened or closed. Try again.")

    def find_for_siblings(self, name: str) -> OpenDatabase:
        """Return the open database as `find` does, but also a retired one, which the other instances may still read."""
        return self._open.get(to_lower(name)) or self.find(name)

    async def measure_spare_bytes(self) -> int | None:
        """Return how much of the disk copies of shards may take now, or None on a server that has no disk."""
        return None if self._measure_spare_bytes is None else await asyncio.to_thread(self._measure_spare_bytes)

    def open_databases(self) -> list[OpenDatabase]:
        return list(self._open.values())

    def create_poll(self) -> Poll:
        return Poll(self.roster)

    def look_up(self, key: str) -> tuple[OpenDatabase | None, PynoriError | None]:
        """Return the open database with this lower-case name, and the error with which it failed to open.

        Both are None if it is unloaded, is being opened, or is not on this node.
        """
        return self._open.get(key), self._failures.get(key)

    def failures(self) -> dict[str, str]:
        """Databases that should be open and are not, with the reason."""
        return {name: str(error) for name, error in self._failures.items()}

    def problems(self) -> list[Problem]:
        """The databases that cannot be opened, and what does not work in the others."""
        problems = [Problem("database", reason, database=name) for name, reason in self.failures().items()]
        problems += self._collect_problems_of_open()
        problems += [problem for unloaded in self.unloaded.values() for problem in unloaded.problems]
        shortage = Problem("open-files", f"it waits for open files: {open_files.shortage()}")
        return problems + [shortage.of(key) for key, unloaded in self.unloaded.items() if unloaded.lacks_files]

    def _collect_problems_of_open(self) -> list[Problem]:
        still_open = [opened for opened in self._may_have_problems if self._open.get(to_lower(opened.name)) is opened]
        by_database = {
            opened: opened.problems() for opened in dict.fromkeys(still_open + self._problem_poll.take_due())
        }
        self._may_have_problems = [
            opened
            for opened, problems in by_database.items()
            if problems or (opened.may_rest and (opened.tasks.tasks() or opened.is_busy()))
        ]
        return [problem for problems in by_database.values() for problem in problems]

    # ------------------------------------------------------------ opening and closing, one at a time for each name

    def turn(self, name: str) -> asyncio.Lock:
        """Return the lock that must be held to open, close, create or remove the database of this name.

        Names that could lead into one folder share it.
        """
        return self._turns.setdefault(fold(name), asyncio.Lock())

    def has_turn(self, name: str) -> bool:
        """Whether somebody holds the turn of this name."""
        turn = self._turns.get(fold(name))
        return turn is not None and turn.locked()

    async def open(self, name: str, may_make: bool = False) -> None:
        """Open a database and serve it. If that fails, keep the error for later requests instead of raising it.

        If `may_make` is set, the database is new, and missing files are created.
        """
        record = self._state.records.get(name)
        if record is None:
            return
        name = record["DatabaseName"]
        try:
            await self.serve(name, group_id(record), await open_instance(self.files, record, may_make))
        except OutdatedRecord as reason:  # It is opened when that record arrives.
            log.warn("databases", f"database {name} waits for the cluster's state: {reason}", db=name)
        except Exception as error:  # whatever it is, the other databases and the server go on
            self.unloaded.pop(to_lower(name), None)
            if self._state.records.has_group(name, group_id(record)) and not self.is_closing:
                self._failures[to_lower(name)] = failure = _load_failure(record, error)
                log.error("databases", f"database {name} cannot be opened: {failure}", db=name)

    async def serve(self, name: str, group: str, database: Database) -> None:
        """Open the parts of a database whose files are open, and let requests find it."""
        await self.admit(await self.assemble(name, group, database))

    async def assemble(self, name: str, group: str, database: Database) -> OpenDatabase:
        """Create and open the parts of a database. Requests cannot find it yet, and its tasks do not run.

        `group` is the one for which the files were opened. Raises DatabaseDoesNotExist if it has been deleted since.
        """
        try:
            if database.directory is not None:
                await asyncio.to_thread(set_owner, database.directory, group)
            record = self._state.records.get(name)
            if record is None or group_id(record) != group:
                raise DatabaseDoesNotExist(name)
            opened = OpenDatabase(
                database, record, self._state, self.files.index_path(name), self._index_threads, self._clock,
                tenants=self.tenants, etl_folders=self.etl_folders, shard_host=self._shard_host,
                strong_node=self._strong_node,
            )  # fmt: skip
        except BaseException:
            await database.close()
            raise
        await opened.open()
        for listener in self._open_listeners:
            listener(database)
        return opened

    async def admit(self, opened: OpenDatabase) -> None:
        """Let requests find an assembled database, and start its tasks."""
        name = opened.name
        unloaded = self.unloaded.pop(to_lower(name), None)
        if unloaded is not None:
            opened.recall(unloaded)
        self._failures.pop(to_lower(name), None)
        for listener in self._admission_listeners:
            listener(opened)
        self._unregister(to_lower(name))
        self._open[to_lower(name)] = opened
        self.roster.add(opened)
        opened.follow()
        await opened.transactions.catch_up_at_start()

    async def close(self, name: str) -> Database | None:
        """Stop serving a database and close its files; returns it, or None when it was not open."""
        self.unloaded.pop(to_lower(name), None)
        opened = self._unregister(to_lower(name))
        if opened is None:
            return None
        try:
            await opened.close()
        except (EngineError, PynoriError) as error:
            # Damaged or missing files may fail their last checkpoint, which must not keep them from being replaced.
            if not (opened.files_lost or opened.is_retired or self._state.files.deleted_here(name)):
                raise
            log.warn("databases", f"closing database {opened.name} failed: {error}", db=opened.name)
        return opened.database

    async def unload(self, opened: OpenDatabase) -> None:
        """Close a database until the next request for it."""
        self.withdraw(opened)
        try:
            await opened.close()
        except (EngineError, PynoriError) as error:
            # Its journal holds every write, and the next load recovers from it.
            log.error("databases", f"closing database {opened.name} failed: {error}", db=opened.name)

    def leave_unloaded(self, name: str) -> UnloadedDatabase:
        """Let a database that is not open wait for its first request."""
        return self.unloaded.setdefault(to_lower(name), UnloadedDatabase(self._state.records.group_id(name)))

    def withdraw(self, opened: OpenDatabase) -> None:
        """Mark a database as unloaded without closing it, and save the state that its parts want to remember.

        New requests wait until it has been opened again.
        """
        key = to_lower(opened.name)
        self.unloaded[key] = opened.remember()
        self._unregister(key)

    def _unregister(self, key: str) -> OpenDatabase | None:
        opened = self._open.pop(key, None)
        if opened is not None:
            self.roster.remove(opened)
        return opened

    def forget_failure(self, name: str) -> None:
        """Let a database be opened again that could not be opened, or has failed."""
        self._failures.pop(to_lower(name), None)
        self._restarts.pop(to_lower(name), None)

    async def close_all(self) -> None:
        """Close every database; what was accepted before is written first."""
        names = list(self._open)
        outcomes = await asyncio.gather(*(self.close(name) for name in names), return_exceptions=True)
        for name, outcome in zip(names, outcomes, strict=True):
            if isinstance(outcome, BaseException):
                log.error("databases", f"closing database {name} failed: {outcome}", error=outcome)
        self._index_threads.close()

    # ------------------------------------------------------------ after a failed sync

    async def restart_failed(self) -> None:
        """Take down the databases that have stopped writing, and open them again."""
        for opened in self._failure_poll.take_due():
            failure = opened.database.failure
            if failure is not None:
                async with self.turn(opened.name):
                    if self._open.get(to_lower(opened.name)) is opened:  # else it was deleted or disabled meanwhile
                        await self._restart(opened, failure)

    def stopped_by_full_disk(self) -> list[str]:
        """Return the lower-case names of the databases that have failed for lack of disk space."""
        return [key for key, error in self._failures.items() if lacks_space(error)]

    async def _restart(self, opened: OpenDatabase, failure: PynoriError) -> None:
        """Close a database and open it again through recovery, which reads past the cache.

        After a failed sync only the disk knows what it holds. A second failure says that the disk is broken: then the
        database stays closed.
        """
        key = to_lower(opened.name)
        self._failures[key] = failure
        log.error("databases", f"database {opened.name} is closed: {failure}", db=opened.name)
        try:
            await self.close(key)
        except (EngineError, PynoriError) as error:
            log.error("databases", f"closing database {opened.name} failed: {error}", db=opened.name)
        if lacks_space(failure):
            return  # the disk is not broken: its watch reopens the database
        restarts = self._restarts.get(key, 0)
        if restarts >= limits.DATABASE_REOPENS_MAX or self.files.in_memory:
            log.error("databases", f"database {opened.name} stays closed until it is enabled", db=opened.name)
            return
        self._restarts[key] = restarts + 1
        await self.open(key)
        if key in self._open:
            log.warn("databases", f"database {opened.name} was recovered and is available again", db=opened.name)


def _load_failure(record: Record, error: Exception) -> PynoriError:
    if isinstance(error, EngineError):
        return from_engine(error)
    if isinstance(error, PynoriError):
        return error
    failure = DatabaseLoadFailure(str(error) if isinstance(error, OSError) else why_failed(record, error))
    failure.__cause__ = error
    return failure
