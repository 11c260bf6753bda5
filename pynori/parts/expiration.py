"""Schedules expiration, refresh and archival as a database's record configures them.

Each of these three *rules* that is enabled gets a periodic task, a *sweep*, whose work is in `documents/time_rules.py`.
Of the nodes that have the database, only one runs it. The others get its changes by replication. Any node deletes an
expired document at once when a client is about to rely on that.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from typing import Any

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.time_rules import EXPIRATION, TIME_RULES, Sweeper, TimeRule
from pynori.documents.wire import ExpiryResult
from pynori.errors import InvalidArgument, PynoriError, with_our_errors
from pynori.parts.fields import NUMBER, SWITCH, typed
from pynori.parts.part import Part, Record
from pynori.parts.runner import Host, Task, TaskRunner
from pynori.runtime.time.clock import DeletionClock, SystemClock, wire_time

_BEFORE_ANY_EXPIRY = "0001-01-01T00:00:00.0000000Z"
DOCUMENTS_MAX = "MaxItemsToProcess"  # The configuration's field for the most documents that one sweep handles.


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
    configurations = ((rule, record.get(rule.record_field)) for rule in TIME_RULES)
    return [
        rule
        for rule, configuration in configurations
        if isinstance(configuration, Mapping) and not configuration.get("Disabled")
    ]


class TimeRules(Part):
    """The part that keeps one Sweep task for each enabled rule."""

    def __init__(self, database: Database, tasks: TaskRunner) -> None:
        self._database = database
        self._tasks = tasks

    def follow(self, record: Record) -> None:
        wanted = {rule: checked_configuration(rule, record[rule.record_field]) for rule in rules_of(record)}
        self._database.enable_expiration(EXPIRATION in wanted)
        host = self._tasks.host
        sweeps = (Sweep(self._database, host, rule, configuration) for rule, configuration in wanted.items())
        self._tasks.assign(self, sweeps)

    async def expire(self, ids: Sequence[str]) -> ExpiryResult:
        """Delete those of some documents that have expired. A clock that seems to be ahead decides nothing."""
        host = self._tasks.host
        if not self._database.may_expire:
            return ExpiryResult(self._existing(ids), _BEFORE_ANY_EXPIRY)
        # The program has asked, so its own time counts, even if it has frozen that.
        now = (SystemClock() if isinstance(host.clock, DeletionClock) else host.clock).now()
        if host.clock_watch.doubt() and host.clock_watch.is_ahead_by(limits.CLOCK_SKEW_MS_MAX):
            return ExpiryResult([], None)
        deleted = await Sweeper(self._database, EXPIRATION).apply_to(ids, now)
        if host.has_majority():
            with suppress(PynoriError):  # The caller's write does not need a majority.
                await host.expired(deleted)
        return ExpiryResult(self._existing(ids), wire_time(now))

    @with_our_errors
    def _existing(self, ids: Sequence[str]) -> list[str]:
        with closing(self._database.snapshot()) as snapshot:
            return [id for id in ids if snapshot.head(id) is not None]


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
