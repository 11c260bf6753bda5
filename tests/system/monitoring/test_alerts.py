"""Provokes each kind of problem, and checks that it raises one alert with a text, a place, a time and advice.

Most tests then remove the cause, and check that the alert is resolved.
"""

import asyncio
import contextlib
import json
import resource
import shutil
import socket
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from pynori import limits
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.system import resources
from pynori.runtime.time.clock import ManualClock
from pynori.security.keys import Key
from pynori.security.sodium import install_cipher
from pynori.server import server as server_module
from pynori.server.monitor.alerts import FILE_NAME, Alerts
from tests.backup.test_tasks import ask, task_to
from tests.cluster.cluster_of_nodes import run
from tests.secured import secured_server
from tests.server.test_problems import WrongClock
from tests.waiting import until

QUICK = {
    "probe_period_ms": 50, "lag_alert_seconds": 1, "disk_free_warn_percent": 0, "disk_free_refuse_percent": 0,
    "slow_query_ms": 100_000,
}  # fmt: skip
DB = "/databases/db"
GOLDEN = Path(__file__).parents[2] / "compat/alerts/1.json"


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    """Give servers a clock that a test can set wrong, and shorten the delays before alerts start and end."""
    monkeypatch.setattr(server_module, "SystemClock", WrongClock)
    for name in (
        "ALERT_CLEAR_MS",
        "ALERT_START_MS",
        "REPLICATION_FAILING_MS",
        "BACKUP_LOOK_MS",
        "ETL_TEND_INTERVAL_MS",
    ):
        monkeypatch.setattr(limits, name, 100)


async def alerts(node, kind, query=""):
    return [alert for alert in (await ask(node, "GET", f"/alerts{query}"))["Alerts"] if alert["Kind"] == kind]


async def raised(node, kind, words, database=None):
    """Wait for the only alert of a kind, and return it."""
    await until(lambda: alerts(node, kind))
    (alert,) = await alerts(node, kind)
    assert words in alert["Text"] and alert["Advice"].endswith(".") and alert["Database"] == database, alert
    assert abs(datetime.fromisoformat(alert["Since"]) - node.server.clock.now()) < timedelta(minutes=5)
    return alert


async def cleared(node, alert):
    """Wait until an alert is resolved, and assert that it occurred once and has left the metrics."""

    async def is_gone():
        return not await alerts(node, alert["Kind"])

    await until(is_gone)
    (ended,) = (entry for entry in await alerts(node, alert["Kind"], "?all") if entry["Id"] == alert["Id"])
    assert (ended["State"], ended["Count"]) == ("resolved", 1)
    assert f'pynori_alerts{{database="{alert["Database"] or ""}",kind="{alert["Kind"]}"' not in scrape(node)


def scrape(node):
    return node.server.metrics.render().decode()


async def with_database(cluster, count=1):
    nodes = await cluster.of(count)
    await nodes[0].server.databases.create({"DatabaseName": "db"}, count)
    await put(nodes[0], "users/1")
    return nodes


async def put(node, id, database=DB, **fields):
    await ask(node, "PUT", f"{database}/docs?id={id}", {"N": 0, **fields, "@metadata": {"@collection": "Users"}}, 201)


async def define(node, body):
    """Define the JavaScript index Users, with `body` as the body of its map function."""
    index = {"Name": "Users", "Maps": [f"map('Users', user => {{ {body} }})"]}
    await ask(node, "PUT", f"{DB}/admin/indexes", {"Indexes": [index]}, 201)


def test_a_machine_that_is_short_of_disk_files_and_memory(tmp_path):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        object.__setattr__(node.server.settings, "disk_free_warn_percent", 100)
        alert = await raised(node, "disk", "% free")
        assert 'pynori_alerts{database="",kind="disk",severity="error"} 1.0' in scrape(node)
        object.__setattr__(node.server.settings, "disk_free_warn_percent", 0)
        await cleared(node, alert)

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        with contextlib.ExitStack() as held:
            for _ in range(300):
                held.enter_context(GOLDEN.open())
            held.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
            resource.setrlimit(resource.RLIMIT_NOFILE, (resources.open_files() * 100 // 82, hard))
            alert = await raised(node, "open-files", "running out of open files")
        await cleared(node, alert)

        machine, root = node.server.monitor.machine, tmp_path / "root"
        for name, text in (("proc/self/cgroup", "0::/"), ("sys/fs/cgroup/memory.max", resources.private_bytes())):
            (root / name).parent.mkdir(parents=True)
            (root / name).write_text(str(text))
        machine._root = root
        machine.look()
        alert = await raised(node, "memory", "memory is short")
        shutil.rmtree(root)
        machine.look()
        await cleared(node, alert)

    run(tmp_path, steps, **QUICK)


def test_an_index_that_fails_or_lags(tmp_path):
    async def steps(cluster):
        (node,) = await with_database(cluster)
        await define(node, "return { N: user.N };")
        await ask(node, "POST", f"{DB}/admin/indexes/stop?name=Users", status=204)
        await put(node, "users/2")
        alert = await raised(node, "index-lag", "index Users is", "db")
        assert 'pynori_index_stale{database="db",index="Users"} 1.0' in scrape(node)
        assert 'pynori_index_lag_seconds{database="db",index="Users"} 0.0' not in scrape(node)
        await ask(node, "POST", f"{DB}/admin/indexes/start?name=Users", status=204)
        await cleared(node, alert)

        await ask(node, "DELETE", f"{DB}/indexes?name=Users", status=204)
        await define(node, "if (user.N === 0) throw new Error('no'); return { N: user.N };")
        alert = await raised(node, "index", "index Users", "db")
        await ask(node, "DELETE", f"{DB}/indexes?name=Users", status=204)
        await cleared(node, alert)

    run(tmp_path, steps, **QUICK)


def test_conflicts_and_tasks_that_get_nowhere(tmp_path, dead_url):
    async def connect(node, name, url):
        string = {"Type": "Raven", "Name": name, "Database": "copy", "TopologyDiscoveryUrls": [url]}
        await ask(node, "PUT", f"{DB}/admin/connection-strings", string)

    async def replicate(node, name, url):
        await connect(node, name, url)
        task = {"Watcher": {"Name": name, "ConnectionStringName": name}}
        return (await ask(node, "POST", f"{DB}/admin/tasks/external-replication", task))["TaskId"]

    async def steps(cluster):
        (node,) = await with_database(cluster)
        await node.server.databases.create(
            {"DatabaseName": "copy", "ConflictSolverConfig": {"ResolveToLatest": False}}, 1
        )
        await put(node, "users/1", "/databases/copy", N=1)
        await replicate(node, "near", node.server.url)
        alert = await raised(node, "conflicts", "1 document is in conflict", "copy")
        await put(node, "users/1", "/databases/copy", N=2)
        await cleared(node, alert)

        task_id = await replicate(node, "far", dead_url)
        alert = await raised(node, "link", "'far' fails", "db")
        await until(lambda: f'lag_etags{{database="db",destination="far",task="{task_id}"}} 1.0' in scrape(node))
        await ask(node, "DELETE", f"{DB}/admin/tasks?type=Replication&id={task_id}")
        await cleared(node, alert)
        assert not await alerts(node, "replication-lag", "?all")

        script = {"Name": "All", "Collections": ["Users"], "Script": ""}
        task = {"EtlType": "Raven", "Name": "Feed", "ConnectionStringName": "far", "Transforms": [script]}
        task_id = (await ask(node, "PUT", f"{DB}/admin/etl", task))["TaskId"]
        alert = await raised(node, "etl", "Feed", "db")
        await until(lambda: 'pynori_tasks{database="db",kind="etl",state="failing"} 1.0' in scrape(node))
        await ask(node, "DELETE", f"{DB}/admin/tasks?type=RavenEtl&id={task_id}")
        await cleared(node, alert)

        with socket.create_server(("127.0.0.1", 0)) as mute:
            await connect(node, "far", f"http://127.0.0.1:{mute.getsockname()[1]}")
            task_id = (await ask(node, "PUT", f"{DB}/admin/etl", task))["TaskId"]
            alert = await raised(node, "task-lag", "s behind", "db")
            await ask(node, "DELETE", f"{DB}/admin/tasks?type=RavenEtl&id={task_id}")
        await cleared(node, alert)

    run(tmp_path, steps, **QUICK)


def test_replication_that_is_connected_and_behind(tmp_path):
    async def steps(cluster):
        first, _ = await with_database(cluster, 2)
        await until(lambda: 'lag_etags{database="db",destination="B",task=""} 0.0' in scrape(first))
        (link,) = first.server.databases.find("db").replication.outgoing
        read, flows = link._read, asyncio.Event()

        async def held_up(*arguments):
            await flows.wait()
            await read(*arguments)

        link._read = held_up
        await put(first, "users/2")
        alert = await raised(first, "replication-lag", "replication to node B is", "db")
        flows.set()
        await cleared(first, alert)

    run(tmp_path, steps, **QUICK)


def test_a_cluster_reports_once_what_all_its_nodes_see(tmp_path):
    async def steps(cluster):
        first, second, third = await with_database(cluster, 3)
        await until(lambda: not any(node.state.gossip.clock_watch.doubt() for node in cluster.nodes))
        third.server.clock.error = timedelta(hours=2)
        await until(lambda: alerts(first, "clock", "?node=A"))
        (alert,) = await alerts(first, "clock", "?node=A")
        assert "node C" in alert["Text"] and alert["Nodes"] == ["A"]
        await until(lambda: alerts(first, "clock", "?node=B"))
        assert [entry["Nodes"] for entry in await alerts(first, "clock") if entry["Key"] == "clock/C"] == [["A", "B"]]
        third.server.clock.error = timedelta()

        async def is_right():
            return not await alerts(second, "clock")

        await until(is_right)

        await cluster.stop(third)

        async def is_seen_by_both():
            return [entry["Nodes"] for entry in await alerts(first, "node")] == [["A", "B"]]

        await until(is_seen_by_both)
        alert = await raised(second, "node", "node C does not respond")
        await until(lambda: any(problem.key == "link/C" for problem in first.server.monitor.problems_of_node()))

        async def is_only_alert():
            return not await alerts(first, "link")

        await until(is_only_alert)
        nodes = (await ask(first, "GET", "/alerts"))["Nodes"]
        assert [bool(entry["Error"]) for entry in nodes] == [False, False, True]
        await ask(first, "POST", f"/admin/alerts/dismiss?id={alert['Id']}", status=204)
        assert not await alerts(second, "node")
        cluster.nodes.append(await third.start())

        async def is_resolved():
            return [entry["State"] for entry in await alerts(first, "node", "?all")] == ["resolved"]

        await until(is_resolved)

    run(tmp_path, steps, **QUICK)


def test_an_overdue_backup(tmp_path):
    async def steps(cluster):
        first, _, third = await with_database(cluster, 3)
        await cluster.stop(third)
        pinned = task_to(tmp_path / "backups", MentorNode="C", PinToMentorNode=True, FullBackupFrequency="* * * * *")
        task = await ask(first, "POST", f"{DB}/admin/periodic-backup", pinned)
        for node in cluster.nodes:
            node.server.clock.error = timedelta(hours=3)
        alert = await raised(first, "backup", "overdue", "db")
        await ask(first, "DELETE", f"{DB}/admin/tasks?type=Backup&id={task['TaskId']}")
        await cleared(first, alert)

    run(tmp_path, steps, **QUICK)


def test_an_expiring_certificate(certificates):
    async def steps():
        async with secured_server(certificates) as node:
            monitor = node.server.monitor
            left = node.server.tls.credential.certificate.not_after - datetime.now(UTC)
            node.server.clock.error = left - timedelta(days=3)
            monitor.look()
            (alert,) = (entry for entry in monitor.alerts.active() if entry.kind == "certificate")
            assert "expires on" in alert.text and "Replace" in alert.advice
            node.server.clock.error = timedelta()
            await until(lambda: monitor.look() or all(entry.kind != "certificate" for entry in monitor.alerts.active()))

    asyncio.run(steps())


def test_hints_name_bad_usage_and_outlast_a_restart(tmp_path):
    async def steps(cluster):
        (node,) = await with_database(cluster)
        commands = [
            {"Type": "PUT", "Id": f"rows/{n}", "Document": {"N": n, "@metadata": {"@collection": "Rows"}}}
            for n in range(limits.HUGE_RESULTS + 1)
        ]
        commands.append({"Type": "PUT", "Id": "novel", "Document": {"Text": "x" * 6 * limits.MIB}})
        await ask(node, "POST", f"{DB}/bulk_docs", {"Commands": commands}, 201)
        huge = await raised(node, "huge-documents", "6.0 MB was stored: novel", "db")
        await ask(node, "POST", f"{DB}/queries", {"Query": "from Rows limit 2048"})
        await ask(node, "POST", f"{DB}/streams/queries", {"Query": "from Rows"})
        assert not await alerts(node, "huge-results")
        await ask(node, "POST", f"{DB}/queries", {"Query": "from Rows"})
        many = await raised(node, "huge-results", "2,049 results", "db")

        node.server.monitor.slow_queries.threshold_ms = 10
        slow = (
            "declare function f(r) { let n = 0; while (n < 3000) n++; return {n}; } from Rows as r select f(r) limit $n"
        )
        await ask(node, "POST", f"{DB}/queries", {"Query": slow, "QueryParameters": {"n": 500}})
        await raised(node, "slow-queries", "stage Retrieve", "db")
        (entry,) = (await ask(node, "GET", f"{DB}/admin/slow-queries"))["Entries"]
        assert (entry["Query"], json.loads(entry["Parameters"]), entry["Results"]) == (slow, {"n": 500}, 500)
        assert sum(entry["Stages"].values()) == pytest.approx(entry["DurationMs"], abs=0.3)

        await ask(node, "POST", f"/admin/alerts/dismiss?id={many['Id']}", status=204)
        await node.stop()
        await node.start()
        assert await alerts(node, "huge-documents") == [huge] and not await alerts(node, "huge-results")
        await ask(node, "POST", f"{DB}/queries", {"Query": "from Rows"})
        assert (await raised(node, "huge-results", "2,049", "db"))["Count"] == 2

        await ask(node, "DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": True})
        await node.server.databases.create({"DatabaseName": "db"}, 1)
        assert not (await ask(node, "GET", "/alerts?all"))["Alerts"]
        assert not (await ask(node, "GET", f"{DB}/admin/slow-queries"))["Entries"]

    run(tmp_path, steps, **QUICK)


# ---- the rules of the list itself

FULL = Problem("disk", "the disk is full")


def new_alerts(folder, clock, key=None):
    """Return a list of alerts that is loaded from `folder`, or that is kept only in memory if that is None."""
    alert_list = Alerts(folder, key, clock, lambda name: "group")
    alert_list.load(0)
    return alert_list


def look(found, clock, *problems, unloaded=()):
    """Advance the clock by 60 ms, report the current problems, and return the state and the count of each alert."""
    clock.advance(60)
    found.follow(problems, unloaded.__contains__)
    return [(alert.state, alert.count) for alert in found.all()]


def test_a_dismissed_alert_stays_away_until_it_recurs_or_gets_worse(tmp_path):
    clock = ManualClock()
    alert_list = new_alerts(tmp_path, clock)
    for problems in ([FULL], [], [FULL]):  # it flickers
        assert look(alert_list, clock, *problems) == [("active", 1)]
    since = alert_list.all()[0].since
    alert_list.dismiss(alert_list.all()[0])
    asyncio.run(alert_list.save())
    alert_list = new_alerts(tmp_path, clock)
    assert (
        look(alert_list, clock) == look(alert_list, clock, FULL) == [("dismissed", 1)]
        and alert_list.all()[0].since == since
    )
    assert [look(alert_list, clock), look(alert_list, clock)][-1] == [("resolved", 1)]
    assert look(alert_list, clock, FULL) == [("active", 2)] and alert_list.all()[0].since > since
    alert_list.dismiss(alert_list.all()[0])
    assert look(alert_list, clock, Problem("disk", "worse", severity=Severity.CRITICAL)) == [("active", 3)]


def test_an_unloaded_database_keeps_its_alerts():
    clock = ManualClock()
    alert_list = new_alerts(None, clock)
    look(alert_list, clock, Problem("conflicts", "one").of("Shop"))
    clock.advance(3_600_000)
    assert look(alert_list, clock, unloaded=("shop",)) == [("active", 1)]
    assert look(alert_list, clock) == [("resolved", 1)]
    clock.advance(limits.ALERT_RESOLVED_KEPT_MS)
    assert not look(alert_list, clock)


def test_the_file_is_read_in_every_format_and_gets_encrypted(tmp_path):
    install_cipher()
    clock, key, file = ManualClock(), Key(bytes(range(32))), tmp_path / FILE_NAME
    shutil.copy(GOLDEN, file)
    alert_list = new_alerts(tmp_path, clock, key)
    assert [(alert.key, alert.state) for alert in alert_list.all()] == [
        ("disk", "dismissed"),
        ("huge-documents", "active"),
    ]
    asyncio.run(alert_list.save())
    assert b"novel" not in file.read_bytes() and new_alerts(tmp_path, clock, key).all() == alert_list.all()
    for damage in (file.read_bytes()[:-9], b"", GOLDEN.read_bytes()[:99], b'{"Format":2,"Alerts":[]}'):
        file.write_bytes(damage)
        assert not new_alerts(tmp_path, clock, key).all()
