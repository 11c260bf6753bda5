"""Enforces the timeouts of a connection: for slow heads, slow bodies, idleness, and responses that nobody reads.

Connections have no timers of their own. The listener calls `check_time` for each of them at every tick. The *window* is
the period since `window_at`, over which the time of a head or the rate of a body is measured.
"""

from __future__ import annotations

from dataclasses import dataclass

from pynori.errors import RequestTimeout
from pynori.http.connection.protocol import Connection
from pynori.limits import (
    BODY_RATE_BYTES_PER_SECOND_MIN,
    BUDGET_WAIT_MS_MAX,
    CONNECTIONS_MAX,
    DELIVERED_SIZE_BYTES_MIN,
    HEADER_TIMEOUT_MS,
    IDLE_TIMEOUT_MS,
    LINGER_MS,
)
from pynori.runtime.net.delivery import measure_delivery

TICK_S = 1.0


@dataclass(frozen=True, slots=True)
class ListenerLimits:
    """The limits of a listener; the defaults are those of limits.py, tests shorten them."""

    connections_max: int = CONNECTIONS_MAX
    header_timeout_ms: int = HEADER_TIMEOUT_MS
    idle_timeout_ms: int = IDLE_TIMEOUT_MS
    linger_ms: int = LINGER_MS
    tick_s: float = TICK_S
    budget_bytes: int | None = None  # for bodies, and as much for answers; None: a part of the server's memory
    budget_wait_ms: int = BUDGET_WAIT_MS_MAX
    # Whether the native transport serves plain connections. A simulation needs the event loop's own.
    # The field keeps this name because it has been released.
    has_rounds: bool = True


def check_time(connection: Connection, limits: ListenerLimits, now: float) -> None:
    """Reject the request or close the connection if it has exceeded a timeout. `now` is the loop's time in seconds."""
    connection.release_held()
    if connection.closing or connection.write_paused:
        check_delivery(connection, limits, now)
    silent = now - connection.active_at > limits.idle_timeout_ms / 1_000
    if connection.closing:
        if silent or (connection.close_deadline and now > connection.close_deadline):
            connection.abort()
    elif connection.write_paused:
        if silent:
            connection.abort()
    elif connection.in_head:
        if connection.reading_paused:  # The rest of the head waits behind pipelined requests.
            connection.window_at = now
        elif now - connection.window_at > limits.header_timeout_ms / 1_000:
            name = f"HEADER_TIMEOUT_MS ({limits.header_timeout_ms})"
            connection.reject(RequestTimeout(f"the request head took longer than {name}"))
    elif connection.in_body:
        check_body(connection, limits, now, silent)
    elif connection.current is None and silent:
        connection.close(linger=False)


def check_delivery(connection: Connection, limits: ListenerLimits, now: float) -> None:
    """Extend the deadlines of a connection whose client is still receiving its response.

    A client that reads slowly does not count as idle. The time to linger starts when it has the whole response.
    """
    delivery = None if connection.transport is None else measure_delivery(connection.transport)
    if delivery is None:
        return
    if delivery.acknowledged_size - connection.acknowledged_size >= DELIVERED_SIZE_BYTES_MIN:
        connection.acknowledged_size = delivery.acknowledged_size
        connection.active_at = now
    if connection.close_deadline and not delivery.is_complete:
        connection.close_deadline = now + limits.linger_ms / 1_000


def check_body(connection: Connection, limits: ListenerLimits, now: float, silent: bool) -> None:
    """Reject a request whose body arrives too slowly, or has waited too long for the memory budget."""
    elapsed = now - connection.window_at
    claim = connection.request.claim if connection.request is not None and connection.buffer is not None else None
    if claim is not None and claim.is_waiting and now - connection.paused_at > claim.budget.wait_ms / 1_000:
        connection.reject(claim.budget.refusal(has_waited=True))
    elif connection.reading_paused or connection.continue_due:
        connection.window_at = now
        connection.window_size = 0
    elif connection.request is not None and connection.request.stream is not None:
        # A stream may pause, as a bulk insert does while its client computes; it may not fall silent.
        if silent:
            name = f"IDLE_TIMEOUT_MS ({limits.idle_timeout_ms})"
            connection.reject(RequestTimeout(f"no part of the request body arrived within {name}"))
    elif elapsed > limits.header_timeout_ms / 1_000:
        if connection.window_size < elapsed * BODY_RATE_BYTES_PER_SECOND_MIN:
            name = f"BODY_RATE_BYTES_PER_SECOND_MIN ({BODY_RATE_BYTES_PER_SECOND_MIN})"
            connection.reject(RequestTimeout(f"the request body arrived more slowly than {name}"))
        connection.window_at = now
        connection.window_size = 0
