"""Decides which connections a server holds. All its addresses share one budget, derived from the limit of open files.

Each connection takes one open file. Connections may have the files that the rest of the process does not use, minus a
*spare* that is kept free. Most of these files are *places*: a connection is served only while it has one. The others
are a *margin* for connections without a place: TLS handshakes, refused peers, and connections that wait for a place.

A new connection goes through these steps:

1. It is accepted if a file is free. Otherwise it stays in the kernel's queue.
2. It is served if a place is free, or if it comes from a node or is a health probe. Otherwise it waits.
3. If it sends a request while it waits, it takes the place of the connection that has been idle for the longest time.
4. If no connection is idle, it gets a refusal that tells it to try again.

Nothing is closed while there is room, and every connection that is closed to make room is counted.
"""

from __future__ import annotations

import asyncio
import heapq
import math
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple, cast
from weakref import WeakSet

from pynori import limits
from pynori.runtime.reporting import log
from pynori.runtime.system import resources

if TYPE_CHECKING:
    from prometheus_client.core import Metric

REVIEW_S = 0.05  # between two reviews while connections wait
_ACCEPTED_AT_ONCE_MAX = 32  # The transport accepts this many in one go, so it may exceed the budget by as many.
_MARGIN_DIVISOR = 16
_MARGIN_MIN = 2
_RESERVED_DIVISOR = 4  # A reserved address may use this part of the spare files.
_COUNT_VALID_S = 0.5  # Before Linux 6.2, counting the open files takes as long as listing them.
_FIRST_BYTES_S = 0.2  # for which a waiting connection may be silent while others are in the kernel's queue
_CLOSED_PER_REVIEW_MAX = 64  # to make room for the kernel's queue, whose length is not known
_WARNING_PAUSE_S = 60

_budgets: WeakSet[ConnectionBudget] = WeakSet()
_budgets_lock = threading.Lock()


def count_connections() -> int:
    """Return how many open files of the process are connections that its servers have accepted."""
    with _budgets_lock:
        return sum(budget.count_sockets() for budget in _budgets)


class Closable(NamedTuple):
    """A connection that may be closed to make room, from the time `since` of the loop's clock on."""

    since: float
    close: Callable[[], None]


@dataclass(frozen=True, slots=True)
class Entrance:
    """How the connections of one protocol at one address get their places."""

    accept: Callable[[], asyncio.Protocol]
    refusal: Callable[[], bytes]  # the last bytes for a connection that gets no place
    is_full: Callable[[], bool]  # whether the protocol has CONNECTIONS_MAX connections
    list_idle: Callable[[], Iterable[Closable]]  # those with a place that are idle, or have shown no valid token
    urgent_starts: tuple[bytes, ...] = ()  # A connection whose first bytes are one of these needs no place.
    is_reserved: bool = False  # It is served from the spare files if others have taken all places.


class ConnectionBudget:
    """Belongs to one event loop. `count_sockets` returns the number of accepted sockets that are open."""

    def __init__(self, count_sockets: Callable[[], int]) -> None:
        self.count_sockets = count_sockets
        self.idle_sources: list[Callable[[], Iterable[Closable]]] = []
        self.closed_counts = dict.fromkeys(("full", "idle", "unknown"), 0)  # by the reason
        self._loop = asyncio.get_running_loop()
        self._placeless: dict[asyncio.BaseTransport, Closable] = {}
        self._waiting: dict[_Waiting, None] = {}  # the oldest first; they are placeless too
        self._progress_at = 0.0  # when a connection last got a place
        self._is_queue_blocked = False
        self._timer: asyncio.TimerHandle | None = None
        self._other_file_count = 0
        self._counted_at = -math.inf
        self._warned_at = -math.inf
        with _budgets_lock:
            _budgets.add(self)

    # ---------------------------------------------------------------- sizes

    def sockets_max(self) -> int:
        """Return how many files connections may have at present."""
        if self._loop.time() - self._counted_at > _COUNT_VALID_S:
            self._other_file_count = resources.open_files() - self.count_sockets()
            self._counted_at = self._loop.time()
        spare_count = _count_spare_files()
        free_count = resources.open_files_max() - self._other_file_count
        return max(free_count - spare_count - _ACCEPTED_AT_ONCE_MAX, spare_count)

    def places_max(self) -> int:
        """Return how many connections may be served at present."""
        sockets_max = self.sockets_max()
        return sockets_max - max(sockets_max // _MARGIN_DIVISOR, _MARGIN_MIN)

    def _count_free_places(self) -> int:
        return self.places_max() - (self.count_sockets() - len(self._placeless))

    # ---------------------------------------------------------------- new connections

    def may_accept(self, is_reserved: bool) -> bool:
        """Return whether connections may be taken from a queue of the kernel. If not, begin to make room."""
        count = self.sockets_max() - self.count_sockets()
        if is_reserved:
            count += _ACCEPTED_AT_ONCE_MAX + _count_spare_files() // _RESERVED_DIVISOR
        else:
            count = min(count, limits.CONNECTIONS_MAX - len(self._placeless))
        if count <= 0:
            self._is_queue_blocked = True
            self._review_soon()
        return count > 0

    def admit(self, entrance: Entrance) -> asyncio.Protocol:
        """Return the protocol for an open socket: that of the entrance, or one with which it waits for a place."""
        if entrance.is_full() or (not entrance.is_reserved and self._count_free_places() < 0):
            return _Waiting(self, entrance)
        self._progress_at = self._loop.time()
        return entrance.accept()

    def hold(self, transport: asyncio.BaseTransport, grace_s: float, close: Callable[[], None]) -> None:
        """Count a connection as one without a place, until `release`. After `grace_s`, it may have to make room."""
        self._placeless[transport] = Closable(self._loop.time() + grace_s, close)

    def release(self, transport: asyncio.BaseTransport) -> None:
        self._placeless.pop(transport, None)

    def _begin_wait(self, waiting: _Waiting) -> None:
        self._waiting[waiting] = None
        self.hold(waiting.transport, _FIRST_BYTES_S, waiting.refuse)
        self._review_soon()

    def _end_wait(self, waiting: _Waiting) -> None:
        self._waiting.pop(waiting, None)
        self.release(waiting.transport)

    # ---------------------------------------------------------------- making room

    def free_files(self, file_count: int) -> bool:
        """Close idle connections to make room for `file_count` files. Return whether any was closed."""
        self._counted_at = -math.inf
        missing_count = self.count_sockets() + file_count - self.sockets_max()
        return self._close_idle(missing_count, self.idle_sources) > 0

    def review(self) -> None:
        """Give back the files that the process has come to need, and serve or refuse the connections that wait."""
        self._close_idle(-self._count_free_places(), self.idle_sources)
        self._serve_waiting()
        self._refuse_overdue()
        if self._is_queue_blocked:
            self._is_queue_blocked = False
            self._close_placeless()
        if self._waiting:
            self._review_soon()

    def close(self) -> None:
        for waiting in list(self._waiting):
            self._end_wait(waiting)
            waiting.transport.abort()
        if self._timer is not None:
            self._timer.cancel()
        with _budgets_lock:
            _budgets.discard(self)

    def _review_soon(self) -> None:
        if self._timer is None:
            self._timer = self._loop.call_later(REVIEW_S, self._review_now)

    def _review_now(self) -> None:
        self._timer = None
        self.review()

    def _serve_waiting(self) -> None:
        """Give the waiting connections free places, or the places of idle connections, which are closed for them.

        A connection that has sent nothing gets only a free place, so that idle connections do not replace each other.
        """
        requesting: dict[Entrance, list[_Waiting]] = {}
        for waiting in sorted(self._waiting, key=lambda waiting: not waiting.first_bytes):
            entrance = waiting.entrance
            if not entrance.is_full() and (entrance.is_reserved or self._count_free_places() > 0):
                self._serve(waiting)
            elif waiting.first_bytes:
                requesting.setdefault(entrance, []).append(waiting)
        for entrance, candidates in requesting.items():
            sources = [entrance.list_idle] if entrance.is_full() else self.idle_sources
            for waiting in candidates[: self._close_idle(len(candidates), sources)]:
                self._serve(waiting)

    def _serve(self, waiting: _Waiting) -> None:
        self._progress_at = self._loop.time()
        waiting.enter()

    def _refuse_overdue(self) -> None:
        """Refuse the connections that have waited for longer than CONNECTION_WAIT_MS.

        If the kernel's queue is blocked and no connection has got a place for twice that time, requests are refused
        without waiting. Otherwise nodes and health probes would be stuck behind them in that queue.
        """
        overdue_at = self._loop.time() - limits.CONNECTION_WAIT_MS / 1_000
        is_stuck = self._is_queue_blocked and self._progress_at < overdue_at - limits.CONNECTION_WAIT_MS / 1_000
        for waiting in list(self._waiting):
            if waiting.began_at < overdue_at or (is_stuck and waiting.first_bytes):
                self.note_closed("full")
                waiting.refuse()

    def _close_placeless(self) -> None:
        """Close the oldest connections without a place whose grace period is over, to unblock the kernel's queue."""
        for closable in self._oldest(_CLOSED_PER_REVIEW_MAX, self._placeless.values()):
            self.note_closed("unknown")
            closable.close()

    def _close_idle(self, count: int, sources: Iterable[Callable[[], Iterable[Closable]]]) -> int:
        """Close up to `count` idle connections, and return how many there were."""
        if count <= 0:
            return 0
        oldest = self._oldest(count, (closable for source in sources for closable in source()))
        for closable in oldest:
            self.note_closed("idle")
            closable.close()
        return len(oldest)

    def _oldest(self, count: int, closables: Iterable[Closable]) -> list[Closable]:
        now = self._loop.time()
        return heapq.nsmallest(
            count, (closable for closable in closables if closable.since <= now), attrgetter("since")
        )

    def note_closed(self, reason: str) -> None:
        """Count a connection that was closed for lack of room."""
        self.closed_counts[reason] += 1
        if self._loop.time() - self._warned_at > _WARNING_PAUSE_S:
            self._warned_at = self._loop.time()
            log.warn(
                "network",
                f"connections are turned away: {self.count_sockets()} are open, and the limit of open files is "
                f"{resources.open_files_max()}. Let clients share connections, or raise it (ulimit -n, LimitNOFILE).",
            )

    def families(self) -> Iterator[Metric]:
        from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily  # clients start faster without it

        yield GaugeMetricFamily(
            "pynori_network_connections", "Accepted connections at all addresses.", self.count_sockets()
        )
        yield GaugeMetricFamily(
            "pynori_network_connections_max", "Connections that the free open files allow.", self.places_max()
        )
        yield GaugeMetricFamily(
            "pynori_network_connections_waiting", "Accepted connections that wait for a place.", len(self._waiting)
        )
        turned_away = CounterMetricFamily(
            "pynori_network_connections_turned_away",
            "Connections closed for lack of room: `full` after a wait, `idle`, or `unknown` before a request.",
            labels=["reason"],
        )
        for reason, count in self.closed_counts.items():
            turned_away.add_metric([reason], count)
        yield turned_away


def _count_spare_files() -> int:
    return resources.open_files_max() * limits.FILES_SPARE_PERCENT // 100


class _Waiting(asyncio.Protocol):
    """The protocol of a connection until it has a place. It reads once, and parses nothing."""

    transport: asyncio.Transport

    def __init__(self, budget: ConnectionBudget, entrance: Entrance) -> None:
        self.entrance = entrance
        self.began_at = asyncio.get_running_loop().time()
        self.first_bytes = b""
        self._budget = budget
        self._has_ended = False  # the peer sends no more
        self._linger_timer: asyncio.TimerHandle | None = None  # once it is refused

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._budget._begin_wait(self)

    def data_received(self, data: bytes) -> None:
        if self._linger_timer is not None:
            return
        self.first_bytes += data
        if self.first_bytes.startswith(self.entrance.urgent_starts):
            self.enter()
        else:
            self.transport.pause_reading()
            self._budget.hold(self.transport, math.inf, self.refuse)

    def eof_received(self) -> bool:
        self._has_ended = True
        return bool(self.first_bytes) and self._linger_timer is None

    def connection_lost(self, failure: Exception | None) -> None:
        self._budget._end_wait(self)
        if self._linger_timer is not None:
            self._linger_timer.cancel()

    def enter(self) -> None:
        """Hand the connection to the protocol of its entrance, which may replace itself at any call."""
        transport = self.transport
        self._budget._end_wait(self)
        if transport.is_closing():
            return
        transport.resume_reading()
        protocol = self.entrance.accept()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        if self.first_bytes and not transport.is_closing():
            cast(asyncio.Protocol, transport.get_protocol()).data_received(self.first_bytes)
        if self._has_ended and not cast(asyncio.Protocol, transport.get_protocol()).eof_received():
            transport.close()

    def refuse(self) -> None:
        """Send the refusal and close. If the peer is still sending, linger first: a reset would discard the refusal."""
        transport = self.transport
        self._budget._end_wait(self)
        transport.write(self.entrance.refusal())
        if not self.first_bytes or self._has_ended:
            transport.close()
            return
        self._linger_timer = asyncio.get_running_loop().call_later(limits.LINGER_MS / 1_000, transport.abort)
        self._budget.hold(transport, _FIRST_BYTES_S, transport.abort)
        transport.resume_reading()
        transport.write_eof()
