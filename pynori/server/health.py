"""The answers of `/health/quick` for balancers, and of `/health` for people.

The quick one compares a few values in memory. The full one adds faults of databases and indexes, damaged pages, a lack
of disk or open files, and a cluster without a majority. Its list of shards has one entry, shard 0: the cluster's own
state, which is active while this node hears of a majority.
"""

from __future__ import annotations

from typing import Any

from pynori import limits
from pynori.server.process import open_files
from pynori.server.server import Server
from pynori.server.services.disk_watch import DiskSpace

NO_MAJORITY = (
    "cluster: this node hears of no majority; documents are served, but databases, indexes, identities and "
    "compare-exchange values cannot be changed"
)


def quick(server: Server) -> tuple[int, bytes]:
    """Status and body of `/health/quick`."""
    if server.is_running and server.state.driver.failure is None:
        return 200, b"OK"
    return 503, b"UNAVAILABLE"


def full(server: Server) -> dict[str, Any]:
    """The body of `/health`; `status` is healthy, passive, degraded (see `problems`) or unhealthy."""
    problems = server.databases.problems()
    problems += server.scrubber.problems() + server.backups.problems() + open_files.problems()
    problems += [] if server.audit is None else server.audit.problems()
    space = None if server.disk_watch is None else server.disk_watch.measure()
    if space is not None and space.warns:
        doing = "documents are refused" if space.refuses else "documents are still taken"
        problems.append(f"disk of {server.settings.data_dir}: {space.free_percent:.1f} % free; {doing}")
    certificate = server.certificate_health
    if certificate is not None:
        problems += certificate.problems()
    has_majority = not server.state.driver.is_cut_off
    if not has_majority:
        problems.append(NO_MAJORITY)
    status = "degraded" if problems else "passive" if server.state.is_passive else "healthy"
    failure = server.state.driver.failure
    if not server.is_running or failure is not None:
        status = "unhealthy"
        problems.append("the server is starting or stopping" if failure is None else str(failure))
    index = server.state.raft_index
    return {
        "status": status,
        "node_id": server.settings.node_id or server.node_tag,
        "node_tag": server.node_tag,
        "uptime_seconds": round(server.metrics.uptime_ms() / 1_000.0, 3),
        "total_shards": limits.SHARDS_TOTAL,
        "active_shards": int(has_majority),
        "shards": [
            {
                "id": 0,
                "status": "active" if has_majority else "inactive",
                "is_leader": server.state.driver.is_leader,
                "term": server.state.driver.term,
                "commit_index": index,
                "applied_index": index,
            }
        ],
        "databases": len(server.databases.names()),
        "disk": _disk(space),
        **({} if certificate is None else {"certificate": certificate.shape()}),
        "problems": problems,
        "hints": _hints(server),
    }


def _hints(server: Server) -> list[str]:
    """What is worth a look, and leaves the status as it is."""
    of_limits = [hint for each in server.databases.open_databases() for hint in each.limits.hints()]
    return server.pressure.hints() + of_limits


def of_databases(whole: dict[str, Any], names: list[str]) -> dict[str, Any]:
    """The body of `/health` without what concerns the machine, or other databases than these."""
    own = tuple(f"database {name.lower()}: " for name in names)
    problems = [each for each in whole["problems"] if each == NO_MAJORITY or each.lower().startswith(own)]
    status = "healthy" if whole["status"] == "degraded" and not problems else whole["status"]
    hints = [each for each in whole["hints"] if each.lower().startswith(own)]
    public = {key: whole[key] for key in ("node_id", "node_tag", "uptime_seconds")}
    return {"status": status, **public, "databases": len(names), "problems": problems, "hints": hints}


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
