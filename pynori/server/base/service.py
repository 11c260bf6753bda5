"""The interface of a server's services. A service works for the whole node, as a `Part` works for one database."""

from __future__ import annotations

from collections.abc import Iterable

from prometheus_client.metrics_core import Metric

from pynori.runtime.reporting.problems import Problem


class Service:
    """A service of one server. Belongs to one event loop."""

    __slots__ = ()

    async def open(self) -> None:
        """Do what must be done before the first request. The cluster's state and the databases are open."""

    async def run(self) -> None:
        """Work in the background, until cancelled."""

    def problems(self) -> list[Problem]:
        """What does not work now. Called for each `/health` and each scrape, so it must be quick."""
        return []

    def is_ready(self) -> bool:
        """Return False if a load balancer should send this node no requests. Called for each `/readyz`."""
        return True

    def families(self) -> Iterable[Metric]:
        """Return the service's Prometheus metrics. Called for each scrape."""
        return ()

    async def stop(self) -> None:
        """End what is under way. `run` is cancelled afterwards; then the databases close."""
