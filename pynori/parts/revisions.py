"""Validates the revisions configuration in a database's record, and applies it.

The engine's writer creates and purges revisions, by *rules* that it stores in the database's files. `DatabaseRevisions`
sends it new rules whenever the record changes. It also runs two tasks: one that lets the writer purge revisions by age,
and one that empties the *bin*, which holds the revisions of deleted documents.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Mapping
from typing import Any

from pynori_core.documents import Batch, CommandResult, key_of

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.revision_upkeep import empty_bin
from pynori.documents.revisions import NO_LIMIT, RevisionRule, RevisionRules
from pynori.errors import DatabaseClosed, InvalidArgument, PynoriError
from pynori.parts.fields import NAMED_OBJECTS, NUMBER, OBJECT, SWITCH, TEXT, typed
from pynori.parts.part import Part, Record
from pynori.parts.runner import Task, TaskRunner
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.clock import Clock, wire_ticks
from pynori.runtime.time.durations import timespan_ms

COUNT, AGE = "MinimumRevisionsToKeep", "MinimumRevisionAgeToKeep"
REMOVALS = "MaximumRevisionsToDeleteUponDocumentUpdate"
BIN_AGE, BIN_INTERVAL = "MinimumEntriesAgeToKeepInMin", "CleanerFrequencyInSec"
CONFLICTS_DEFAULT = {COUNT: limits.CONFLICT_REVISIONS_KEPT}
POSITION = "revisions"  # The name under which the database stores a hash of the writer's current rules.
TICKS_PER_MS = 10_000


def checked_rule(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate one collection's configuration, and return it with all its fields. Raises: InvalidArgument."""
    rule = typed(given, Disabled=SWITCH, PurgeOnDelete=SWITCH, **{AGE: TEXT})
    age = rule.get(AGE)
    if age is not None and timespan_ms(age) == 0 and "-" in age:
        raise InvalidArgument(f"'{AGE}' must not be negative, got {age}")
    return {
        "Disabled": bool(rule.get("Disabled")),
        COUNT: _number(given, COUNT, least=0),
        AGE: age,
        "PurgeOnDelete": bool(rule.get("PurgeOnDelete")),
        REMOVALS: _number(given, REMOVALS, least=0),
    }


def checked_revisions(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate and complete the default configuration and those of the collections. Raises: InvalidArgument."""
    fields = typed(given, Default=OBJECT, Collections=NAMED_OBJECTS)
    collections = fields.get("Collections") or {}
    if not all(0 < len(name.encode()) <= limits.ID_SIZE_BYTES_MAX for name in collections):
        raise InvalidArgument(f"a name in 'Collections' must have 1 to {limits.ID_SIZE_BYTES_MAX} bytes")
    if len(set(map(key_of, collections))) < len(collections):
        raise InvalidArgument("Cannot have two different revision configurations for one collection; case is ignored")
    default = None if fields.get("Default") is None else checked_rule(fields["Default"])
    return {"Default": default, "Collections": {name: checked_rule(rule) for name, rule in collections.items()}}


def changed_revisions(current: Mapping[str, Any] | None, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the configuration after a request. Raises: InvalidArgument.

    A request replaces all of it, unless it has `OnlyCollection`. Then only that collection's rule changes. Such a
    request still contains the other rules, for the sake of servers that ignore that field.
    """
    new = checked_revisions(given)
    only_collection = typed(given, OnlyCollection=TEXT).get("OnlyCollection")
    if only_collection is None:
        return new
    old = checked_revisions(current or {})
    other_rules = {name: rule for name, rule in old["Collections"].items() if key_of(name) != key_of(only_collection)}
    replaced = {name: rule for name, rule in new["Collections"].items() if key_of(name) == key_of(only_collection)}
    return {"Default": old["Default"], "Collections": other_rules | replaced}


def checked_bin(given: Mapping[str, Any]) -> dict[str, Any]:
    """Validate and complete the configuration of the task that empties the bin. Raises: InvalidArgument."""
    return {
        "Disabled": bool(typed(given, Disabled=SWITCH).get("Disabled")),
        BIN_AGE: _number(given, BIN_AGE, least=0, default=30 * 24 * 60),
        BIN_INTERVAL: _number(given, BIN_INTERVAL, least=1, default=300),
    }


def _number(given: Mapping[str, Any], name: str, least: int, default: int | None = None) -> int | None:
    number: int | None = typed(given, **{name: NUMBER}).get(name)
    if number is not None and not least <= number < 2**63:
        raise InvalidArgument(f"'{name}' must be a 64-bit integer of {least} or more, got {number}")
    return default if number is None else number


REVISION_FIELDS = {"Revisions": checked_revisions, "RevisionsForConflicts": checked_rule, "RevisionsBin": checked_bin}


def revision_rules(record: Record) -> RevisionRules:
    """Convert the revisions configuration in a record to the rules of the engine's writer."""
    configuration = checked_revisions(record.get("Revisions") or {})
    collections = {key_of(name): _rule(rule) for name, rule in configuration["Collections"].items()}
    default = None if configuration["Default"] is None else _rule(configuration["Default"])
    if default is not None:
        # The default does not apply to these. A revert must not hand out ids again, or move a CDC sink's position.
        collections.setdefault(b"@hilo", RevisionRule(enabled=False))
        collections.setdefault(b"@cdc-states", RevisionRule(enabled=False))
    conflicts = checked_rule(record.get("RevisionsForConflicts") or CONFLICTS_DEFAULT)
    return RevisionRules(default, collections, _rule(conflicts))


def _rule(checked: Mapping[str, Any]) -> RevisionRule:
    count, age, removals = checked[COUNT], checked[AGE], checked[REMOVALS]
    return RevisionRule(
        keep_count=NO_LIMIT if count is None and age is None else count or 0,
        keep_ticks=min(timespan_ms(age or 0) * TICKS_PER_MS, NO_LIMIT),
        removals_max=NO_LIMIT if removals is None else removals,
        enabled=not checked["Disabled"],
        purge_on_delete=checked["PurgeOnDelete"],
    )


def _fingerprint(rules: RevisionRules) -> int:
    """Return a hash of the rules, or 0 for the writer's built-in defaults."""
    if rules == RevisionRules():
        return 0
    return int.from_bytes(hashlib.blake2b(rules.command().payload, digest_size=8).digest(), "little")


class DatabaseRevisions(Part):
    """The part that keeps the writer's rules equal to the record's, and assigns the tasks for revisions."""

    def __init__(self, database: Database, runner: TaskRunner) -> None:
        self.rules = RevisionRules()
        self._database = database
        self._runner = runner
        # The hash of the rules last sent to the writer, or None if that write failed.
        self._sent_fingerprint: int | None = database.position(POSITION)
        self._failure = ""
        self._tasks = Tasks()

    def follow(self, record: Record) -> None:
        # If the record lacks this field, as an embedded database's may, keep the rules that a restore has brought.
        if "Revisions" in record:
            self.rules = self._database.expiry.revision_rules = revision_rules(record)
            self._hand_over()
        cleaner = checked_bin(record.get("RevisionsBin") or {"Disabled": True})
        clock, rules = self._runner.host.clock, self.rules
        tasks: list[Task] = [] if cleaner["Disabled"] else [EmptyBin(self._database, cleaner, clock)]
        if any(rule and rule.keep_ticks for rule in (rules.default, rules.conflicts, *rules.collections.values())):
            tasks.append(Ageing(self._database, clock))
        self._runner.assign(self, tasks)

    def problems(self) -> list[Problem]:
        return [Problem("revisions", self._failure)] if self._failure else []

    async def close(self) -> None:
        await self._tasks.cancel()

    def _hand_over(self) -> None:
        """Send the rules to the writer if they have changed.

        The batch is queued at once, so that every write after the change of the record follows the new rules.
        """
        fingerprint = _fingerprint(self.rules)
        if fingerprint == self._sent_fingerprint:
            return
        self._sent_fingerprint = fingerprint
        batch = Batch()
        self.rules.command().add(batch)
        batch.set_position(POSITION, fingerprint)
        try:
            written = self._database.submit(batch)
        except PynoriError as error:
            written = asyncio.get_running_loop().create_future()
            written.set_exception(error)
        self._tasks.start(f"rules of revisions of {self._database.name}", self._confirm(written))

    async def _confirm(self, written: asyncio.Future[list[CommandResult]]) -> None:
        """Wait for the write of the rules. If it fails, report a problem and try again after a pause."""
        try:
            await written
            self._failure = ""
        except PynoriError as error:
            self._failure = f"the revisions configuration has not taken effect yet: {error}"
            self._sent_fingerprint = None
            await asyncio.sleep(limits.REVISION_RULES_RETRY_MS / 1_000)
            self._hand_over()


class Ageing(Task):
    """Keeps a wrong clock from purging revisions by age.

    The writer judges the age of revisions by its own clock, but only up to a limit. Each run moves that limit a little
    beyond the present. While the task is paused, the limit is 1 tick, so that no revision counts as old.
    """

    key = "revisions/age"
    title = "removing revisions by age"
    interval_ms = limits.REVISION_AGE_STEP_MS
    is_local = needs_clock = True

    def __init__(self, database: Database, clock: Clock) -> None:
        self._database = database
        self._clock = clock

    def pause(self, reason: str) -> None:
        until = wire_ticks(self._clock.now()) + 2 * limits.REVISION_AGE_STEP_MS * TICKS_PER_MS
        with contextlib.suppress(DatabaseClosed):
            self._database.limit_ages(1 if reason else until)

    async def run(self) -> None:
        self.pause("")


class EmptyBin(Task):
    """Periodically deletes the revisions of documents that were deleted long enough ago. One node runs it for all."""

    key = "revisions/bin"
    title = "emptying the revisions bin"
    needs_clock = True

    def __init__(self, database: Database, cleaner: Mapping[str, Any], clock: Clock) -> None:
        self.definition = cleaner
        self.interval_ms = cleaner[BIN_INTERVAL] * 1_000
        self._age_ticks = cleaner[BIN_AGE] * 60_000 * TICKS_PER_MS
        self._database = database
        self._clock = clock

    async def run(self) -> None:
        await empty_bin(self._database, wire_ticks(self._clock.now()) - self._age_ticks)
