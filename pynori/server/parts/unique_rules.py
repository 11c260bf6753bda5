"""Gives the unique rules of a database's record to its writer, and reports the duplicates that exist nevertheless.

A rule needs one order of writes. So a multi-master database gets no new rule, and one with a rule does not become
multi-master. If it has both nevertheless, from an upgrade or a restore, it takes no new values until it is converted.

The writer of a shard sees only some of the documents, so it takes a new value only with a claim on it
(`sharding/strong/claims.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from typing import Any

from pynori.cluster.model.records import instances
from pynori.cluster.model.sharding import is_shard
from pynori.cluster.model.strong import Stage, conversion_of, is_multi_master, is_strong, is_wanted, is_wanted_with
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.documents.unique_reports import first_duplicate, is_built, list_suspects, probe_of
from pynori.documents.unique_rules import FormerNames, Suspension, UniqueRule
from pynori.errors import InvalidArgument, PynoriError, Unavailable, with_our_errors
from pynori.parts.catalog import CatalogReader, catalog_of
from pynori.parts.part import Part, Record
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.tasks import Tasks

_ADVICE = "List all of them with Collection.duplicates() in Python, and change or delete the extra documents."
_UNBUILT_ADVICE = "Remove the cause, or remove the rule with Database.delete_index()."
_PROBE_INTERVAL_MS = 5_000  # while a rule is not built. The writer decides whether a probe leads to a new attempt.
_RULES_PER_CHECKPOINT = 50_000  # They take about 4 MB of the journal.


def refuse_new_rules(record: Record, rules: Iterable[UniqueRule]) -> None:
    """Raise InvalidArgument if these rules would give a multi-master database another unique rule.

    While it is being converted, the error is Unavailable, so that clients try again.
    """
    if is_shard(record) or not is_multi_master(record):
        return
    known_names = {rule.name for rule in catalog_of(record).rules}
    for rule in rules:
        if rule.name not in known_names:
            require_one_order(record, f"the unique rule '{rule.name}'")


def require_one_order(record: Mapping[str, Any], purpose: str) -> None:
    """Raise InvalidArgument if a database is multi-master, or Unavailable while it is being converted."""
    if is_shard(record) or not is_multi_master(record):
        return
    refusal = f"{purpose} needs one order of writes, but database '{record['DatabaseName']}' is"
    advice = _advice(record["DatabaseName"], is_wanted(record))
    if is_wanted(record):
        raise Unavailable(f"{refusal} still being converted to strong. {advice}")
    raise InvalidArgument(f"{refusal} multi-master. {advice}")


def refuse_multi_master(record: Record, copy_count: int) -> None:
    """Raise InvalidArgument if a database with a unique rule would be multi-master with so many copies."""
    if copy_count < 2 or is_shard(record) or is_wanted_with(record, copy_count):
        return
    for rule in catalog_of(record).rules:
        raise InvalidArgument(
            f"database '{record['DatabaseName']}' cannot be multi-master, because its unique rule '{rule.name}' needs "
            "one order of writes. Remove it with Database.delete_index(), or give the database strong consistency."
        )


def _advice(name: str, is_converting: bool) -> str:
    if is_converting:
        return f"To see what the conversion waits for, run: {format_group_command('consistency', name)}"
    return f"To convert it, run: {format_group_command('consistency', name, 'strong')}"


class DatabaseUniqueRules(Part):
    """The rules of one instance. Belongs to its event loop."""

    def __init__(self, database: Database, record: Record, state: ClusterState) -> None:
        self._database = database
        self._state = state
        self._reader = CatalogReader()
        self._enforced: list[UniqueRule] | None = None
        self._former_names: FormerNames = {}
        self._suspension: Suspension | None = None
        self._is_shard = False
        self._built: set[UniqueRule] = set()
        self._unbuilt: dict[UniqueRule, str] = {}  # with the message of the writer
        self._logged_rule_count = 0  # summed over the changes since this part last began a checkpoint
        self._tasks = Tasks()
        self.follow(record)  # before any write, since the files may have the rules of another time

    def follow(self, record: Record) -> None:
        catalog = catalog_of(record, self._reader)
        self.rules = catalog.rules
        former_names = catalog.former_names
        stays_strong = is_strong(record) and conversion_of(record).stage is not Stage.ENDING
        self._is_replicated = len(instances(record)) > 1 and not stays_strong
        enforced = self.rules
        suspension = None
        if enforced and self._is_replicated:
            suspension = Suspension.CONVERTING if is_wanted(record) else Suspension.MULTI_MASTER
        has_same_rules = enforced == self._enforced and former_names == self._former_names
        if has_same_rules and suspension is self._suspension and is_shard(record) == self._is_shard:
            return
        self._is_shard = is_shard(record)
        self._database.enforce_unique(enforced, suspension, self._is_shard, former_names)
        self._former_names = former_names
        self._suspension = suspension
        self._enforced = enforced
        self._built.intersection_update(enforced)
        self._unbuilt = {}
        if enforced:
            self._tasks.start(f"unique rules of {self._database.name}", self._adopt(enforced, self._unbuilt))
        self._logged_rule_count += len(enforced)
        if self._logged_rule_count >= _RULES_PER_CHECKPOINT:
            self._logged_rule_count = 0
            self._tasks.start(f"checkpoint of {self._database.name}", self._free_journals())

    async def _free_journals(self) -> None:
        """Run a checkpoint, so that the journals do not grow to hold outdated copies of the rules.

        The writer stores all rules as one value, so each change logs all of them again. Journals never shrink.
        """
        with suppress(PynoriError):  # A database reports its own failure, and a later checkpoint does the same work.
            await asyncio.to_thread(self._database.checkpoint)

    async def _adopt(self, rules: list[UniqueRule], unbuilt: dict[UniqueRule, str]) -> None:
        """Have the writer build new rules now, so that duplicates and failures are reported without a write."""
        while rules is self._enforced:
            for rule in rules:
                if rule not in self._built and await self._probe(rule, unbuilt) and rules is self._enforced:
                    self._built.add(rule)
            if not unbuilt:
                return
            await asyncio.sleep(_PROBE_INTERVAL_MS / 1_000)

    async def _probe(self, rule: UniqueRule, unbuilt: dict[UniqueRule, str]) -> bool:
        """Return whether a rule is built, and note that in `unbuilt`."""
        try:
            await self._database.submit_here(probe_of(rule))
        except PynoriError as error:
            if is_built(error):
                unbuilt.pop(rule, None)
                return True
            if is_built(error) is not None:  # A database reports its own failure.
                unbuilt[rule] = error.message
        return False

    async def suspected_duplicates(self, rule_name: str) -> list[str] | None:
        """Return ids among which are all duplicates under a rule, or None if only a scan can tell."""
        rules = self._enforced or []
        rule = next((rule for rule in rules if rule.for_writer()["Name"] == rule_name), None)  # That name is cached.
        if rule is None or not await self._probe(rule, self._unbuilt):
            return None
        with closing(self._database.snapshot()) as snapshot:
            return await asyncio.to_thread(list_suspects, snapshot, rule) if rules is self._enforced else None

    @property
    def has_one_writer(self) -> bool:
        """Whether this instance's writer can refuse every write of the database."""
        return not self._is_replicated and self._database.neighbours is None

    def problems(self) -> list[Problem]:
        problems = [Problem(f"unique-rule/{rule.name}", text, _UNBUILT_ADVICE) for rule, text in self._unbuilt.items()]
        if self._suspension:
            text = "its unique rules take no new values, because it is multi-master"
            advice = _advice(self._database.name, self._suspension is Suspension.CONVERTING)
            problems.append(Problem("unique-rule", text, advice))
        with suppress(PynoriError):  # A database reports its own failure.
            problems += filter(None, map(self._problem_of, self._enforced or ()))
        return problems

    @with_our_errors
    def _problem_of(self, rule: UniqueRule) -> Problem | None:
        with closing(self._database.snapshot()) as snapshot:
            ids = first_duplicate(snapshot, rule)
        if ids is None:
            return None
        text = f"the rule '{rule.name}' has duplicates, such as the documents '{ids[0]}' and '{ids[1]}'"
        return Problem(f"duplicates/{rule.name}", text, _ADVICE, severity=Severity.HINT)

    async def close(self) -> None:
        await self._tasks.cancel()
