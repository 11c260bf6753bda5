"""Clients that put, delete and get a few keys at random, and record every response for the check of linearizability.

A write is repeated under one idempotency key, at other nodes, until it has a response. The same clients work in the
simulation and against real processes; only `send` differs.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from random import Random
from typing import NamedTuple

from pynori.drill.exchange_history import NEVER
from pynori.drill.key_history import ABSENT, Call

TRIES_MAX = 12

Version = tuple[int, int]  # the Raft term and index of a write


class Request(NamedTuple):
    kind: str  # as in `Call`
    key: bytes
    value: bytes | None = None
    if_match: Version | None = None
    token: str = ""


class Reply(NamedTuple):
    outcome: str  # as in `Call`
    value: bytes | None = None
    version: Version = (0, ABSENT)


Send = Callable[[Request], Awaitable[Reply | None]]  # one try at some node; None: it has failed, or was not answered


class Clients:
    """All clients of one run."""

    def __init__(self, send: Send, now: Callable[[], float], random: Random, key_count: int) -> None:
        self.history: list[Call] = []
        self.counts: Counter[str] = Counter()
        self.prefix = b"%d/" % random.randrange(10**9)  # the keys of an earlier run would not be absent
        self.keys = [
            b"%s%s/%d" % (self.prefix, b"mixed" if number % 3 else b"exchanged", number) for number in range(key_count)
        ]
        self.is_stopping = False
        self.now = now
        self._send = send
        self._random = random
        self._written = 0

    async def work(self, pause_s: float) -> None:
        """Run one client until `is_stopping` is set. `pause_s` is the mean pause between its requests."""
        last_versions: dict[bytes, Version] = {}
        while not self.is_stopping:
            key = self._random.choice(self.keys)
            reply = await self.perform(self._request(key, last_versions.get(key, (0, ABSENT))))
            if reply is not None and reply.outcome == "done":
                last_versions[key] = reply.version if self.history[-1].value is not None else (0, ABSENT)
            await asyncio.sleep(self._random.expovariate(1 / pause_s))

    def _request(self, key: bytes, known: Version) -> Request:
        kinds = ("get", "get", "put if") if b"exchanged" in key else ("get", "get", "put if", "put", "delete")
        kind = self._random.choice(kinds)
        if kind == "get":
            return Request("get", key)
        self._written += 1
        token = str(self._written)
        if kind == "delete":
            return Request("delete", key, None, known if known[1] and self._random.random() < 0.5 else None, token)
        return Request("put", key, token.encode(), known if kind == "put if" else None, token)

    async def perform(self, request: Request, send: Send | None = None) -> Reply | None:
        """Send a request, retrying a write, and record it in the history. Return None if no response came."""
        begin = self.now()
        expected = None if request.if_match is None else request.if_match[1]
        for _ in range(1 if request.kind == "get" else TRIES_MAX):
            reply = await (send or self._send)(request)
            if reply is not None:
                value = reply.value if request.kind == "get" else request.value
                call = Call(
                    request.kind, request.key, begin, self.now(), value, expected, reply.version[1], reply.outcome
                )
                self.history.append(call)
                self.counts[f"{request.kind} {reply.outcome}"] += 1
                return reply
            self.counts[f"{request.kind} failed"] += 1
            await asyncio.sleep(0.05)
        if request.kind != "get":
            self.history.append(Call(request.kind, request.key, begin, NEVER, request.value, expected))
            self.counts["without response"] += 1
        return None

    def note_reads(self, kind: str, begin: float, keys: list[bytes], held: Mapping[bytes, tuple[bytes, int]]) -> None:
        """Record a snapshot or a scan as one read of each key. `held` maps its keys to their value and index."""
        for key in keys:
            value, index = held.get(key, (None, ABSENT))
            self.history.append(Call("get", key, begin, self.now(), value, None, index))
        self.counts[kind] += 1
