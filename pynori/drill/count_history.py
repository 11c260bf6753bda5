"""Checks counts of documents that are only ever inserted in pairs, each pair by one batch.

A count does not show which documents it has seen, so `append_history` cannot place it. But it must be even, and lie
between what was certainly stored when it began and what may have been stored when it ended.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from pynori.drill.append_history import Outcome, Transaction


class Count(NamedTuple):
    way: str  # the request, for a message
    begin: float
    end: float
    value: int

    def __str__(self) -> str:
        return f"'{self.way}' ({self.begin:.3f} to {self.end:.3f}) has counted {self.value}"


def wrong_counts(pairs: Sequence[Transaction], counts: Sequence[Count]) -> Iterator[str]:
    """Describe the counts that one server would not have given. Each message begins with the name of its anomaly."""
    acknowledged = sorted(pair.end for pair in pairs if pair.outcome is Outcome.COMMITTED)
    attempted = sorted(pair.begin for pair in pairs if pair.outcome in (Outcome.COMMITTED, Outcome.UNKNOWN))
    unseen = sorted(counts, key=lambda count: count.end, reverse=True)
    seen_before = 0  # by any count that has ended before this one began
    for count in sorted(counts, key=lambda count: count.begin):
        while unseen and unseen[-1].end < count.begin:
            seen_before = max(seen_before, unseen.pop().value)
        least = max(seen_before, 2 * bisect_left(acknowledged, count.begin))
        most = 2 * bisect_right(attempted, count.end)
        if count.value % 2:
            yield f"half a batch: {count} documents, which are stored in pairs"
        elif count.value < least:
            yield f"stale count: {count}, but {least} were stored before"
        elif count.value > most:
            yield f"excess count: {count}, but at most {most} can be stored"
