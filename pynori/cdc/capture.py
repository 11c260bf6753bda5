"""One run of a CDC sink, in a thread of its own: prepare the source, load what is missing, and follow the slot.

When PostgreSQL creates a replication slot, it exports a snapshot. The load reads that snapshot, and the stream
continues exactly after it, so no change is lost between the two. A load that was interrupted resumes in a newer
snapshot. The stream then repeats changes that the loaded rows already contain, which is harmless because it ends in the
same documents.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import threading
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import NoReturn

import msgspec

from pynori.cdc import slots, validity
from pynori.cdc.catalog import SourceChanged, read_members, why_unusable
from pynori.cdc.definition import Sink
from pynori.cdc.fingerprints import observe
from pynori.cdc.history import Server, identify, why_other_changes, why_other_wal
from pynori.cdc.loading import READ_SETTINGS, Loader
from pynori.cdc.mapping import MappedTable, bind
from pynori.cdc.setup import Setup, plan_setup, run_step
from pynori.cdc.slots import Names, Slot, format_lsn, parse_lsn
from pynori.cdc.state import MINOR_VERSION, CollectionState, State, TableState, read_state
from pynori.cdc.streaming import Activity, Stream
from pynori.cdc.undo import undo_harmful
from pynori.cdc.writer import Writer
from pynori.errors import OperationFailed, StatementFailed
from pynori.runtime.reporting import log
from pynori.sql.addresses import SqlAddress
from pynori.sql.postgresql import Session

_RELEASE_TRIES, _RELEASE_SECONDS = 25, 0.2  # The previous run may still hold the slot.
_RESET = "Reset the task to load all tables again."
_NO_PUBLICATION = "42704"  # an SQLSTATE. Before version 18, a slot cannot pass WAL from a time without its publication.
_INVALID_BYTES = ("22021", "22P05")  # The SQLSTATEs for a string that cannot be converted to UTF-8.


@dataclass(frozen=True, slots=True)
class Plan:
    """What one run of a CDC sink has to do, as the cluster has recorded it."""

    name: str  # of the state document
    sink: Sink
    address: SqlAddress
    names: Names
    generation: int  # counts up when the task is reset
    is_reset: bool  # the task has run in another generation
    has_run: bool  # the task has run in this generation, on any member
    discards: int = 0  # how often a user has discarded its failures


class Capture:
    """Runs one CDC sink. `run` belongs to the event loop, and the other methods to the capture's thread.

    `_follow` is the outline of the work. It starts with `_begin` or, if there is a usable state, with `_resume`. Both
    leave `session` in a snapshot, from which the missing tables are loaded. Then the slot is streamed. SourceChanged
    starts all this over, and any other error ends the run.

    `session` is an ordinary connection to PostgreSQL, and `replication` one that speaks the replication protocol.
    """

    def __init__(self, plan: Plan, writer: Writer) -> None:
        self.activity = Activity()
        self._plan = plan
        self._writer = writer
        self._sparing = validity.Sparing(plan.sink.skip_initial_load, plan.discards)

    async def run(self) -> None:
        """Run the capture in its thread until this call is cancelled. Raises: TooManyFailures, PynoriError."""
        ended: concurrent.futures.Future[None] = concurrent.futures.Future()
        ended.set_running_or_notify_cancel()
        threading.Thread(target=self._work, args=[ended], name="pynori-cdc", daemon=True).start()
        try:
            await asyncio.wrap_future(ended)
        finally:
            self._writer.interrupt.set()  # no commit begins after this

    def _work(self, ended: concurrent.futures.Future[None]) -> None:
        """Follow the source, with new connections after each SourceChanged, and put the final error into `ended`."""
        address, interrupt = self._plan.address, self._writer.interrupt
        try:
            while True:
                with (
                    suppress(SourceChanged),
                    closing(Session(address, interrupt)) as session,
                    closing(Session(address, interrupt, replication=True)) as replication,
                ):
                    self._follow(session, replication)
        except Exception as error:
            ended.set_exception(error)

    def _follow(self, session: Session, replication: Session) -> None:
        """Prepare the source, load the missing tables, and stream changes until an exception is raised."""
        plan, writer = self._plan, self._writer
        if reason := why_unusable(session):
            raise OperationFailed(reason)
        session.query(READ_SETTINGS)
        undo_harmful(session, plan.names.publication, writer.surroundings.alterations())
        roots = self._bind(session)
        loader = Loader(session, writer, roots, self._sparing)
        # Undo what the stream of an earlier attempt has set in the writer.
        writer.fetch = loader.fetch
        writer.after_commit = lambda: None
        writer.keep_alive = lambda: None
        writer.postponed.clear()  # The stored state lists them as due for a refresh.
        writer.is_repeat = False
        slot = self.activity.slot = self._wait_for_free_slot(session)
        state, writer.expected = read_state(writer.holdings, plan.name)
        self.activity.phase = "loading"
        if state is not None and (state.slot_name, state.generation) == (plan.names.slot, plan.generation):
            self._check_continuity(session, replication, slot, state)
            self._resume(session, replication, state, roots, loader)
        else:
            self._begin(session, replication, slot, state, roots, loader)
        for root in roots:
            self._load(loader, root)
        session.query("COMMIT")
        roots = self._bind_again(session, roots)
        slots.enable_failover(replication, session, plan.names.slot)
        self._stream(session, replication, roots)

    def _bind(self, session: Session) -> list[MappedTable]:
        """Bind the enabled tables to the source's catalog, and note those that row-level security restricts."""
        roots = bind(session, self._plan.sink.enabled_tables)
        restricted = (table.source.title for root in roots for table in root.walk() if table.source.has_row_security)
        self.activity.restricted_tables = tuple(dict.fromkeys(restricted))
        return roots

    def _bind_again(self, session: Session, checked: Sequence[MappedTable]) -> list[MappedTable]:
        """Bind the tables as the setup has left them, and raise SourceChanged unless they map what `checked` does.

        Only the start of a run checks a mapping against the documents, so no other mapping may write.
        """
        roots = self._bind(session)
        for root, before in zip(roots, checked, strict=True):
            is_same = root.digest() == self._writer.state.collections[root.collection].digest
            if not is_same or [table.columns for table in root.walk()] != [table.columns for table in before.walk()]:
                raise SourceChanged
        return roots

    def _load(self, loader: Loader, root: MappedTable) -> None:
        try:
            loader.load(root)
        except StatementFailed as error:
            if error.sqlstate in _INVALID_BYTES:
                raise OperationFailed(
                    f"a row for the collection '{root.collection}' cannot be converted to UTF-8: {error}. "
                    "Correct the value."
                ) from None
            raise

    def _stream(self, session: Session, replication: Session, roots: Sequence[MappedTable]) -> None:
        loader = Loader(session, self._writer, roots, self._sparing)
        try:
            names, writer = self._plan.names, self._writer
            Stream(session, replication, names, roots, writer, loader, self.activity, self._sparing).run()
        except StatementFailed as error:
            if error.sqlstate == _NO_PUBLICATION and self._plan.names.publication in str(error):
                self._replace_slot()
            if error.sqlstate in _INVALID_BYTES:
                raise OperationFailed(
                    f"a change cannot be converted to UTF-8, and the slot cannot pass it: {error}. "
                    "Correct the value, and then reset the task to load all tables again."
                ) from None
            raise

    def _replace_slot(self) -> NoReturn:
        """Have the next run begin with a new slot, and load all tables again."""
        writer = self._writer
        text = f"the publication '{self._plan.names.publication}' was missing, so all its tables are loaded again"
        log.warn("cdc", text, db=writer.database.name)
        writer.state.slot_name = ""  # `_begin` takes this for the request to replace the slot.
        writer.after_commit = lambda: None
        writer.commit()
        raise SourceChanged

    def _wait_for_free_slot(self, session: Session) -> Slot | None:
        """Wait until no process reads the task's slot, and return the slot, or None if there is none."""
        name = self._plan.names.slot
        for _ in range(_RELEASE_TRIES):
            slot = slots.read_slot(session, name)
            if slot is not None and not slot.is_suitable:
                raise OperationFailed(f"the slot '{name}' belongs to another database or plugin")
            if slot is None or not slot.reader:
                return slot
            self._writer.interrupt.sleep(_RELEASE_SECONDS)
        raise OperationFailed(f"the slot '{name}' is in use by the PostgreSQL process {slot and slot.reader}")

    def _begin(
        self,
        session: Session,
        replication: Session,
        slot: Slot | None,
        before: State | None,
        roots: Sequence[MappedTable],
        loader: Loader,
    ) -> None:
        """Create the state and plan the load of all tables.

        This is for a new task, one that is reset, and a member that has not received the state.

        before: the stored state that the new one replaces, if there is any.
        """
        plan, writer = self._plan, self._writer
        if before is not None and before.generation == plan.generation:  # Nobody has asked for this load.
            for root in roots:
                validity.check_reload(writer, before, root)
        writer.call(writer.surroundings.register_slot())
        self._set_up(session, plan_setup(session, roots, plan.names.publication))
        is_replaced = (plan.is_reset and not plan.has_run) or (before is not None and not before.slot_name)
        if slot is not None and (slot.is_lost or is_replaced):
            slots.drop_slot(session, plan.names.slot)
            slot = None
        server = identify(session, replication)
        if slot is None:
            lsn = slots.create_slot(replication, session, plan.names.slot)
        else:
            lsn = slot.confirmed_lsn
            slots.begin_snapshot(session)
        is_reload = before is not None or plan.has_run or plan.is_reset
        writer.state = State(plan.name, slot_name=plan.names.slot, generation=plan.generation, last_lsn=format_lsn(lsn))
        if slot is None:
            writer.state.slot_lsn = format_lsn(lsn)
        self._note_server(server)
        observations = observe(session, roots, plan.names.publication)
        for root in roots:
            is_skipped = plan.sink.skip_initial_load and before is None and not plan.is_reset
            self._plan_load(root, loader, before, since_lsn=0, is_reload=is_reload, is_skipped=is_skipped)
            validity.take_fingerprints(writer, root, observations)
        self._retry_failures(roots)
        writer.call(writer.surroundings.report(dict(writer.failures), 0, writer.state.last_lsn))  # sets `has_run`
        writer.commit()

    def _check_continuity(self, session: Session, replication: Session, slot: Slot | None, state: State) -> None:
        """Refuse a source that cannot send exactly the changes that follow the state."""
        name, last_lsn = self._plan.names.slot, parse_lsn(state.last_lsn)
        history = None if state.history is msgspec.UNSET else state.history
        loaded_lsns = [parse_lsn(collection.since_lsn) for collection in state.collections.values()]
        read_lsn = max(last_lsn, parse_lsn(state.partial[0]), *loaded_lsns)
        server = identify(session, replication)
        if reason := why_other_wal(replication, server, history, read_lsn):
            raise OperationFailed(f"{reason}. {_RESET}")
        if slot is None or slot.is_lost:
            raise OperationFailed(
                f"the slot '{name}' is {'invalid' if slot else 'gone'}, so changes are lost. {_RESET}"
            )
        if state.slot_lsn is not msgspec.UNSET and slot.confirmed_lsn < parse_lsn(state.slot_lsn):
            raise OperationFailed(
                f"the source has gone back in time: its slot '{name}' is older than the one that the task has created "
                f"at {state.slot_lsn}. {_RESET}"
            )
        if slot.confirmed_lsn > last_lsn:
            raise OperationFailed(
                f"the slot '{name}' is at {format_lsn(slot.confirmed_lsn)}, but this node has the changes only up to "
                f"{state.last_lsn}. If no other node of the database has the rest, reset the task."
            )
        try:
            reason = "" if history is None else why_other_changes(session, self._plan.names, slot, history, last_lsn)
        except StatementFailed as error:
            if error.sqlstate not in (_NO_PUBLICATION, *_INVALID_BYTES):
                raise
            reason = f"the source has other changes before {state.last_lsn} than the task has applied: {error}"
        if reason:
            raise OperationFailed(f"{reason}. {_RESET}")

    def _resume(
        self, session: Session, replication: Session, state: State, roots: Sequence[MappedTable], loader: Loader
    ) -> None:
        """Go on from a stored state, and plan a new load of the collections that cannot be kept."""
        plan, writer = self._plan, self._writer
        writer.call(writer.surroundings.register_slot())
        writer.state = state
        stored_json = state.json()
        self._note_server(identify(session, replication))
        setup = plan_setup(session, roots, plan.names.publication)
        if setup.creates_publication:
            self._replace_slot()
        valid_roots = self._current_roots(session, roots, loader, setup)
        known_collections = {root.collection for root in roots}.intersection(state.collections)
        state.collections = {
            name: collection for name, collection in state.collections.items() if name in known_collections
        }
        names = (loader.names[table] for root in valid_roots for table in root.walk())
        state.tables = {name: state.tables[name] for name in names}
        if setup.steps:
            writer.commit()  # the need to load is stored before its cause is removed
            self._set_up(session, setup)
        if len(valid_roots) == len(roots):
            slots.begin_snapshot(session)
        else:
            # A temporary slot gives a snapshot together with its exact LSN, from which the new load is streamed on.
            temporary = f"pynori_load_{session.value('SELECT pg_backend_pid()')}"
            lsn = slots.create_slot(replication, session, temporary, temporary=True)
            observations = observe(session, roots, plan.names.publication)
            for root in roots:
                if root not in valid_roots:
                    is_skipped = plan.sink.skip_initial_load and root.collection not in known_collections
                    self._plan_load(root, loader, state, lsn, is_reload=True, is_skipped=is_skipped)
                    validity.take_fingerprints(writer, root, observations)
        self._retry_failures(roots)
        writer.inherited = set(state.refreshing)
        if state.json() != stored_json or state.refreshing:
            writer.commit()

    def _note_server(self, server: Server) -> None:
        """Record in the state which PostgreSQL server it follows, and the present version of the state's format."""
        state = self._writer.state
        state.minor_version = MINOR_VERSION
        if state.history is msgspec.UNSET:
            state.history = server.history(state.last_lsn)
        else:
            state.history = server.history(state.history.commit_lsn, state.history.transaction)

    def _current_roots(
        self, session: Session, roots: Sequence[MappedTable], loader: Loader, setup: Setup
    ) -> list[MappedTable]:
        """Return the root tables whose documents, or whose load so far, can be kept. Invalidate the others."""
        writer, state = self._writer, self._writer.state
        observations = observe(session, roots, self._plan.names.publication)
        current = []
        for root in roots:
            collection = state.collections.get(root.collection)
            if collection is None or not collection.digest:
                continue
            has_tables = all(loader.names[table] in state.tables for table in root.walk())
            if collection.digest != root.digest() or not has_tables:
                validity.check_reload(writer, state, root)
                validity.invalidate(writer, root, "its mapping or its tables have changed")
                continue
            if any(root in step.roots for step in setup.steps):
                reason = "a table was not published, or lacked its replica identity"
            else:
                reason = validity.why_stale(session, writer, root, observations)
            if reason and not self._sparing.applies_to(root):
                validity.invalidate(writer, root, reason)
                continue
            if reason:
                self._sparing.note(writer, root, reason)
            validity.take_fingerprints(writer, root, observations)
            current.append(root)
        return current

    def _set_up(self, session: Session, setup: Setup) -> None:
        """Run the steps that prepare the source, after recording their alterations in the cluster."""
        writer = self._writer
        if alterations := [step.alteration for step in setup.steps if step.alteration is not None]:
            oids = {alteration.oid for alteration in writer.surroundings.alterations()}
            writer.call(writer.surroundings.register_slot(alterations, oids.difference(read_members(session, oids))))
        for step in setup.steps:
            run_step(session, step)

    def _plan_load(
        self,
        root: MappedTable,
        loader: Loader,
        before: State | None,
        since_lsn: int,
        *,
        is_reload: bool,
        is_skipped: bool,
    ) -> None:
        """Record in the state that a root table has to be loaded, and forget the failures that it would find again.

        before: the state with which the present documents were written, if there is any.

        since_lsn: the stream skips the transactions before it, because the loaded rows have their changes.

        is_skipped: mark the tables as loaded without reading them.
        """
        writer = self._writer
        collection = CollectionState(root.digest(), format_lsn(since_lsn), is_reload)
        if before is not None and root.collection in before.collections:
            collection.other_columns = before.collections[root.collection].other_columns
            validity.track_listed_columns(collection, root)
        writer.state.collections[root.collection] = collection
        writer.state.tables |= {loader.names[table]: TableState(is_skipped) for table in root.walk()}
        for id, failure in list(writer.failures.items()):
            if failure.collection == root.collection and not failure.is_foreign:
                del writer.failures[id]

    def _retry_failures(self, roots: Sequence[MappedTable]) -> None:
        """Schedule the failed documents to be read again before the stream goes on. The state lists them meanwhile.

        Documents that are not the task's also stay among the failures, unless that would stop the task at once.
        """
        writer = self._writer
        keeps_foreign = not writer.has_too_many_failures
        by_collection = {root.collection: root for root in roots}
        failures = writer.failures
        writer.failures = {}
        for id, failure in failures.items():
            if failure.collection in by_collection:
                if failure.key is None or (failure.is_foreign and keeps_foreign):
                    writer.failures[id] = failure
                if failure.key is not None:
                    writer.schedule_refresh(by_collection[failure.collection], failure.key)
