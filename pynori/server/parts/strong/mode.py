"""Switches an open instance between eventual and strong consistency, and holds its writes meanwhile.

**Invariant:** from its *seal* on, an instance writes nothing until it has a gate, or its conversion is given up. The
seal is stored in its files, because after a restart the node's copy of the cluster's state may be older than that.

The instance is not reopened, so requests, bulk inserts and subscriptions go on, and it may be in memory.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from pynori import limits
from pynori.cluster.model import strong
from pynori.cluster.model.strong import Stage
from pynori.cluster.state import ClusterState
from pynori.documents import receipts
from pynori.documents.database import Database, barrier_batch
from pynori.documents.fence import Holding
from pynori.documents.output_routes import OutputRoute
from pynori.errors import DatabaseClosed, InvalidArgument, OutcomeNotKnown, PynoriError, Unavailable
from pynori.parts.part import Part, Record
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.parts.strong.marks import SEAL, position_batch, shortfall_of
from pynori.strong.member import EPOCH_POSITION

_RETRY_S: Final = 0.5
ABANDONED_WRITES_MAX: Final = 1_024  # that stay noted. Voiding one costs a commit, and its client may still repeat it.


class Mode(Part):
    """Owns the fence and the `StrongInstance` of one instance. Create it before anything writes to the database."""

    def __init__(
        self,
        database: Database,
        record: Record,
        state: ClusterState,
        make_instance: Callable[[Record], StrongInstance],
        on_switch: Callable[[], None],
    ) -> None:
        self.instance = make_instance(record) if strong.is_strong(record) else None
        self._database = database
        self._admission = database.admission
        self._state = state
        self._make_instance = make_instance
        self._on_switch = on_switch
        self._record = record
        self._sequence_field = record.get(strong.FIELD)  # that the instance follows
        self._seal = database.position(SEAL)
        self._paused_for = 0  # the id of the conversion to eventual consistency for which writes wait
        self._strong_writes: dict[object, bytes] = {}  # the receipt names of those that are on their way
        self._abandoned_writes: deque[object] = deque()  # keys of `_strong_writes`, the oldest first
        self._failure = ""
        self._is_working = False
        self._is_closing = False
        self._changed = asyncio.Event()
        self._tasks = Tasks()
        self.needs_reopening = shortfall_of(database, record) is not None
        if self._seal or database.position(EPOCH_POSITION):  # Its indexes may have results that were never written.
            database.output_routes.first.close()
        self._set_fence()

    def take_record(self, record: Record) -> Record:
        """Begin to follow a record. Return it as the parts are to see it, with the mode that the instance has now."""
        self._record = record
        if self._database.failure is None:
            self.needs_reopening |= shortfall_of(self._database, record) is not None
        if not self._is_working and self._next_step() is not None:
            self._is_working = True
            self._tasks.start(f"conversion of {self._database.name}", self._work())
        self._set_fence()
        self._changed.set()
        if not self._lags_record:
            return record
        return {**record, strong.FIELD: self._sequence_field, strong.CONVERSION: self._stage_before_switch()}

    def _stage_before_switch(self) -> dict[str, object]:
        return {"Id": 0, "Stage": Stage.FENCED if self._sequence_field is None else Stage.ENDING, "WaitsFor": ""}

    def follow(self, record: Record) -> None:
        if self.instance is not None and not self._lags_record:
            self.instance.follow(record)

    def begin_closing(self) -> None:
        """Refuse the writes that wait, since other parts finish theirs when they close."""
        self._is_closing = True
        self._admission.fence.close()
        self._changed.set()

    async def close(self) -> None:
        await self._tasks.cancel()
        if self.instance is not None:
            await self.instance.close()

    def is_busy(self) -> bool:
        return self.is_switching or (self.instance is not None and self.instance.is_busy())

    def problems(self) -> list[Problem]:
        problems = [] if self.instance is None else self.instance.problems()
        if reason := self._failure or strong.conversion_of(self._record).waits_for:
            advice = f"To follow it, run: {format_group_command('consistency', self._database.name)}"
            problems = [*problems, Problem("conversion", f"the conversion of its consistency waits: {reason}", advice)]
        return problems

    # ---- the fence

    @property
    def _lags_record(self) -> bool:
        return self._record.get(strong.FIELD) != self._sequence_field

    @property
    def is_switching(self) -> bool:
        """Whether writes wait for a conversion, or are about to."""
        return self._holding() is not Holding.NOTHING or strong.conversion_of(self._record).stage is Stage.ENDING

    async def wait_for_switch(self) -> None:
        """Wait until the instance has its new mode, or keeps its old one. Raises Unavailable if that takes long."""
        try:
            async with asyncio.timeout(limits.CONVERSION_WRITE_WAIT_MS / 1_000):
                while self.is_switching:
                    if self._is_closing:
                        raise DatabaseClosed(f"the database '{self._database.name}' is closed")
                    self._changed.clear()
                    await self._changed.wait()
        except TimeoutError:
            raise Unavailable(f"the consistency of database '{self._database.name}' is being converted") from None

    def _holding(self) -> Holding:
        conversion = strong.conversion_of(self._record)
        if self._is_working or self.needs_reopening or self._has_later_seal:
            return Holding.EVERYTHING
        if conversion.stage is Stage.FENCED:
            return Holding.EVERYTHING if self._seal == conversion.id else Holding.OWN_WRITES
        is_paused = conversion.stage is Stage.ENDING and self._paused_for == conversion.id
        return Holding.OWN_WRITES if is_paused else Holding.NOTHING

    @property
    def _has_later_seal(self) -> bool:
        return self.instance is None and self._seal > self._record["Etag"]

    def _set_fence(self) -> None:
        self._database.may_become_strong = self._is_working or bool(self._record.get(strong.CONVERSION))
        holding = self._holding()
        self._admission.hold(holding)
        routes = self._database.output_routes
        if routes.latest.is_closed and self.instance is None and holding is Holding.NOTHING:
            routes.open(OutputRoute(self._database.execute))

    async def seal(self, conversion_id: int) -> None:
        """Stop all writes for a conversion to strong consistency, and return when the earlier ones are done."""
        self._seal = conversion_id
        self._set_fence()
        await self._admission.submit_past_fence(position_batch(SEAL, conversion_id))
        route = self._database.output_routes.latest
        route.close()  # only now, since the stored seal tells the next start that output may be missing
        self._set_fence()  # The conversion may have been cancelled meanwhile.
        await asyncio.to_thread(route.wait_for_writes)

    async def pause(self, conversion_id: int) -> None:
        """Have later writes wait, so that the end of the sequence fails none. Earlier ones still pass the gate."""
        await self._admission.finish_waiting_batches()
        self._paused_for = conversion_id
        self._set_fence()
        await self._admission.submit_past_fence(barrier_batch())

    def note_strong_write(self, receipt_name: bytes, write: asyncio.Future[Any]) -> None:
        """Note a write that only the sequence may commit. If that ends first, the writer finds its receipt void.

        A write that is cancelled, or whose outcome is not known, stays noted, since its batch may still wait somewhere.
        """
        self._strong_writes[write] = receipt_name
        write.add_done_callback(self._end_strong_write)

    def _end_strong_write(self, write: asyncio.Future[Any]) -> None:
        name = self._strong_writes.pop(write, None)
        if name is not None and (write.cancelled() or isinstance(write.exception(), OutcomeNotKnown)):
            key = object()  # The future's error would keep the whole request in memory.
            self._strong_writes[key] = name
            self._abandoned_writes.append(key)

    @property
    def has_many_abandoned_writes(self) -> bool:
        """Whether a new strong write has to call `void_oldest_abandoned` first."""
        return len(self._abandoned_writes) >= ABANDONED_WRITES_MAX

    async def void_oldest_abandoned(self) -> None:
        key = self._abandoned_writes.popleft()
        if (name := self._strong_writes.get(key)) is None:  # A conversion has voided it.
            return
        try:
            with suppress(InvalidArgument):  # The sequence has committed it, or it has expired.
                await self._database.submit(receipts.voiding(name))
        except BaseException:
            self._abandoned_writes.appendleft(key)
            raise
        self._strong_writes.pop(key, None)

    async def _void_strong_writes(self) -> None:
        async def void(name: bytes) -> None:
            with suppress(InvalidArgument):  # The sequence has committed it, or it has expired.
                await self._admission.submit_past_fence(receipts.voiding(name))

        await asyncio.gather(*map(void, self._strong_writes.values()))
        self._strong_writes.clear()

    # ---- switching

    def _next_step(self) -> Callable[[], Awaitable[None]] | None:
        if self.needs_reopening:
            return None
        if self._lags_record:
            return self._switch
        return self._check_seal if self._has_later_seal else None

    async def _work(self) -> None:
        while not self._is_closing and (step := self._next_step()) is not None:
            try:
                await step()
            except PynoriError as error:
                self._failure = f"node {self._state.node_tag} holds its writes: {error.message}"
                await asyncio.sleep(_RETRY_S)
        self._failure = ""
        if not self._is_closing:
            self._is_working = False
            self._on_switch()

    async def _check_seal(self) -> None:
        """Catch up with the cluster. A seal that it does not know came with the files from another one."""
        await self._state.driver.read_barrier()
        if self._has_later_seal:
            await self._admission.submit_past_fence(position_batch(SEAL, 0))
            self._seal = 0

    async def _switch(self) -> None:
        """Leave the present sequence, if any, and join that of the record, if it has one."""
        if self.instance is not None:
            await self.instance.close()
            self.instance = None
        await self._admission.submit_past_fence(barrier_batch())  # A closed gate refuses all that was meant for it.
        self._admission.remove_gate()
        self._database.contents.unshare()
        record = self._record
        if strong.is_strong(record):
            self.instance = self._make_instance(record)
            await self.instance.open()
        else:
            await self._void_strong_writes()
        self._sequence_field = record.get(strong.FIELD)
