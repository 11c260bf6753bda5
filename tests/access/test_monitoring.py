"""Tenants see the alerts, slow queries and requests of their own databases, and nothing of others or of the machine."""

from __future__ import annotations

from pynori.runtime.reporting.problems import Problem, Severity
from pynori.server.monitor.reports import Question
from tests.access.conftest import Node
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.waiting import wait_until


def test_alerts(node: Node) -> None:
    """A reader sees them, and the database's admin may dismiss them."""

    async def provoke() -> None:
        for database in ("own", "other", None):
            node.server.monitor.alerts.note(Problem("huge-results", "x", severity=Severity.HINT, database=database))

    node.run(provoke())
    ids = {e["Database"]: e["Id"] for e in node.root.call("GET", "/alerts")["Alerts"] if e["Kind"] == "huge-results"}
    reader, admin = node.user(own="Read"), node.user(own="Admin")
    assert {each["Database"] for each in reader.call("GET", "/alerts?all")["Alerts"]} == {"own"}
    assert "database admin" in reader.refusal("POST", f"/admin/alerts/dismiss?id={ids['own']}")
    for database, status in (("other", 404), (None, 404), ("own", 204)):
        admin.call("POST", f"/admin/alerts/dismiss?id={ids[database]}", status=status)
    assert ids["own"] not in {each["Id"] for each in reader.call("GET", "/alerts")["Alerts"]}


def test_slow_queries_and_requests(node: Node) -> None:
    admin, stranger = node.user(own="Admin"), node.user(other="Admin")
    node.server.monitor.slow_queries.threshold_ms = 0
    assert admin.call("GET", "/databases/own/admin/requests")["Entries"] == []
    for name in ("other", "own"):
        node.root.call("POST", f"/databases/{name}/queries", {"Query": f"from Notes where id() = '{name}'"})
    stranger.refusal("GET", "/databases/own/docs?id=other")
    for report in ("slow-queries", "requests"):
        path = f"/databases/own/admin/{report}"
        wait_until(lambda: admin.call("GET", path)["Entries"])  # noqa: B023
        found = admin.call("GET", path)
        assert [each["Query"] for each in found["Entries"]] == ["from Notes where id() = 'own'"]
        assert found["Cursor"] == 1
        stranger.refusal("GET", path)
        admin.refusal("GET", f"/admin/monitoring/{report}")


def test_secured_nodes_relay_reports(certificates, tmp_path) -> None:
    async def steps(cluster: Cluster) -> None:
        first, _ = await cluster.of(2)
        found = await first.server.relay.ask_all(Question("raft"))
        assert [(each["Tag"], each["Error"], each["Leader"]) for each in found] == [("A", None, "A"), ("B", None, "A")]

    run(tmp_path, steps, election_timeout_ms=5_000, **certificates.settings)
