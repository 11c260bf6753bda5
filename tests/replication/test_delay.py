"""Delayed and pinned tasks. Time passes only when a test moves the clock of the link."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from pynori.replication.delay import Delay
from pynori.replication.outgoing import Destination, OutgoingLink
from pynori.runtime.time.clock import ManualClock
from pynori.server.tasks.responsible import responsible_node
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.waiting import until

DELAY_MS = 50
DELAYED = {"DatabaseName": "db", "ExternalReplications": [{"DelayReplicationFor": "01:00:00"}]}


@pytest.mark.parametrize("behind", [timedelta(0), timedelta(days=400)], ids=["old enough", "from the future"])
def test_a_change_arrives_after_the_delay(tmp_path: Path, behind: timedelta) -> None:
    """A document and its deletion each wait for the delay, and no longer even if their time lies far ahead."""

    async def steps(cluster: Cluster) -> None:
        server = (await cluster.add()).server
        for name in ("db", "copy"):
            await server.databases.create({"DatabaseName": name}, 1)
        source, copy = (server.databases.find(name).database for name in ("db", "copy"))
        await source.put("a", b"{}")
        clock = ManualClock(datetime.now(UTC) - behind)
        if not behind:
            clock.advance(DELAY_MS + 1)
            await asyncio.sleep(0.01)
        target = Destination("late", "copy", (server.url,), False, 1, DELAY_MS)
        link = OutgoingLink(source, target, lambda: {"source": source.id}, clock, lambda: None)

        def later_has_it() -> bool:
            clock.advance(DELAY_MS)
            return copy.get("a") is not None

        await until(later_has_it if behind else lambda: copy.get("a") is not None)
        await until(lambda: link.accepted == 1)
        await source.delete("a")
        await asyncio.sleep(4 * DELAY_MS / 1_000)
        assert copy.get("a") is not None and link.accepted == 1
        await until(lambda: not later_has_it())
        await link.close()

    run(tmp_path, steps)


def test_a_clock_that_jumps_sends_nothing_early(monkeypatch: pytest.MonkeyPatch) -> None:
    delay = Delay(DELAY_MS, clock := ManualClock())
    before, ahead = delay.bounds(), clock.now() + timedelta(days=365)
    monkeypatch.setattr(ManualClock, "now", lambda _: ahead)
    assert delay.bounds() == before


@pytest.mark.parametrize(("is_pinned", "rehabs", "node"), [(True, ["B"], "B"), (False, ["B"], "A"), (True, [], "A")])
def test_a_pinned_task_waits_for_its_mentor(is_pinned: bool, rehabs: list[str], node: str) -> None:
    """It moves only when the mentor has no instance any more."""
    task = {"TaskId": 1, "MentorNode": "B", "PinToMentorNode": is_pinned}
    record = {"Topology": {"Members": ["A"], "Promotables": [], "Rehabs": rehabs}, "ExternalReplications": [task]}
    assert responsible_node(record, 1) == node
