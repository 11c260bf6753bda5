"""Schedules expiration, refresh and archival as a database's record configures them.

Each of these three *rules* that is enabled gets a periodic task, a *sweep*, whose work is in `documents/time_rules.py`.
Of the nodes that have the database, only one runs it. The others get its changes by replication. Documents with a
`ttl` have a sweep that needs no record. Any node *settles* expiry before a call (`documents/expiry.py`).
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import Any

from pynori_core.base import EngineError
from pynori_core.documents import Batch, StoredDocument

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.expiry import Deleter, Meets, Spares, meets_any
from pynori.documents.locks import Lock
from pynori.documents.time_rules import EXPIRATION, TIME_RULES, Sweeper, TimeRule, deleter_of
from pynori.errors import InvalidArgument, PynoriError, Unavailable, from_engine, with_our_errors
from pynori.parts.fields import NUMBER, SWITCH, typed
from pynori.parts.part import Part, Record
from pynori.parts.runner import Host, Task, TaskRunner
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.time.clock_watch import NOT_COMPARED, ClockWatch

DOCUMENTS_MAX = "MaxItemsToProcess"  # The configuration's field for the most documents that one sweep handles.

_COMPARISON_WAIT_MS = 5_000
_COMPARISON_POLL_MS = 50


def checked_configuration(rule: TimeRule, given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the configuration of a rule, and return it with all its fields. Raises: InvalidArgument."""
    fields = typed(given, Disabled=SWITCH, **{rule.interval_field: NUMBER, DOCUMENTS_MAX: NUMBER})
    numbers = {name: fields.get(name) for name in (rule.interval_field, DOCUMENTS_MAX)}
    for name, number in numbers.items():
        if number is not None and not fields.get("Disabled") and not 1 <= number <= sys.maxsize:
            raise InvalidArgument(f"'{name}' must be a 64-bit integer of 1 or more, got {number}")
    return {"Disabled": bool(fields.get("Disabled")), **numbers}


def rules_of(record: Mapping[str, Any]) -> list[TimeRule]:
    """The rules that a record switches on."""
    return [rule for rule in TIME_RULES if rule.is_enabled_in(record)]


class TimeRules(Part):
    """The part that keeps one task for each enabled rule, and one for `ttl` once a document has that."""

    def __init__(self, database: Database, tasks: TaskRunner) -> None:
        self._database = database
        self._tasks = tasks
        self._sweeps: list[Task] = []  # of the enabled rules
        self._has_seen_ttl = False
        self._settling = asyncio.Lock()  # One call deletes for all that wait.
        # The running attempts to delete documents that are locked or too large, by those documents' change vectors.
        self._attempts: dict[frozenset[str], asyncio.Task[None]] = {}
        database.listen(self._look_for_ttl)
        database.settle_expiry = self._settle_if_due

    def follow(self, record: Record) -> None:
        wanted = {rule: checked_configuration(rule, record[rule.record_field]) for rule in rules_of(record)}
        self._database.expiry.is_configured = EXPIRATION in wanted
        host = self._tasks.host
        self._sweeps = [Sweep(self._database, host, rule, configuration) for rule, configuration in wanted.items()]
        self._assign()
        self._look_for_ttl()

    async def close(self) -> None:
        self._database.unlisten(self._look_for_ttl)

    def _assign(self) -> None:
        ttl_sweeps = [TtlSweep(self._database, self._tasks.host)] if self._has_seen_ttl else []
        self._tasks.assign(self, [*self._sweeps, *ttl_sweeps])

    def _look_for_ttl(self) -> None:
        try:
            if not self._has_seen_ttl and self._database.expiry.has_ttl():
                self._has_seen_ttl = True
                self._assign()
        except EngineError:  # The database has failed or is closing, which others report.
            return

    def is_due(self) -> bool:
        """Return whether a call has to await `settle`."""
        try:
            return self._database.expiry.is_due(self._tasks.host.clock)
        except EngineError as error:
            raise from_engine(error) from error

    async def settle(
        self, spares: Spares | None = None, waits_for_reads: bool = True, meets: Meets = meets_any
    ) -> None:
        """Delete the documents that have expired by now, or raise the error that keeps one which the call `meets`.

        A caller that may hold locks `spares` the locked ones, and then waits for no other call either.
        """
        watch = self._tasks.host.clock_watch
        if watch.doubt() == NOT_COMPARED:
            await _wait_for_comparison(watch)
        now = watch.trusted_now()
        admission = self._database.admission
        submit = admission.submit_after_reads if waits_for_reads else admission.submit_with_precedence
        deleter = deleter_of(self._database, submit, self._note_expired)
        if spares is not None:
            await self._database.expiry.settle(now, deleter, spares, meets)
            return
        if obstacles := await self._settle_except_obstacles(now, deleter, meets):
            await shield(self._join_attempt(obstacles, now, deleter))
            # The holder of a lock may have written another version, which has expired too.
            await self._database.expiry.settle(now, deleter, lambda head: not meets(head), meets)

    async def _settle_except_obstacles(self, now: datetime, deleter: Deleter, meets: Meets) -> frozenset[str]:
        """Delete what nothing holds back, and return the change vectors of the other documents that the call meets."""
        met_obstacles: set[str] = set()

        def spares(head: StoredDocument) -> bool:
            is_obstacle = self._database.expiry.is_obstacle(head) or self._is_locked(head)
            if is_obstacle and meets(head):
                met_obstacles.add(head.change_vector)
            return is_obstacle

        async with self._settling:
            await self._database.expiry.settle(now, deleter, spares, meets)
        return frozenset(met_obstacles)

    @with_our_errors
    def _is_locked(self, head: StoredDocument) -> bool:
        if not self._database.locks:
            return False
        deletion = Batch()
        deletion.delete(head.id)
        return self._database.locks.blocker_of(Lock(deletion)) is not None

    def _join_attempt(self, obstacles: frozenset[str], now: datetime, deleter: Deleter) -> asyncio.Task[None]:
        """Return the task that tries to delete the versions with these change vectors. Start it unless it runs."""

        def spares(head: StoredDocument) -> bool:
            return head.change_vector not in obstacles

        def forget(attempt: asyncio.Task[None]) -> None:
            del self._attempts[obstacles]
            if not attempt.cancelled():
                attempt.exception()  # All calls that waited for it may have been cancelled.

        if obstacles not in self._attempts:
            self._attempts[obstacles] = asyncio.create_task(self._database.expiry.settle(now, deleter, spares))
            self._attempts[obstacles].add_done_callback(forget)
        return self._attempts[obstacles]

    async def _settle_if_due(self, spares: Spares) -> None:
        if self.is_due():
            await self.settle(spares)

    async def _note_expired(self, documents: list[StoredDocument]) -> None:
        if self._tasks.host.has_majority():
            with suppress(PynoriError):  # The call may not need a majority.
                await self._tasks.host.expired(documents)


async def _wait_for_comparison(watch: ClockWatch) -> None:
    """Give a node that has just started the time to hear the clocks of the others. Raises Unavailable."""
    for _ in range(_COMPARISON_WAIT_MS // _COMPARISON_POLL_MS):
        await asyncio.sleep(_COMPARISON_POLL_MS / 1_000)
        if watch.doubt() != NOT_COMPARED:
            return
    raise Unavailable(f"documents may have expired, but {NOT_COMPARED}. Start a majority of the nodes.")


class TtlSweep(Task):
    """The task that deletes the documents whose `ttl` is over while no call comes."""

    key = "ttl"
    title = "the last sweep of documents with a ttl"
    interval_ms = delay_ms = limits.TTL_SWEEP_INTERVAL_MS
    needs_clock = True

    def __init__(self, database: Database, host: Host) -> None:
        self._database = database
        self._host = host

    async def run(self) -> None:
        deleter = deleter_of(self._database, self._database.submit, self._host.expired)
        await self._database.expiry.sweep(self._host.clock.now(), deleter, is_configured=False)


class Sweep(Task):
    """The task that periodically applies one rule to the documents that are due."""

    needs_clock = True

    def __init__(self, database: Database, host: Host, rule: TimeRule, configuration: Mapping[str, Any]) -> None:
        self.key = rule.name
        self.title = f"the last sweep of {rule.name}"
        self.definition = configuration
        self.interval_ms = (configuration[rule.interval_field] or 0) * 1_000 or limits.TIME_RULE_INTERVAL_MS
        # Delay the first sweep, so that a node that was down first learns which dates have been postponed.
        self.delay_ms = min(self.interval_ms, host.catch_up_ms)
        self._documents_max = configuration[DOCUMENTS_MAX] or sys.maxsize
        self._database = database
        self._host = host
        self._rule = rule

    def open(self) -> None:
        self._sweeper = Sweeper(self._database, self._rule, self._host.expired if self._rule is EXPIRATION else None)

    async def run(self) -> None:
        await self._sweeper.sweep(self._host.clock.now(), self._documents_max)
