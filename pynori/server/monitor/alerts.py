"""Turns this node's problems into alerts, each with advice and a history that `alerts.json` keeps across restarts.

A `Problem` only says what is wrong now. An `Alert` also remembers since when, and whether it is active, dismissed or
resolved. It is raised when its problem is first seen, and resolved once the problem has been absent for ALERT_CLEAR_MS,
so a problem that comes and goes is a single alert. A dismissed alert stays dismissed until its problem is resolved and
comes back, or gets worse.

An *event*, such as a crash or a slow query, has no lasting state. Each occurrence renews its alert, which is resolved
after a day without one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from hashlib import sha256
from pathlib import Path
from typing import Any, Literal

import msgspec

from pynori import limits
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import ALL_DATABASES, Problem, Severity
from pynori.runtime.time.clock import Clock, wire_time
from pynori.security.keys import Key
from pynori.security.sealed_files import read_file, replace_file

FILE_NAME = "alerts.json"
FORMAT = 1
RANKS = {Severity.CRITICAL: 0, Severity.ERROR: 1, Severity.HINT: 2}
# Several nodes see the same problem of these kinds, and give it the same id.
_CLUSTER_WIDE_KINDS = frozenset(
    ("backup", "conflicts", "huge-documents", "index", "index-setting", "majority", "merge-script", "node", "node-id",
     "record", "rehab", "replication-paused", "shards-leaving", "shards-replicas", "shards-upgrade", "shards-zones",
     "snapshots", "conversion")
)  # fmt: skip
# Every node of a cluster has these for a moment after its start.
_START_UP_KINDS = frozenset(
    ("majority", "seeds", "shards-quorum", "shards-upgrade", "shards-replicas", "strong-majority", "strong-voters")
)

# What to do about a problem whose source gives no advice of its own, by its kind.
_DEFAULT_ADVICE = "The work is retried by itself. If the alert stays, fix the cause that it names."
_ADVICE = {
    "audit-log": "Free space in the folder of the audit log, or correct its permissions.",
    "backup": "Check the destination and the responsible node; `pynori backup` shows the task and starts it.",
    "certificate": "Replace the certificate before it expires: `pynori certificate --help`.",
    "certificate-renewal": "Start the nodes that are down, and check the new certificate's files.",
    "damaged-pages": "Copy the instance again with `pynori database repair`, or restore a backup.",
    "database": "Fix the cause, then enable the database. If its files are lost, run `pynori database repair`.",
    "disk": "Free disk space or enlarge the disk. Compaction returns the free space of a database.",
    "index": "Read the index's errors, then correct its definition or reset it.",
    "index-setting": "Put the database's settings again, with a valid value.",
    "limit": "Lower the load on the database, or raise the limit.",
    "link": "Check that the destination runs, and that this node can reach it.",
    "majority": "Start the other nodes, or repair the network. If they are lost, see `pynori cluster reform`.",
    "master-key": "Provide the node's master key, and restart it.",
    "open-files": "Raise the hard limit on open files (LimitNOFILE, ulimit -Hn), or lower Databases.MaxLoaded.",
    "pressure": "Look for other users of the disk or the host, and measure with `pynori doctor`.",
    "quota": "Delete documents, or raise the size limit of the database.",
    "record": "Put the named part of the database's record again.",
    "rehab": "Start that node or repair the network. The instance then catches up by itself.",
    "seeds": "Start all seed nodes.",
    "shards-leaving": "Wait until its shards have moved; `pynori shard status` shows the progress.",
    "shards-setting": "Remove the setting, or give it the cluster's value.",
    "shards-upgrade": "Upgrade the remaining nodes.",
    "snapshots": "Check the destination of the schedule.",
}


def advice_for(problem: Problem) -> str:
    return problem.advice or _ADVICE.get(problem.kind, _DEFAULT_ADVICE)


class Alert(msgspec.Struct, rename="pascal"):
    key: str
    database: str | None  # as in Problem
    group_id: str  # of that database: a later one of the same name inherits no alerts
    severity: Severity
    text: str
    advice: str
    since: datetime
    last_seen: datetime
    is_event: bool = False
    count: int = 1  # how often it was raised; of an event, how often it has occurred
    state: Literal["active", "dismissed", "resolved"] = "active"
    ended_at: datetime | None = None

    @property
    def kind(self) -> str:
        return self.key.partition("/")[0]

    @property
    def place(self) -> tuple[str, str]:
        """The key that identifies this alert on its node: the lower-case database name and the problem's key."""
        return to_lower(self.database or ""), self.key


class _File(msgspec.Struct, rename="pascal"):
    format: int
    alerts: list[Alert]


class Alerts:
    """The alerts of one node. Only its event loop may use them."""

    def __init__(self, folder: Path | None, key: Key | None, clock: Clock, group_id: Callable[[str], str]) -> None:
        """`key` encrypts the file.

        `group_id` returns the group id of a database by name, or an empty string without one.
        """
        self._path = None if folder is None else folder / FILE_NAME
        self._key = key
        self._clock = clock
        self._group_id = group_id
        self._started_ms = clock.monotonic_ms()
        self._alerts: dict[tuple[str, str], Alert] = {}
        self._clear_at_ms: dict[tuple[str, str], float] = {}  # When each alert is resolved, unless it is seen again.
        self._is_changed = False
        self._has_failed = False  # whether the last save failed

    def all(self) -> list[Alert]:
        return list(self._alerts.values())

    def active(self) -> list[Alert]:
        return [alert for alert in self._alerts.values() if alert.state == "active"]

    # ------------------------------------------------------------ changes

    def follow(self, problems: Iterable[Problem], is_unknown: Callable[[str], bool]) -> None:
        """Update the alerts from the complete list of current problems.

        `is_unknown` says whether a database is unloaded. Such a database cannot report, so its alerts are not resolved.
        """
        now_ms = self._clock.monotonic_ms()
        is_starting = now_ms - self._started_ms < limits.ALERT_START_MS
        present = {
            self._raise_or_renew(problem, is_event=False)
            for problem in problems
            if not (is_starting and problem.kind in _START_UP_KINDS)
        }
        self._clear_at_ms |= dict.fromkeys(present, now_ms + limits.ALERT_CLEAR_MS)
        now = self._clock.now()
        for alert_key, alert in list(self._alerts.items()):
            if alert_key in present:
                continue
            if alert.group_id != self._group_of(alert.database):
                self._forget(alert_key)
            elif alert.state == "resolved":
                if now - (alert.ended_at or now) > timedelta(milliseconds=limits.ALERT_RESOLVED_KEPT_MS):
                    self._forget(alert_key)
            elif alert.is_event:
                if now - alert.last_seen > timedelta(milliseconds=limits.ALERT_EVENT_KEPT_MS):
                    self._resolve(alert)
            elif now_ms >= self._clear_at_ms.get(alert_key, 0) and not is_unknown(alert_key[0]):
                self._resolve(alert)

    def note(self, event: Problem) -> None:
        """Record an event, such as a crash: something that is over, but deserves a hint or an alert."""
        self._raise_or_renew(event, is_event=True)

    def dismiss(self, alert: Alert) -> None:
        if alert.state == "active":
            alert.state = "dismissed"
            alert.ended_at = self._clock.now()
            self._is_changed = True

    def _raise_or_renew(self, problem: Problem, is_event: bool) -> tuple[str, str]:
        """Raise or renew the alert for a problem, and return its `place`."""
        now = self._clock.now()
        group_id = self._group_of(problem.database)
        # JSON cannot hold lone surrogates.
        text = problem.text[: limits.ALERT_TEXT_SIZE_MAX].encode(errors="replace").decode()
        new = Alert(
            problem.key, problem.database, group_id, problem.severity, text, advice_for(problem), problem.since or now,
            now, is_event,
        )  # fmt: skip
        old = self._alerts.get(new.place)
        if old is not None and old.group_id != group_id:
            old = None
        is_worse = old is not None and RANKS[new.severity] < RANKS[old.severity]
        stays_dismissed = old is not None and old.state == "dismissed" and not (is_event or is_worse)
        if old is not None and (old.state == "active" or stays_dismissed):
            new.since = old.since
            new.state = old.state
            new.ended_at = old.ended_at
            new.count = old.count + is_event
            # A repeated event is saved only when its count is a power of two.
            self._is_changed |= is_worse or (is_event and new.count.bit_count() == 1)
        else:
            new.count += 0 if old is None else old.count
            self._is_changed = True
            write = log.info if new.severity is Severity.HINT else log.warn
            fields = _fields(new)  # the text about a database may quote its documents, which may be encrypted
            write("alerts", f"raised {new.key}" if fields else f"raised {new.key}: {text}", **fields)
        self._alerts[new.place] = new
        return new.place

    def _resolve(self, alert: Alert) -> None:
        alert.state = "resolved"
        alert.ended_at = self._clock.now()
        self._is_changed = True
        log.info("alerts", f"resolved {alert.key}", **_fields(alert))
        resolved = [other for other in self._alerts.values() if other.state == "resolved"]
        if len(resolved) > limits.ALERTS_RESOLVED_KEPT:
            self._forget(min(resolved, key=lambda other: other.last_seen).place)

    def _forget(self, alert_key: tuple[str, str]) -> None:
        self._alerts.pop(alert_key, None)
        self._clear_at_ms.pop(alert_key, None)
        self._is_changed = True

    def _group_of(self, database: str | None) -> str:
        return "" if database is None or database == ALL_DATABASES else self._group_id(database)

    # ------------------------------------------------------------ the file

    def load(self, lag_ms: float) -> None:
        """Load the alerts of the last run. `lag_ms` is how long it takes to detect a lag again after the start."""
        if self._path is None or not filesystem.exists(self._path):
            return
        try:
            is_plain = self._path.read_bytes().startswith(b'{"Format"')  # it may be older than the master key
            stored = msgspec.json.decode(read_file(self._path, None if is_plain else self._key), type=_File)
            if stored.format != FORMAT:
                raise ValueError(f"it has the format {stored.format}, and this version reads {FORMAT}")
        except (OSError, PynoriError, msgspec.MsgspecError, ValueError) as error:
            log.warn("alerts", f"{self._path} cannot be read, so earlier alerts are lost: {error}")
            return
        self._is_changed = is_plain and self._key is not None
        for alert in stored.alerts:
            self._alerts[alert.place] = alert
            wait_ms = limits.ALERT_START_MS + limits.ALERT_CLEAR_MS + (lag_ms if alert.kind.endswith("-lag") else 0)
            self._clear_at_ms[alert.place] = self._started_ms + wait_ms

    async def save(self) -> None:
        """Write the file until it has all changes; one call at a time. After a failure, the next call tries again."""
        while self._path is not None and self._is_changed:
            self._is_changed = False
            content = msgspec.json.encode(_File(FORMAT, self.all()))
            try:
                await asyncio.to_thread(replace_file, self._path, content, self._key)
            except OSError as error:
                if not self._has_failed:
                    log.warn("alerts", f"{self._path} cannot be written: {error}")
                self._is_changed = self._has_failed = True
                return
            self._has_failed = False


def without_effects(problems: Iterable[Problem], down: Iterable[str]) -> list[Problem]:
    """Drop the link and rehab problems of the nodes whose tags are in `down`, so that such a node is one alert."""
    effects = {f"{kind}/{tag}" for tag in down for kind in ("link", "rehab")}
    return [problem for problem in problems if problem.key not in effects]


def id_of(alert: Alert, server_id: str) -> str:
    """Return an alert's id. All nodes give the same id to a problem of the whole cluster, so that it can be merged."""
    owner = "" if alert.kind in _CLUSTER_WIDE_KINDS or alert.key.startswith("clock/") else server_id
    return sha256("\0".join((owner, *alert.place)).encode(errors="replace")).hexdigest()[:10]


def shape(alert: Alert, server_id: str, node_tag: str) -> dict[str, Any]:
    """Return an alert as the JSON that clients read, except that `Database` may be ALL_DATABASES."""
    return {
        "Id": id_of(alert, server_id), "Node": node_tag, "Nodes": [node_tag], "Database": alert.database,
        "Key": alert.key, "Kind": alert.kind, "Severity": alert.severity.value, "State": alert.state,
        "Text": alert.text, "Advice": alert.advice, "Since": wire_time(alert.since),
        "LastSeen": wire_time(alert.last_seen), "EndedAt": alert.ended_at and wire_time(alert.ended_at),
        "Count": alert.count,
    }  # fmt: skip


def merged(shapes: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """The alerts of several nodes, each once: the active ones first, then the worst, then the oldest."""
    states = ("active", "dismissed", "resolved")
    by_id: dict[str, dict[str, Any]] = {}
    for alert in sorted(
        shapes,
        key=lambda shape_json: (states.index(shape_json["State"]), RANKS[shape_json["Severity"]], shape_json["Since"]),
    ):
        first = by_id.setdefault(alert["Id"], alert)
        if first is not alert and first["State"] == alert["State"]:
            first["Nodes"] = sorted([*first["Nodes"], alert["Node"]])
    return list(by_id.values())


def _fields(alert: Alert) -> dict[str, str]:
    return {} if alert.database is None or alert.database == ALL_DATABASES else {"db": alert.database}
