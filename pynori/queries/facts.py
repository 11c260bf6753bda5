"""The statistics that the response to a query reports about itself."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.base import xxh3_64_of

from pynori.queries.json_text import encode
from pynori.runtime.time.clock import Clock, wire_time

if TYPE_CHECKING:
    from pynori.queries.plan.planner import Page
    from pynori.rql.ast import Path


class Facts(msgspec.Struct):
    """The statistics that a response reports about itself, such as its index and its total count."""

    index_name: str
    node_tag: str
    result_etag: int
    is_stale: bool = False
    last_etag: int = 0  # of the documents that the query reads
    total: int = 0
    skipped: int = 0  # matches that gave no result
    scanned: int | None = None  # matches that the `filter` has tested; None without a filter
    capped: int | None = None  # the number of results that `limit` leaves; None without a limit
    more: dict[str, Any] = {}  # Highlightings, Explanations, Timings, counters and the like

    def cap_to(self, page: Page, match_count: int) -> None:
        """Note how many results the query's own `limit` leaves, if it has one."""
        if page.limited is not None:
            self.capped = max(0, min(page.limited, match_count - page.skip))

    def ending(self, included_paths: Sequence[Path], clock: Clock, began_ms: float) -> dict[str, Any]:
        """Return the members that follow the results and the includes of any response."""
        now = wire_time(clock.now())
        ending: dict[str, Any] = {
            "TotalResults": self.total,
            "LongTotalResults": self.total,
            "SkippedResults": self.skipped,
            "DurationInMs": int(clock.monotonic_ms() - began_ms),
            "IncludedPaths": [path.text for path in included_paths] or None,
            "IndexName": self.index_name,
            "IndexTimestamp": now,
            "LastQueryTime": now,
            "IsStale": self.is_stale,
            "ResultEtag": self.result_etag,
            "NodeTag": self.node_tag,
        }
        if self.capped is not None:
            ending["CappedMaxResults"] = self.capped
        if self.scanned is not None:
            ending["ScannedResults"] = self.scanned
        return ending

    def stream_start(self, clock: Clock) -> dict[str, Any]:
        """Return the members that a streamed response begins with."""
        return {
            "ResultEtag": self.result_etag,
            "IsStale": self.is_stale,
            "IndexName": self.index_name,
            "TotalResults": self.total,
            "IndexTimestamp": wire_time(clock.now()),
        }


def etag_number(*parts: object) -> int:
    """A result etag: a positive number of 63 bits over everything that a result depends on."""
    return xxh3_64_of(encode(parts)) >> 1
