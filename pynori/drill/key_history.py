"""Checks that a history of puts, deletes and gets is linearizable.

A history is *linearizable* if its calls can be put into one order that explains every result, with each call taking
effect between its begin and its end. A call without a response may have taken effect at any time after it began, or
never.

Versions alone do not reveal that order, as they do in `exchange_history.py`, because a deleted key has no version and a
refused write reports none. So an order is searched for each key, by the algorithm of Wing and Gong. Keys that get only
conditional puts are additionally checked by `exchange_history.py`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import islice

from pynori.drill import exchange_history as by_versions
from pynori.drill.exchange_history import NEVER

ABSENT = 0  # The index of a key that does not exist. As a condition, it requires the key to be absent.
STATES_MAX = 500_000  # The search for one key gives up after this many states.

State = tuple[bytes | None, int]  # the value, and the highest index that is known to have been given


@dataclass(frozen=True, slots=True)
class Call:
    """One operation of a client, from its first try to the response to its last. Times are seconds of one clock."""

    kind: str  # "put", "delete", "get"
    key: bytes
    begin: float
    end: float  # NEVER: there was no response
    value: bytes | None = None  # written, or read. No two puts have the same one
    expected: int | None = None  # the index that a write states, or ABSENT; None: it has no condition
    index: int = 0  # of the version that was written or read
    outcome: str = "done"  # "refused": the condition did not hold; "missed": a delete found no key


def violations(history: Iterable[Call]) -> list[str]:
    """Return one violation for each key that no order can explain. The list is empty for a linearizable history."""
    keys: dict[bytes, list[Call]] = defaultdict(list)
    for call in history:
        keys[call.key].append(call)
    return [text for key, calls in sorted(keys.items()) for text in islice(_violations_of(key, calls), 1)]


def _violations_of(key: bytes, calls: list[Call]) -> Iterator[str]:
    indexes: dict[bytes | None, int] = {None: ABSENT}
    for call in calls:
        if call.value is not None and call.index and indexes.setdefault(call.value, call.index) != call.index:
            yield f"{key!r}: the value {call.value!r} has the versions {indexes[call.value]} and {call.index}"
            return
    if all(call.kind == "get" or (call.kind == "put" and call.expected is not None) for call in calls):
        yield from by_versions.violations(_as_exchange(call) for call in calls if call.outcome == "done")
    if stuck := _search(sorted(calls, key=lambda call: (call.end == NEVER, call.begin)), indexes):
        yield f"{key!r}: {stuck}"


def _as_exchange(call: Call) -> by_versions.Operation:
    kind = "read" if call.kind == "get" else "write"
    return by_versions.Operation(
        0, kind, repr(call.key), call.begin, call.end, call.value, call.expected or 0, call.index
    )


def _search(calls: list[Call], indexes: dict[bytes | None, int]) -> str:
    """Search depth-first for a valid order of one key's calls. Return "" if there is one, or else a complaint.

    `calls` has those with a response first, sorted by their begin. Only these must appear in the order. A node of the
    search is a bit mask of the calls that are ordered so far (`done`), and the key's state after them. The next call
    must have begun before `due` ends, which is the remaining call that ends first.
    """
    answered_count = sum(call.end != NEVER for call in calls)
    start: tuple[int, State] = (0, (None, 0))
    seen = {start}
    stack = [start]
    # For the complaint: the most calls with a response that any order has had, its state, and the call that was due.
    furthest = (-1, start[1], calls[0])
    while stack:
        done, state = stack.pop()
        first = (~done & (done + 1)).bit_length() - 1  # The lowest bit that is not set.
        if first >= answered_count:
            return ""
        ready, due = [], calls[first]
        for position in range(first, answered_count):
            if calls[position].begin > due.end:
                break
            if not done >> position & 1:
                ready.append(position)
                due = min(due, calls[position], key=lambda call: call.end)
        ordered_count = (done & ~(-1 << answered_count)).bit_count()
        if ordered_count > furthest[0]:
            furthest = (ordered_count, state, due)
        ready += [position for position in range(answered_count, len(calls)) if not done >> position & 1]
        steps = [
            (done | 1 << position, after)
            for position in ready
            if calls[position].begin <= due.end and (after := _after(calls[position], state, indexes)) is not None
        ]
        # If a call with a response fits here and leaves the state unchanged, placing it now rules out no order. So no
        # alternative needs to be tried.
        steps = [step for step in steps if step[1] == state and step[0] ^ done < 1 << answered_count][:1] or steps
        stack += [step for step in reversed(steps) if step not in seen]
        seen.update(steps)
        if len(seen) > STATES_MAX:
            return f"no order was found among {STATES_MAX} states, up to {furthest[2]}"
    return f"no order leads to {furthest[2]}; the longest one ends with {furthest[1]}"


def _after(call: Call, state: State, indexes: dict[bytes | None, int]) -> State | None:
    """Return the state after a call, or None if the call cannot have had its outcome in this state."""
    value, highest = state
    condition_holds = call.expected is None or call.expected == indexes.get(value)
    if call.kind == "get":
        return state if call.value == value else None
    if call.outcome == "refused":
        return None if condition_holds else state
    if not condition_holds or (call.kind == "delete" and (value is None) != (call.outcome == "missed")):
        return None
    if call.outcome == "missed":
        return state
    index = call.index or (indexes.get(call.value, 0) if call.kind == "put" else 0)
    return None if 0 < index <= highest else (call.value, max(index, highest))
