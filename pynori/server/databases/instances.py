"""Creates, opens, closes and removes this node's instances of databases, as the cluster's state prescribes.

Creating a database changes both the cluster's state and the files on several nodes. To make that safe against crashes,
the record enters the state together with a *note*, which lists the nodes that still have to create files. Each node
creates its files, completely or not at all, and then takes itself off the note. A deletion works the same way: the
record or an instance leaves the state, a note enters it, and each node removes its files and takes itself off the note.
If the server stops in between, the next start reads the notes and finishes the work.

So a folder that is missing without a note is a loss: the server reports it, and never makes an empty one in its place.
A folder without a record and a note is one that a deletion has kept on request. A node removes the files of a deleted
database before it makes those of a new one with the same name, so no database gets the folder of another.

The *turn* of a name is the lock that is held while that database is opened, closed, created or removed.
"""

from __future__ import annotations

import asyncio
import contextlib
from contextlib import nullcontext

from pynori import limits
from pynori.cluster.commands import held_names, kept_files
from pynori.cluster.commands.nodes import RUNS
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import strong
from pynori.cluster.model.sharding import is_shard
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import RequestTimeout, Unavailable
from pynori.letters import to_lower
from pynori.parts.assembly import has_periodic_work
from pynori.runtime.reporting import log
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.databases.earlier_folders import describe_choices
from pynori.server.databases.old_copies import describe_old_files
from pynori.server.databases.ongoing import TASK_TYPES, tasks_of
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.databases.open_databases import OpenDatabases
from pynori.server.process import open_files

_KEYS_WITHOUT_SETTINGS = (strong.PREFIX, held_names.KEY, RUNS)  # in the table `cluster`


class Instances:
    """The instances of one node. Belongs to one event loop."""

    def __init__(self, databases: OpenDatabases, state: ClusterState) -> None:
        self._databases = databases
        self._set_back_poll = databases.create_poll()
        self._files = databases.files
        self._state = state
        self._tasks = Tasks()
        self._opening = asyncio.Semaphore(limits.DATABASES_OPENING_MAX)
        self._on_demand: bool | None = None  # see `open_all`; None before that opens any database
        self._confirmed_openings = 0  # runs of `_open_confirmed` that are under way
        self.is_held = self._is_any_refused()  # whether databases may be closed because of the doubt
        self._unfinished_keys: set[str] = set()  # lower-case names for which `follow` has not come to its end
        self._with_unsent_writes: set[str] = (
            set()
        )  # names of deleted instances whose files have writes that the others lack
        self._left_over: set[str] = set()  # names of multi-master databases whose folders have stayed at a removal
        state.listen(self._state_changed)
        state.recovery.doubt.listen(self._follow_doubt)
        state.recovery.incarnations.on_superseded = self._follow_all_records

    # ------------------------------------------------------------ what the cluster has decided

    def _state_changed(self, changed: Changed) -> None:
        """Tell open databases that their records have changed; open, close and remove databases in tasks."""
        # Most changes are of values and concern no record. They must not cost anything for each open database.
        if any(table == "cluster" and not key.startswith(_KEYS_WITHOUT_SETTINGS) for table, key in changed):
            for instance in self._databases.open_databases():
                instance.follow()
        for table, key in sorted(changed):  # in a fixed order, so that a simulation can be repeated
            if table == "records":
                self._note_marks(key)
                opened, _ = self._databases.look_up(key)
                if opened is not None:
                    opened.follow()
                    if self._files.copies.lacks_mark(key, opened.group_id):
                        self._tasks.start(f"mark of {key}", self._mark(opened))
            if table in ("records", "deleting") and not self._databases.is_closing:
                if not self.is_wanted(key):
                    self._databases.forget_failure(key)
                if self._is_due(key):
                    self._tasks.start(f"record of {key}", self.follow(key))
            elif table == "transactions":
                self._apply_transactions(key)
            elif table == "cluster" and key.startswith(kept_files.COVERED_PREFIX):
                self._start_check_of_kept(key.removeprefix(kept_files.COVERED_PREFIX))

    def _note_marks(self, key: str) -> None:
        """Report the marked folder of a database that has no instance here, as after this node has joined again."""
        if self._is_absent(key):
            name = self._state.records.shared(key)["DatabaseName"]
            with contextlib.suppress(OSError):  # Nothing may keep this node from following the cluster's state.
                if self._files.has_unsent_writes(name):
                    self._with_unsent_writes.add(name)
                elif self._files.is_own_left_over(name):
                    self._left_over.add(name)

    def _start_check_of_kept(self, name: str) -> None:
        """Look for unsent writes in the kept files of an instance that was removed without a hand-over."""
        if self._state.files.kept_covered(name) is not None and not self._databases.is_closing:
            self._tasks.start(f"kept files of {name}", self._check_kept(name))

    async def _check_kept(self, name: str) -> None:
        await self.follow(to_lower(name))  # This closes the instance.
        async with self._databases.turn(name):
            if self._is_absent(name) and await self._files.has_kept_writes(name):
                await self._keep_unsent_writes(name)

    def _is_absent(self, name: str) -> bool:
        """Return whether a database exists, and this node neither has an instance of it nor has its files open."""
        records = self._state.records
        return records.has(name) and not records.is_here(name) and self._databases.look_up(to_lower(name))[0] is None

    async def check_addition(self, name: str) -> None:
        """Raise OperationFailed if this node would refuse a new instance because of the folder that it has."""
        async with self._databases.turn(name):
            if self._is_absent(name) and self._state.files.deleted_here(name) is None:
                await self._files.must_put_aside(name)

    def _follow_all_records(self) -> None:
        self._state_changed({("records", key) for key in self._state.tables["records"]})

    def _follow_doubt(self) -> None:
        """Close the databases that this node must not serve, or open them now that it is confirmed."""
        if self._state.recovery.doubt.refusal():
            self.is_held = True
            if self._on_demand is not None:
                self._follow_all_records()
        elif self._on_demand is None:
            self.is_held = self._is_any_refused()
        elif (self.is_held or self._is_any_refused()) and not self._databases.is_closing:
            self.is_held = True
            for key in sorted(self._state.recovery.only_copies.closed):
                if not self._is_closed(key):
                    self._tasks.start(f"record of {key}", self.follow(key))
            self._confirmed_openings += 1
            self._tasks.start("databases of the confirmed node", self._open_confirmed(self._choose_preloaded()))

    async def _open_confirmed(self, names: list[str]) -> None:
        async def open_one(name: str) -> None:
            may_wait = await self._files.copies.may_wait(name, self._files.path(name))
            async with nullcontext() if may_wait else self._opening:  # The others must not wait for a dead node.
                await self.follow(to_lower(name))

        try:
            await asyncio.gather(*map(open_one, filter(self._is_closed, names)))
        finally:
            self._confirmed_openings -= 1
            self.is_held = bool(self._confirmed_openings) or self._is_any_refused()

    def _is_any_refused(self) -> bool:
        return bool(self._state.recovery.doubt.refusal() or self._state.recovery.only_copies.closed)

    def _is_closed(self, name: str) -> bool:
        return self._databases.look_up(to_lower(name)) == (None, None)

    async def wait_for_confirmation(self, name: str) -> None:
        """Wait until this node is confirmed and has opened a database or its shards, unless it has no majority."""
        doubt = self._state.recovery.doubt
        if doubt.refusal(name):
            await doubt.wait()
        shard_map = self._state.sharded.get(name)
        for key in map(to_lower, [name] if shard_map is None else [group.name for group in shard_map.groups]):
            is_due = self.is_wanted(key) and self._is_closed(key) and key not in self._databases.unloaded
            if is_due and not strong.is_multi_master(self._state.records.shared(key)):  # Those wait for each other.
                await shield(self._tasks.start(f"record of {key}", self.follow(key)))

    def _apply_transactions(self, transaction_key: str) -> None:
        """Have a database apply a new cluster-wide transaction, whose key in the cluster's state is `transaction_key`.

        On a single node with an unsharded database, the request that proposed the transaction does that itself.
        """
        if self._state.driver.is_alone and not self._state.sharded.maps:
            return
        for opened in self._databases.open_databases():
            # In a cluster, even a database's only instance needs this: the request may have gone to one that has just
            # been removed.
            is_left_to_request = self._state.driver.is_alone and opened.shard.instance is None
            if (
                transaction_key.startswith(opened.group_id + "/")
                and self._state.records.has(opened.name)
                and not is_left_to_request
            ):
                opened.transactions.catch_up_soon()

    def is_wanted(self, name: str) -> bool:
        """Whether this node is to have an instance of a database and to serve it."""
        state = self._state
        if state.recovery.doubt.refusal(name):
            return False
        return state.records.has(name) and state.records.is_here(name) and not state.records.is_disabled(name)

    def stays_loaded(self, name: str) -> bool:
        """Return whether a database must never be unloaded, because others rely on it without sending requests.

        That is so if it has other instances, an enabled task that runs inside it, or periodic work such as expiration,
        or if it is a shard. It also stays loaded while it is being created, disabled or deleted.
        """
        if not self.is_wanted(name) or self._state.files.is_unmade(name):
            return True
        record = self._state.records.shared(name)
        group = self._state.records.topology(name)
        if len(group.instances) > 1 or group.replication_factor > 1:
            return True
        if has_periodic_work(record) or is_shard(record):
            return True
        kinds = (kind for kind in TASK_TYPES if kind.stays_loaded)
        return any(not task.is_disabled for kind in kinds for task in tasks_of(record, kind))

    def may_load(self, key: str) -> bool:
        """Whether a database is unloaded, and is still the one that this node is to serve under its name."""
        unloaded = self._databases.unloaded.get(key)
        if unloaded is None or not self.is_wanted(key) or self._state.files.deleted_here(key) is not None:
            return False
        return unloaded.group_id == self._state.records.group_id(key)

    def file_count(self, name: str) -> int:
        """How many files a database opens: its own, and those of its indexes."""
        environment_count = 1 + sum(map(len, self._state.definitions.index_tables(name)))
        return open_files.needed_by(environment_count, self._state.records.is_encrypted(name))

    def _is_due(self, key: str) -> bool:
        """Whether a database has to be opened, closed or removed here."""
        if self._state.files.deleted_here(key) is not None:
            return True
        if key in self._databases.unloaded:
            return not self.may_load(key) or self.stays_loaded(key)
        opened, failure = self._databases.look_up(key)
        if opened is not None:
            is_another = not self.is_wanted(key) or opened.group_id != self._state.records.group_id(key)
            is_another |= self._files.awaits_decision(opened.name)  # It was removed and added again while open.
            is_seal_outdated = opened.is_retired != opened.is_sealed
            needs_new_id = opened.group_id in self._files.copies.set_back_to
            needs_new_id |= opened.database.directory is not None and self._files.copies.is_forgetful_only_voter(key)
            return is_another or is_seal_outdated or needs_new_id or opened.mode.needs_reopening
        return self.is_wanted(key) and failure is None

    async def follow(self, key: str) -> None:
        """Open, close or remove the instance of one database, so that it matches the cluster's state."""
        # Without a leader the cluster takes no note; `look_at_notes` tries again.
        self._unfinished_keys.add(key)
        with contextlib.suppress(Unavailable, RequestTimeout):
            async with self._databases.turn(key):
                await self._state.recovery.conversions.catch_up(key)
                if not self._databases.is_closing and self._is_due(key):
                    database = None if self.may_load(key) else await self._databases.close(key)
                    await self.finish_deletion(key, database)
                    if self.is_wanted(key) and self._databases.look_up(key)[1] is None:
                        await self.open(key)
            self._unfinished_keys.discard(key)

    async def _mark(self, opened: OpenDatabase) -> None:
        """Mark the files of an instance as current, now that it replicates to somebody. See `old_copies.py`."""
        path = opened.database.directory
        async with self._databases.turn(opened.name):
            if path is not None and self._databases.look_up(to_lower(opened.name))[0] is opened:
                await self._files.copies.mark(opened.name, opened.group_id, path)

    def renew_set_back(self) -> None:
        """Reopen, under a new id, each instance that has turned out to be an old copy.

        That shows when a receiver has more of the instance's writes than the instance itself.
        """
        for opened in self._set_back_poll.take_due():
            lineage = opened.replication.lineage
            if (
                lineage.is_set_back
                and opened.database.directory is not None
                and not self._databases.has_turn(opened.name)
            ):
                self._files.copies.set_back_to[opened.group_id] = lineage.accepted
                self._tasks.start(f"new id of {opened.name}", self.follow(to_lower(opened.name)))

    # ------------------------------------------------------------ one instance; the turn is the caller's

    async def open(self, name: str) -> None:
        """Open the instance of a database that has a record; one that is new is made first."""
        if self._state.recovery.refusal(name):
            self._databases.unloaded.pop(to_lower(name), None)
            self._unfinished_keys.add(to_lower(name))  # `follow` opens it when there is a leader.
            return
        if not open_files.has_room(self.file_count(name)):
            self._databases.leave_unloaded(name).lacks_files = True
            return
        is_new = self._state.files.is_unmade(name)
        self._with_unsent_writes = {
            other_name for other_name in self._with_unsent_writes if to_lower(other_name) != to_lower(name)
        }
        await self._databases.open(name, may_make=is_new)
        if is_new and self._databases.look_up(to_lower(name))[0] is not None:
            self.note_creation(name)

    def note_creation(self, name: str) -> None:
        """Tell the cluster, in a task of its own, that this node has made the files of its instance."""
        self._tasks.start(f"creation of {name}", self._note_creation(name))

    async def _note_creation(self, name: str) -> None:
        with contextlib.suppress(Unavailable, RequestTimeout):
            async with self._databases.turn(name):  # so that one is on its way at a time
                if not self._state.records.has(name) or not self._state.files.is_unmade(name):
                    return
                folder_name = self._state.records.shared(name)["DatabaseName"]
                # The open instance may be an earlier one, if this node has been removed and added again since.
                if self._state.files.deleted_here(name) is None and not self._files.awaits_decision(folder_name):
                    await self._state.files.made(name)

    async def finish_deletion(self, key: str, database: Database | None = None) -> None:
        """Remove the files of a deleted instance, if there is one, and take this node off the note.

        Pass `database` if the instance was open until now.
        """
        name = self._state.files.deleted_here(key)
        if name is not None:
            database = database or await self._databases.close(key)
            if database is not None and database.name != name:
                database = None  # The note names the folder. A node that catches up may have had another one open.
            await self._remove_deleted(name, database)
            self._databases.forget_failure(key)  # it was that of these files, and a new instance may be wanted by now
            await self._state.files.removed(name)

    async def _remove_deleted(self, name: str, database: Database | None) -> None:
        """Remove the files of a deleted instance, unless they hold writes that were not handed over.

        Files that cannot be read may hold such writes, so they are renamed and kept.
        """
        covered = self._state.files.covered(name)
        if covered is not None and self._files.copies.is_strong(name):
            await self._remove_strong(name, database, is_covered=bool(covered))
        elif covered is None or (has_more := await self._files.has_more(name, covered)) is False:
            self._with_unsent_writes.discard(name)
            await self._files.remove(name, database)
        elif await self._files.read_vector(name) is None:
            await self._put_aside(name, "cannot be read")
        elif self._state.files.is_forced(name):
            await self._put_aside(name, "may have writes that were given up, or were made after its removal")
        elif has_more is None:
            await self._put_aside(name, "may have forced revisions or cluster-wide writes that the others lack")
        else:
            await self._keep_unsent_writes(name)

    async def _keep_unsent_writes(self, name: str) -> None:
        """Report and mark the folder of a deleted instance, so that the next one on this node waits for a choice."""
        self._with_unsent_writes.add(name)
        log.error("databases", f"the deleted instance of {name} may have unsent writes, so its files stay", db=name)
        with contextlib.suppress(OSError):  # the problem then lasts until the process ends
            await self._files.note_unsent_writes(name)

    async def _remove_strong(self, name: str, database: Database | None, is_covered: bool) -> None:
        """Remove the files of a strong instance if the others are known to have all its commits."""
        vector, is_of_other_epoch = await self._files.read_standing(name)
        if vector is None or is_of_other_epoch:
            await self._put_aside(name, "is of another epoch" if is_of_other_epoch else "cannot be read")
        elif vector and not is_covered:
            await self._put_aside(name, "may have commits that the others lack")
        else:
            await self._files.remove(name, database)

    async def _put_aside(self, name: str, predicate: str) -> None:
        try:
            outcome = f"is kept as {await self._files.put_aside(name)}"
        except OSError as error:  # its folder may be a mount point
            outcome = f"stays in place, because it cannot be renamed: {error}"
            if not self._files.copies.is_strong(name):
                await self._keep_unsent_writes(name)
        log.warn("databases", f"the deleted instance of {name} {predicate}, and {outcome}", db=name)

    def problems(self) -> list[Problem]:
        """Name the deleted instances whose files may have writes that their databases lack, until they are gone."""
        records = self._state.records
        self._with_unsent_writes = {
            name for name in self._with_unsent_writes if records.has(name) and self._files.exist(name)
        }
        self._left_over = {name for name in self._left_over if self._is_absent(name) and self._files.exist(name)}
        unsent = [self._describe_unsent(name) for name in sorted(self._with_unsent_writes) if not records.is_here(name)]
        return unsent + [describe_old_files(path) for path in map(self._files.path, sorted(self._left_over)) if path]

    def _describe_unsent(self, name: str) -> Problem:
        tag = self._state.node_tag
        text = f"the folder {self._files.path(name)} on node {tag} may have writes that the members lack"
        choices = describe_choices(can_merge=self._files.can_merge(name))
        advice = f"{choices} Then this gives the node an instance: {format_group_command('add-node', name, tag)}"
        return Problem("unsent-writes", text, advice, database=name)

    # ------------------------------------------------------------ start and end of the server

    async def open_all(self, on_demand: bool = False) -> None:
        """Finish what the last run left half done, then open every database that is not disabled.

        A database that cannot be opened does not stop the others, and its requests get a 503 with the reason. If
        `on_demand` is set and there are many databases, only those that must stay loaded are opened.
        """
        _, deleting = self._state.files.unfinished()
        for name in deleting:
            await self._remove_deleted(name, None)
            # The cluster may have no leader yet, since other nodes start at the same time.
            self._tasks.start(f"deletion of {name}", self.follow(to_lower(name)))
        await self._files.sweep()
        self._files.migrate_folder_names()
        for name in filter(self._is_absent, self._state.records.names()):
            self._note_marks(to_lower(name))
            if name not in self._with_unsent_writes:
                self._start_check_of_kept(name)

        async def open_one(name: str) -> None:
            async with self._opening:
                if await self._files.copies.may_wait(name, self._files.path(name)):
                    self._tasks.start(f"record of {name}", self.follow(to_lower(name)))  # this node has to listen first
                elif self._state.files.deleted_here(name) is None:
                    async with self._databases.turn(name):
                        if self.is_wanted(name) and self._databases.look_up(to_lower(name))[0] is None:
                            await self.open(name)

        self._on_demand = on_demand
        await asyncio.gather(*map(open_one, self._choose_preloaded()))

    def _choose_preloaded(self) -> list[str]:
        """Return the databases to open now, and leave the other wanted ones unloaded."""
        names = [name for name in self._state.records.names() if self.is_wanted(name)]
        if self._on_demand and len(names) > limits.DATABASES_PRELOADED_MAX:
            for name in names:
                if self._is_closed(name) and not self._databases.has_turn(name) and not self.stays_loaded(name):
                    self._databases.leave_unloaded(name)
        return [name for name in names if to_lower(name) not in self._databases.unloaded]

    def look_at_notes(self) -> None:
        """Retry the updates of notes that failed for lack of a leader, and the instances that waited for a choice."""
        if not self._state.leader_tag or self._databases.is_closing:
            return
        self._unfinished_keys = set(filter(self._is_due, self._unfinished_keys))
        for key in sorted({*self._state.files.noted_here(), *self._unfinished_keys}):
            if self._databases.has_turn(key):
                continue
            if self._files.may_accept_now(key):
                self._databases.forget_failure(key)
            if self._is_due(key):
                self._tasks.start(f"record of {key}", self.follow(key))
            elif self._databases.look_up(key)[0] is not None and self._state.files.is_unmade(key):
                self.note_creation(key)

    async def close(self) -> None:
        """Finish what is under way. The next start repeats the changes of notes that the cluster has not taken."""
        self._state.driver.give_up()
        self._files.copies.is_closing = True
        await self._tasks.finish()
