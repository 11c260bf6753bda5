"""Runs the time rules that a database's record switches on. Of a group, the first member runs them for all."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping
from typing import Any

from pynori import limits
from pynori.cluster.model.compare_exchange import GUARD_PREFIX, guard_index
from pynori.cluster.model.records import Record
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database, StoredDocument
from pynori.documents.time_rules import EXPIRATION, TIME_RULES, Sweeper, TimeRule
from pynori.errors import InvalidArgument
from pynori.runtime import log
from pynori.runtime.clock import Clock
from pynori.runtime.problems import Problem
from pynori.server.base.bodies import NUMBER, SWITCH, typed
from pynori.server.base.part import Part

DOCUMENTS_MAX = "MaxItemsToProcess"  # field of a configuration: documents of one sweep


def checked_configuration(rule: TimeRule, given: Mapping[str, Any]) -> dict[str, Any]:
    """The configuration of a rule with all its fields. Raises: InvalidArgument."""
    found = typed(given, Disabled=SWITCH, **{rule.interval_field: NUMBER, DOCUMENTS_MAX: NUMBER})
    numbers = {name: found.get(name) for name in (rule.interval_field, DOCUMENTS_MAX)}
    for name, number in numbers.items():
        if number is not None and not found.get("Disabled") and not 1 <= number <= sys.maxsize:
            raise InvalidArgument(f"'{name}' must be 1 or more, within 64 bits, but is {number}")
    return {"Disabled": bool(found.get("Disabled")), **numbers}


def rules_of(record: Mapping[str, Any]) -> list[TimeRule]:
    """The rules that a record switches on."""
    configurations = ((rule, record.get(rule.record_field)) for rule in TIME_RULES)
    return [rule for rule, each in configurations if isinstance(each, Mapping) and not each.get("Disabled")]


class TimeRules(Part):
    """The time rules of an open database."""

    def __init__(self, database: Database, state: ClusterState, clock: Clock) -> None:
        self._state = state
        self._database = database
        self._clock = clock
        self._running: dict[TimeRule, tuple[dict[str, Any], asyncio.Task[None]]] = {}
        self._failures: dict[TimeRule, str] = {}

    def follow(self, record: Record) -> None:
        wanted = {rule: checked_configuration(rule, record[rule.record_field]) for rule in rules_of(record)}
        if record["Topology"]["Members"][:1] != [self._database.node_tag]:
            wanted = {}
        for rule, (configuration, task) in list(self._running.items()):
            if wanted.get(rule) != configuration:
                task.cancel()
                del self._running[rule]
                self._failures.pop(rule, None)
        for rule, configuration in wanted.items():
            if rule not in self._running:
                task = asyncio.create_task(self._run(rule, configuration), name=f"{rule.name} of {self._database.name}")
                self._running[rule] = configuration, task

    def problems(self) -> list[Problem]:
        return [Problem(rule.name, why) for rule, why in self._failures.items()]

    async def close(self) -> None:
        for _, task in self._running.values():
            task.cancel()
        await asyncio.gather(*(task for _, task in self._running.values()), return_exceptions=True)

    async def _run(self, rule: TimeRule, configuration: Mapping[str, Any]) -> None:
        """The first sweep waits too: a node that was away hears first which documents were given more time."""
        sweeper = Sweeper(self._database, rule, self._remove_guards if rule is EXPIRATION else None)
        interval_s = configuration[rule.interval_field] or limits.TIME_RULE_INTERVAL_MS / 1_000
        pause_s = min(interval_s, limits.TIME_RULE_INTERVAL_MS / 1_000)
        while True:
            await asyncio.sleep(pause_s)
            began_ms = self._clock.monotonic_ms()
            try:
                await sweeper.sweep(self._clock.now(), configuration[DOCUMENTS_MAX] or sys.maxsize)
                self._failures.pop(rule, None)
            except Exception as error:  # a busy queue or a full disk; the next sweep tries again
                self._failures[rule] = f"the last sweep of {rule.name} failed: {error}"
                log.error(rule.name, self._failures[rule], db=self._database.name)
            pause_s = max(0, interval_s - (self._clock.monotonic_ms() - began_ms) / 1_000)

    async def _remove_guards(self, expired: list[StoredDocument]) -> None:
        """The guard of a cluster-wide transaction would keep the id taken. One that has moved since stays."""
        name, values = self._database.name, self._state.compare_exchange
        transactions_id = self._state.records.shared(name)["Topology"]["ClusterTransactionIdBase64"]
        guards = {GUARD_PREFIX + each.id: guard_index(each.change_vector, transactions_id) for each in expired}
        # A change vector also counts transactions that other instances made for other documents.
        own = [key for key, index in guards.items() if index and self._database.value_of(key) is not None]
        await asyncio.gather(*(values.delete(name, key, guards[key]) for key in own))
