"""The reports that a node gives about itself, as JSON values.

Each report is a function of the `Monitor` and a `Question`. `REPORTS` lists them under the names by which routes and
other nodes ask for them (`relay.py`). A few, such as "dismiss" and "cancel-query", act instead of reporting.

No report checks a permission. The node that receives the client's request does that.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable
from dataclasses import fields
from datetime import timedelta
from typing import Any

import msgspec

import pynori
from pynori.cluster.consensus.entries import decode_proposal
from pynori.cluster.model import topology
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.raft.types import Entry, EntryKind
from pynori.config import OPTIONS, Settings
from pynori.errors import PynoriError
from pynori.indexes.index import Index
from pynori.letters import to_lower
from pynori.runtime.net.address import without_users
from pynori.runtime.reporting import log
from pynori.runtime.system import resources, thread_report
from pynori.runtime.time.clock import wire_time
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.monitor import alerts, readiness
from pynori.server.monitor.instance import instance_report, measure_backlogs
from pynori.server.monitor.machine import disk_durations
from pynori.server.monitor.service import Monitor

Report = dict[str, Any]
_HIDDEN = frozenset(field.name for field in fields(Settings) if not field.repr)  # the settings that are secrets


class Question(msgspec.Struct, omit_defaults=True):
    """Names the report that is wanted. Each report reads only those other fields that concern it."""

    report: str
    database: str | None = None
    after: int | None = None  # a cursor
    count: int = 0
    level: str = "trace"
    id: str = ""
    is_brief: bool = False  # leaves out the figures of each database


def _alerts(monitor: Monitor, question: Question) -> Report:
    monitor.look()
    state = monitor.state
    return {"Alerts": [alerts.shape(alert, state.server_id, state.node_tag) for alert in monitor.alerts.all()]}


def _dismiss(monitor: Monitor, question: Question) -> Report:
    for alert in monitor.alerts.all():
        if alerts.id_of(alert, monitor.state.server_id) == question.id:
            monitor.alerts.dismiss(alert)
    return {}


def _history(monitor: Monitor, question: Question) -> Report:
    latest, databases = (monitor.history.latest_of_node(), []) if question.is_brief else monitor.history.latest()
    return {
        "Role": monitor.state.driver.role, "Version": pynori.__version__,
        "UptimeSeconds": round(monitor.metrics.uptime_ms() / 1_000), "Processors": resources.processors(),
        "MemoryMaxBytes": resources.memory_bytes_max(), "DiskSizeBytes": monitor.space()[1],
        "Samples": msgspec.to_builtins(monitor.history.samples(question.count)),
        "Latest": msgspec.to_builtins(latest), "Databases": databases,
    }  # fmt: skip


def _kept_samples(monitor: Monitor, question: Question) -> Report:
    """Return the copied samples of the node `id` that are between `after` and `count` seconds old."""
    samples = monitor.peer_history.samples(question.id, question.after or 0, question.count)
    return {"Samples": msgspec.to_builtins(samples)}


def _group_id(monitor: Monitor, question: Question) -> str | None:
    if question.database is None:
        return None
    return monitor.group_id(question.database) or monitor.state.records.group_id(question.database)


def _instances_of(monitor: Monitor, database: str | None) -> list[OpenDatabase]:
    """Return the open instances of a database and of its shards, or those of all databases."""
    instances = monitor.databases.open_databases()
    if database is None:
        return instances
    return [
        opened
        for opened in instances
        if to_lower(database) in (to_lower(opened.name), to_lower(plain_name(opened.name)))
    ]


def _slow_queries(monitor: Monitor, question: Question) -> Report:
    return monitor.slow_queries.page(_group_id(monitor, question), question.after)


def _queries(monitor: Monitor, question: Question) -> Report:
    now_ms = monitor.clock.monotonic_ms()
    queries = [
        {
            "Database": opened.name, "Id": query.id, "Index": query.index_name, "Query": query.request.text,
            "DurationMs": round(now_ms - query.began_ms, 3), "IsStreaming": query.is_streaming,
        }
        for opened in _instances_of(monitor, question.database)
        for query in opened.running_queries.all()
    ]  # fmt: skip
    return {"Queries": queries}


def _cancel_query(monitor: Monitor, question: Question) -> Report:
    """Cancel a running query. The question's `count` holds the query's id, and its `id` the name of the index."""
    instances = _instances_of(monitor, question.database or "")
    return {"WasRunning": any(opened.running_queries.kill(question.id, question.count) for opened in instances)}


def _requests(monitor: Monitor, question: Question) -> Report:
    return monitor.traffic.poll(_group_id(monitor, question), question.after)


def _logs(monitor: Monitor, question: Question) -> Report:
    page = log.RECENT.page(question.after)
    lowest = log.LEVELS.get(question.level, 0)
    lines = [msgspec.json.decode(line) for number, line in page["Entries"] if number >= lowest]
    return page | {"Level": log.level(), "Entries": lines}


def _settings(monitor: Monitor, question: Question) -> Report:
    defaults = Settings()
    settings = []
    for option in OPTIONS:
        value = getattr(monitor.settings, option.field)
        default = getattr(defaults, option.field)
        origin = monitor.origin(option)
        if option.field == "log_level" and log.is_configured() and log.level() != value:
            value, origin = log.level(), "a request to /admin/logs/configuration"
        settings.append({
            "Name": option.name, "Value": "(hidden)" if value and option.field in _HIDDEN else _setting_text(value),
            "Default": _setting_text(default), "Origin": origin, "Unit": option.unit, "Description": option.sentence,
        })  # fmt: skip
    return {"Settings": settings}


def _setting_text(value: object) -> str | None:
    """Return the value of a setting as a string. A URL loses its user and its query, which may hold secrets."""
    if isinstance(value, tuple):
        return ",".join(value)
    if value is None or isinstance(value, bool):
        return None if value is None else to_lower(str(value))
    return without_users(str(value)).partition("?")[0] if "://" in str(value) else str(value)  # a URL may hold a key


def _raft(monitor: Monitor, question: Question) -> Report:
    """Report this node's view of the cluster's Raft group, with the last `question.count` entries of its log."""
    state = monitor.state
    now = monitor.clock.now()
    status, stored = state.driver.inspect()
    nodes = topology.nodes(state.topology)
    tags = {node["id"]: tag for tag, node in nodes.items()}
    first_index, last_index = stored.first_index(), stored.last_index()
    last_entries = (
        stored.entries(max(first_index, last_index - question.count + 1), last_index + 1, 2**62)
        if question.count
        else []
    )
    channels = state.driver.transport.peers()
    sights = state.gossip.sights()
    peers = []
    for tag, node in nodes.items():
        if node["id"] != status.node_id:
            is_connected, lost_seconds = channels.get(node["id"], (False, None))
            progress = status.progress.get(node["id"])
            peers.append({
                "Tag": tag, "Url": node["url"], "Role": node["role"], "IsConnected": is_connected,
                "UnreachableSince": None if lost_seconds is None else wire_time(now - timedelta(seconds=lost_seconds)),
                "RoundTripMs": sights[tag].round_trip_ms if tag in sights else None,
                "MatchIndex": progress and progress.match, "Behind": progress and max(0, last_index - progress.match),
            })  # fmt: skip
    # The events name nodes by their raft ids in hexadecimal. These are replaced by tags.
    tags_by_hex_id = {f"{node_id:x}": tag for node_id, tag in tags.items()}
    events = [
        {
            "Time": wire_time(now - timedelta(seconds=age_seconds)),
            "Text": re.sub(
                r"(?<=node )[0-9a-f]+\b|\b[0-9a-f]{8,}\b", lambda match: tags_by_hex_id.get(match[0], match[0]), text
            ),
        }
        for age_seconds, text in state.driver.events()
    ]
    return {
        "Role": state.driver.role, "Term": status.hard_state.term, "Leader": tags.get(status.soft_state.leader),
        "VotedFor": tags.get(status.hard_state.vote), "FirstIndex": first_index, "LastIndex": last_index,
        "CommitIndex": status.hard_state.commit, "AppliedIndex": state.driver.applied_index, "Peers": peers,
        "Entries": [_entry(entry, status.hard_state.commit) for entry in last_entries], "Events": events,
    }  # fmt: skip


def _entry(entry: Entry, commit: int) -> Report:
    """Describe an entry of the Raft log, without the command's fields, which hold values and secrets."""
    if entry.kind != EntryKind.NORMAL:
        name = "membership"
    elif entry.data:
        name = decode_proposal(entry.data).name
    else:
        name = "new leader"
    return {
        "Index": entry.index, "Term": entry.term, "Command": name, "SizeBytes": len(entry.data),
        "IsCommitted": entry.index <= commit,
    }  # fmt: skip


def _storage(monitor: Monitor, question: Question) -> Report:
    times = {
        name: {
            "Count": durations.count,
            "MeanMs": durations.mean_ms,
            "P50Ms": durations.quantile_ms(0.5),
            "P99Ms": durations.quantile_ms(0.99),
        }
        for name, durations in zip(("Sync", "LargeSync", "Checkpoint"), disk_durations(), strict=True)
    }
    databases = []
    for opened in monitor.databases.open_databases():
        with contextlib.suppress(PynoriError, OSError):
            statistics = opened.database.statistics()
            databases.append(
                {
                    "Name": opened.name,
                    "SizeBytes": statistics.size_bytes,
                    "Commits": statistics.commits,
                    "Syncs": statistics.syncs,
                    "JournalBytes": statistics.journal_bytes,
                    "Checkpoints": statistics.checkpoints,
                    "CheckpointPages": statistics.checkpoint_pages,
                    "QueuedTransactions": statistics.queue_count,
                    "WriterWaits": statistics.writer_waits,
                }
            )
    return {"Times": times, "Databases": databases}


def _indexes(monitor: Monitor, question: Question) -> Report:
    rows = [
        {"Database": lag.opened.name, **_index(index), "IsStale": is_stale, "LagSeconds": seconds}
        for lag in monitor.lag.measure()
        for index, is_stale, seconds in lag.indexes
    ]
    return {"Indexes": sorted(rows, key=lambda row: -row["DurationMs"])}


def _index(index: Index) -> Report:
    """Describe an index, with the cost of the recent batches that it remembers."""
    documents = sum(batch.documents for batch in index.batches)
    taken_ms = sum(batch.duration_ms for batch in index.batches)
    return {
        "Name": index.name, "State": index.state, "Errors": len(index.errors), "Batches": len(index.batches),
        "Documents": documents, "DurationMs": round(taken_ms, 1),
        "MsPerDocument": round(taken_ms / max(1, documents), 3),
        "LongestBatchMs": round(max((batch.duration_ms for batch in index.batches), default=0), 1),
    }  # fmt: skip


def _instance(monitor: Monitor, question: Question) -> Report:
    return instance_report(monitor, question.database or "")


def _sound_copy(monitor: Monitor, question: Question) -> Report:
    """Report the change vector of an instance, or None unless it is open and free of known damage.

    A repair may copy only from such an instance.
    """
    key = to_lower(question.database or "")
    opened, _ = monitor.databases.look_up(key)
    damaged = [problem.database or "" for problem in monitor.problems_of_node() if problem.kind == "damaged-pages"]
    is_damaged = key in map(to_lower, damaged)
    return {"ChangeVector": None if opened is None or is_damaged else opened.database.change_vector}


def _threads(monitor: Monitor, question: Question) -> Report:
    return {"Threads": thread_report.own_threads()}


def _metrics(monitor: Monitor, question: Question) -> Report:
    return {"Text": monitor.metrics.render().decode()}


def _readiness(monitor: Monitor, question: Question) -> Report:
    return readiness.of_node(monitor)


REPORTS: dict[str, Callable[[Monitor, Question], Report]] = {
    "alerts": _alerts, "dismiss": _dismiss, "history": _history, "slow-queries": _slow_queries, "requests": _requests,
    "logs": _logs, "settings": _settings, "raft": _raft, "storage": _storage, "indexes": _indexes, "threads": _threads,
    "metrics": _metrics, "readiness": _readiness, "instance": _instance, "queries": _queries,
    "cancel-query": _cancel_query, "sound-copy": _sound_copy, "kept-samples": _kept_samples,
}  # fmt: skip


async def report(monitor: Monitor, question: Question) -> Report:
    """Produce the report that a question names. Raises PynoriError."""
    if question.report == "instance":
        await measure_backlogs(monitor, question.database or "")
    result = REPORTS[question.report](monitor, question)
    if question.report in ("alerts", "dismiss"):
        await monitor.save()
    return result
