"""Checks that a history of transactions on lists is strictly serializable.

A transaction reads some lists, and then appends its own number to some. A list therefore names its writers in their
order, and the longest read of it orders its versions. That gives a graph of which transaction must precede which, to
which real time adds its edges. A cycle in it means that no order explains the history. This is the method of Elle
(Kingsbury and Alvaro, 2020). It needs no search, but misses an anomaly that no read has seen, so read all lists last.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

Numbers = tuple[int, ...]
_TAIL_SHOWN = 4  # of a list, in a message


class Outcome(Enum):
    COMMITTED = "committed"
    FAILED = "failed"  # Nothing was written.
    OUTDATED = "outdated"  # Nothing was written, because a list was no longer as the transaction had read it.
    UNKNOWN = "unknown"  # It may be committed at any later time.


@dataclass(slots=True, eq=False)
class Transaction:
    """What a client knows of a transaction. Its `number` is unique in the history."""

    number: int
    begin: float
    end: float = math.inf
    outcome: Outcome = Outcome.UNKNOWN
    reads: dict[str, Numbers] = field(default_factory=dict)
    appends: tuple[str, ...] = ()
    kind: str = "transaction"

    def __str__(self) -> str:
        return f"{self.kind} {self.number} ({self.begin:.3f} to {self.end:.3f}, {self.outcome.value})"


def anomalies(history: Sequence[Transaction]) -> list[str]:
    """Describe what strict serializability forbids in a history. Each message begins with the name of its anomaly."""
    analysis = _Analysis(history)
    return [*analysis.wrong_reads()] or [*analysis.lost_writes()] or [*analysis.cycles(), *analysis.wrong_refusals()]


class _Analysis:
    def __init__(self, history: Sequence[Transaction]) -> None:
        self._by_number = {transaction.number: transaction for transaction in history}
        self._orders: dict[str, Numbers] = defaultdict(tuple)  # the longest read of each list
        self._acknowledged = [transaction for transaction in history if transaction.outcome is Outcome.COMMITTED]
        for transaction in self._acknowledged:
            for key, numbers in transaction.reads.items():
                self._orders[key] = max(self._orders[key], numbers, key=len)
        seen = {number for numbers in self._orders.values() for number in numbers}
        unknown = [transaction for transaction in history if transaction.outcome is Outcome.UNKNOWN]
        self._committed = self._acknowledged + [transaction for transaction in unknown if transaction.number in seen]
        self._unread: dict[str, list[Transaction]] = defaultdict(list)  # the possible writers that no read has shown
        for transaction in self._acknowledged + unknown:
            for key in transaction.appends:
                if transaction.number not in self._orders[key]:
                    self._unread[key].append(transaction)

    def wrong_reads(self) -> Iterator[str]:
        for key, order in self._orders.items():
            for position, number in enumerate(order):
                writer = self._by_number.get(number)
                if writer is None or key not in writer.appends:
                    yield f"garbage read: {key} has {number}, which nobody has appended to it"
                elif writer.outcome in (Outcome.FAILED, Outcome.OUTDATED):
                    yield f"aborted read: {key} has the write of {writer}"
                elif order.index(number) < position:
                    yield f"duplicate write: {key} has the write of {writer} twice"
        for reader in self._committed:
            for key, numbers in reader.reads.items():
                other = self._orders[key][: len(numbers)]
                if other != numbers[: len(other)]:
                    tails = f"{numbers[-_TAIL_SHOWN:]}, and another with {other[-_TAIL_SHOWN:]}"
                    yield f"incompatible order: {reader} has seen {key} end with {tails}"
                elif reader.number in numbers:
                    yield f"future read: {reader} has seen its write to {key} before it made it"

    def lost_writes(self) -> Iterator[str]:
        by_begin = sorted(self._acknowledged, key=lambda transaction: transaction.begin)
        last_readers = {key: reader for reader in by_begin for key in reader.reads}
        for key, reader in last_readers.items():
            for writer in self._unread[key]:
                if writer.outcome is Outcome.COMMITTED and writer.end < reader.begin:
                    yield f"lost write: {key} lacks the write of {writer} in {reader}"

    def wrong_refusals(self) -> Iterator[str]:
        for refused in self._by_number.values():
            if refused.outcome is not Outcome.OUTDATED:
                continue
            rivals = [rival for key, numbers in refused.reads.items() for rival in self._next_writers(key, numbers)]
            if not any(rival.begin <= refused.end for rival in rivals):
                yield f"wrong refusal: nobody had changed {', '.join(refused.reads)} for {refused}"

    def _next_writers(self, key: str, numbers: Numbers) -> list[Transaction]:
        """Return the transactions that may have replaced a version of a list."""
        order = self._orders[key]
        if len(numbers) < len(order):
            return [self._by_number[order[len(numbers)]]]
        return [writer for writer in self._unread[key] if writer.number not in numbers]

    def _dependencies(self) -> Iterator[tuple[Transaction, Transaction, str]]:
        """Yield two transactions and the reason why the first precedes the second, if both are committed."""
        for key, order in list(self._orders.items()):
            for length, number in enumerate(order, 1):
                for writer in self._next_writers(key, order[:length]):
                    yield self._by_number[number], writer, f"has written {key} before"
        for reader in self._committed:
            for key, numbers in reader.reads.items():
                if numbers and numbers[-1] in self._by_number:
                    yield self._by_number[numbers[-1]], reader, f"was seen in {key} by"
                for writer in self._next_writers(key, numbers):
                    yield reader, writer, f"has read {key} without the write of"

    def _real_time(self) -> Iterator[tuple[Transaction | float, Transaction | float]]:
        """Yield edges through a chain of the times at which transactions have ended, which keeps them few."""
        ends = sorted({transaction.end for transaction in self._acknowledged})
        yield from pairwise(ends)
        for transaction in self._acknowledged:
            yield transaction, transaction.end
        for transaction in self._committed:
            if earlier_count := bisect_left(ends, transaction.begin):
                yield ends[earlier_count - 1], transaction

    def cycles(self) -> Iterator[str]:
        """Describe one cycle, if there are any."""
        committed = set(self._committed)
        reasons = {
            (first, second): reason
            for first, second, reason in self._dependencies()
            if first is not second and first in committed and second in committed
        }
        graph: TopologicalSorter[Transaction | float] = TopologicalSorter()
        for before, after in (*reasons, *self._real_time()):
            graph.add(after, before)
        try:
            graph.prepare()
        except CycleError as error:
            cycle = [vertex for vertex in error.args[1][1:] if isinstance(vertex, Transaction)]
            steps = [f"{edge[0]} {reasons.get(edge, 'has ended before')}" for edge in pairwise([*cycle, cycle[0]])]
            yield f"cycle: {' '.join(steps)} the first"
