"""Checks whether an instance's files are an old copy, such as a restored disk image, and gives it a new id if so.

An instance numbers its writes with etags under its id. Old files would reuse etags that others have already seen with
different content. Each instance is therefore checked before it is served, while new writes cannot yet hide the gap. Its
*receivers* are the instances to which it replicates. It takes a new id if

1. it is part of a detached copy of a node, and still has the id of its original;
2. a link has found it to be set back while it was served;
3. a receiver has later writes of it (`receivers.py`);
4. its files are not known to be current, and a receiver whose response is needed is silent;
5. a subscription or an ETL task has read more than the files have. This also holds on a single server; or
6. it is strong, and no log can give it back the etags that it may have forgotten: it is the survivor of a recovery, or
   the only voter on a node with old files.

A *mark* is a small file in the database's folder from which the next start judges the age of the files. It is written
only after the check, so a restart repeats an unfinished check. `cluster/recovery/DESIGN.md` compares these rules with
those of the other stores.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any

from pynori import limits
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record, group_id
from pynori.cluster.model.strong import is_strong, sequence_of
from pynori.cluster.recovery.file_age import Evidence, FileAge, assess_closed_files, assess_files, gather_evidence
from pynori.cluster.recovery.folder_marks import DETACHED, Origin, read_mark, write_mark
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import Unavailable
from pynori.replication.lineage import Lineage, counts_of
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.server.databases.folder_owners import has_other_owner
from pynori.server.databases.new_ids import reopen_with_new_id
from pynori.server.databases.positions import reader_ahead_of
from pynori.server.databases.receivers import Receivers
from pynori.server.parts.strong.standing import forget_sequence, has_sequence, is_of_sequence, is_survivor, require_copy

_TOMBSTONE_HOLDER = "check of the id"


class OldCopies:
    """The checks of one node. Belongs to one event loop, and callers hold the turn of the database's name.

    Databases are identified by the ids of their groups, since a name may be used again.
    """

    def __init__(self, state: ClusterState, clock: Clock, rand: Rand) -> None:
        self.is_closing = False
        self.checking: set[str] = set()  # the groups whose instances are not served until `check` returns
        # For each instance that a link has found to be set back: the last etag that both of its histories share.
        self.set_back_to: dict[str, int] = {}
        self._renewed: set[str] = set()  # the groups that `is_forgetful_only_voter` has been handled for
        # The groups of which this node has had files since its start.
        self.held = {state.records.group_id(name) for name in state.records.names() if state.records.is_here(name)}
        self.kept_folders: set[Path] = set()  # that were put aside, also before this start
        self._state = state
        self._clock = clock
        self._rand = rand
        self._receivers = Receivers(state, self._check_running)
        self._marked: set[str] = set()  # the groups whose folders were marked since the start

    def tell_position(self, hello: dict[str, Any]) -> Channel | None:
        """Respond to a question for an instance that is being checked, or return None if there is no such instance."""
        return self._receivers.tell_position(hello)

    def _check_running(self) -> None:
        if self.is_closing:
            raise Unavailable("the server is stopping")

    # ------------------------------------------------------------ marks

    def lacks_mark(self, name: str, group: str) -> bool:
        """Return whether an open instance has got its first receiver, so that its folder needs a mark now."""
        return group not in self._marked and self._is_known_to_others(name)

    async def mark(self, name: str, group: str, path: Path) -> None:
        """Mark the files of an instance as current. One that nobody else knows needs no mark."""
        self.held.add(group)
        if self._is_known_to_others(name):
            self._marked.add(group)
            await asyncio.to_thread(write_mark, path, group)

    def _is_known_to_others(self, name: str) -> bool:
        records = self._state.records
        if not records.has(name):
            return False
        return self.is_strong(name) or bool(self._receivers.of_record(records.shared(name)))

    def _has_other_instances(self, name: str) -> bool:
        return len(self._state.records.instances(name)) > 1

    def _has_sibling_links(self, name: str) -> bool:
        return self._has_other_instances(name) and not self.is_strong(name)

    def is_strong(self, name: str) -> bool:
        """Return whether the files of a database may change only by its agreed commits."""
        records = self._state.records
        return records.has(name) and is_strong(records.shared(name))

    # ------------------------------------------------------------ before the files are opened

    async def may_wait(self, name: str, path: Path | None) -> bool:
        """Return whether `check` may have to wait for other nodes.

        Those may be waiting for this node in turn, so the server must accept connections before such a check.
        """
        if path is None or not self._has_sibling_links(name):
            return False
        group = self._state.records.group_id(name)
        evidence = await asyncio.to_thread(gather_evidence, path, group)
        age = assess_closed_files(evidence)
        if age is FileAge.UNWITNESSED:
            return self._can_be_witnessed(name, group, evidence)
        return age is FileAge.REBOOTED

    def _can_be_witnessed(self, name: str, group: str, evidence: Evidence) -> bool:
        """Return whether the files should have a high-water mark, and another instance can vouch for them instead."""
        return evidence.mark.group == group and self._has_sibling_links(name)

    async def was_forgotten(self, name: str, path: Path, is_new: bool) -> bool:
        """Return whether this node's files were copied before it created this instance, so that it must do so again.

        The folder is then missing, or belongs to an earlier database of the same name, in which case it is renamed.
        An only copy is not created again, since nothing could fill it. A single server serves any folder that it gets.
        `is_new` says that, according to the cluster's state, this node has yet to create the instance.
        """
        if not self._state.records.has(name):
            return False
        can_be_filled = self._has_other_instances(name)
        if self._state.driver.is_alone and not can_be_filled:
            return False
        record = self._state.records.shared(name)
        group = group_id(record)
        if is_new and not self._state.driver.guard.may_have_applied(record["Etag"]):
            return False
        if is_new and not can_be_filled and not self._state.recovery.doubt.is_pending:
            return False  # The state is up to date, and the folders of missed deletions are marked as left over.
        if not filesystem.exists(path):
            # A strong one serves nothing until it has a copy.
            return can_be_filled and (group not in self.held or self.is_strong(name))
        if not await asyncio.to_thread(_is_of_other_group, path, group, is_marked=can_be_filled):
            return False
        aside = await self.put_aside(path)
        log.warn("databases", f"the folder of {name} belongs to a deleted database, and is now {aside}", db=name)
        return can_be_filled

    async def put_aside(self, path: Path) -> Path:
        """Give a folder a name that no database uses, and return its new path."""
        aside = path.with_name(f"{path.name}.{self._rand.random_bytes(4).hex()}.old")
        await asyncio.to_thread(path.rename, aside)
        self.kept_folders.add(aside)
        await asyncio.to_thread(sync_directory, path.parent)
        return aside

    def problems(self) -> list[Problem]:
        """Remind the operator of the folders that were put aside, until they are gone."""
        self.kept_folders = set(filter(os.path.exists, self.kept_folders))
        return [
            describe_old_files(folder)
            for folder in sorted(self.kept_folders)
            if not self._state.records.has(folder.name)  # A database may have such a name.
        ]

    # ------------------------------------------------------------ the check

    async def check(self, database: Database, group: str, indexes: Path | None, is_new: bool) -> Database:
        """Return the instance that may be served: the one that has just been opened, or its copy with a new id.

        If the check fails, the database is closed. `group` is the one for which it was opened, `indexes` is its folder
        of indexes, and `is_new` is as above.
        """
        path = database.directory
        if path is None or not self._state.records.has_group(database.name, group):
            return database
        record = self._state.records.shared(database.name)
        database.tombstones.hold(_TOMBSTONE_HOLDER, 0)
        self.checking.add(group)
        try:
            if is_new and has_sequence(database) and (await asyncio.to_thread(read_mark, path)).group != group:
                await forget_sequence(database)
            if is_new and (sequence := sequence_of(record)) and self._has_kept_files(database, record):
                await require_copy(database, sequence)
            if filesystem.exists(path / DETACHED):
                database = await self._take_new_id(database, database.last_etag, indexes)
                await asyncio.to_thread((path / DETACHED).unlink, missing_ok=True)
                log.info("databases", f"database {database.name} has the new id {database.id}", db=database.name)
            elif reason := await self._find_reason_for_new_id(database, path, record, is_new):
                shared_etag = self.set_back_to.get(group, database.last_etag)
                database = await self._take_new_id(database, shared_etag, indexes)
                _warn(database, f"{reason}. It has the new id {database.id}, and is catching up")
            elif reader := reader_ahead_of(database, self._state):
                database = await self._take_new_id(database, database.last_etag, indexes)
                reason = f"was started from an old copy: {reader} has read later changes of it"
                _warn(database, f"{reason}. It has the new id {database.id}")
            elif await self._may_repeat_etags(database, path, record):
                database = await self._take_new_id(database, database.last_etag, indexes)
                _warn(database, f"continues from files that may lack its last writes. It has the new id {database.id}")
            if self.is_forgetful_only_voter(database.name):
                self._renewed.add(group)
            self.set_back_to.pop(group, None)
            await self.mark(database.name, group, path)
        except BaseException:
            await database.close()
            raise
        finally:
            self.checking.discard(group)
        database.tombstones.release(_TOMBSTONE_HOLDER)
        return database

    def is_forgetful_only_voter(self, name: str) -> bool:
        """Return whether this node may have committed alone to a strong database in the time that it has forgotten."""
        state = self._state
        if not state.records.has(name):
            return False
        record = state.records.shared(name)
        sequence = sequence_of(record)
        if sequence is None or group_id(record) in self._renewed:
            return False
        return state.driver.guard.may_have_applied(sequence.epoch) and self._is_only_voter(name)

    def _is_only_voter(self, name: str) -> bool:
        voters = self._state.records.voters(name)
        return voters is not None and voters.tags == [self._state.node_tag]

    async def _may_repeat_etags(self, database: Database, path: Path, record: Record) -> bool:
        sequence = sequence_of(record)
        if sequence is None or len(counts_of(database.change_vector)) >= limits.INSTANCE_IDS_MAX:
            return False
        if is_survivor(database, sequence):
            return True
        if self._state.driver.is_alone or not is_of_sequence(database, sequence):
            return False
        if self.is_forgetful_only_voter(database.name):
            return True
        if group_id(record) in self._marked or not self._is_only_voter(database.name):
            return False
        mark = await asyncio.to_thread(read_mark, path)  # It outlasts a run in which the database was not opened.
        return mark.origin is Origin.COPIED

    def _has_kept_files(self, database: Database, record: Record) -> bool:
        """Return whether a new instance was added to its group, and yet has files with a history."""
        is_founder = Topology.of_record(record).is_founder(self._state.node_tag)
        return not is_founder and bool(database.last_etag or has_sequence(database))

    async def _find_reason_for_new_id(self, database: Database, path: Path, record: Record, is_new: bool) -> str:
        """Return why the receivers of an instance may know more of its id than it does, or "" if they cannot."""
        if not is_new:
            await self._receivers.check_mode(database, record)
        if not self._receivers.of_record(record):
            return ""
        group = group_id(record)
        evidence = await asyncio.to_thread(gather_evidence, path, group)
        if group in self.set_back_to:
            return "was served from an old copy of its files"
        if is_new and evidence.mark.group != group:
            return ""  # The files have never been served in this group.
        if evidence.mark.origin is Origin.SAME and group in self._marked:
            return ""  # This process has checked them already, and is opening them again.

        age = assess_files(evidence, database.last_etag)
        if age is FileAge.UNWITNESSED and not self._can_be_witnessed(database.name, group, evidence):
            age = FileAge.CURRENT
        comparison = await self._receivers.compare(database, record, age)
        if comparison.ahead:
            return f"was started from an old copy: {', '.join(comparison.ahead)} has later changes of it"
        if not comparison.missing or age is FileAge.CURRENT:
            return ""

        suspicion = f"may have been started from an old copy, and {', '.join(comparison.missing)} does not respond"
        if len(counts_of(database.change_vector)) >= limits.INSTANCE_IDS_MAX:
            consequence = f"It keeps its id: its group has had {limits.INSTANCE_IDS_MAX} (INSTANCE_IDS_MAX)"
            _warn(database, f"{suspicion}. {consequence}")
            return ""
        return suspicion

    async def _take_new_id(self, database: Database, shared_etag: int, indexes: Path | None) -> Database:
        is_fed = not self.is_strong(database.name)
        return await reopen_with_new_id(
            database, shared_etag, is_fed, indexes, self._clock, self._rand, self._check_running
        )


def describe_old_files(folder: Path) -> Problem:
    """Return the hint at a folder that no instance uses."""
    text = f"the folder {folder} holds earlier files of a database, perhaps with writes that it lacks"
    advice = "Read it with `pynori export --folder`, and delete it when you no longer need it."
    return Problem(f"old-files/{folder.name}", text, advice, severity=Severity.HINT)


async def begin_recovery(database: Database) -> None:
    """Have the other instances refill an instance that was created again (see `was_forgotten`)."""
    await Lineage(database).begin_recovery()
    _warn(database, "is newer than this node's files, and is catching up")


def _is_of_other_group(path: Path, group: str, *, is_marked: bool) -> bool:
    """Return whether a folder is another database's. A mark counts only where it is kept up to date. Blocks."""
    return has_other_owner(path, group) or (is_marked and read_mark(path).group not in ("", group))


def _warn(database: Database, predicate: str) -> None:
    log.warn("databases", f"database {database.name} {predicate}", db=database.name)
