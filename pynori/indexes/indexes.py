"""Manages all indexes of one database: looks them up, creates and replaces them, and wakes them after commits.

The database's *record* in the cluster's state says which indexes should exist. `reconcile` creates, updates and removes
indexes to match it, and runs after every change of the record, whoever made that change.

When a definition changes, a *replacement* is built beside the old index, which serves queries until the replacement has
caught up. The two are then swapped in one step. Likewise, a new automatic index replaces those that it *covers*, that
is, whose fields it includes. A *need* is the definition of the fields that one query requires (`auto.py`).

An automatic index is only a faster way to the result of a scan. One that is damaged or lacks a document is *discarded*:
this instance removes its files and keeps its definition. A later query builds it again.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from pynori import limits
from pynori.errors import (
    Corrupt,
    DatabaseClosed,
    IndexDoesNotExist,
    IndexInvalid,
    IndexNotDeleted,
    InvalidArgument,
    LimitExceeded,
    NoEmbeddingModel,
    Overloaded,
    PynoriError,
    StorageFailed,
    TimeoutExpired,
)
from pynori.indexes.auto import AutoIndexDefinition, to_build
from pynori.indexes.definition import LOCK_MODES, PRIORITIES, REPLACEMENT_PREFIX, IndexDefinition
from pynori.indexes.feeders import check_new, content_of, make_feeder
from pynori.indexes.feeding import Feeder
from pynori.indexes.fields import choice
from pynori.indexes.folders import Owner
from pynori.indexes.index import Index
from pynori.indexes.opening import Environment, IndexOpener, choose_environments
from pynori.indexes.output_rules import check_no_circle, check_output
from pynori.indexes.record import Definitions, IndexRecord
from pynori.indexes.tables import Definition, definitions_of
from pynori.indexes.worker import IndexThreads, IndexWorker
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import Clock, wire_time
from pynori.upgrade.indexes import is_outdated, wrote_unflagged_output
from pynori.vectors.embedder import NO_EMBEDDER

if TYPE_CHECKING:
    from pynori.documents.database import Database

# The errors of storing a definition that a lack of disk space, of open files or of room in the record causes.
NO_ROOM: Final = (StorageFailed, OSError, Overloaded, LimitExceeded)
_REBUILD_PAUSES: Final = Backoff(1_000, limits.INDEX_REBUILD_PAUSE_MS_MAX)


class Indexes:
    """All indexes of one database. Belongs to its event loop; `open` before use, `close` before the database.

    Other threads may call `find` and `covering`. These can miss an index at the moment that it is exchanged.
    """

    def __init__(
        self, database: Database, definitions: Definitions, directory: Path | None, threads: IndexThreads, clock: Clock
    ) -> None:
        self._database = database
        self._record = IndexRecord(definitions, database.name, clock)
        self._opener = IndexOpener(database, directory, clock)
        self.directory = directory  # None: they are in memory
        self._threads = threads
        self._clock = clock
        self._indexes: dict[str, Index] = {}  # by lower-case name
        self._replacements: dict[str, Index] = {}  # by the lower-case name of what they will replace
        self._workers: dict[Index, IndexWorker] = {}
        self._turn = asyncio.Lock()  # Serializes the creation, replacement and removal of indexes.
        self._deploying_outputs = asyncio.Lock()  # The check for cycles of outputs must see every earlier definition.
        self._tasks = Tasks()  # Tasks that end by themselves. `close` waits for them.
        self._closing = asyncio.Event()
        self._housekeeper = Tasks()
        self._doomed: set[Index] = set()  # Indexes that are being removed.
        self._rebuilds: Counter[str] = Counter()  # of discarded automatic indexes, by lower-case name
        self._defines_from_ms = 0.0  # After the record has refused an automatic index, queries scan until then.
        self._opened = wire_time(clock.now())
        # The automatic indexes through which programs page, by name: whether each is known to be in lasting use. An
        # index that is built beside one does not replace it, because it would order ties differently.
        self.paged: dict[str, bool] = {}
        self._seen_etag = -1
        self._look: asyncio.TimerHandle | None = None
        # Loop time before which commits wake no worker. A caller that waits for an index does.
        self._rests_until_s = 0.0
        self._closed = False
        self.is_paused = False  # Applies to all indexes, including those that are created later.
        self.watcher: Callable[[], None] | None = None  # called when an index comes, goes or changes
        self.changes = 0  # Counts those events, and changes of compare-exchange values.
        database.output_routes.on_open = self._wake_all

    # ------------------------------------------------------------ reading

    def get(self, name: str) -> Index | None:
        """The index of this name, in any case. `ReplacementOf/x` is the one that is being built for x."""
        lowered = to_lower(name)
        if lowered.startswith(REPLACEMENT_PREFIX.lower()):
            return self._replacements.get(lowered[len(REPLACEMENT_PREFIX) :])
        return self._indexes.get(lowered)

    def find(self, name: str) -> Index:
        """Return the index with this name, like `get`. Raises: IndexDoesNotExist, DatabaseClosed."""
        index = self.get(name)
        if index is None:
            self._check_open()
            raise IndexDoesNotExist(f"There is no index with '{name}' name.")
        return index

    def _check_open(self) -> None:
        """Raise DatabaseClosed if the database is closing, so that its indexes are not reported as missing."""
        if self._closed:
            raise DatabaseClosed(f"the database '{self._database.name}' is closed")

    def all(self) -> list[Index]:
        """All indexes in the order of their names, with those that are being built beside others."""
        if not self._replacements:
            return [index for _, index in sorted(self._indexes.items())]
        return sorted([*self._indexes.values(), *self._replacements.values()], key=lambda index: to_lower(index.name))

    def automatic(self) -> list[Index]:
        """Return the automatic indexes. Any thread may call this: the keys are strings, so the copy is atomic."""
        return [index for index in self._indexes.copy().values() if index.is_auto]

    def all_covering(self, need: AutoIndexDefinition) -> list[Index]:
        """Return the automatic indexes that cover a need."""
        return [index for index in self.automatic() if _serves(index, need)]

    def covering(self, need: AutoIndexDefinition) -> Index | None:
        """Return an automatic index that covers a need, or None.

        Prefer the oldest that is in service. Two indexes may order ties differently, so a query has to keep to one.
        """
        candidates = self.all_covering(need)
        if len(candidates) < 2:
            return candidates[0] if candidates else None
        return min(candidates, key=lambda index: (index.is_superseded, _is_far_behind(index), index.created))

    def unfit_covering(self, need: AutoIndexDefinition) -> Index | None:
        """Return an automatic index that would cover a need if it were fit, or None. Any thread may call this."""
        return next((index for index in self.automatic() if _is_defined_for(index, need) and index.is_unfit), None)

    def stopped_covering(self, need: AutoIndexDefinition) -> Index | None:
        """Return a disabled automatic index that covers a need, or None. Any thread may call this."""
        disabled = (index for index in self.automatic() if index.state == "Disabled")
        return next((index for index in disabled if _is_defined_for(index, need)), None)

    def may_build(self, need: AutoIndexDefinition) -> bool:
        """Return whether it is worth trying to get a fit index for a need that has none. Any thread may call this."""
        now_ms = self._clock.monotonic_ms()
        if (unfit := self.unfit_covering(need)) is not None:
            return unfit.is_discarded and now_ms >= unfit.rebuild_at_ms
        return now_ms >= self._defines_from_ms

    def note_page(self, index: Index) -> None:
        """Add an index to `paged`. Any thread may call this: the keys are strings, so the change is atomic."""
        self.paged.setdefault(index.name, False)

    async def delete_briefly_used(self) -> None:
        """Delete the old indexes in `paged` that were queried only just after they were built.

        This is for a database that is never open for long enough to see an index become idle.
        """
        for index in self.automatic():
            if index.name not in self.paged or self.paged[index.name]:
                continue
            idle_time = timedelta(milliseconds=index.settings.idle_ms)
            kept_time = idle_time + timedelta(milliseconds=index.settings.idle_kept_ms)
            if index.last_query is not None and index.created < wire_time(index.last_query - idle_time):
                self.paged[index.name] = True
            elif index.created < wire_time(self._clock.now() - kept_time):
                await self.delete(index.name)

    def make_temporary(self, need: AutoIndexDefinition, name: str) -> Index:
        """Return an index for a scan, which has no storage and is not listed."""
        definition = dataclasses.replace(need, given_name=name)
        index = Index(definition, self._database, self._clock, "")
        index.settings = self._record.settings_of(definition)
        return index

    async def for_need(self, need: AutoIndexDefinition, widens: bool = True) -> Index:
        """The automatic index for a query. It is made when there is none, and may still be building.

        Unless it `widens`, it is built beside the others of its kind, as long as those are few. The result may be
        unfit. Raises one of NO_ROOM if the definition cannot be stored.
        """
        if self._database.options.embedder is None and need.may_embed:
            raise NoEmbeddingModel(NO_EMBEDDER)
        for _ in range(limits.INDEX_CREATE_TRIES_MAX):
            covering_index = self.covering(need)
            if covering_index is not None:
                return covering_index
            self._check_open()
            if (unfit := self.unfit_covering(need)) is not None:
                return await self._rebuild(unfit)
            merged = self._to_merge_with(need, widens)
            for replaced in merged:
                self.paged.pop(replaced.name, None)
            definition = to_build(need, merged)
            definition = definition.named_among(self._record.wanted())
            # Validate the definition by making a feeder. Use a thread, since the first grouping imports modules for a
            # tenth of a second.
            await asyncio.get_running_loop().run_in_executor(None, make_feeder, definition, self._database)
            try:
                self._check_room([definition.name])
                await self._record.put_automatic(definition)
            except NO_ROOM:
                self._defines_from_ms = self._clock.monotonic_ms() + limits.INDEX_RETRY_MS
                raise
            await self.reconcile()
            self._check_open()
            created = self.get(definition.name)
            if created is not None and _same_content(created.definition, definition):
                return created
            # An index for another query has replaced this one, or taken its name. Try again.
        raise IndexDoesNotExist(f"There is no index with '{definition.name}' name.")

    def _to_merge_with(self, need: AutoIndexDefinition, widens: bool) -> list[AutoIndexDefinition]:
        existing = [
            index.definition
            for index in self.automatic()
            if index.failure is None and (widens or not index.is_superseded)
        ]
        of_kind = [other for other in existing if isinstance(other, AutoIndexDefinition) and other.same_kind(need)]
        return of_kind if widens or len(of_kind) >= limits.INDEX_UNMERGED_MAX else []

    def sorters(self) -> Mapping[str, str]:
        """The code of the registered sorters that queries may order by, by name."""
        return self._record.sorters()

    # ------------------------------------------------------------ changing definitions

    async def put(self, *given: Mapping[str, Any], scripts_only: bool = False, source: str = "client") -> int:
        """Deploy definitions as a client sends them, all or none; returns the raft index.

        An equal definition changes nothing. Raises: InvalidArgument, CompilationError and IndexNotCreated for errors in
        one; IndexNotCreated when an index is locked.
        """
        definitions = [self._record.read(definition_json) for definition_json in given]
        has_output = any(definition.output_collection is not None for definition in definitions)
        async with self._deploying_outputs if has_output else contextlib.nullcontext():
            return await self._deploy(definitions, scripts_only, source)

    async def _deploy(self, definitions: list[IndexDefinition], scripts_only: bool, source: str) -> int:
        """Compile and check the definitions, store them in the record, and return the raft index."""
        writers: list[tuple[IndexDefinition, Feeder]] = []
        for definition in definitions:
            if scripts_only and not definition.type.startswith("JavaScript"):
                raise InvalidArgument(
                    f"Index '{definition.name}' is not written in JavaScript: only an administrator may deploy it"
                )
            feeder = await asyncio.get_running_loop().run_in_executor(None, make_feeder, definition, self._database)
            if source != "import" and not self._is_stored(definition):
                await asyncio.get_running_loop().run_in_executor(None, check_new, definition)
            if definition.output_collection is not None:
                if not self._is_stored(definition):
                    check_output(self._database, definition, feeder, self._beside(definition), writers)
                writers.append((definition, feeder))
        self._check_size(definitions)
        self._check_room([deployed.name for deployed in definitions])
        before = self._record.wanted()
        raft_index = await self._record.put(definitions, source)
        await self.reconcile()
        try:  # Check again, since another node may have accepted the other half of a cycle meanwhile.
            for definition, feeder in writers:
                if (earlier := before.get(to_lower(definition.name))) is None or not _same_content(earlier, definition):
                    others = [writer for writer in writers if writer[0] is not definition]
                    check_no_circle(definition, feeder, self._beside(definition), others)
        except IndexInvalid:
            await self._undo_deployment(definitions, before, source)
            raise
        return raft_index

    def _beside(self, definition: IndexDefinition) -> dict[str, Index]:
        """Return the indexes that a definition will coexist with, by lower-case name. Others' replacements count."""
        others = (index for key, index in self._replacements.items() if key != to_lower(definition.name))
        return self._indexes | {to_lower(index.name): index for index in others}

    async def _undo_deployment(
        self, definitions: list[IndexDefinition], before: Mapping[str, Definition], source: str
    ) -> None:
        """Undo a deployment that turned out to close a cycle of output collections.

        New indexes are deleted before old definitions are restored, so that no step closes another cycle.
        """
        earlier = {definition.name: before.get(to_lower(definition.name)) for definition in definitions}
        for name in earlier:
            with contextlib.suppress(IndexDoesNotExist):  # another node may take back the same request
                await self._record.set([name], "LockMode", "Unlock")
        for name in (name for name, definition in earlier.items() if definition is None):
            await self._record.delete(name)
        if restored := [definition for definition in earlier.values() if isinstance(definition, IndexDefinition)]:
            await self._record.put(restored, source)
        for definition in restored:
            await self._record.set([definition.name], "LockMode", definition.lock_mode)
        await self.reconcile()

    def _is_stored(self, definition: IndexDefinition) -> bool:
        """Return whether an equal definition is already deployed. Applications redeploy theirs at each start."""
        same_name = (item.get(to_lower(definition.name)) for item in (self._indexes, self._replacements))
        return any(item is not None and _same_content(item.definition, definition) for item in same_name)

    def _check_size(self, definitions: list[IndexDefinition]) -> None:
        """Raise DiskFull if the database is full and a definition would need a build. Unchanged ones are accepted."""
        if self._database.admission.size_refused:
            recorded = self._record.wanted()
            for definition in definitions:
                if (before := recorded.get(to_lower(definition.name))) is None or not _same_content(before, definition):
                    self._database.admission.check_size()

    def _check_room(self, names: list[str]) -> None:
        """A hook that is called before indexes are defined.

        A server overrides it to refuse those it has no room for.
        """

    def read(self, given: Mapping[str, Any]) -> IndexDefinition:
        """A definition as `put` understands it. Raises: InvalidArgument, CompilationError, IndexNotCreated."""
        return self._record.read(given)

    def shown(self, index: Index) -> dict[str, Any]:
        """Return the definition of an index in a form that `put` takes back without a change."""
        return index.to_json() | self._record.rule_to_state(index.definition)

    def has_changed(self, given: Mapping[str, Any]) -> bool:
        """Whether it would change anything to put this definition."""
        definition = self._record.read(given)
        stored = self._record.wanted().get(to_lower(definition.name))
        return not isinstance(stored, IndexDefinition) or definition.differs_from(stored)

    async def delete(self, name: str) -> bool:
        """Delete an index; returns whether one was deleted. Raises IndexNotDeleted when it is locked.

        Deleting an index that is being built brings back the definition that it was to replace.
        """
        replacement = self.get(name)
        if replacement is not None and replacement.is_replacement:
            return await self._cancel(replacement)
        was_deleted = await self._record.delete(name)
        await self.reconcile()
        return was_deleted

    async def _cancel(self, replacement: Index) -> bool:
        """Delete a replacement that is being built, and return whether it is gone."""
        key = to_lower(replacement.definition.name)
        serving = self._indexes[key]
        old, new = serving.definition, replacement.definition
        if isinstance(old, IndexDefinition) and isinstance(new, IndexDefinition) and not old.same_content(new):
            if new.lock_mode != "Unlock":
                raise IndexNotDeleted(f"Can not delete {replacement.name}: the index is locked")
            restored = dataclasses.replace(old, lock_mode=new.lock_mode, priority=new.priority, state=new.state)
            await self._record.put([restored], "client")
            await self.reconcile()
            return replacement not in self.all()
        if serving.has_lost_output:
            raise IndexNotDeleted(f"Can not delete {replacement.name}: it rebuilds the output collection of its index")
        async with self._turn:
            await self._drop_replacement(key)
        return True

    async def set_lock(self, names: list[str], mode: object) -> int:
        return await self._set(names, "LockMode", _choice(mode, LOCK_MODES, "Mode"))

    async def set_priority(self, names: list[str], priority: object) -> int:
        return await self._set(names, "Priority", _choice(priority, PRIORITIES, "Priority"))

    async def set_disabled(self, name: str, disabled: bool) -> int:
        return await self._set([name], "State", "Disabled" if disabled else "Normal")

    async def _set(self, names: list[str], property_name: str, value: str) -> int:
        """Set a property of some indexes in the record, and return the raft index.

        The name of a replacement is translated, because it shares its record entry with the index that it will replace.
        """
        defined_names = [name if (index := self.get(name)) is None else index.definition.name for name in names]
        raft_index = await self._record.set(defined_names, property_name, value)
        await self.reconcile()
        return raft_index

    # ------------------------------------------------------------ this node alone

    def pause(self, index: Index) -> None:
        """Stop indexing until `resume`, or until the server starts again."""
        index.is_paused = True
        index.move()

    def resume(self, index: Index) -> None:
        index.is_paused = False
        index.wake()
        index.move()
        self._moved(index)

    async def while_still(self, path: Path, call: Callable[[], object]) -> bool:
        """Run `call` in a thread while the index at `path` is stopped and checkpointed, so that its files do not
        change.

        Return False if no healthy index has that path.
        """
        async with self._turn:
            index = next(
                (candidate for candidate in self.all() if candidate.path == path and candidate.broken is None), None
            )
            if index is None or self._closed:
                return False
            try:
                await self._workers[index].stop()
                await self._opener.while_checkpointed(index, call)
            finally:
                if index in self._workers:  # else its replacement has taken over meanwhile
                    self._start(index)
            return index in self._workers

    async def replace_now(self, name: str) -> None:
        """Put the replacement of an index in its place, however far it has come. Raises IndexDoesNotExist."""
        async with self._turn:
            key = to_lower(self.find(name).definition.name)
            if key not in self._replacements:
                raise IndexDoesNotExist(f"Could not find side-by-side index for '{name}'.")  # in RavenDB's words
            replacement = self._replacements.pop(key)
            self._exchange(key, replacement)
            replacement.move()
            self._moved(replacement)

    async def reset(self, name: str, *, side_by_side: bool = False) -> None:
        """Rebuild an index. Its entries are gone at once, unless it is side by side. Raises IndexDoesNotExist."""
        async with self._turn:
            index = self.find(name)
            if index.is_replacement:
                return
            key = to_lower(index.definition.name)
            fresh = await self._opener.make(self._record.wanted().get(key, index.definition))
            await self._give_way(key)
            if side_by_side and index.store is not None and index.state != "Error":
                self._add_replacement(key, fresh)
            else:
                self._exchange(key, fresh)

    # ------------------------------------------------------------ waiting

    async def wait_for_save(
        self, etag: int, collections: Collection[str] | None, names: Collection[str], timeout_s: float
    ) -> None:
        """Wait until the indexes have processed everything that was saved up to an etag.

        names: those to wait for, where there are such; when empty, all that read the collections. collections: in lower
        case; None: all. Raises TimeoutExpired, which names the indexes that are still stale.
        """
        if names:
            waited = [index for index in map(self.get, names) if index is not None]
        else:
            working = [index for index in self._indexes.values() if index.is_enabled or index.is_reopening]
            waited = [index for index in working if index.concerns(collections)]
        loop = asyncio.get_running_loop()
        stale_names = []
        end_s = loop.time() + min(timeout_s, limits.INDEX_WAIT_MS_MAX / 1_000)
        for index in waited:  # Hurry all of them first, so that they work in parallel while we wait for each in turn.
            index.hurry += 1
            index.wake()
        try:
            for index in waited:
                is_current = await index.wait_non_stale(etag, end_s - loop.time())
                if not is_current and not index.latest.is_deleted:
                    stale_names.append(index.name)
        finally:
            for index in waited:
                index.hurry -= 1
        if stale_names:
            raise TimeoutExpired(
                f"After waiting for {timeout_s:g} s, could not verify that all indexes has caught up with the changes "
                f"as of etag {etag}. Total indexes waited for: {len(waited)}, still stale: {', '.join(stale_names)}"
            )

    # ------------------------------------------------------------ opening and closing

    async def open(self, begins_run: bool = False) -> None:
        """Open the indexes that the record names, make missing ones, and begin to index. `runs.py` explains runs."""
        async with self._turn:
            wanted = self._record.wanted()
            for definition in wanted.values():
                self._record.settings_of(definition)  # Fail on an invalid record before any files are open.
            await self._reconcile(await self._opener.existing(wanted, begins_run))
        self._database.listen(self._committed)
        self._housekeeper.start(f"housekeeping of indexes of {self._database.name}", self._housekeeping())

    async def close(self) -> None:
        """Stop all work and close the files. The next start goes on where the indexes are."""
        self._closed = True
        self._closing.set()
        if self._look is not None:
            self._look.cancel()
        self._database.unlisten(self._committed)
        await self._housekeeper.cancel()
        for index in list(self._doomed):
            index.end_reading()
        await self._tasks.finish()
        async with self._turn:
            await asyncio.gather(*(worker.stop() for worker in self._workers.values()))
            self._workers.clear()
            for index in self.all():
                index.is_closed = True
                index.move()
                index.end_reading()
                await self._opener.close(index)
            self._indexes.clear()
            self._replacements.clear()

    # ------------------------------------------------------------ from the record to indexes

    def steady(self) -> asyncio.Lock:
        """Return the lock that keeps indexes from being created or swapped while it is held."""
        return self._turn

    async def reconcile(self) -> None:
        """Create, update and remove indexes so that they match the record.

        The work continues if the caller is cancelled. Otherwise the next holder of the lock could run into a thread
        that is still creating files.
        """
        await shield(self._reconcile_in_turn())

    async def _reconcile_in_turn(self) -> None:
        async with self._turn:
            if not self._closed:
                await self._reconcile([])

    async def _reconcile(self, environments: list[Environment]) -> None:
        """Make the indexes match the record. `environments` are those found on disk, when the database opens."""
        wanted = self._record.wanted()
        for key, definition in wanted.items():
            if key not in self._indexes:
                await self._begin(key, definition, [item for item in environments if to_lower(item.owner.name) == key])
            elif _can_continue_as(self._indexes[key], definition) and not self._is_rebuilt(key, definition):
                await self._drop_replacement(key)
                self._update(self._indexes[key], definition)
            else:
                await self._replace(key, definition)
            if key in self._replacements:
                self._share_controls(self._indexes[key], definition)
        for key in [item for item in self._indexes if item not in wanted]:
            await self._give_way(key)
            self._exchange(key, None, self._covering_successor(self._indexes[key], wanted))

    def _is_rebuilt(self, key: str, definition: Definition) -> bool:
        """Whether an index is being built for this definition, as after a side-by-side reset."""
        replacement = self._replacements.get(key)
        return replacement is not None and _same_content(replacement.definition, definition)

    def _share_controls(self, serving: Index, wanted: Definition) -> None:
        """Give an index the lock mode and the priority of its replacement."""
        before = serving.definition
        if (before.lock_mode, before.priority) != (wanted.lock_mode, wanted.priority):
            serving.definition = dataclasses.replace(before, lock_mode=wanted.lock_mode, priority=wanted.priority)
            serving.move()

    async def _begin(self, key: str, definition: Definition, environments: list[Environment]) -> None:
        """Open or create an index that is not open yet. `environments` are those on disk with its name.

        If one of them has an earlier definition or format, it serves queries while the current one is built.
        """
        matching, old = choose_environments(definition, environments)
        fresh = await (self._opener.make(definition) if matching is None else self._opener.open(definition, matching))
        for environment in environments:
            if environment is not matching and environment is not old and not isinstance(environment.store, str):
                await self._opener.discard(environment)
        if old is None:
            self._add(key, fresh)
            return
        is_same = old.owner.definition == content_of(definition)
        old_index = await self._opener.open(definition if is_same else _definition_of(old.owner), old)
        old_index.is_outdated = is_outdated(old.owner)
        if old_index.is_outdated:
            log.info("upgrade", f"index {definition.name} is being rebuilt in a new format", db=self._database.name)
        await old_index.output_permit.revoke()
        old_index.output_permit.follows_unflagged = wrote_unflagged_output(old.owner)
        fresh.output_permit.follows_unflagged = wrote_unflagged_output(old.owner)
        self._add(key, old_index)
        self._add_replacement(key, fresh)

    def _add(self, key: str, index: Index) -> None:
        self._indexes[key] = index
        self._start(index)

    def _add_replacement(self, key: str, index: Index) -> None:
        index.is_replacement = True
        self._replacements[key] = index
        self._indexes[key].replacement = index
        self._start(index)

    def _start(self, index: Index) -> None:
        if index.is_discarded:
            log.warn("indexes", f"index {index.name} is discarded: {index.broken}", db=self._database.name)
        elif index.broken is not None:
            log.error("indexes", f"index {index.name} is faulty: {index.broken}", db=self._database.name)
        index.settings = self._record.settings_of(index.definition)
        index.is_paused = index.is_paused or self.is_paused
        self._hold_tombstones(index)
        worker = IndexWorker(index, self._database, self._threads, self._clock, self._moved, self._start_reopening)
        self._workers[index] = worker
        worker.start()
        index.on_move = self._tell_watcher
        index.move()
        self._moved(index)

    def _tell_watcher(self) -> None:
        self._database.owner.check()
        self.changes += 1
        if self.watcher is not None:
            self.watcher()

    def _update(self, index: Index, definition: Definition) -> None:
        """Take over the parts of a definition that change in place. The index keeps the analyzers it was built with."""
        before = index.definition
        if isinstance(before, IndexDefinition) and isinstance(definition, IndexDefinition):
            definition = definition.with_analyzers(before.analyzers)
        index.definition = definition
        index.settings = self._record.settings_of(definition)
        index.is_rolled = False
        index.wake()
        index.move()
        self._moved(index)

    async def _replace(self, key: str, definition: Definition) -> None:
        """Build an index for a changed definition: beside the old one, or in its place if that cannot serve queries."""
        replacement = self._replacements.get(key)
        if replacement is not None and _same_content(replacement.definition, definition):
            self._update(replacement, definition)
            return
        fresh = await self._opener.make(definition)
        await self._give_way(key)
        current = self._indexes[key]
        fresh.output_permit.follows_unflagged = current.is_outdated and current.output_permit.follows_unflagged
        if current.store is None or current.progress.failure is not None or self._is_of_no_use(current, definition):
            fresh.has_replaced = True
            self._exchange(key, fresh)
        else:
            self._add_replacement(key, fresh)

    def _is_of_no_use(self, current: Index, wanted: Definition) -> bool:
        """Whether an index need not serve while its replacement is built."""
        return not current.progress.map_attempts and not self.is_paused

    async def _give_way(self, key: str) -> None:
        """Prepare for a new index of this name: drop its pending replacement, and revoke the right to write output.

        The new index's files must already exist. They tell the next start that the older ones have lost that right.
        """
        await self._drop_replacement(key)
        await self._indexes[key].output_permit.revoke()

    async def _drop_replacement(self, key: str) -> None:
        replacement = self._replacements.pop(key, None)
        if replacement is not None:
            self._indexes[key].replacement = None
            replacement.retire(self._indexes.get(key))
            self._dispose(replacement)
            await replacement.output_permit.revoke()

    def _covering_successor(self, index: Index, wanted: Collection[str]) -> Index | None:
        """Return an up-to-date index that covers a deleted automatic one, so that its readers can continue there."""
        others = (
            other for other in self.automatic() if other is not index and to_lower(other.definition.name) in wanted
        )
        return next((other for other in others if _covers(other, index) and not other.is_stale()), None)

    def _exchange(self, key: str, fresh: Index | None, successor: Index | None = None) -> None:
        """Put another index in the place of one, in one step. The old one is removed when its last reader has gone.

        successor: where its readers go on when nothing takes its place.
        """
        old = self._indexes.pop(key)
        if fresh is not None:
            fresh.is_replacement = False
            self._indexes[key] = fresh
            if fresh not in self._workers:
                self._start(fresh)
            fresh.take_last_query_of(old)
        old.retire(fresh or successor)
        self._dispose(old)

    # ------------------------------------------------------------ following the database

    def _committed(self) -> None:
        """Called after each commit: wake the workers a moment later, once for many commits."""
        if self._look is None and self._workers:
            loop = asyncio.get_running_loop()
            wait_s = max(limits.INDEX_WAKE_MS / 1_000, self._rests_until_s - loop.time())
            self._look = loop.call_later(wait_s, self._wake)

    def _wake(self) -> None:
        self._look = None
        try:
            etag = self._database.last_etag
        except PynoriError:
            return  # it is being closed
        if etag == self._seen_etag:
            return
        self._seen_etag = etag
        needed = [worker for index, worker in self._workers.items() if worker.is_idle and index.has_work()]
        for worker in needed:
            worker.wake()
        if not needed:  # A worker that is awake finds later commits by itself.
            self._rests_until_s = asyncio.get_running_loop().time() + limits.INDEX_REST_MS / 1_000

    def _wake_all(self) -> None:
        for worker in self._workers.values():
            worker.wake()

    def values_changed(self) -> None:
        """Compare-exchange values of the database have changed: wake the indexes that read such."""
        self._database.value_changes += 1
        self.changes += 1
        for index, worker in self._workers.items():
            if worker.is_idle and index.feeder is not None and index.feeder.reads_values:
                worker.wake()

    def _moved(self, index: Index) -> None:
        """React to a batch or a change of state. An index that has caught up replaces the old or the covered ones."""
        if self._closed:
            return
        try:
            self._follow(index)
        except DatabaseClosed:
            return  # The database is closing, and its indexes are closed next.
        except Corrupt:
            return  # the database reports its own damage

    def _follow(self, index: Index) -> None:
        """Act on an index's new state: rebuild it if damaged, swap it in, report its rollout, or supersede others."""
        self._hold_tombstones(index)
        self._committed()  # The batch may have written output documents, which other indexes read.
        key = to_lower(index.definition.name)
        if index.is_auto and index.failure is not None:
            if not (index.is_discarded or index.is_reopening):
                self._tasks.start(f"discarding index {index.name}", self._discard(index))
            return
        # A failed replacement stays beside the working index, and shows its error, until it is corrected or deleted.
        is_working = index.failure is None and not index.is_paused
        has_caught_up = self._replacements.get(key) is index and is_working and not index.is_stale()
        if has_caught_up and not self._must_await_reopening(index, key) and self._may_take_over(index):
            del self._replacements[key]
            self._exchange(key, index)
        if self._has_rollout_to_report(index) and self._indexes.get(key) is index and not index.is_stale():
            index.is_rolled = True
            node = self._database.options.node_tag
            self._tasks.start(f"deployment of {index.name}", self._record.note_rolled(index.definition.name, node))
        elif index.is_auto and self._indexes.get(key) is index and not index.is_stale():
            others = (other for other in self.automatic() if other is not index and not other.is_superseded)
            covered = [] if index.is_superseded else [other for other in others if _covers(index, other)]
            covered = [other for other in covered if other.name not in self.paged]
            if covered and self._may_take_over(index):
                for other in covered:
                    other.is_superseded = True
                self._tell_watcher()
                self._housekeeper.start(f"replacing what {index.name} covers", self._replace_covered(index, covered))

    def _must_await_reopening(self, replacement: Index, key: str) -> bool:
        """Return whether `_renew` may be about to put one of the two indexes back into its present place."""
        return replacement.is_reopening or (self._turn.locked() and self._indexes[key].is_reopening)

    def _may_take_over(self, index: Index) -> bool:
        """Return whether an index that has caught up may replace others now.

        A shard overrides this to await the rest.
        """
        return True

    async def _is_unused_elsewhere(self, index: Index, duration_ms: float) -> bool:
        """Return whether no other shard has queried an automatic index for `duration_ms`. A shard overrides this."""
        return True

    @staticmethod
    def _has_rollout_to_report(index: Index) -> bool:
        definition = index.definition
        return (
            isinstance(definition, IndexDefinition) and definition.deployment_mode == "Rolling" and not index.is_rolled
        )

    async def _replace_covered(self, index: Index, covered: list[Index]) -> None:
        """Delete covered automatic indexes after a grace period, during which clients can still use their names."""
        kept_ms = index.settings.superseded_kept_ms if index.created >= self._opened else 0
        await asyncio.sleep(kept_ms / 1_000)
        self._tasks.start(f"deleting what {index.name} covers", self._delete_covered(index, covered))

    async def _delete_covered(self, index: Index, covered: list[Index]) -> None:
        try:
            for narrower in covered:
                if any(other is not narrower and _covers(other, narrower) for other in self.automatic()):
                    await self._record.delete(narrower.name)
            await self._retire_covered(index, covered)
        finally:
            for narrower in covered:  # one that has stayed is looked at again after the next batch
                narrower.is_superseded = False

    async def _retire_covered(self, index: Index, covered: list[Index]) -> None:
        async with self._turn:
            for narrower in covered:
                key = to_lower(narrower.definition.name)
                if self._indexes.get(key) is narrower and key not in self._record.wanted():
                    del self._indexes[key]
                    narrower.retire(index)
                    self._dispose(narrower)
                    log.info("indexes", f"index {narrower.name} was replaced by {index.name}", db=self._database.name)

    def renew_holds(self) -> None:
        """Release the tombstones that the indexes have read or do not need."""
        for index in self.all():
            self._hold_tombstones(index)

    def _hold_tombstones(self, index: Index) -> None:
        """Keep the tombstones that the index has yet to read."""
        if index.store is not None:
            self._database.tombstones.hold(_holder(index), index.tombstones_needed_from)
        elif index.path is not None:  # Its files may open another time, and continue where they were.
            self._database.tombstones.hold(_holder(index), 0)

    async def _housekeeping(self) -> None:
        """Periodically release tombstones, mark unqueried automatic indexes as idle, and eventually delete them."""
        while True:
            await asyncio.sleep(limits.INDEX_HOUSEKEEPING_MS / 1_000)
            now_ms = self._clock.monotonic_ms()
            for index in self.all():
                self._hold_tombstones(index)
                index.is_idle = index.is_auto and now_ms - index.queried_ms > index.settings.idle_ms
                kept_ms = index.settings.idle_ms + index.settings.idle_kept_ms
                is_unused = index.is_auto and now_ms - index.queried_ms > kept_ms
                if is_unused and await self._is_unused_elsewhere(index, kept_ms):
                    log.info("indexes", f"index {index.name} was deleted: no query uses it", db=self._database.name)
                    await self.delete(index.name)
            self._tell_watcher()

    # ------------------------------------------------------------ after a failed write

    def _start_reopening(self, index: Index) -> None:
        if index.path is not None:
            self._tasks.start(f"opening index {index.name} again", self._reopen(index, index.path))

    async def _reopen(self, index: Index, path: Path) -> None:
        """Reopen the files of an index after a failed write, as soon as the disk accepts writes again.

        It is unknown how much of that write reached the disk. Until the files are reopened, the index serves what it
        has.
        """
        while True:
            is_done = await self._opener.takes_writes(path) and await self._renew(index, path)
            if (replacement := self._replacements.get(to_lower(index.definition.name))) is not None:
                self._moved(replacement)  # it could not take over during the attempt
            if is_done:
                return
            try:
                async with asyncio.timeout(limits.INDEX_RETRY_MS / 1_000):
                    await self._closing.wait()
                return
            except TimeoutError:
                continue

    async def _renew(self, index: Index, path: Path) -> bool:
        """Make one attempt to reopen the files of an index. Return False if it has to be tried again."""
        async with self._turn:
            key = to_lower(index.definition.name)
            tables = [table for table in (self._indexes, self._replacements) if table.get(key) is index]
            if self._closed or not tables:
                return True
            index.is_reopening = True  # first, since a query in another thread reads it when it meets `broken`
            index.broken = "its files are being reopened after a failed write"
            worker = self._workers.pop(index, None)
            if worker is not None:
                await worker.stop()
                await self._opener.close(index)
            fresh = await self._opener.open_again(index, path)
            if fresh is None:
                return False
            fresh.is_replacement = index.is_replacement
            fresh.is_paused = index.is_paused
            fresh.is_outdated = index.is_outdated
            fresh.replacement = index.replacement
            if index.output_permit.is_revoked:
                await fresh.output_permit.revoke()
            fresh.take_last_query_of(index)
            tables[0][key] = fresh
            self._start(fresh)
            index.retire(fresh)
            return True

    # ------------------------------------------------------------ automatic indexes that have failed

    async def _discard(self, index: Index) -> None:
        """Put an index without files in the place of an automatic one that has failed."""
        async with self._turn:
            key = to_lower(index.definition.name)
            if self._closed or index not in (self._indexes.get(key), self._replacements.get(key)):
                return
            await self._drop_replacement(key)
            if self._indexes[key] is not index:
                return
            remainder = Index(index.definition, self._database, self._clock, index.created, broken=index.failure)
            remainder.errors = index.errors
            remainder.is_paused = index.is_paused
            remainder.rebuild_at_ms = index.rebuild_at_ms
            self._exchange(key, remainder)

    async def _rebuild(self, unfit: Index) -> Index:
        """Build an automatic index again if it has failed for good, and return the index that then has its place."""
        if unfit.failure is not None and not (unfit.is_discarded or unfit.is_reopening):
            await self._discard(unfit)
        await shield(self._rebuild_in_turn(unfit.latest))
        return unfit.latest

    async def _rebuild_in_turn(self, unfit: Index) -> None:
        async with self._turn:
            key = to_lower(unfit.definition.name)
            if self._closed or self._indexes.get(key) is not unfit or not unfit.is_discarded:
                return
            self._rebuilds[key] += 1
            fresh = await self._opener.make(unfit.definition)
            fresh.is_paused = unfit.is_paused
            fresh.rebuild_at_ms = self._clock.monotonic_ms() + _REBUILD_PAUSES.nth_ms(self._rebuilds[key])
            self._exchange(key, fresh)

    # ------------------------------------------------------------ the end of an index

    def _dispose(self, index: Index) -> None:
        """Start a task that stops the index's worker and removes its files."""
        worker = self._workers.pop(index, None)
        self.paged.pop(index.name, None)
        self._doomed.add(index)
        self._tasks.start(f"removing index {index.name}", self._remove(index, worker))

    async def _remove(self, index: Index, worker: IndexWorker | None) -> None:
        if worker is not None:
            await worker.stop()
        self._database.tombstones.release(_holder(index))
        await self._opener.remove(index)
        self._doomed.discard(index)


def _is_defined_for(index: Index, need: AutoIndexDefinition) -> bool:
    return isinstance(index.definition, AutoIndexDefinition) and index.definition.covers(need)


def _serves(index: Index, need: AutoIndexDefinition) -> bool:
    return _is_defined_for(index, need) and index.is_enabled and not index.is_unfit


def _is_far_behind(index: Index) -> bool:
    """Return whether an index is stale because it is stopped or still being built."""
    return not (index.was_current and index.may_run) and index.is_stale()


def _covers(index: Index, other: Index) -> bool:
    mine, theirs = index.definition, other.definition
    return isinstance(mine, AutoIndexDefinition) and isinstance(theirs, AutoIndexDefinition) and mine.covers(theirs)


def _same_content(first: Definition, second: Definition) -> bool:
    if isinstance(first, IndexDefinition):
        return isinstance(second, IndexDefinition) and first.same_content(second)
    return isinstance(second, AutoIndexDefinition) and first.same_content(second)


def _can_continue_as(index: Index, definition: Definition) -> bool:
    return not index.is_outdated and not index.has_lost_output and _same_content(index.definition, definition)


def _definition_of(owner: Owner) -> Definition:
    """The definition that an environment was made for."""
    table = {owner.name: owner.definition}
    static, automatic = ({}, table) if owner.definition["Type"].startswith("Auto") else (table, {})
    return definitions_of(static, automatic, owner.definition.get("Analyzers", {}))[to_lower(owner.name)]


def _holder(index: Index) -> str:
    """Return the name under which an index holds back the removal of tombstones."""
    return f"index {index.definition.name} {index.created}"


def _choice(value: object, allowed: tuple[str, ...], what: str) -> str:
    try:
        return choice("" if value is None else value, allowed, "", what)
    except ValueError as error:
        raise InvalidArgument(str(error)) from None
