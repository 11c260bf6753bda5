"""What an operator is told, and what a node does about wrong clocks, a lost majority and a disk that was full."""

from __future__ import annotations

import asyncio
import json
import shutil
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from pynori_core.base import DiskFull
from pynori_core.documents import hold_clock

from pynori import limits
from pynori.backup.chains import restore_points
from pynori.backup.destinations import Folder
from pynori.cluster.consensus.store import Store
from pynori.documents.kinds import Kind
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.errors import Corrupt, PynoriError
from pynori.runtime.time.clock import SystemClock, wire_ticks
from pynori.server import health
from pynori.server import server as server_module
from pynori.server.server import Server
from tests.backup.test_tasks import ONCE, ask, begin, chains, ended, settled, task_to
from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.waiting import until

QUICK = {"probe_period_ms": 50, "compare_exchange_expiry_seconds": 1}
GROUP = {"DatabaseName": "db", "Topology": {"Members": ["A", "B", "C"]}}


class WrongClock(SystemClock):
    error = timedelta()

    def now(self) -> datetime:
        return super().now() + self.error


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server_module, "SystemClock", WrongClock)
    for name in ("TIME_RULE_INTERVAL_MS", "TASK_RETRY_MS_MIN", "REPLICATION_FAILING_MS", "DISK_WATCH_MS"):
        monkeypatch.setattr(limits, name, 50)


def told(node: Node | Server) -> dict[str, Any]:
    return {each["key"]: each for each in health.full(getattr(node, "server", node))["details"]}


def database(node: Node) -> Any:
    return node.server.databases.find("db").database


def expiring(**duration: float) -> bytes:
    return json.dumps({"@metadata": {"@expires": (datetime.now(UTC) + timedelta(**duration)).isoformat()}}).encode()


@pytest.mark.parametrize("count", [1, 3])
def test_a_clock_that_is_ahead_deletes_nothing(tmp_path: Path, count: int) -> None:
    """Documents and compare-exchange values stay, all nodes say why, and expiration goes on with the right time."""

    async def steps(cluster: Cluster) -> None:
        first, *others = nodes = await cluster.of(count)
        record = {"DatabaseName": "db", "Topology": {"Members": list("ABC"[:count])}, "Expiration": {}}
        await first.server.databases.create(record, count)
        await database(first).put("later", expiring(days=30))
        month = wire_ticks(datetime.now(UTC) + timedelta(days=30))
        await first.state.compare_exchange.put("db", "lock", 0, b'{"Object":1}', month)
        await until(lambda: not first.state.gossip.clock_watch.doubt())
        first.server.clock.error = timedelta(days=365)
        assert "365 days" in told(first)["clock"]["text"] and health.full(first.server)["status"] == "degraded"
        await database(first).put("due", expiring(days=-1))
        await until(lambda: all("clock/A" in told(node) for node in others))
        await asyncio.sleep(1.1)
        if others:  # the next member has taken the sweeps over
            await until(lambda: not any(database(node).get("due") for node in nodes))
        assert bool(database(first).get("due")) != bool(others) and database(first).get("later")
        assert database(first).value_of("lock")
        assert "pynori_clock_trusted 0.0" in first.server.metrics.render().decode()
        first.server.clock.error = timedelta()
        await until(lambda: not database(first).get("due") and not any(map(told, nodes)))
        assert all(database(node).get("later") for node in nodes)

    run(tmp_path, steps, **QUICK)


def test_a_member_whose_clock_is_ahead_dates_nothing_in_the_future(tmp_path: Path) -> None:
    """A document with revisions would keep such a date through all later writes."""

    async def steps(cluster: Cluster) -> None:
        first, *_ = await cluster.of(3)
        await first.server.databases.create({**GROUP, "Revisions": {"Default": {}}}, 3)
        await until(lambda: len(first.state.gossip.clock_watch.differences_ms()) == 2)
        for has_noticed in (False, True):
            first.server.databases.look_at_majority()
            first.server.clock.error = timedelta(days=365)
            try:
                hold_clock(wire_ticks(first.server.clock.now()))
                if has_noticed:
                    first.server.databases.look_at_majority()
                await database(first).put(f"noticed/{has_noticed}", b"{}")
            finally:
                hold_clock(0)
                first.server.clock.error = timedelta()
            written = json.loads(database(first).get(f"noticed/{has_noticed}").json)["@metadata"]["@last-modified"]
            assert abs(datetime.fromisoformat(written) - datetime.now(UTC)) < timedelta(minutes=1 if has_noticed else 6)

    run(tmp_path, steps, **QUICK)


def test_a_clock_that_jumps_deletes_no_backups_and_no_entries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Retention of backups and of time series waits, and the backup that has become due is made."""
    monkeypatch.setattr(limits, "BACKUP_LOOK_MS", 10)
    folder = tmp_path / "backups"

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task_to(folder, RetentionPolicy={"MinimumBackupAgeToKeep": "14.00:00:00"}))
        for _ in range(3):
            await ended(node, await ask(node, "POST", f"{ONCE}/database?taskId={id}&isFullBackup=true"))
        await database(node).put("d", b'{"@metadata":{"@collection":"Us"}}')
        await database(node).extend(
            SeriesChange("d", "s").append([Entry(datetime.now(UTC).isoformat(), (1,))]).command()
        )
        node.server.clock.error = timedelta(days=365)
        policy = {"RawPolicy": {"RetentionTime": {"Value": 1, "Unit": "Month"}}}
        await ask(node, "POST", "/databases/db/admin/timeseries/config", {"Collections": {"Us": policy}})
        await until(lambda: len(chains(folder)) == 4)
        await settled(node, id)
        assert len(chains(folder)) == 4 and database(node).extension_count(Kind.SEGMENT) == 1
        with monkeypatch.context() as later:  # the backup stays in doubt when its date has passed
            later.setattr(limits, "RESTORE_FUTURE_MS_MAX", 10**12)
            assert [bool(each.doubt) for each in restore_points(Folder(folder))] == [True, False, False, False]
        monkeypatch.setattr(limits, "CLOCK_JUMP_DISTRUST_MS", 0)
        await until(lambda: not database(node).extension_count(Kind.SEGMENT))

    run(tmp_path, steps)


def test_a_clock_that_jumps_removes_no_revisions(with_server: Any) -> None:
    """Not even with a write in the same instant. Those that are really too old go."""

    async def steps(server: Server) -> None:
        rule = {"MinimumRevisionAgeToKeep": "1.00:00:00"}
        await server.databases.create({"DatabaseName": "db", "Revisions": {"Default": rule}}, 1)
        written = server.databases.find("db").database
        try:
            for days in (-4, -3, 0, 0, 365):
                hold_clock(wire_ticks(datetime.now(UTC) + timedelta(days=days)))
                await written.put("d", b'{"n":%d}' % written.last_etag)
        finally:
            hold_clock(0)
        assert written.extension_count(Kind.REVISION) == 4

    with_server(steps, True)


def test_a_member_without_a_majority_expires_nothing(tmp_path: Path) -> None:
    """From the moment at which the others are gone. It names them, and a member with an empty disk is not ready."""

    async def steps(cluster: Cluster) -> None:
        first, second, third = await cluster.of(3)
        await first.server.databases.create({**GROUP, "Expiration": {}}, 3)
        await until(lambda: not first.state.gossip.clock_watch.doubt())
        await asyncio.gather(second.stop(), third.stop())
        await database(first).put("due", expiring(days=-1))
        await until(lambda: {"node/B", "node/C", "link/B"} <= told(first).keys())
        assert database(first).get("due")
        shutil.rmtree(third.directory)
        await asyncio.gather(second.start(), third.start())
        await until(lambda: not database(first).get("due") and "lost-state" in told(third))
        await until(lambda: [health.ready(node.server)[0] for node in (first, third)] == [200, 503])
        assert health.quick(third.server)[0] == 200

    run(tmp_path, steps, **QUICK)


def test_conflicts_and_a_failing_merge_script(tmp_path: Path) -> None:
    """Open conflicts are a problem and a metric. The script is a problem until it is replaced."""

    async def steps(cluster: Cluster) -> None:
        (node,) = await cluster.of(1)
        for name in ("db", "other"):
            await node.server.databases.create({"DatabaseName": name}, 1)
            body = {"from": name, "@metadata": {"@collection": "Us"}}
            await node.server.databases.find(name).database.put("u", json.dumps(body).encode())
        other = node.server.databases.find("other").database
        await database(node).apply(other.outgoing(0, "", 10, 10_000).frame, other.id, 1, "")
        assert told(node)["conflicts"]["database"] == "db" and health.full(node.server)["status"] == "degraded"
        assert health.ready(node.server)[0] == 200
        assert 'pynori_conflicts{database="db"} 1.0' in node.server.metrics.render().decode()

        async def merge_by(script: str) -> None:
            rules = {"ResolveByCollection": {"Us": {"Script": script}}}
            await node.state.records.update("db", lambda record: record.update(ConflictSolverConfig=rules))

        await merge_by("throw new Error('wrong')")
        await until(lambda: "merge-script/us" in told(node))
        assert [health.of_databases(node.server, [name])["status"] for name in ("DB", "other")] == [
            "degraded",
            "healthy",
        ]
        assert told(node)["conflicts"]["since"] < told(node)["merge-script/us"]["since"]
        await merge_by("return docs[0]")
        await until(lambda: not told(node))

    run(tmp_path, steps)


def test_a_damaged_page_that_a_read_meets(with_server: Any, tmp_path: Path) -> None:
    """It is a problem of its database, and of no other one, long before the scrubber comes by."""

    async def fill(server: Server) -> None:
        for name in ("db", "sound"):
            await server.databases.create({"DatabaseName": name}, 1)
            for number in range(40):
                await server.databases.find(name).database.put(str(number), b'{"a":"%d%b"}' % (number, b"x" * 7_000))

    async def read(server: Server) -> None:
        await asyncio.sleep(0)
        with pytest.raises(Corrupt):
            server.databases.find("db").database.get("20")
        await until(lambda: told(server).get("damaged-pages", {}).get("database") == "db")
        metrics = server.metrics.render().decode()
        assert 'damaged_pages{database="db"} 1.0' in metrics and 'damaged_pages{database="sound"} 0.0' in metrics

    with_server(fill)
    file = tmp_path / "data" / "Databases" / "db" / "data.pynori"
    file.write_bytes(file.read_bytes().replace(b"20xxx", b"20xyx"))
    with_server(read)


def test_a_member_recovers_after_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It has what the others agreed on meanwhile, without a restart."""
    write, full = Store.write, set()

    def failing(store: Store, work: Any) -> None:
        if store in full:
            raise DiskFull("journal.1: cannot write at offset 0: No space left on device")
        write(store, work)

    monkeypatch.setattr(Store, "write", failing)

    async def steps(cluster: Cluster) -> None:
        first, _, third = await cluster.of(3)
        await first.server.databases.create(GROUP, 3)
        full.add(third.state.store)
        await first.state.compare_exchange.put("db", "lock", 0, b'{"Object":1}')
        await until(lambda: "Free disk space" in str(told(third).get("cluster-state")))
        with pytest.raises(PynoriError):
            await third.state.compare_exchange.put("db", "refused", 0, b'{"Object":1}')
        full.clear()
        await until(lambda: not told(third) and database(third).value_of("lock"))
        await third.state.compare_exchange.put("db", "own", 0, b'{"Object":1}')

    run(tmp_path, steps, **QUICK)


def test_a_channel_opened_during_a_recovery_reaches_the_new_driver(tmp_path: Path, monkeypatch) -> None:
    """The leader reconnects while the store is being reopened. Its messages must reach the new driver."""
    reopen = Store.reopen
    monkeypatch.setattr(Store, "reopen", lambda store: (time.sleep(1), reopen(store)))

    async def steps(cluster: Cluster) -> None:
        first, _, third = await cluster.of(3)
        await first.server.databases.create(GROUP, 3)
        await third.state.recover()
        await first.state.compare_exchange.put("db", "lock", 0, b'{"Object":1}')
        await until(lambda: third.state.compare_exchange.get("db", "lock"))

    run(tmp_path, steps, **QUICK)


def test_a_cluster_wide_transaction_waits_for_space(with_server: Any) -> None:
    """It is a problem meanwhile, and is applied without a later one."""

    async def steps(server: Server) -> None:
        await server.databases.create({"DatabaseName": "db"}, 1)
        opened = server.databases.find("db")
        await server.state.transactions.propose("db", [], [{"id": "d", "guard": 0, "document": "{}"}], True)
        opened.database.admission.growth_refused = "the disk is full"
        await opened.transactions.catch_up_at_start()
        assert "the disk is full" in told(server)["cluster-transactions"]["text"]
        opened.database.admission.growth_refused = None
        await until(lambda: opened.database.get("d") and not told(server))

    with_server(steps, True)


def test_a_removed_node_has_not_lost_its_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is passive and ready, and the others do not miss it."""
    monkeypatch.setattr(limits, "PEER_RETRY_MS_MAX", 100)

    async def steps(cluster: Cluster) -> None:
        first, second, third = await cluster.of(3)
        await first.server.nodes.remove("C")
        await until(lambda: third.state.is_passive)
        await asyncio.sleep(0.5)
        await until(lambda: not told(first) and not told(second) and list(told(third)) == ["left-cluster"])

    run(tmp_path, steps, **QUICK)
