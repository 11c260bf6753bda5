"""A save that is stored reaches no second node, whatever its answer says: the official client before a cluster."""

from __future__ import annotations

import asyncio
from datetime import timedelta
from pathlib import Path

import pytest
from ravendb import DocumentSession, DocumentStore
from ravendb.exceptions.raven_exceptions import RavenException

from tests.cluster.cluster_of_nodes import Cluster, run


class Counter:
    def __init__(self, n: int = 0) -> None:
        self.n = n


def wait_for_replicas(session: DocumentSession, count: int, time: timedelta) -> None:
    session.advanced.wait_for_replication_after_save_changes(
        lambda options: options.with_timeout(time).number_of_replicas(count)
    )


def increment(url: str) -> tuple[int, str]:
    """Count up once, and wait for more replicas than there are; the counter then, and the client's error."""
    with DocumentStore(url, "db") as store:
        store.initialize()
        with store.open_session() as session:
            session.store(Counter(), "counters/1")
            wait_for_replicas(session, 1, timedelta(seconds=15))
            session.save_changes()
        assert len(store.get_request_executor().topology.nodes) == 2
        with store.open_session() as session, pytest.raises(RavenException) as raised:
            session.advanced.increment("counters/1", "n", 1)
            wait_for_replicas(session, 2, timedelta(milliseconds=300))
            session.save_changes()
        with store.open_session() as session:
            return session.load("counters/1", Counter).n, str(raised.value)


def test_a_save_that_waits_in_vain_is_sent_once(tmp_path: Path) -> None:
    """An increment that waits for a replica too many counts once, and the error says why."""

    async def steps(cluster: Cluster) -> None:
        first, _ = await cluster.of(2)
        await first.server.databases.create({"DatabaseName": "db"}, 2)
        count, message = await asyncio.to_thread(increment, first.server.url)
        assert count == 1
        assert "RavenTimeoutException" in message and "which has 1 other instances" in message

    run(tmp_path, steps)
