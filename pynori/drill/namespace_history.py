"""Checks that the history of one namespace is linearizable, by the rules of `namespace_model.py`.

Only a successful transaction reports its index in the Raft log. Refusals, leases, lock waiters and expirations do not.
So a valid order is searched for depth-first, as in `key_history.py`. The indexes that are known must rise along that
order.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import fields, replace

from pynori.drill.exchange_history import NEVER
from pynori.drill.key_history import STATES_MAX
from pynori.drill.namespace_model import UNKNOWN, Call, State, states_after

_ROUNDING_S = 0.002  # shards count whole milliseconds
_LEASES_SHOWN = 4  # in a message; abandoned ones stay in the state for good

_Step = tuple[int, State]  # a bit for each call that is in the order, and the state after them


def violations(history: Iterable[Call], clock_rate_max: float = 1.0) -> list[str]:
    """Return the first call that no order can explain, or nothing for a linearizable history.

    A TTL may pass `clock_rate_max` times as fast on a node as on the clock of the clients.
    """
    calls = sorted(_completed(list(history), clock_rate_max), key=lambda call: (call.end == NEVER, call.begin))
    answered_count = sum(call.end != NEVER for call in calls)
    stack: list[_Step] = [(0, State())]
    seen = set(stack)
    longest = -1
    complaint = ""
    while stack:
        done, state = stack.pop()
        ready = _ready(calls, answered_count, done)
        if not ready:
            return []
        due = min((calls[position] for position in ready), key=lambda call: call.end)
        steps = [step for step in _steps(calls, ready, done, state, due.end) if step not in seen]
        if not steps and (length := (done % (1 << answered_count)).bit_count()) > longest:
            longest = length
            complaint = f"{_describe(due)}; the longest one ends with {_describe_state(state)}"
        stack += reversed(steps)
        seen.update(steps)
        if len(seen) > STATES_MAX:
            return [f"among {STATES_MAX} states, no order leads to {complaint}"]
    return [f"no order leads to {complaint}"]


def _completed(history: list[Call], clock_rate_max: float) -> Iterator[Call]:
    """Yield the calls, adjusted for the search.

    A TTL becomes the shortest time that it can really last. A write without a response gets its index from a read that
    saw its value, if there is one.
    """
    indexes = {value: index for call in history for value, index in call.entries.values()}
    for call in history:
        if call.ttl_s:
            yield replace(call, ttl_s=call.ttl_s / clock_rate_max - _ROUNDING_S)
        elif call.end == NEVER and call.puts:
            yield replace(call, index=max(indexes.get(value, UNKNOWN) for _, value in call.puts))
        else:
            yield call


def _ready(calls: list[Call], answered_count: int, done: int) -> list[int]:
    """Return the positions of the calls that can come next, or none when all that have a response are in the order."""
    first = (~done & (done + 1)).bit_length() - 1
    if first >= answered_count:
        return []
    positions = []
    deadline = NEVER
    for position in range(first, answered_count):
        if calls[position].begin > deadline:
            break
        if not done >> position & 1:
            positions.append(position)
            deadline = min(deadline, calls[position].end)
    positions.sort(key=lambda position: calls[position].end)
    positions += [position for position in range(answered_count, len(calls)) if not done >> position & 1]
    return [position for position in positions if calls[position].begin <= deadline]


def _steps(calls: list[Call], ready: list[int], done: int, state: State, now: float) -> list[_Step]:
    """Return the nodes of the search that follow from placing one of the `ready` calls next."""
    steps = []
    for position in ready:
        states = states_after(calls[position], state, now)
        if calls[position].only_observes and states == [state]:  # Placing it now rules out no order.
            return [(done | 1 << position, state)]
        steps += [(done | 1 << position, after) for after in states]
    return steps


def _describe(call: Call) -> str:
    """Name the fields of a call that are set."""
    values = {field.name: getattr(call, field.name) for field in fields(call)[1:]}
    given = (f"{name}={value!r}" for name, value in values.items() if value and value != UNKNOWN)
    return f"{call.kind}({', '.join(given)})"


def _describe_state(state: State) -> str:
    last_leases = sorted(state.leases, key=lambda lease: lease.safe_until)[-_LEASES_SHOWN:]
    return f"the keys {sorted(state.keys)}, the leases {last_leases} and {state.lock}"
