"""The items of the production checklist. Each returns its status, and a sentence about what it has looked at."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from pynori.cli.nodes import name_of, names_of
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.sharding.shard_names import describe_group
from pynori.runtime.time.clock import SystemClock

Json = dict[str, Any]
Result = tuple[str, str]  # one of STATUSES, and a sentence
DONE, MISSING, UNKNOWN = STATUSES = ("done", "missing", "cannot tell")
REQUESTS, LATENCY, COMPACTIONS, LEADERS, DISK = METRICS = (
    "kv_requests_total", "kv_request_duration_ms_bucket", "lsm_compaction_duration_ms_count",
    "raft_leader_changes_total", "pynori_disk_free_bytes",
)  # fmt: skip
COPIES_MIN = 3  # the fewest nodes, or replicas, that keep a majority when one is lost
VISITS_SECONDS = 300  # two scrapes or probes in this time are regular ones
ROUND_TRIPS_MIN = 10  # the election timeout must be at least this many round trips long
TREND_SECONDS_MIN = 600  # the history of free space that a forecast needs
FULL_HOURS_MIN = 24
DRILL_DAYS_MAX = 90
NO_SHARDS = "no node runs the key-value service, and databases need no compaction"
KEYS_NEED_SNAPSHOTS = "backups of databases hold no keys, so run: pynori shard schedule"


@dataclass(frozen=True, slots=True)
class Prometheus:
    """What a Prometheus server has reported, or the error that prevented asking it."""

    instances: dict[str, int] = field(default_factory=dict)  # by metric: the number of instances that report it
    rules: dict[str, str] = field(default_factory=dict)  # the expression of each alert
    error: str = ""


@dataclass(frozen=True, slots=True)
class Evidence:
    """Everything that the checks look at."""

    facts: Json  # the body of /admin/monitoring/checklist
    prometheus: Prometheus | None
    drill_record: Path

    @property
    def nodes(self) -> list[Json]:
        """The facts of the nodes that have responded."""
        return [node for node in self.facts["Nodes"] if not node["Error"]]

    def of_each_node(self, check: Callable[[Json], Result]) -> Result:
        """Run a check on every node, and return the worst status with the sentences of all nodes.

        Nodes with the same sentence are listed together.
        """
        results = {
            node["Tag"]: (UNKNOWN, "no report") if node["Error"] else check(node) for node in self.facts["Nodes"]
        }
        texts = dict.fromkeys(text for _, text in results.values())
        sentences = (
            f"{names_of(tag for tag, result in results.items() if result[1] == text)}: {text}" for text in texts
        )
        return _worst(*(status for status, _ in results.values())), "; ".join(sentences)


def _worst(*statuses: str) -> str:
    return next((status for status in (MISSING, UNKNOWN) if status in statuses), DONE)


def _status(is_done: bool) -> str:
    return DONE if is_done else MISSING


def _both(first: Result, second: Result) -> Result:
    first_status, first_text = first
    second_status, second_text = second
    return _worst(first_status, second_status), f"{first_text}; {second_text}"


def _some(names: list[str]) -> str:
    """Join the first five names, and count the rest."""
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")


# ---- before deployment


def _disk_space(evidence: Evidence) -> Result:
    def check(node: Json) -> Result:
        if (disk := node["Disk"]) is None:
            return MISSING, "runs in memory"
        text = f"{format_size(disk['FreeBytes'])} of {format_size(disk['SizeBytes'])} free"
        return (MISSING, f"{text}, which raises the disk alert") if disk["IsShort"] else (DONE, text)

    return evidence.of_each_node(check)


def _visited(key: str, what: str, evidence: Evidence) -> Result:
    """Check that each node has had two recent requests for `what`. `node[key]` lists their ages in seconds."""

    def check(node: Json) -> Result:
        if sum(age <= VISITS_SECONDS for age in node[key]) >= 2:
            return DONE, f"regular requests for {what}"
        return MISSING, f"fewer than two requests for {what} in the last {VISITS_SECONDS // 60} minutes"

    return evidence.of_each_node(check)


_scraped = partial(_visited, "Scrapes", "/metrics")


def _compaction_settings(evidence: Evidence) -> Result:
    if evidence.facts["Shards"] is None:
        return DONE, NO_SHARDS
    stores = [node["Lsm"] for node in evidence.nodes if node["Lsm"]]
    is_uniform = all(store["Settings"] == stores[0]["Settings"] for store in stores)

    def check(node: Json) -> Result:
        if (lsm := node["Lsm"]) is None:
            return DONE, "has no shards"
        settings_text = ", ".join(f"{name}={value}" for name, value in lsm["Settings"].items()) or "the defaults"
        if lsm["Pressure"]:
            return MISSING, f"compaction throttles writes with {settings_text}"
        if not is_uniform:
            return MISSING, f"{settings_text}, unlike another node"
        if not lsm["Settings"]:
            return UNKNOWN, "the defaults, without throttling; set an Lsm setting once you have reviewed them"
        return DONE, f"{settings_text}, without throttling"

    return evidence.of_each_node(check)


def _raft_timeouts(evidence: Evidence) -> Result:
    if len(evidence.facts["Nodes"]) == 1:
        return DONE, "a single node holds no elections"
    is_uniform = len({node["ElectionTimeoutMs"] for node in evidence.nodes}) == 1

    def check(node: Json) -> Result:
        timeout_ms, trip_ms = node["ElectionTimeoutMs"], node["RoundTripMs"]
        if not is_uniform:
            return MISSING, f"election timeout {timeout_ms} ms, unlike another node"
        if trip_ms is None:
            return UNKNOWN, "no round trip has been measured yet"
        text = f"election timeout {timeout_ms} ms, longest round trip {trip_ms:.1f} ms"
        wanted_ms = ROUND_TRIPS_MIN * trip_ms
        return (DONE, text) if timeout_ms >= wanted_ms else (MISSING, f"{text}, which needs {wanted_ms:.0f} ms")

    return evidence.of_each_node(check)


def _json_logs(evidence: Evidence) -> Result:
    def check(node: Json) -> Result:
        if node["LogFormat"] != "json" and node["HasLogFiles"]:
            return DONE, "JSON files in Logs.Path"
        return _status(node["LogFormat"] == "json"), f"Logs.Format is {node['LogFormat']}"

    return evidence.of_each_node(check)


# ---- monitoring


def _collected(metric: str, evidence: Evidence) -> Result:
    """Check that Prometheus has a metric from all nodes or, without a Prometheus to ask, that the nodes are scraped."""
    prometheus, wanted = evidence.prometheus, len(evidence.facts["Nodes"])
    if metric == COMPACTIONS:
        if evidence.facts["Shards"] is None:
            return DONE, NO_SHARDS
        wanted = evidence.facts["Shards"]["NodeCount"]
    if prometheus is None:
        status, text = _scraped(evidence)
        return status, f"each scrape has {metric}; {text}"
    if prometheus.error:
        return UNKNOWN, prometheus.error
    count = prometheus.instances[metric]
    return _status(count >= wanted), f"instances with {metric} in Prometheus: {count}, expected: {wanted}"


def _alerted(metric: str, evidence: Evidence) -> Result:
    """Check that a metric is collected, and that an alert rule uses it."""
    status, text = _collected(metric, evidence)
    if status != DONE:
        return status, text
    if evidence.prometheus is None:
        return UNKNOWN, f"{metric} is scraped; give --prometheus to look for an alert rule"
    names = [name for name, expression in evidence.prometheus.rules.items() if metric in expression]
    return _status(bool(names)), f"{text}; alert rules that use it: {_some(names) or 'none'}"


def _growth(evidence: Evidence) -> Result:
    """Check that free space is watched, and that at its present trend no disk fills up within FULL_HOURS_MIN."""

    def check(node: Json) -> Result:
        if (disk := node["Disk"]) is None:
            return MISSING, "runs in memory"
        if disk["TrendSeconds"] < TREND_SECONDS_MIN:
            return DONE, "too little history for a forecast"
        hourly = disk["TrendBytes"] * 3_600 / disk["TrendSeconds"]
        if hourly <= 0:
            return DONE, "free space is not shrinking"
        hours = disk["FreeBytes"] / hourly
        return _status(hours >= FULL_HOURS_MIN), f"{format_size(hourly)} more per hour, full in {hours:,.0f} hours"

    watched = _collected(DISK, evidence) if evidence.prometheus is None else _alerted(DISK, evidence)
    return _both(watched, evidence.of_each_node(check))


# ---- high availability


def _three_nodes(evidence: Evidence) -> Result:
    voters = evidence.facts["Voters"]
    up = [node["Tag"] for node in evidence.nodes if node["Tag"] in voters]
    return _status(len(up) >= COPIES_MIN), f"voting members: {names_of(voters)}; responding: {names_of(up) or 'none'}"


def _replication_factor(evidence: Evidence) -> Result:
    factors = {
        describe_group(database["Name"], "database"): len(database["Nodes"]) for database in evidence.facts["Databases"]
    }
    if (shards := evidence.facts["Shards"]) is not None:
        factors["the key-value service"] = min(shards["ReplicationFactor"], shards["NodeCount"])
    if not factors:
        return UNKNOWN, "the cluster has no data yet"
    modes = "".join(f"; {sentence}" for sentence in _describe_modes(evidence))
    if low := [f"{name} has {factor}" for name, factor in factors.items() if factor < COPIES_MIN]:
        return MISSING, _some(low) + modes
    return DONE, f"at least {COPIES_MIN} copies of {_some(list(factors))}{modes}"


def _describe_modes(evidence: Evidence) -> Iterator[str]:
    """Name the strong databases with their leaders and lags, and the databases that are being converted."""
    databases = evidence.facts["Databases"]
    if names := [database["Name"] for database in databases if database.get("Voters")]:
        yield f"strong: {_some([_describe_members(evidence, name) for name in names])}"
    if names := [describe_group(database["Name"]) for database in databases if database.get("IsConverting")]:
        yield f"being converted: {_some(names)}"


def _describe_members(evidence: Evidence, name: str) -> str:
    members = {node["Tag"]: node["Strong"][name] for node in evidence.nodes if name in node.get("Strong", ())}
    if not members:
        return f"{describe_group(name)} (not loaded)"
    leaders = names_of(sorted({member["leader"] for member in members.values() if member["leader"]}))
    lags = ", ".join(f"{name_of(tag)} {member['lag_commits']}" for tag, member in members.items())
    return f"{describe_group(name)} (leader {leaders or 'none'}, lag in commits: {lags})"


def _zones(evidence: Evidence) -> Result:
    """Check that losing any one zone leaves a majority of the voters, and a copy of each database."""
    status, text = evidence.of_each_node(lambda node: (DONE, node["Zone"]) if node["Zone"] else (MISSING, "no Zone"))
    if status != DONE:
        return status, text
    zones = {node["Tag"]: node["Zone"] for node in evidence.nodes}
    voters = evidence.facts["Voters"]
    zone, count = Counter(zones.get(tag) for tag in voters).most_common(1)[0]
    if 2 * count >= len(voters):
        return MISSING, f"{text}; without zone {zone} there is no majority"
    for database in evidence.facts["Databases"]:
        if database_voters := database.get("Voters"):
            zone, count = Counter(map(zones.get, database_voters)).most_common(1)[0]
            if 2 * count >= len(database_voters):
                name = describe_group(database["Name"])
                return MISSING, f"{text}; without zone {zone} the strong database {name} has no majority"
    confined = [
        describe_group(database["Name"])
        for database in evidence.facts["Databases"]
        if len(set(map(zones.get, database["Nodes"]))) < 2
    ]
    return (MISSING, f"{text}; in a single zone: {_some(confined)}") if confined else (DONE, text)


def _backups(evidence: Evidence) -> Result:
    states = {
        describe_group(database["Name"], "database"): database["Backup"] for database in evidence.facts["Databases"]
    }
    if (shards := evidence.facts["Shards"]) is not None:
        is_failing = any(node.get("SnapshotsFail") for node in evidence.nodes)
        states["the key-value service"] = "failing" if is_failing else shards["Backup"]
    if not states:
        return UNKNOWN, "the cluster has no data yet"
    sentences = {"none": "has no schedule", "failing": "has a schedule that fails or is overdue"}
    if lacking := [f"{name} {sentences[state]}" for name, state in states.items() if state in sentences]:
        advice = f"; {KEYS_NEED_SNAPSHOTS}" if states.get("the key-value service") == "none" else ""
        return MISSING, _some(lacking) + advice
    return DONE, f"working schedules for {_some(list(states))}"


class _Drill(msgspec.Struct):
    finished: datetime
    passed: bool
    faults: list[str]


def _drill(evidence: Evidence) -> Result:
    path = evidence.drill_record
    try:
        drill = msgspec.json.decode(path.read_bytes(), type=_Drill)
    except FileNotFoundError:
        return MISSING, f"there is no {path}; run: pynori drill"
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        return UNKNOWN, f"{path} cannot be read: {error}"
    days = max(0, (SystemClock().now() - drill.finished.astimezone()).days)
    text = f"{path}: {'passed' if drill.passed else 'failed'} {days} days ago, with {', '.join(drill.faults)}"
    if lacking := [kind for kind in ("kill", "partition") if not any(kind in fault for fault in drill.faults)]:
        return MISSING, f"{text}, but no {' and no '.join(lacking)}"
    return _status(drill.passed and days <= DRILL_DAYS_MAX), text


BEFORE, MONITORING, AVAILABILITY = "Before deployment", "Monitoring", "High availability"
# The section, the name for programs, the title, and the check.
ITEMS: tuple[tuple[str, str, str, Callable[[Evidence], Result]], ...] = (
    (BEFORE, "disk-space", "The data directory has enough space", _disk_space),
    (BEFORE, "metrics", "Metrics are collected", _scraped),
    (BEFORE, "balancer", "A load balancer checks health", partial(_visited, "Probes", "/readyz or /health/quick")),
    (BEFORE, "compaction-settings", "Compaction settings are reviewed", _compaction_settings),
    (BEFORE, "raft-timeouts", "Raft timeouts fit the network's latency", _raft_timeouts),
    (BEFORE, "json-logs", "Logs are JSON", _json_logs),
    (MONITORING, "request-volume", "Request volume is tracked", partial(_collected, REQUESTS)),
    (MONITORING, "latency", "Latency percentiles are tracked", partial(_collected, LATENCY)),
    (MONITORING, "compaction-time", "Compaction time is tracked", partial(_collected, COMPACTIONS)),
    (MONITORING, "leader-changes", "Leader changes raise an alert", partial(_alerted, LEADERS)),
    (MONITORING, "growth", "The growth of data and journals is watched", _growth),
    (AVAILABILITY, "three-nodes", "At least three nodes vote", _three_nodes),
    (AVAILABILITY, "replication-factor", "The replication factor is at least 3", _replication_factor),
    (AVAILABILITY, "zones", "Nodes are spread over zones", _zones),
    (AVAILABILITY, "backups", "Backups and snapshots are scheduled", _backups),
    (AVAILABILITY, "drill", "A failure drill has passed in the last 90 days", _drill),
)
