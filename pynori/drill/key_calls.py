"""Sends the gRPC requests of the clients that test namespaces, locks, scans and watches, and times their responses.

These clients run both in the deterministic simulation and against real processes in a drill. The only difference is the
`Transport` that their `Caller` is given.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from random import Random
from typing import Any, NamedTuple

from pynori.drill.namespace_model import DONE, Entries
from pynori.errors import KeyMissing, LeaseLost, LockLost, VersionMismatch
from pynori.rpc.messages import KeyValue
from pynori.rpc.schema import Method

# One try at some node, with a timeout in seconds and a function that gets each response as it arrives. It returns the
# code of the error that has ended the call, or an empty string.
Transport = Callable[[Method[Any, Any], Any, float, Callable[[Any], object]], Awaitable[str]]

RETRY_PAUSE_S = 0.05
# Enough to outlast any fault. Giving up is costly, since each write with an unknown outcome doubles the number of
# orders that the linearizability check has to search.
_TRIES_MAX = 600
_REFUSALS = (KeyMissing.code, LeaseLost.code, LockLost.code, VersionMismatch.code)


class Exchange(NamedTuple):
    """The outcome of one request, from its first attempt to its last."""

    begin: float
    outcome: str  # DONE, the code of a refusal, or empty if it is not known
    responses: list[Any]
    ends: list[float]  # when each response arrived; without one, when the call ended
    error: str  # the code that has ended the last try, also after responses


class Caller:
    """Makes the calls of all clients of one run, and holds their shared clock, random numbers and counters."""

    def __init__(self, transport: Transport, now: Callable[[], float], random: Random) -> None:
        self.now = now
        self.random = random
        self.counts: Counter[str] = Counter()
        self.is_stopping = False
        self._transport = transport
        self._last_number = 0

    def next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    async def pause(self, mean_s: float) -> None:
        await asyncio.sleep(self.random.expovariate(1 / mean_s))

    async def try_once(self, method: Method[Any, Any], request: Any, timeout_s: float = 0) -> Exchange:
        """Send a request once. A stream is read until the timeout, which is a random one by default."""
        begin = self.now()
        responses: list[Any] = []
        ends: list[float] = []

        def take(response: Any) -> None:
            responses.append(response)
            ends.append(self.now())

        code = await self._transport(method, request, timeout_s or self.random.choice((0.2, 0.5, 2.0)), take)
        if responses:
            return Exchange(begin, DONE, responses, ends, code)
        return Exchange(begin, code if code in _REFUSALS else "", [], [self.now()], code)

    async def insist(self, method: Method[Any, Any], request: Any, timeout_s: float = 0) -> Exchange:
        """Repeat a request until its outcome is known. A write must have an idempotency key."""
        begin = self.now()
        for _ in range(_TRIES_MAX):
            exchange = await self.try_once(method, request, timeout_s)
            if exchange.outcome:
                break
            self.counts["call repeated"] += 1
            await asyncio.sleep(RETRY_PAUSE_S)
        return exchange._replace(begin=begin)


def entries_of(messages: Iterable[KeyValue]) -> Entries:
    return {entry.key: (entry.value, entry.version.index) for entry in messages if entry.version is not None}
