"""The services that stand for the cluster's state and for the databases of this node."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from prometheus_client.metrics_core import Metric

from pynori.cluster.state import ClusterState
from pynori.runtime.problems import ALL_DATABASES, Problem, Severity
from pynori.server.base.service import Service
from pynori.server.databases.databases import Databases
from pynori.server.process import open_files
from pynori.server.services.metrics import server_families
from pynori.server.services.supervision import run_expiry

NO_MAJORITY = (
    "cluster: this node can reach no majority; documents are served, but databases, indexes, identities and "
    "compare-exchange values cannot be changed"
)


class DatabaseService(Service):
    """Reopens databases that have failed, unloads idle ones, and reports on all of them."""

    def __init__(self, databases: Databases, state: ClusterState) -> None:
        self._databases = databases
        self._state = state

    async def run(self) -> None:
        await asyncio.gather(self._databases.watch(), self._databases.loading.run())

    def problems(self) -> list[Problem]:
        return self._databases.problems() + open_files.problems()

    def families(self) -> Iterator[Metric]:
        return server_families(self._databases, self._state)


class ClusterService(Service):
    """Expires compare-exchange values, and reports on this node's place in its cluster."""

    def __init__(self, state: ClusterState, expiry_seconds: int) -> None:
        self._state = state
        self._expiry_seconds = expiry_seconds

    async def run(self) -> None:
        await run_expiry(self._state, self._expiry_seconds)

    def problems(self) -> list[Problem]:
        driver = self._state.driver
        found = [Problem("majority", NO_MAJORITY, database=ALL_DATABASES)] if driver.is_cut_off else []
        if driver.failure is not None:
            found.append(Problem("cluster-state", str(driver.failure), severity=Severity.CRITICAL))
        return found
