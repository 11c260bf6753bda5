"""Checks that a history of compare-exchange operations by many clients is linearizable.

A history is *linearizable* if its operations can be put into one order that explains every result, with each operation
taking effect between its begin and its end. No search for that order is needed here, because the cluster gives each
change an index, which reveals it. The history is linearizable exactly if all of this holds for each key:

- No index is given twice, and a write that expected index i directly follows the write that got index i.
- An operation that ends before another begins does not come after it in that order.
- Every value that was read was written by someone, in a write that began before the read ended.
- A refused write reports an index that was current at some time during that write.

An operation without a response may have taken effect at any time after it began, or never.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

NEVER = float("inf")


@dataclass(frozen=True, slots=True)
class Operation:
    """One call of a client. Times are seconds of one clock."""

    client: int
    kind: str  # "write": compare and exchange; "read"
    key: str
    begin: float
    end: float  # NEVER: there was no answer
    value: object = None  # written, or read; None: there is none. No two writes have the same one
    expected: int = 0  # index that a write states; 0: there must be none
    index: int = 0  # of what was written or read, 0: there is none; of a refused write, the one that was there
    succeeded: bool = True


def violations(history: Iterable[Operation]) -> list[str]:
    """Return a description of everything that no order can explain. The list is empty for a linearizable history."""
    keys: dict[str, list[Operation]] = defaultdict(list)
    for operation in history:
        keys[operation.key].append(operation)
    return [text for key, operations in sorted(keys.items()) for text in _violations_of(key, operations)]


def _violations_of(key: str, operations: list[Operation]) -> Iterator[str]:
    writes = [
        operation
        for operation in operations
        if operation.kind == "write" and operation.succeeded and operation.end != NEVER
    ]
    unanswered = {
        operation.value: operation for operation in operations if operation.kind == "write" and operation.end == NEVER
    }
    by_index: dict[int, Operation] = {}
    for write in writes:
        if write.index in by_index:
            yield f"{key}: index {write.index} was given to {by_index[write.index]} and {write}"
        by_index[write.index] = write
    # A write without an answer that somebody has read did happen, under the index that was read.
    for read in operations:
        if read.kind == "read" and read.end != NEVER and read.index and read.index not in by_index:
            unanswered_write = unanswered.get(read.value)
            if unanswered_write is None:
                yield f"{key}: nobody wrote what was read by {read}"
            else:
                by_index[read.index] = unanswered_write
    for read in operations:
        if read.kind == "read" and read.end != NEVER and read.index in by_index:
            writer = by_index[read.index]
            if writer.value != read.value:
                yield f"{key}: index {read.index} has two values, of {writer} and {read}"
            if writer.begin > read.end:
                yield f"{key}: {read} ended before {writer} began"
    yield from _chain_violations(key, by_index, unanswered)
    yield from _real_time_violations(key, operations)


def _chain_violations(key: str, by_index: dict[int, Operation], unknown: dict[object, Operation]) -> Iterator[str]:
    """Check that each write expected the index of the write before it.

    A gap is allowed if it may hold a write that got no response and that nobody has read.
    """
    previous_index = 0
    for index in sorted(by_index):
        write = by_index[index]
        may_have_gap = any(
            unanswered.begin < write.end and unanswered not in by_index.values() for unanswered in unknown.values()
        )
        if write.expected != previous_index and not (may_have_gap and write.expected > previous_index):
            yield f"{key}: {write} was made from index {write.expected}, but {previous_index} was there"
        previous_index = index


def _real_time_violations(key: str, operations: list[Operation]) -> Iterator[str]:
    """Check that no operation sees a lower index than one that ended before it began."""
    answered = [operation for operation in operations if operation.end != NEVER]
    by_end = sorted(answered, key=lambda operation: operation.end)
    position = 0  # in `ends`: all before it ended before the present operation began
    newest = 0  # the highest index among those
    witness = None  # the operation that had it
    for operation in sorted(answered, key=lambda operation: operation.begin):
        while position < len(by_end) and by_end[position].end < operation.begin:
            if by_end[position].index > newest:
                newest, witness = by_end[position].index, by_end[position]
            position += 1
        if operation.index < newest:
            yield f"{key}: {operation} saw index {operation.index}, though {witness} had seen {newest} before it began"
