"""Schedules the rollup and retention policies of a database's time series. One node runs them for all instances.

The work of one *round* is in `documents/series/policies.py`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from pynori.documents.database import Database
from pynori.documents.series.configuration import Configuration, converted
from pynori.documents.series.policies import PolicyRound, segment_follower
from pynori.documents.series.times import time_of
from pynori.errors import InvalidArgument
from pynori.limits import SERIES_POLICY_INTERVAL_MS, SERIES_POLICY_INTERVAL_MS_MIN
from pynori.parts.part import Part, Record
from pynori.parts.runner import Task, TaskRunner
from pynori.runtime.time.clock import Clock
from pynori.runtime.time.durations import timespan_ms


def configuration_of(given: Mapping[str, Any] | None) -> Configuration:
    """Parse and validate the `TimeSeries` field of a record. Raises: InvalidArgument, LimitExceeded."""
    configuration = converted(given, Configuration)
    configuration.check()
    if interval_ms(configuration) <= 0:
        raise InvalidArgument("'PolicyCheckFrequency' must be greater than zero")
    return configuration


def checked_series(given: Mapping[str, Any]) -> dict[str, Any]:
    """The configuration as a record keeps it: complete, with policies in their order."""
    return dict(msgspec.to_builtins(configuration_of(given)))


def has_policies(record: Mapping[str, Any]) -> bool:
    try:
        return any(each.has_work for each in converted(record.get("TimeSeries"), Configuration).collections.values())
    except InvalidArgument:
        return False  # the part reports it


def interval_ms(configuration: Configuration) -> int:
    return timespan_ms(configuration.policy_check_frequency or SERIES_POLICY_INTERVAL_MS)


class SeriesPolicies(Part):
    """The part that starts a round when the policies change, and then at their interval."""

    def __init__(self, database: Database, tasks: TaskRunner) -> None:
        self._database = database
        self._tasks = tasks

    def follow(self, record: Record) -> None:
        self._database.series_configuration = configuration = configuration_of(record.get("TimeSeries"))
        rounds = Rounds(self._database, configuration, self._tasks.host.clock)
        self._tasks.assign(self, [rounds] if has_policies(record) else [])


class Rounds(Task):
    key = "series"
    title = "the last run of the time series policies"
    needs_clock = True

    def __init__(self, database: Database, configuration: Configuration, clock: Clock) -> None:
        self.definition = self._configuration = configuration
        self.interval_ms = max(interval_ms(configuration), SERIES_POLICY_INTERVAL_MS_MIN)
        self._database = database
        self._clock = clock

    def open(self) -> None:
        self._follower = segment_follower(self._database)

    async def run(self) -> None:
        now = time_of(self._clock.now().isoformat())
        await PolicyRound(self._database, self._configuration, now, self._follower).run()

    def close(self) -> None:
        self._follower.close()
