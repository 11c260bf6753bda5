"""The responses of `/livez`, `/health/quick` and `/readyz` for load balancers, and of `/health` for people.

The first three only compare a few values in memory. `/health` lists the problems of all services, and the shards of the
key-value service. Until this node has a replica of shard 0, the entry for that shard shows the cluster's own Raft group
instead, which counts as active while it has a majority.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from pynori import limits
from pynori.cluster.model.sharding import plain_name
from pynori.letters import to_lower
from pynori.runtime.reporting.problems import ALL_DATABASES, Problem, Severity
from pynori.runtime.time.clock import wire_time
from pynori.server.base.conditions import ONLINE, Condition, condition_of
from pynori.server.server import Server
from pynori.server.services.disk_watch import DiskSpace
from pynori.server.strong.status import describe_local_members, describe_missing_failover


def live(server: Server) -> tuple[int, bytes]:
    """Status and body of `/livez`."""
    # A node whose state files have vanished stays live, because a restart would lose what it still has in memory.
    if server.is_running and (server.state.driver.failure is None or server.state.has_lost_files):
        return 200, b"OK"
    return 503, b"UNAVAILABLE"


def quick(server: Server) -> tuple[int, bytes]:
    """Status and body of `/health/quick`: as `live`, and a node of the key-value service must reach a quorum."""
    server.monitor.probes.append(server.clock.monotonic_ms())
    return live(server) if server.kv is None or server.kv.is_ready() else (503, b"UNAVAILABLE")


def ready(server: Server) -> tuple[int, bytes]:
    """Return the status and body of `/readyz`. Unlike `quick`, it also fails for problems that no restart fixes."""
    server.monitor.probes.append(server.clock.monotonic_ms())
    is_ready = all(service.is_ready() for service in server.services) and not server.cluster.is_drained
    if server.state.recovery.doubt.refusal() and not server.databases.open_databases():
        is_ready = False
    return live(server) if is_ready else (503, b"UNAVAILABLE")


def full(server: Server, *, has_causes: bool = True) -> dict[str, Any]:
    """The body of `/health`; `status` is healthy, passive, degraded (see `problems`) or unhealthy."""
    problems = server.problems() if has_causes else list(map(_without_cause, server.problems()))
    if not server.is_running:
        text = "the server is starting or stopping"
        problems.append(Problem("server", text, severity=Severity.CRITICAL, since=server.clock.now()))
    space = None if server.disk_watch is None else server.disk_watch.measure()
    certificate = server.certificate_health
    strong_members = describe_local_members(server.databases) if has_causes else {}
    notes = describe_missing_failover(server.state) if has_causes else []
    return {
        "status": _status(server, problems),
        **_node(server),
        **_shards(server),
        "databases": len(server.databases.names()),
        "disk": _disk(space),
        **({} if certificate is None else {"certificate": certificate.shape()}),
        **({"strong_databases": strong_members} if strong_members else {}),
        **({"notes": notes} if notes else {}),
        **(_conditions(server, server.databases.names()) if has_causes else {}),
        **_problem_lists(problems),
    }


def _without_cause(problem: Problem) -> Problem:
    """Return a problem with only its kind, severity and database. The rest may quote users' data or addresses."""
    return replace(problem, key=problem.kind, text=problem.kind, advice="")


def of_databases(server: Server, names: list[str]) -> dict[str, Any]:
    """Return the body of `/health` for a tenant: only what concerns these databases, and nothing of the machine."""
    wanted_names = {ALL_DATABASES, *(to_lower(name) for name in names)}
    problems = [
        problem for problem in server.problems() if to_lower(plain_name(problem.database or "")) in wanted_names
    ]
    return {
        "status": _status(server, problems),
        **_node(server),
        "databases": len(names),
        **_conditions(server, names),
        **_problem_lists(problems),
    }


def condition(server: Server, name: str) -> Condition:
    """Return whether a database serves requests, and what it lacks."""
    return condition_of(server.state, name, server.strong.absent_tags())


def _conditions(server: Server, names: list[str]) -> dict[str, Any]:
    """Return the member that lists those of the databases that are not simply online. It is absent if all are."""
    notable = {}
    for name in names:
        if (stated := condition(server, name)) != ONLINE:
            notable[name] = {"state": stated.state, "text": server.state.naming.names.apply(stated.text or "")}
    return {"conditions": notable} if notable else {}


def _shards(server: Server) -> dict[str, Any]:
    driver = server.state.driver
    index = server.state.raft_index
    cluster_group = {
        "id": 0,
        "status": "inactive" if driver.is_cut_off else "active",
        "is_leader": driver.is_leader,
        "term": driver.term,
        "commit_index": index,
        "applied_index": index,
    }
    if server.kv is not None:
        return server.kv.shards_health(cluster_group)
    return {"total_shards": limits.SHARDS_TOTAL, "active_shards": int(not driver.is_cut_off), "shards": [cluster_group]}


def _status(server: Server, problems: list[Problem]) -> str:
    severities = {problem.severity for problem in problems}
    if Severity.CRITICAL in severities or not server.is_running or server.state.driver.failure is not None:
        return "unhealthy"
    if Severity.ERROR in severities:
        return "degraded"
    return "passive" if server.state.is_passive else "healthy"


def _node(server: Server) -> dict[str, Any]:
    return {
        "node_id": server.settings.node_id or server.node_tag,
        "node_tag": server.node_tag,
        "uptime_seconds": round(server.metrics.uptime_ms() / 1_000.0, 3),
    }


def _problem_lists(problems: list[Problem]) -> dict[str, Any]:
    return {
        "problems": [str(problem) for problem in problems if problem.severity is not Severity.HINT],
        "hints": [str(problem) for problem in problems if problem.severity is Severity.HINT],
        "details": [_shape(problem) for problem in problems],
    }


def _shape(problem: Problem) -> dict[str, Any]:
    return {
        "key": problem.key,
        "severity": problem.severity.value,
        "database": None if problem.database == ALL_DATABASES else problem.database,
        "since": problem.since and wire_time(problem.since),
        "text": problem.text,
        "advice": problem.advice or None,
    }


def _disk(space: DiskSpace | None) -> dict[str, Any] | None:
    if space is None:
        return None
    return {
        "free_bytes": space.free_bytes,
        "total_bytes": space.total_bytes,
        "free_percent": space.free_percent,
        "refuses_below_bytes": space.refuse_bytes,
        "refuses_documents": space.refuses,
    }
