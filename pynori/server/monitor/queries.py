"""The slow-query log, and the hints about slow queries and huge results.

Each database has a log of its own beside that of the node, so a tenant neither sees nor displaces another's entries.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import msgspec
from prometheus_client.core import CounterMetricFamily, Metric

from pynori import limits
from pynori.queries.running import RunningQuery
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.threadsafe.ring import Ring
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.databases.open_database import OpenDatabase

Entry = dict[str, Any]
_SLOW_ADVICE = "List them with `pynori diagnose slow-queries`, and examine one with `pynori explain`."
_HUGE_ADVICE = "Read the results in pages with `limit`, or as a stream."


class SlowQueries:
    """The logs of slow queries. Belongs to the event loop.

    `hint` records a hint as an alert. `hand_over` schedules a call on the event loop, and may be used from any thread.
    """

    def __init__(
        self, threshold_ms: int, clock: Clock, hint: Callable[[Problem], None],
        hand_over: Callable[[Callable[[], None]], object],
    ) -> None:  # fmt: skip
        self.threshold_ms = threshold_ms
        self._clock = clock
        self._hint = hint
        self._hand_over = hand_over
        self._all = Ring[Entry](limits.SLOW_QUERIES_KEPT)
        self._by_database: dict[str, Ring[Entry]] = {}  # by the group id of a database
        self._counts = Counter[tuple[str, str]]()  # by group id and name

    def follow(self, opened: OpenDatabase, group_id: str) -> None:
        """Start watching the queries of an open database. `group_id` is the id that all its shards share."""
        opened.running_queries.on_end = partial(self._ended, opened.name, group_id)
        opened.running_queries.is_notable = self._is_notable

    def _is_notable(self, taken_ms: float, result_count: int | None) -> bool:
        return taken_ms >= self.threshold_ms or (result_count or 0) > limits.HUGE_RESULTS

    def page(self, group_id: str | None, after: int | None) -> dict[str, Any]:
        """Return the entries after the cursor `after`, of one database or, if `group_id` is None, of the node."""
        ring = self._all if group_id is None else self._by_database.get(group_id) or Ring[Entry](0)
        return {"ThresholdMs": self.threshold_ms, **ring.page(after)}

    def keep(self, group_id: Callable[[str], str]) -> None:
        """Drop the logs of deleted databases. `group_id` returns the current id for a database's name."""
        deleted = [(id, name) for id, name in self._counts if group_id(name) != id]
        for key in deleted:
            del self._counts[key]
        for unused in self._by_database.keys() - {id for id, _ in self._counts}:  # the shards of a database share a log
            del self._by_database[unused]

    def _ended(self, database: str, group_id: str, query: RunningQuery) -> None:
        """Called for each query that was listed as running or is notable, in its thread."""
        now_ms = self._clock.monotonic_ms()
        # How long a stream lasts is up to its reader.
        ended_ms = (query.matched_ms or now_ms) if query.is_streaming else now_ms
        taken_ms = ended_ms - query.asked_ms
        if taken_ms >= self.threshold_ms:
            self._hand_over(partial(self._add, group_id, _entry(database, query, now_ms)))
        if query.results is not None and query.results > limits.HUGE_RESULTS:
            text = f"a query on {query.index_name} returned {query.results:,} results in one response"
            hint = Problem("huge-results", text, _HUGE_ADVICE, severity=Severity.HINT, database=database)
            self._hand_over(partial(self._hint, hint))

    def _add(self, group_id: str, entry: Entry) -> None:
        database = entry["Database"]
        stages = entry["Stages"]
        self._all.add(entry)
        self._by_database.setdefault(group_id, Ring(limits.SLOW_QUERIES_OF_DATABASE_KEPT)).add(entry)
        self._counts[group_id, database] += 1
        longest = max(stages, key=stages.get)
        text = f"a query on {entry['Index']} took {entry['DurationMs']:,.0f} ms, most of it in the stage {longest}"
        log.debug("queries", text, db=database)
        self._hint(Problem("slow-queries", text, _SLOW_ADVICE, severity=Severity.HINT, database=database))

    def families(self) -> Iterator[Metric]:
        sentence = "Queries that took Monitoring.SlowQueryInMs or longer."
        family = CounterMetricFamily("pynori_slow_queries", sentence, labels=["database"])
        for (_, database), count in self._counts.items():
            family.add_metric([database], count)
        yield family


def _entry(database: str, query: RunningQuery, now_ms: float) -> Entry:
    matched_ms = query.matched_ms or now_ms
    size_max = limits.MONITOR_TEXT_SIZE_MAX
    stages = {
        "Wait": query.began_ms - query.asked_ms,
        "Match": matched_ms - query.began_ms,
        "Retrieve": now_ms - matched_ms,
    }
    parameters = msgspec.json.encode(dict(query.request.parameters), enc_hook=str)[:size_max]
    return {
        "Time": wire_time(query.started), "Database": database, "Index": query.index_name,
        "Query": query.request.text[:size_max], "Parameters": parameters.decode(errors="ignore"),
        "DurationMs": round(now_ms - query.asked_ms, 1), "Stages": {name: round(ms, 1) for name, ms in stages.items()},
        "Results": query.results, "IsStreaming": query.is_streaming, "TraceId": query.request.trace_id or None,
    }  # fmt: skip
