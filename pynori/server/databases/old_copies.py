"""Makes sure, before an instance is served, that it does not write under an id of which others know more than it does.

The other instances are asked how far they have its id. It keeps the id if none has more, and either all have responded
or the folder's mark and high-water mark show that these are the very files of the last run. In a new container, which
has no high-water mark, one response is needed. Otherwise it gets a new id. After a reboot and in a new container the
others are given time to come up, so that the restart of a whole cluster adds no ids to the change vectors. After a
power cut (`cluster/recovery/power_cuts.py`) the responses of those that are up are enough, and the missing ones
are checked when they return (`replication/forks.py`).
`replication/PROTOCOL.md`, "Old copies", has what follows.

A subscription or an ETL task that has read more than the files have is proof too, also on a single server. The check
comes before the first write, so later etags cannot hide the gap.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from shutil import disk_usage
from typing import Any, TypeVar

from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.model.records import Record, group_id, instances
from pynori.cluster.recovery.folder_marks import DETACHED, FolderMark, Origin, read_mark, write_mark
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database, DatabaseOptions
from pynori.errors import DiskFull, PynoriError, Unavailable
from pynori.indexes.folders import IndexFolders
from pynori.replication import forks
from pynori.replication.lineage import Lineage, counts_of, fill_from, tell_position
from pynori.replication.outgoing import Destination, ask_position
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.files.replacement import replace_files
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.server.databases.positions import reader_ahead_of
from pynori.server.tasks import external_replication

T = TypeVar("T")


class OldCopies:
    """The checks of one node. Belongs to one event loop; callers hold the turn of the database's name."""

    def __init__(self, state: ClusterState, clock: Clock, rand: Rand) -> None:
        self.is_closing = False
        self.checking: set[str] = set()  # the groups whose instances are not served until `checked` returns
        self.shared: dict[str, int] = {}  # by group: an instance that was found to be set back while it was served
        # The groups of which this node has had files since its start.
        self.held = {state.records.group_id(name) for name in state.records.names() if state.records.is_here(name)}
        self._state = state
        self._clock = clock
        self._rand = rand
        self._marked: set[str] = set()  # groups whose folders were marked since the start
        self._asking: dict[str, Database] = {}  # by group: open, and not served yet
        self._silent_until: dict[str, float] = {}  # by tag: nodes that have just not responded

    # ------------------------------------------------------------ marks

    def lacks_mark(self, name: str, group: str) -> bool:
        return group not in self._marked and self._is_known_elsewhere(name)

    async def mark(self, name: str, group: str, path: Path) -> None:
        """Note that these files of a group are up to date. A database that nobody else knows needs no mark."""
        self.held.add(group)
        if self._is_known_elsewhere(name):
            self._marked.add(group)
            await _in_thread(write_mark, path, group)

    def _is_known_elsewhere(self, name: str) -> bool:
        return self._state.records.has(name) and bool(self._receivers(self._state.records.shared(name)))

    async def may_wait(self, name: str, path: Path | None) -> bool:
        """Whether `checked` may wait for other nodes, which may be waiting for this one."""
        if path is None or len(self._state.records.instances(name)) < 2:
            return False
        mark = await _in_thread(read_mark, path)
        return mark.origin is Origin.REBOOTED or self._needs_witness(name, path, mark)

    def _needs_witness(self, name: str, path: Path, mark: FolderMark) -> bool:
        """Whether only another instance can tell that the file system was not rolled back."""
        is_shared = mark.origin is Origin.SAME and bool(mark.group) and len(self._state.records.instances(name)) > 1
        return is_shared and HighWater(path, mark.group).read() is None

    async def was_forgotten(self, name: str, path: Path, is_new: bool) -> bool:
        """Whether this node made an instance in a time that its files do not know, and has to make it again.

        Then the folder is missing, or is that of an earlier database of the name, which is put aside.
        """
        if not self._state.records.has(name) or len(self._state.records.instances(name)) < 2:
            return False
        record = self._state.records.shared(name)
        group = group_id(record)
        if is_new and not self._state.driver.guard.may_have_applied(record["Etag"]):
            return False
        if not path.exists():
            return group not in self.held
        if (await _in_thread(read_mark, path)).group in ("", group):
            return False
        aside = await self.put_aside(path)
        log.warn("databases", f"the folder of {name} belongs to a deleted database, and is now {aside}", db=name)
        return True

    async def put_aside(self, path: Path) -> Path:
        """Give a folder a name that no database uses, and return its new path."""
        aside = path.with_name(f"{path.name}.{self._rand.random_bytes(4).hex()}.old")
        await _in_thread(path.rename, aside)
        await _in_thread(sync_directory, path.parent)
        return aside

    # ------------------------------------------------------------ asking

    def tell_position(self, hello: dict[str, Any]) -> Channel | None:
        """The response of an instance that is asking others itself; None: there is none."""
        database = self._asking.get(str(hello.get("group")))
        return tell_position(database, hello) if database is not None and hello.get("asks") else None

    async def checked(self, database: Database, indexes: Path | None, is_new: bool) -> Database:
        """The database that may be served in place of one that has just been opened, and is closed if that is another.

        is_new: its record is. Raises: what a copy of its files raises; the database is closed then.
        """
        path, records = database.directory, self._state.records
        if path is None or not records.has(database.name):
            return database
        record = records.shared(database.name)
        group = group_id(record)
        database.tombstones.hold("check of the id", 0)
        self.checking.add(group)
        try:
            if (path / DETACHED).exists():
                database = await self._renewed(database, path, indexes, database.last_etag)
                await _in_thread((path / DETACHED).unlink, True)
                log.info("databases", f"database {database.name} has the new id {database.id}", db=database.name)
            elif self._receivers(record) and (reason := await self._doubt(database, path, record, is_new)):
                shared = self.shared.get(group, database.last_etag)
                database = await self._renewed(database, path, indexes, shared)
                log.warn(
                    "databases",
                    f"database {database.name} {reason}. It has the new id {database.id}, and is catching up",
                    db=database.name,
                )
            elif reader := reader_ahead_of(database, self._state):
                database = await self._renewed(database, path, indexes, database.last_etag)
                log.warn(
                    "databases",
                    f"database {database.name} was started from an old copy: {reader} has read later changes of it. "
                    f"It has the new id {database.id}",
                    db=database.name,
                )
            self.shared.pop(group, None)
            await self.mark(database.name, group, path)
        except BaseException:
            await database.close()
            raise
        finally:
            self.checking.discard(group)
        database.tombstones.release("check of the id")
        return database

    async def _doubt(self, database: Database, path: Path, record: Record, is_new: bool) -> str:
        """Why the instance needs a new id; "": it does not."""
        group, mark = group_id(record), await _in_thread(read_mark, path)
        if group in self.shared:
            return "was served from an old copy of its files"
        if (is_new and mark.group != group) or (mark.origin is Origin.SAME and group in self._marked):
            return ""
        origin = Origin.COPIED if (HighWater(path, group).read() or 0) > database.last_etag else mark.origin
        needs_witness = origin is Origin.SAME and self._needs_witness(database.name, path, mark)
        self._asking[group] = database
        try:
            ahead, silent = await self._ask(
                database, record, Origin.REBOOTED if needs_witness else origin, needs_witness
            )
        finally:
            del self._asking[group]
        if ahead:
            return f"was started from an old copy: {', '.join(ahead)} has later changes of it"
        if not silent or (origin is Origin.SAME and not needs_witness):
            return ""
        doubt = f"may have been started from an old copy, and {', '.join(silent)} does not respond"
        if len(counts_of(database.change_vector)) >= limits.INSTANCE_IDS_MAX:
            kept = f"It keeps its id: its group has had {limits.INSTANCE_IDS_MAX} (INSTANCE_IDS_MAX)"
            log.warn("databases", f"database {database.name} {doubt}. {kept}", db=database.name)
            return ""
        return doubt

    async def _ask(
        self, database: Database, record: Record, origin: Origin, is_one_enough: bool
    ) -> tuple[list[str], list[str]]:
        """The names of the receivers that have more of the instance's id than it has, and of those that are silent."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + (limits.REBOOT_PEERS_WAIT_MS / 1_000 if origin is Origin.REBOOTED else 0)
        # Where the mark leaves little doubt, a start does not wait for other clusters, or for a node again and again.
        silent = [
            each
            for each in self._receivers(record)
            if origin is Origin.COPIED
            or (each.is_internal and (origin is Origin.REBOOTED or self._silent_until.get(each.name, 0) <= loop.time()))
        ]
        while True:
            etags = await asyncio.gather(*(self._etag_at(each, database, record) for each in silent))
            ahead = [
                _named(receiver)
                for receiver, etag in zip(silent, etags, strict=True)
                if (etag or 0) > database.last_etag and not _is_owed_a_link(database, receiver)
            ]
            silent = [each for each, etag in zip(silent, etags, strict=True) if etag is None]
            if is_one_enough and len(silent) < len(etags):
                return ahead, []
            if origin is Origin.REBOOTED and not is_one_enough and self._is_after_power_cut(silent):
                await forks.note_trust(database, (receiver.name for receiver in silent))
                return ahead, []
            if ahead or not silent or loop.time() >= deadline:
                return ahead, [_named(each) for each in silent]
            await asyncio.sleep(limits.REPLICATION_NEWS_MS / 1_000)
            self._check_running()

    def _is_after_power_cut(self, silent: list[Destination]) -> bool:
        """Return whether a power cut has ended the last run, and all receivers that are up have responded."""
        return not self._state.recovery.power_cut_wait_ms() and {receiver.name for receiver in silent} <= set(
            self._state.away()
        )

    async def _etag_at(self, receiver: Destination, database: Database, record: Record) -> int | None:
        """How far a receiver has the instance's id; None: it does not respond."""
        hello = {"node": self._state.node_tag, "group": group_id(record), "source": database.id}
        try:
            async with asyncio.timeout(limits.POSITION_ASK_MS / 1_000):
                start = await ask_position(database, receiver, hello, self._state.tls)
                return max(start.position, counts_of(start.vector).get(database.id, 0))
        except TimeoutError:
            self._silent_until[receiver.name] = asyncio.get_running_loop().time() + limits.CHANNEL_SILENCE_MS / 1_000
        except (PynoriError, EngineError):
            pass
        return None

    def _receivers(self, record: Record) -> list[Destination]:
        """The other instances; without any, the targets of its tasks."""
        urls, name = self._state.node_urls(""), record["DatabaseName"]
        others = [tag for tag in instances(record) if tag != self._state.node_tag]
        tasks = (task for task in record.get(external_replication.LIST_NAME) or () if not task.get("Disabled"))
        return [Destination(tag, name, (urls.get(tag, ""),)) for tag in others] or [
            external_replication.destination_of(record, task) for task in tasks
        ]

    def _check_running(self) -> None:
        if self.is_closing:
            raise Unavailable("the server is stopping")

    # ------------------------------------------------------------ a new id

    async def _renewed(self, old: Database, path: Path, indexes: Path | None, shared: int) -> Database:
        """Exchange the files for a copy with a new id. A crash leaves the one or the other."""
        copy = path.with_name(f".renewing-{path.name}")
        create: Callable[..., Awaitable[Database]] = partial(Database.create, clock=self._clock, rand=self._rand)
        await _in_thread(shutil.rmtree, copy, True)
        await _in_thread(_require_space_for_copy, old.name, path)
        try:
            new = await create(copy, old.name, old.options, fill=partial(fill_from, old, shared, self._check_running))
            try:
                # Others take the etags after `shared` for known.
                await forks.publish_again(new, old.id, shared, from_etag=shared)
            finally:
                await new.close()
            await old.close()
            await _in_thread(replace_files, path, copy)
        finally:
            await _in_thread(shutil.rmtree, copy, True)
        await _in_thread(_hand_over_indexes, indexes, old.id, new.id, old.options)
        return await Database.open(path, old.name, old.options, clock=self._clock)


def _require_space_for_copy(name: str, path: Path) -> None:
    """Raise DiskFull unless the data file fits once more. The copy would fill the disk for all databases. Blocks."""
    needed = sum(file.stat().st_size for file in path.glob("data.pynori")) + limits.DISK_RESERVE_BYTES
    if (free := disk_usage(path.parent).free) < needed:
        raise DiskFull(
            f"database '{name}' may be an old copy and needs a new id, which takes {needed:,} bytes of disk space, but "
            f"{free:,} are free. It opens when there is space. Starting other nodes that have it may also help."
        )


async def begin_recovery(database: Database) -> None:
    """Have a new instance fed as one that was set back."""
    await Lineage(database).set_recovering(True)
    log.warn(
        "databases", f"database {database.name} is newer than this node's files, and is catching up", db=database.name
    )


def _hand_over_indexes(directory: Path | None, old_id: str, new_id: str, options: DatabaseOptions) -> None:
    """The etags are the same, so the indexes hold. One that cannot be handed over is rebuilt."""
    folders = IndexFolders(directory, new_id, options.key)
    for path in folders.entries():
        with suppress(EngineError, OSError):
            store, owner = folders.open(path)
            with closing(store):
                if owner.database_id == old_id:
                    folders.adopt(store, owner)


def _is_owed_a_link(database: Database, receiver: Destination) -> bool:
    """Return whether a receiver has been missing since a power cut. Only its link can tell where a fork begins."""
    return receiver.is_internal and bool(forks.trusted_etags(database, [database.id], receiver.name))


def _named(receiver: Destination) -> str:
    return f"node {receiver.name}" if receiver.is_internal else f"the target of '{receiver.name}'"


def _in_thread(call: Callable[..., T], *arguments: Any) -> Awaitable[T]:
    return asyncio.get_running_loop().run_in_executor(None, call, *arguments)
