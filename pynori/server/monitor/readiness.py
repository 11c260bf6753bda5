"""The facts by which `pynori checklist` judges whether a cluster is ready for production."""

from __future__ import annotations

import contextlib
from collections import deque
from typing import Any

from pynori import limits
from pynori.cluster.model import keyvalue, strong, topology
from pynori.cluster.model.sharding import plain_name
from pynori.config import OPTIONS
from pynori.errors import Unavailable
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.server.monitor.service import Monitor
from pynori.server.services.backups.scheduler import Backups
from pynori.server.strong.status import describe_local_members

Facts = dict[str, Any]


def of_node(monitor: Monitor) -> Facts:
    """Return the facts about this node. `Scrapes` and `Probes` list how many seconds ago the last ones came."""
    settings = monitor.settings
    now_ms = monitor.clock.monotonic_ms()

    def ages(times: deque[float]) -> list[float]:
        return [round((now_ms - at_ms) / 1_000, 1) for at_ms in reversed(times)]

    trips_ms = [
        sight.round_trip_ms for sight in monitor.state.gossip.sights().values() if sight.round_trip_ms is not None
    ]
    return {
        "Scrapes": ages(monitor.scrapes), "Probes": ages(monitor.probes), "Disk": _disk(monitor), "Lsm": _lsm(monitor),
        "ElectionTimeoutMs": settings.election_timeout_ms, "RoundTripMs": max(trips_ms, default=None),
        "LogFormat": settings.log_format, "HasLogFiles": settings.log_directory is not None, "Zone": settings.zone,
        "SnapshotsFail": monitor.kv is not None and bool(monitor.kv.schedules.problems()),
        "Strong": describe_local_members(monitor.databases),
    }  # fmt: skip


def _disk(monitor: Monitor) -> Facts | None:
    """Return the facts about the disk. `TrendBytes` is the free space that was used up in the last `TrendSeconds`."""
    if monitor.settings.run_in_memory:
        return None
    free_bytes, size_bytes = monitor.space()
    monitor.look()
    is_short = any(alert.kind == "disk" and alert.state != "resolved" for alert in monitor.alerts.all())
    facts = {"FreeBytes": free_bytes, "SizeBytes": size_bytes, "IsShort": is_short, "TrendBytes": 0, "TrendSeconds": 0}
    if samples := monitor.history.samples(limits.MONITOR_SAMPLES_KEPT * limits.MONITOR_LOOK_MS / 1_000):
        facts["TrendBytes"] = samples[0].disk_free_bytes - free_bytes
        facts["TrendSeconds"] = round((monitor.clock.now() - parse_timestamp(samples[0].time)).total_seconds())
    return facts


def _lsm(monitor: Monitor) -> Facts | None:
    """Return the write pressure of the key-value store, and those of its settings that are not at their defaults."""
    if monitor.kv is None:
        return None
    options = (option for option in OPTIONS if option.name.startswith("Lsm.") and monitor.origin(option) != "default")
    facts = {"Settings": {option.name: getattr(monitor.settings, option.field) for option in options}, "Pressure": 0}
    with contextlib.suppress(Unavailable):
        facts["Pressure"] = monitor.kv.hosting().disk.lsm.statistics()["pressure"]
    return facts


def of_cluster(monitor: Monitor, backups: Backups) -> Facts:
    """The voting members, and the copies and backups of each enabled database and of the shards."""
    state = monitor.state
    scheduled = {name for name, _ in backups.plans()}
    failing = {problem.database for problem in backups.problems()}
    databases = []
    for key, group in state.records.topologies().items():
        record = state.records.shared(key)
        name = record["DatabaseName"]
        nodes = group.instances
        database_voters = state.records.voters(key)
        databases.append(
            {
                "Name": name,
                "Nodes": nodes,
                "Voters": None if database_voters is None else database_voters.tags,
                "IsConverting": strong.is_converting(record),
                "Backup": _backup_state(plain_name(name) in scheduled, plain_name(name) in failing),
            }
        )
    voters = list(topology.urls(state.topology, topology.MEMBER))
    return {"Voters": voters, "Databases": databases, "Shards": _shards(monitor)}


def _shards(monitor: Monitor) -> Facts | None:
    table = monitor.state.tables["cluster"]
    if not (members := keyvalue.members(table)):
        return None
    layout = table.get(keyvalue.LAYOUT)
    schedules = [
        schedule for schedule in table.get(keyvalue.SCHEDULES, {}).values() if not schedule["task"].get("Disabled")
    ]
    is_served = any(member["address"] for member in members.values())
    is_failing = any(schedule["status"].get("Error") or not is_served for schedule in schedules)
    return {
        "NodeCount": len(members),
        "ReplicationFactor": monitor.settings.replication_factor if layout is None else layout["factor"],
        "Backup": _backup_state(bool(schedules), is_failing),
    }


def _backup_state(is_scheduled: bool, is_failing: bool) -> str:
    if is_failing:
        return "failing"
    return "working" if is_scheduled else "none"
