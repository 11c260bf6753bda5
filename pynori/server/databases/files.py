"""Creates, opens and removes the folders of this node's databases and of their indexes.

A folder has the name of its database, unless that would lead into another's (`runtime/files/folder_names.py`). A folder
that is being created or removed has a name such as `.deleted-NAME`, and the next start removes it. This module also
finds the encryption key for a folder, and reads the change vector of a closed database, to decide whether its files can
be removed without losing writes.

A folder is *left over* if it has stayed although nobody has asked for that: at the removal of its node, for unsent
writes, or in an old copy of the data directory. Only the database that it came from can take it back. Any other one
of that name puts it aside.

`earlier_folders.py` has the rules by which a new instance takes over such a folder, or one that a deletion has kept.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path

from pynori_core.base import EngineError
from pynori_core.documents import DocumentStore, StreamItem
from pynori_core.writer import STRONG_POSITION

from pynori.cluster.model import change_vectors, sharding, strong
from pynori.cluster.recovery.file_age import FileAge, assess_files, gather_evidence
from pynori.cluster.recovery.folder_marks import read_mark
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.kinds import Flag, Kind
from pynori.errors import DatabaseLoadFailure, PynoriError, WrongKey
from pynori.indexes.folders import remove_indexes
from pynori.letters import to_lower
from pynori.replication.lineage import Lineage
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import find_folder, owner_of, resolve
from pynori.runtime.files.folders import PUT_ASIDE, finish_removal, leftovers, remove_folder, sync_directory
from pynori.runtime.reporting import log
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.security.key_ring import KeyRing, is_encrypted
from pynori.security.keys import Key
from pynori.server.databases.earlier_folders import MERGE, EarlierFolder, must_put_aside
from pynori.server.databases.embedded_folders import refuse_embedded_folder
from pynori.server.databases.folder_owners import is_owner, set_owner
from pynori.server.databases.old_copies import OldCopies, begin_recovery
from pynori.server.parts.completeness import has_joined_late
from pynori.server.parts.strong.standing import comparable_vector
from pynori.strong.member import EPOCH_POSITION
from pynori.upgrade.server.folder_names import DatabaseFolders
from pynori.upgrade.server.steps import FOLDER_STEPS
from pynori.upgrade.steps import run_steps

_UNSENT = "unsent"  # An empty file that marks the folder of a deleted instance, which may have unsent writes.
_LEFT_OVER = "left-over"  # An empty file that marks a folder whose database has gone on without it.
_ADDED = "added."  # Before a raft index, an empty file in the folder of the instance which that entry has added.
_TOMBSTONE_HOLDER = "closed files"
_CLUSTER_TAGS = ("RAFT:", "TRXN:")  # of the entries that a cluster-wide transaction adds to a change vector
_HEADS_PER_READ = 1_024
_COMPARISON_RETRY_MS = 10_000  # Each try opens the files and logs an error.

type KeptStanding = tuple[str, int, int]  # a folder's change vector, epoch and position


class DatabaseFiles:
    """The files of one node. The caller holds the turn of the database's name, see `OpenDatabases.turn`."""

    def __init__(
        self, directory: Path | None, state: ClusterState, options: DatabaseOptions, clock: Clock, rand: Rand,
        ring: KeyRing | None = None,
    ) -> None:  # fmt: skip
        """`directory` is the folder `Databases` in the data directory, or None if everything is in memory."""
        self._directory = directory
        self._state = state
        self._options = options
        self._clock = clock
        self._rand = rand
        self.copies = OldCopies(state, clock, rand)
        self.ring = ring  # None: this node cannot hold encrypted databases
        # This returns the change vector of a complete member of a database, or None. It is set before any is opened.
        self.ask_members: Callable[[str], Awaitable[str | None]] | None = None
        self._refused_keys: set[str] = set()  # lower-case names of the instances that a folder keeps from being made
        # For those of them for which no member has told its change vector: the monotonic time of the next try.
        self._retries_ms: dict[str, float] = {}
        state.before_leaving = self._mark_as_left_over
        state.recovery.only_copies.on_old_files = self._mark_unused_as_left_over

    @property
    def in_memory(self) -> bool:
        return self._directory is None

    def path(self, name: str) -> Path | None:
        """Return the folder of a database, whether or not it exists, or None if databases are in memory."""
        return None if self._directory is None else find_folder(self._directory, name)

    def index_path(self, name: str) -> Path | None:
        """Return the folder of a database's indexes, or None if they are in memory.

        It is outside the database's own folder, because a compaction replaces that folder as a whole.
        """
        return self.index_path_of(self.path(name))

    def index_path_of(self, folder: Path | None) -> Path | None:
        """Return the folder of indexes that belongs to a database's folder. This does not access the disk."""
        if folder is None or self._options.in_memory:
            return None
        return folder.parent.with_name("Indexes") / folder.name

    def exist(self, name: str) -> bool:
        path = self.path(name)
        return path is not None and filesystem.exists(path)

    def is_left_over(self, name: str) -> bool:
        """Return whether there is a folder of that name which a new database must not take over."""
        path = self.path(name)
        return path is not None and any(filesystem.exists(path / mark) for mark in (_LEFT_OVER, _UNSENT))

    def is_own_left_over(self, name: str) -> bool:
        """Return whether a folder is left over from the multi-master database that has its name now."""
        return self.is_left_over(name) and self.can_merge(name) and self._is_own(name)

    def _is_in_the_way(self, name: str) -> bool:
        """Return whether a new instance must not take over the folder of its name, if that is of another group.

        A shard takes over only the folders that its creation has chosen. Any other may have missed writes.
        """
        records = self._state.records
        if not (records.has(name) and sharding.is_numbered(records.shared(name))):
            return self.is_left_over(name)
        is_chosen = self._state.node_tag in records.shared(name)[sharding.SHARD].get("KeptOn", ())
        return self.is_left_over(name) if is_chosen else self.exist(name)

    async def _mark_unused_as_left_over(self) -> None:
        """Mark the folders that no instance has. On old files, they may be those of deleted databases."""
        records = self._state.records
        names = [name for name in records.names() if records.is_here(name) and not self._state.files.is_unmade(name)]
        await asyncio.to_thread(self._mark_as_left_over, names)

    def _mark_as_left_over(self, spared_names: Iterable[str] = ()) -> None:
        """Mark the folders of this node, as when it leaves its cluster. This blocks."""
        if self._directory is None:
            return
        spared = set(map(self.path, spared_names))
        for folder in filesystem.glob(self._directory, "*"):
            if folder in spared or folder.name.startswith(".") or PUT_ASIDE.fullmatch(folder.name):
                continue
            try:
                if filesystem.is_dir(folder):
                    (folder / _LEFT_OVER).touch(0o600)
                    sync_directory(folder)
            except OSError as error:
                log.error("databases", f"{folder} cannot be marked as left over, so move it away: {error}")

    def migrate_folder_names(self) -> None:
        """Run the upgrade steps for the folders of the databases. Call this before any is opened."""
        if self._directory is None:
            return
        records = self._state.records
        names = [name for name in records.names() if records.is_here(name) and not self._state.files.is_unmade(name)]
        try:
            run_steps(FOLDER_STEPS, DatabaseFolders(self._directory, names), self._directory)
        except OSError as error:  # The other databases are served, and the next start tries again.
            log.error("databases", f"the names of the folders in {self._directory} cannot be updated: {error}")

    async def open(self, name: str, may_make: bool = False) -> Database:
        """Open the files of a database. If `may_make` is set, the database is new, and missing files are created.

        Files that may be an old copy get a new id first. Raises DatabaseLoadFailure if the files are missing, and
        EngineError or OSError if they cannot be opened.
        """
        path = self.path(name)
        group = self._state.records.group_id(name) if self._state.records.has(name) else ""
        addition_mark = await self._make_room(name, path) if may_make and path is not None else None
        was_forgotten = path is not None and await self.copies.was_forgotten(name, path, may_make)
        may_create = may_make or was_forgotten
        if path is not None and (filesystem.exists(path) or not may_create):
            await asyncio.to_thread(_remove_marks, path)
            return await self.copies.check(await self._open(name, path), group, self.index_path(name), may_make)
        database = await Database.create(path, name, self._options_now(name), clock=self._clock, rand=self._rand)
        try:
            if was_forgotten and not self.copies.is_strong(name):
                await begin_recovery(database)
            if path is not None:
                await self.copies.mark(name, group, path)
            if addition_mark is not None:
                await asyncio.to_thread(_create_mark, addition_mark)
        except BaseException:
            await database.close()
            raise
        return database

    async def _make_room(self, name: str, path: Path) -> Path | None:
        """Put aside the folder that a new instance finds, unless it takes that over. Raises OperationFailed.

        Returns the mark that a newly made folder needs, if any.
        """
        mark = self._addition_mark(name, path)
        self._refused_keys.add(to_lower(name))
        is_in_the_way = await self.must_put_aside(name)
        if not is_in_the_way:
            await asyncio.to_thread(refuse_embedded_folder, name, path)
        self._refused_keys.discard(to_lower(name))
        if is_in_the_way:
            aside = await self.put_aside(name)
            log.warn("databases", f"the folder of {name} was outdated or left over, and is now {aside}", db=name)
        elif mark is not None and filesystem.exists(path):
            await asyncio.to_thread(_create_mark, mark)
        return mark

    def _addition_mark(self, name: str, path: Path) -> Path | None:
        """Return the file that tells an added instance's folder from an earlier one, until the cluster has heard of it.

        A strong instance needs one only beside kept files, since it never serves what it finds.
        """
        index = self._state.files.addition(name)
        if self._is_kept(name):
            return path / f"{_ADDED}{index or 0}"  # Earlier releases have not noted the index.
        return None if index is None or self.copies.is_strong(name) else path / f"{_ADDED}{index}"

    def _is_kept(self, name: str) -> bool:
        return self._state.node_tag in self._state.files.kept_on(name)

    def awaits_decision(self, name: str) -> bool:
        """Return whether an added instance has yet to decide what becomes of the folder of an earlier one."""
        if not self._state.files.is_unmade(name) or (path := self.path(name)) is None:
            return False
        mark = self._addition_mark(name, path)
        return mark is not None and not filesystem.exists(mark)

    def may_accept_now(self, key: str) -> bool:
        """Return whether a new instance was refused because of its folder, and the reason may have gone since."""
        records = self._state.records
        if key not in self._refused_keys or not self._state.files.is_unmade(key) or not records.has(key):
            return False
        name = records.shared(key)["DatabaseName"]
        if not self.exist(name) or (self._is_merge_wanted(name) and self.can_merge(name)):
            return True
        return key in self._retries_ms and self._retries_ms[key] <= self._clock.monotonic_ms()

    def _is_merge_wanted(self, name: str) -> bool:
        path = self.path(name)
        return path is not None and filesystem.exists(path / MERGE)

    async def must_put_aside(self, name: str) -> bool:
        """Return whether a new instance of a closed database would rename its folder. Raises OperationFailed."""
        if (path := self.path(name)) is None or not filesystem.exists(path):
            return False
        is_own = self._is_own(name)
        is_earlier = self._is_of_earlier_instance(name)
        folder = EarlierFolder(
            path,
            self._state.node_tag,
            is_foreign=not is_own and self._is_in_the_way(name),
            is_outdated=is_earlier,
            may_have_unsent_writes=is_earlier and is_own and await self._may_have_unsent_writes(name),
            can_merge=self.can_merge(name),
            is_merge_wanted=self._is_merge_wanted(name),
        )
        return must_put_aside(folder)

    def can_merge(self, name: str) -> bool:
        """Return whether a new instance on this node is not strong, or will not be when it is added."""
        records = self._state.records
        will_be_strong = records.has(name) and not records.is_here(name) and strong.delays_copies(records.shared(name))
        return not (will_be_strong or self.copies.is_strong(name))

    def _is_own(self, name: str) -> bool:
        """Return whether the folder of a name has served the database that has this name now."""
        path = self.path(name)
        if path is None or not self._state.records.has(name) or not filesystem.exists(path):
            return False
        group = self._state.records.group_id(name)
        return is_owner(path, group) or read_mark(path).group == group

    def _is_of_earlier_instance(self, name: str) -> bool:
        """Return whether a deletion has kept a folder, or it has served its database before this node was added again.

        Only the mark of the present addition proves the opposite, because any other mark or note may be missing.
        """
        if self._state.records.is_here(name) and not self.awaits_decision(name) and not self.is_left_over(name):
            return False
        if self._is_kept(name):
            return True
        if self._state.records.instances(name) == [self._state.node_tag] and not self.has_unsent_writes(name):
            return False
        # A strong instance takes a copy in any case, and keeps the earlier files if they may have more.
        return self._is_own(name) and (self.can_merge(name) or self.has_unsent_writes(name))

    async def _may_have_unsent_writes(self, name: str) -> bool:
        """Return False only if the members are known to have all writes in the folder, or those were given up."""
        key = to_lower(name)
        self._retries_ms.pop(key, None)
        if self.has_unsent_writes(name):
            return True
        covered = self._state.files.kept_covered(name)
        # An outdated folder without a vector was handed over. Earlier releases have outdated none.
        if covered is None and self._state.files.kept_on(name).get(self._state.node_tag, 0) < 0:
            return False
        if covered is None and self.can_merge(name):
            assert self.ask_members is not None
            if (covered := await self.ask_members(name)) is None:
                self._retries_ms[key] = self._clock.monotonic_ms() + _COMPARISON_RETRY_MS
        return await self.has_more(name, covered or "") is not False

    async def has_kept_writes(self, name: str) -> bool:
        """Return whether the kept folder of a removed instance has items beyond what the members had at the removal."""
        covered = self._state.files.kept_covered(name)
        return covered is not None and self._is_own(name) and bool(await self.has_more(name, covered))

    async def has_more(self, name: str, covered: str) -> bool | None:
        """Return whether a closed database has an item that a change vector lacks, or None if it cannot tell."""
        if (path := self.path(name)) is None or not filesystem.exists(path):
            return False
        return await self._read_closed(name, path, partial(_has_items_beyond, covered=covered))

    async def _open(self, name: str, path: Path) -> Database:
        if not filesystem.exists(path):
            similar = resolve(path.with_name(name))
            hint = "" if path.name == name else f". If {similar.name} has them, rename that to {name}"
            raise DatabaseLoadFailure(
                f"the files of database '{name}' are missing: there is no folder {path}{hint}. "
                "If they are lost, copy them from another member with `pynori database repair`, or restore a backup."
            )
        return await Database.open(path, name, self._options_now(name), clock=self._clock)

    async def make(
        self, name: str, group: str, fill: Callable[[DocumentStore], Awaitable[None]] | None = None
    ) -> Database:
        """Make the files of a database that is being restored, with the content that `fill` gives them."""
        if (path := self.path(name)) is not None:
            # The engine builds its files inside the folder if that exists. Deleting the folder then removes all that a
            # crash may leave.
            path.mkdir(0o700)
            await asyncio.to_thread(sync_directory, path.parent)
        options = self._options_now(name)
        database = await Database.create(path, name, options, clock=self._clock, rand=self._rand, fill=fill)
        try:
            if path is not None:  # A shard is served only when all are filled, and until then counts as unmade.
                await asyncio.to_thread(set_owner, path, group)
                await asyncio.to_thread(sync_directory, path)
        except BaseException:
            await database.close()
            raise
        return database

    def _options_now(self, name: str) -> DatabaseOptions:
        """The options with the node's present tag, which changes when the node joins a cluster."""
        return replace(self._options, node_tag=self._state.node_tag, key=self.key_of(name), buckets=self._buckets(name))

    def _buckets(self, name: str) -> bytes | None:
        """Return the bitmap of a shard's buckets, or None if the name is not that of a shard."""
        if sharding.SEPARATOR not in name or not self._state.records.has(name):
            return None
        return sharding.bitmap(sharding.Shard.of(self._state.records.shared(name)).buckets)

    def key_of(self, name: str) -> Key | None:
        """Return the encryption key of a database, or None if it is not encrypted. Raises WrongKey if it is missing.

        The record says whether the database is encrypted. The files are consulted only if there is no record.
        """
        records = self._state.records
        if records.has(name):
            needs_key = records.is_encrypted(name)
        else:
            needs_key = any(map(is_encrypted, self.folders_named(name)))
        if not needs_key:
            return None
        if self.ring is None or (key := self.ring.get(sharding.plain_name(name))) is None:
            raise no_key(sharding.plain_name(name), self._state.node_tag)
        return key

    def folders_named(self, name: str) -> list[Path]:
        """Return the folders that share the key of a name: its own, its shards', and any that differ only in case."""
        if self._directory is None:
            return []
        return [
            folder
            for folder in self._directory.iterdir()
            if to_lower(sharding.plain_name(owner_of(folder.name))) == to_lower(sharding.plain_name(name))
        ]

    async def forget_key(self, name: str) -> None:
        """Remove the key of a deleted database, unless files or a new instance of that name need it."""
        records = self._state.records
        database = sharding.plain_name(name)
        is_needed = self._state.sharded.get(database) is not None or (records.has(name) and records.is_here(name))
        if self.ring is not None and not is_needed and not self.folders_named(name):
            await asyncio.to_thread(self.ring.put, database, None)

    async def read_vector(self, name: str) -> str | None:
        """Return the change vector of a closed database: "" without files, None if they cannot be read."""
        vector, _ = await self.read_standing(name)
        return vector

    async def read_standing(self, name: str) -> tuple[str | None, bool]:
        """Return the change vector as `read_vector` does, and whether the files are incomplete (`completeness.py`).

        Those of a strong database are if they have items of another epoch.
        """
        if (path := self.path(name)) is None or not filesystem.exists(path):
            return "", False
        records = self._state.records
        sequence = strong.sequence_of(records.shared(name)) if records.has(name) else None

        def read(database: Database) -> tuple[str, int, bool]:
            is_recovering = Lineage(database).is_recovering or has_joined_late(database)
            return comparable_vector(database, sequence), database.last_etag, is_recovering

        if (standing := await self._read_closed(name, path, read)) is None:
            return None, False
        vector, last_etag, is_recovering = standing
        if sequence is not None:
            return vector, bool(last_etag) and not vector
        group = self._state.records.group_id(name) if self._state.records.has(name) else ""
        evidence = await asyncio.to_thread(gather_evidence, path, group)
        return vector, is_recovering or assess_files(evidence, last_etag) is FileAge.OLD

    async def read_kept(self, name: str) -> KeptStanding | None:
        """Return what a kept folder has, or None if it is gone or cannot be read."""
        if (path := self.path(name)) is None or not filesystem.exists(path):
            return None

        def read(database: Database) -> KeptStanding:
            epoch, position = database.position(EPOCH_POSITION), database.position(STRONG_POSITION)
            return database.change_vector, epoch, position

        return await self._read_closed(name, path, read)

    async def _read_closed[T](self, name: str, path: Path, read: Callable[[Database], T]) -> T | None:
        """Open the files of a closed database for one call of `read`. Return None if they cannot be read."""
        try:
            database = await self._open(name, path)
            try:
                database.tombstones.hold(_TOMBSTONE_HOLDER, 0)  # A deletion may be an unsent write.
                return await asyncio.to_thread(read, database)
            finally:
                await database.close()
        except (EngineError, PynoriError, OSError) as error:
            log.warn("databases", f"the files of {name}, which is closed here, cannot be read: {error}", db=name)
            return None

    def has_unsent_writes(self, name: str) -> bool:
        """Return whether the folder of a deleted instance was kept for writes that the members lack."""
        path = self.path(name)
        return path is not None and filesystem.exists(path / _UNSENT)

    async def note_unsent_writes(self, name: str) -> None:
        """Mark a folder for `has_unsent_writes`, until it is opened as an instance again. Raises: OSError."""
        path = self.path(name)
        assert path is not None
        await asyncio.to_thread(_create_mark, path / _UNSENT)

    async def put_aside(self, name: str) -> Path:
        """Rename the folder of a closed database, so that a new instance does not take it over. Return its new path."""
        path = self.path(name)
        assert path is not None
        await self.remove_indexes(name)
        return await self.copies.put_aside(path)

    async def remove(self, name: str, database: Database | None) -> None:
        """Remove the files of a closed database and of its indexes. Pass `database` if it was open until now."""
        # If the files were already gone, a stored key belongs to the next database of this name, and must stay.
        existed = database is not None or self.exist(name)
        if self._state.records.has(name):
            self.copies.held.discard(self._state.records.group_id(name))
        await self.remove_indexes(name)
        loop = asyncio.get_running_loop()
        if database is not None:
            await loop.run_in_executor(None, database.delete_files)
        else:
            await loop.run_in_executor(None, self._remove_folder, name)
        if existed:
            await self.forget_key(name)

    async def remove_indexes(self, name: str) -> None:
        await asyncio.get_running_loop().run_in_executor(None, remove_indexes, self.index_path(name))

    def _remove_folder(self, name: str) -> None:
        path = self.path(name)
        if path is not None:
            remove_folder(path)

    async def sweep(self) -> None:
        """Remove the folders that an earlier run has left half created or deleted, and note those that it has kept."""
        if self._directory is not None:
            await asyncio.get_running_loop().run_in_executor(None, _sweep, self._directory)
            self.copies.kept_folders |= {
                path for path in filesystem.glob(self._directory, "*") if PUT_ASIDE.fullmatch(path.name)
            }


def _has_items_beyond(database: Database, covered: str) -> bool | None:
    """Return whether an instance with the change vector `covered` lacks a write, or None if in doubt. This blocks.

    Comparing the two vectors is not enough. An instance counts the items that it receives in its own entry too, and the
    others learn of that only with its next heartbeat.

    Replication also sends some items that the vector covers. Versions in conflict, and what a rule has made of them,
    are no news to an instance that has seen those versions. But a forced revision has only the vector of its document,
    so nothing tells whether it was made here or received. Nor does `covered` count the cluster-wide transactions.
    """
    counts = change_vectors.read(covered)
    position = counts.get(database.id, 0)
    is_in_doubt = False
    while True:
        outgoing = database.outgoing(position, covered, items_max=1, bytes_max=1)
        if outgoing.items:
            for head in _heads_between(database, position, outgoing.last_etag):
                entries = head.change_vector.split(",")
                of_instances = [entry for entry in entries if not entry.strip().startswith(_CLUSTER_TAGS)]
                if not change_vectors.covers(counts, change_vectors.read(",".join(of_instances))):
                    return True
                is_in_doubt |= bool(head.item_flags & Flag.FORCED) or of_instances != entries
        if outgoing.ended:
            return None if is_in_doubt else False
        position = outgoing.last_etag


def _heads_between(database: Database, after_etag: int, last_etag: int) -> Iterator[StreamItem]:
    """Yield the items in a range of etags that replication could send, without their bodies."""
    while after_etag < last_etag:
        with closing(database.snapshot()) as snapshot:
            heads = snapshot.heads_since(after_etag, min(last_etag - after_etag, _HEADS_PER_READ), extensions=True)
        yield from (head for head in heads if head.etag <= last_etag and not _is_local(head))
        after_etag = heads[-1].etag if heads else last_etag


def _is_local(head: StreamItem) -> bool:
    """Return whether an instance derives a row from others. The content of an attachment travels with its reference."""
    return head.kind in (Kind.NOTE.name, Kind.CONTENT.name) or bool(head.item_flags & Flag.FROM_INDEX)


def _remove_marks(folder: Path) -> None:
    """Remove the marks of a folder that is an instance again. The request for a merge goes last. This blocks."""
    for mark in (_LEFT_OVER, _UNSENT, MERGE):
        if filesystem.exists(folder / mark):
            (folder / mark).unlink()
            sync_directory(folder)


def _create_mark(mark: Path) -> None:
    """Create an empty file durably. This blocks."""
    mark.touch(0o600)
    sync_directory(mark.parent)


def no_key(name: str, tag: str) -> WrongKey:
    return WrongKey(f"node {tag} has no key for the encrypted database '{name}'. POST it to /admin/secrets?name={name}")


def _sweep(directory: Path) -> None:
    for entry in [*leftovers(directory), *leftovers(directory.with_name("Indexes"))]:
        try:
            finish_removal(entry)
            log.info("databases", f"removed {entry.name}, left over from an interrupted creation or deletion")
        except OSError as error:
            log.error("databases", f"{entry.name}, left over from an earlier run, cannot be removed: {error}")
