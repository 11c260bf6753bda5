"""One run of a CDC sink, in a thread of its own: prepare the source, load what is missing, and follow the slot.

A load reads the snapshot that PostgreSQL exports with a slot, and the stream goes on exactly after it. A load that was
interrupted resumes in a newer snapshot. The stream then repeats changes that those rows have already, which ends in the
same documents.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import threading
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass

from pynori.cdc import slots
from pynori.cdc.catalog import why_unusable
from pynori.cdc.definition import Sink
from pynori.cdc.loading import Loader
from pynori.cdc.mapping import MappedTable, bind
from pynori.cdc.slots import Names, Slot, format_lsn, parse_lsn
from pynori.cdc.state import CollectionState, State, TableState, read_state
from pynori.cdc.streaming import Activity, SourceChanged, Stream
from pynori.cdc.writer import Writer
from pynori.errors import OperationFailed
from pynori.sql.addresses import SqlAddress
from pynori.sql.postgresql import Session

_RELEASE_TRIES, _RELEASE_SECONDS = 25, 0.2  # the run before this one may still have the slot
_RESET = "Reset the task to load all tables again."
# Row-level security would hide rows from the load that replication sends. Turned off, it makes such a read an error.
_SETTINGS = "SET row_security = off; SET statement_timeout = 0"


@dataclass(frozen=True, slots=True)
class Plan:
    name: str  # of the state document
    sink: Sink
    address: SqlAddress
    names: Names
    generation: int
    is_reset: bool  # it has run in another generation
    has_run: bool  # in this generation, on any member


class Capture:
    def __init__(self, plan: Plan, writer: Writer) -> None:
        self.activity = Activity()
        self._plan, self._writer = plan, writer

    async def run(self) -> None:
        """Until it is cancelled. Raises: TooManyFailures, PynoriError."""
        ended: concurrent.futures.Future[None] = concurrent.futures.Future()
        ended.set_running_or_notify_cancel()
        threading.Thread(target=self._work, args=[ended], name="pynori-cdc", daemon=True).start()
        try:
            await asyncio.wrap_future(ended)
        finally:
            self._writer.interrupt.set()  # no commit begins after this

    def _work(self, ended: concurrent.futures.Future[None]) -> None:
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
        plan, writer = self._plan, self._writer
        if reason := why_unusable(session):
            raise OperationFailed(reason)
        session.query(_SETTINGS)
        roots = bind(session, plan.sink.enabled_tables)
        loader = Loader(session, writer, roots)
        writer.fetch, writer.after_commit, writer.is_repeat = loader.fetch, lambda: None, False
        slot = self.activity.slot = self._free_slot(session)
        state, writer.expected = read_state(writer.database, plan.name)
        self.activity.phase = "loading"
        if state is not None and (state.slot_name, state.generation) == (plan.names.slot, plan.generation):
            self._resume(session, replication, slot, state, roots, loader)
        else:
            self._begin(session, replication, slot, state, roots, loader)
        for root in roots:
            loader.load(root)
        session.query("COMMIT")
        roots = bind(session, plan.sink.enabled_tables)  # as the setup has left them
        if any(root.digest() != writer.state.collections[root.collection].digest for root in roots):
            raise SourceChanged
        loader = Loader(session, writer, roots)
        Stream(session, replication, plan.names, roots, writer, loader, self.activity).run()

    def _free_slot(self, session: Session) -> Slot | None:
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
        self, session: Session, replication: Session, slot: Slot | None, before: State | None,
        roots: Sequence[MappedTable], loader: Loader,
    ) -> None:  # fmt: skip
        """A new task, or one that is reset, or a member that has not received the state."""
        plan, writer = self._plan, self._writer
        writer.call(writer.surroundings.register_slot())
        slots.set_up(session, list(slots.missing_setup(session, roots, plan.names.publication)))
        if slot is not None and (slot.is_lost or (plan.is_reset and not plan.has_run)):
            slots.drop_slot(session, plan.names.slot)
            slot = None
        if slot is None:
            lsn = slots.create_slot(replication, session, plan.names.slot)
        else:
            lsn = slot.confirmed_lsn
            slots.begin_snapshot(session)
        is_reload = before is not None or plan.has_run or plan.is_reset
        writer.state = State(plan.name, slot_name=plan.names.slot, generation=plan.generation, last_lsn=format_lsn(lsn))
        for root in roots:
            self._plan_load(root, loader, 0, is_reload)
            for table in root.walk() if plan.sink.skip_initial_load and before is None and not plan.is_reset else ():
                writer.state.tables[loader.names[table]].initial_load_completed = True
        writer.call(writer.surroundings.report(dict(writer.failures), 0, writer.state.last_lsn))  # it has run
        writer.commit()

    def _resume(
        self, session: Session, replication: Session, slot: Slot | None, state: State, roots: Sequence[MappedTable],
        loader: Loader,
    ) -> None:  # fmt: skip
        plan, writer, name = self._plan, self._writer, self._plan.names.slot
        if slot is None or slot.is_lost:
            raise OperationFailed(
                f"the slot '{name}' is {'invalid' if slot else 'gone'}, so changes are lost. {_RESET}"
            )
        if slot.confirmed_lsn > parse_lsn(state.last_lsn):
            raise OperationFailed(
                f"the slot '{name}' is at {format_lsn(slot.confirmed_lsn)}, but this node has the changes only up to "
                f"{state.last_lsn}. If no other node of the database has the rest, reset the task."
            )
        writer.call(writer.surroundings.register_slot())
        writer.state, known = state, set(state.collections)
        setup = slots.missing_setup(session, roots, plan.names.publication)
        interrupted = set().union(*setup.values())
        current = [root for root in roots if root not in interrupted and self._is_current(root, loader)]
        state.collections = {root.collection: state.collections[root.collection] for root in current}
        names = (loader.names[table] for root in current for table in root.walk())
        state.tables = {name: state.tables[name] for name in names}
        if setup:
            writer.commit()  # the need to load is stored before its cause is removed
            slots.set_up(session, list(setup))
        if len(current) == len(roots):
            slots.begin_snapshot(session)
        else:
            temporary = f"pynori_load_{session.value('SELECT pg_backend_pid()')}"
            lsn = slots.create_slot(replication, session, temporary, temporary=True)
            for root in roots:
                if root not in current:
                    self._plan_load(root, loader, lsn, is_reload=True)
                    is_skipped = plan.sink.skip_initial_load and root.collection not in known
                    for table in root.walk() if is_skipped else ():
                        state.tables[loader.names[table]].initial_load_completed = True
        self._retry_failures(roots)
        if len(current) < len(roots) or known != set(state.collections) or state.refreshing:
            writer.commit()

    def _is_current(self, root: MappedTable, loader: Loader) -> bool:
        state = self._writer.state
        has_tables = all(loader.names[table] in state.tables for table in root.walk())
        return has_tables and state.collections.get(root.collection, CollectionState("")).digest == root.digest()

    def _plan_load(self, root: MappedTable, loader: Loader, since_lsn: int, is_reload: bool) -> None:
        writer = self._writer
        writer.state.collections[root.collection] = CollectionState(root.digest(), format_lsn(since_lsn), is_reload)
        writer.state.tables |= {loader.names[table]: TableState() for table in root.walk()}
        for id in [id for id, failure in writer.failures.items() if failure.collection == root.collection]:
            del writer.failures[id]

    def _retry_failures(self, roots: Sequence[MappedTable]) -> None:
        """Their documents are read again before the stream goes on. Until then the state remembers them."""
        writer, by_collection = self._writer, {root.collection: root for root in roots}
        failures, writer.failures = writer.failures, {}
        for id, failure in failures.items():
            if failure.collection in by_collection:
                if failure.key is None:
                    writer.failures[id] = failure
                else:
                    writer.doubt(by_collection[failure.collection], failure.key)
