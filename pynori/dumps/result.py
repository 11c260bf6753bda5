"""Counts what an import or an export has done, and reports it in the form of RavenDB's SmugglerResult.

Items are counted by *kind*, such as `Documents`. An item is *skipped* if the options exclude it. It is *left out* if it
was wanted but cannot be stored or written, and RavenDB's form counts that as an error.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from pynori import limits
from pynori.runtime.scheduling import threads
from pynori.runtime.time.clock import Clock, SystemClock, wire_time

KINDS = (
    "DatabaseRecord", "Documents", "RevisionDocuments", "Tombstones", "Conflicts", "Identities", "Indexes",
    "CompareExchange", "Subscriptions", "Counters", "CompareExchangeTombstones", "TimeSeries",
    "ReplicationHubCertificates", "TimeSeriesDeletedRanges",
)  # fmt: skip
_SENTENCE_LENGTH_MAX = 1_000  # characters; names come from the file


def kind_of(type_name: str) -> str:
    """Return the kind under which the items of one of the options' types are counted."""
    return {"CounterGroups": "Counters", "Attachments": "Documents"}.get(type_name, type_name)


class Counts(msgspec.Struct, rename="pascal"):
    """The counts of one kind. `errored_count` is the items that were left out. `skipped`: the kind was never begun."""

    start_time: str | None = None
    processed: bool = False
    skipped: bool = True
    read_count: int = 0
    skipped_count: int = 0
    errored_count: int = 0
    size_in_bytes: int = 0
    last_etag: int = 0


class DumpResult:
    """The result of one import or export. Only one thread may change it.

    `left_out` has a sentence for each item that was left out, up to a limit for each kind.
    """

    def __init__(self, clock: Clock | None = None) -> None:
        self.clock = clock or SystemClock()
        self.counts = {kind: Counts() for kind in KINDS}
        self.attachments = {"Documents": Counts(), "RevisionDocuments": Counts()}
        self.updated: dict[str, bool] = {}  # parts of the record, under the names that clients read
        self.left_out: list[str] = []
        self._messages: list[str] = []
        self._began_ms = self.clock.monotonic_ms()

    def begin(self, kind: str) -> None:
        counts = self.counts[kind]
        if counts.skipped:
            counts.skipped, counts.start_time = False, wire_time(self.clock.now())
            self._say("INFO", f"Started processing {kind}.")

    def end(self) -> None:
        for counts in (*self.counts.values(), *self.attachments.values()):
            counts.processed = True

    def count(self, kind: str, count: int = 1, size_bytes: int = 0) -> None:
        counts = self.counts[kind]
        counts.read_count += count
        counts.size_in_bytes += size_bytes

    def count_attachment(self, kind: str, size_bytes: int) -> None:
        counts = self.attachments[kind]
        counts.skipped = False
        counts.read_count += 1
        counts.size_in_bytes += size_bytes

    def skip(self, kind: str, count: int = 1) -> None:
        self.counts[kind].skipped_count += count

    def leave_out(self, kind: str, what: str, why: object) -> None:
        """Count an item as left out, and record what it was and why."""
        counts = self.counts[kind]
        counts.errored_count += 1
        sentence = f"{what}: {why}"[:_SENTENCE_LENGTH_MAX].encode(errors="replace").decode()
        if counts.errored_count > limits.DUMP_LEFT_OUT_LISTED_MAX:
            sentence = f"more {kind} items than DUMP_LEFT_OUT_LISTED_MAX ({limits.DUMP_LEFT_OUT_LISTED_MAX})"
        if sentence not in self.left_out:
            self.left_out.append(sentence)
            self._say("WARNING", f"Left out {sentence}")

    def _say(self, level: str, text: str) -> None:
        self._messages.append(f"[{self.clock.now():%H:%M:%S} {level}] {text}")

    @property
    def elapsed_ms(self) -> float:
        return self.clock.monotonic_ms() - self._began_ms

    def progress(self) -> dict[str, Any]:
        shape: dict[str, Any] = msgspec.to_builtins(self.counts)
        for kind, counts in self.attachments.items():
            shape[kind]["Attachments"] = msgspec.to_builtins(counts)
        shape["DatabaseRecord"] |= self.updated
        return shape | {"Message": self._messages[-1] if self._messages else None}

    def to_json(self) -> dict[str, Any]:
        minutes, ms = divmod(int(self.elapsed_ms), 60_000)
        days = f"{minutes // 1_440}." if minutes >= 1_440 else ""
        elapsed = f"{days}{minutes // 60 % 24:02}:{minutes % 60:02}:{ms / 1_000:010.7f}"
        return self.progress() | {"Messages": list(self._messages), "Elapsed": elapsed, "LeftOut": list(self.left_out)}

    def ahead_ms(self, items_per_s_max: int) -> float:
        """Return how long to pause in order to keep to a rate, or 0. A rate of 0 means no limit.

        One pause is at most a period of the progress reports, so that a cancellation is noticed in time.
        """
        if not items_per_s_max:
            return 0
        due_ms = 1_000 * sum(each.read_count for each in self.counts.values()) / items_per_s_max
        return min(max(0, due_ms - self.elapsed_ms), limits.DUMP_PROGRESS_PERIOD_MS)


class Progress:
    """A callable for the steps of an import. It calls `report` periodically, and sleeps to keep to the rate limit."""

    def __init__(self, result: DumpResult, items_per_s_max: int, report: Callable[[], None]) -> None:
        self._result = result
        self._items_per_s_max = items_per_s_max
        self._report = report
        self._due_ms = 0.0

    def __call__(self) -> None:
        while True:
            if self._result.elapsed_ms >= self._due_ms:
                self._due_ms = self._result.elapsed_ms + limits.DUMP_PROGRESS_PERIOD_MS
                self._report()
            if not (pause_ms := self._result.ahead_ms(self._items_per_s_max)):
                return
            threads.sleep(pause_ms)
