"""Runs the rollup and retention policies of a database's time series, on the first of its members."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

import msgspec

from pynori.cluster.model.records import Record
from pynori.documents.database import Database
from pynori.documents.series.configuration import Configuration, converted
from pynori.documents.series.policies import POSITION, PolicyRound
from pynori.documents.series.times import time_of
from pynori.errors import InvalidArgument
from pynori.limits import SERIES_POLICY_INTERVAL_MS, SERIES_POLICY_INTERVAL_MS_MIN
from pynori.runtime import log
from pynori.runtime.clock import Clock
from pynori.runtime.durations import timespan_ms
from pynori.runtime.problems import Problem
from pynori.server.base.part import Part


def configuration_of(given: Mapping[str, Any] | None) -> Configuration:
    """Raises: InvalidArgument, LimitExceeded."""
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
    """A round begins when the policies change, and then at their interval."""

    def __init__(self, database: Database, clock: Clock) -> None:
        self._database = database
        self._clock = clock
        self._running: Configuration | None = None
        self._task: asyncio.Task[None] | None = None
        self._problem: str | None = None

    def follow(self, record: Record) -> None:
        self._database.series_configuration = configuration = configuration_of(record.get("TimeSeries"))
        is_mine = record["Topology"]["Members"][:1] == [self._database.node_tag]
        self._switch(configuration if is_mine and has_policies(record) else None)

    def _switch(self, configuration: Configuration | None) -> None:
        if configuration == self._running:
            return
        self._running, self._problem = configuration, None
        self._database.tombstones.release(POSITION)
        if self._task is not None:
            self._task.cancel()
        if configuration is not None:
            self._task = asyncio.create_task(self._run(configuration), name=f"policies of {self._database.name}")

    async def _run(self, configuration: Configuration) -> None:
        database = self._database
        while True:
            try:
                database.tombstones.hold(POSITION, database.position(POSITION))
                await PolicyRound(database, configuration, time_of(self._clock.now().isoformat())).run()
                self._problem = None
            except Exception as error:  # a busy queue or a full disk; the next round tries again
                self._problem = f"the policies of time series have failed: {error}"
                log.error("series", self._problem, error=error, db=database.name)
            await asyncio.sleep(max(interval_ms(configuration), SERIES_POLICY_INTERVAL_MS_MIN) / 1_000)

    def problems(self) -> list[Problem]:
        return [] if self._problem is None else [Problem("series-policies", self._problem)]

    async def close(self) -> None:
        self._switch(None)
        if self._task is not None:
            await asyncio.wait([self._task])
