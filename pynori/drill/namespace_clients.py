"""Clients that use transactions, leases and a lock at random, and record every response for `namespace_history.py`.

They also behave badly: they abandon leases and locks, and go on writing with those that have ended.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

from pynori.drill.exchange_history import NEVER
from pynori.drill.key_calls import Caller, Exchange, entries_of
from pynori.drill.namespace_model import DONE, LOCK_KEY, QUEUED, Call, Condition, Entries
from pynori.errors import LockLost
from pynori.rpc import messages, methods
from pynori.rpc.messages import KeyValue, LeaseRequest, LockRequest, Version

KEYS = (b"a/1", b"a/2", b"a/3", b"b/1", b"b/2")
ALL_KEYS = (*KEYS, LOCK_KEY)
TTL_MS = 1_000  # shorter than most faults
_PREFIXES = (b"a/", b"b/")
_TTL_S = TTL_MS / 1_000


class LockClients:
    """The clients of one lock among the hashed keys. The history calls its key LOCK_KEY."""

    def __init__(self, caller: Caller, key: bytes) -> None:
        self.history: list[Call] = []
        self.namespace = ""
        self._caller = caller
        self._random = caller.random
        self._lock_key = key

    async def contend(self, pause_s: float) -> None:
        """Run a client that takes the lock again and again, each time as another holder."""
        while not self._caller.is_stopping:
            holder = self._caller.next_number()
            token = await self._wait_for_lock(holder)
            while token and self._random.random() < 0.6:
                await self._use_lock(token)
                await self._caller.pause(pause_s)
                if self._random.random() < 0.4:
                    await self._ask_for_lock("keep", holder)
            if self._random.random() < 0.93:  # else the lock or the place in its queue must expire
                await self._unlock(holder)
            await self._caller.pause(pause_s)
            if token and self._random.random() < 0.3:
                await self._use_lock(token)

    async def _wait_for_lock(self, holder: int) -> int:
        """Return the token, or 0 if the client has given up."""
        while True:
            token = await self._ask_for_lock("lock", holder)
            if token or self._caller.is_stopping or self._random.random() < 0.1:
                return token

    async def _ask_for_lock(self, kind: str, holder: int) -> int:
        """Take, wait for or renew the lock for a third of its TTL, and return the token or 0."""
        is_renewal = kind == "keep"
        value = b"%d" % holder
        request = LockRequest(
            self.namespace, self._lock_key, holder, value, TTL_MS, not is_renewal, is_renewal, self._idempotency_key()
        )
        exchange = await self._caller.insist(methods.LOCK, request, _TTL_S / 3)
        tokens = [response.token for response in exchange.responses] or [0]
        if exchange.outcome == DONE and not tokens[0]:
            exchange = exchange._replace(outcome=QUEUED)
        self._record(kind, exchange, holder=holder, token=tokens[0], ttl_s=_TTL_S)
        if len(tokens) > 1:
            self._note(Call("turn", exchange.begin, exchange.ends[1], holder=holder, token=tokens[1]))
        return int(tokens[-1])

    async def _unlock(self, holder: int) -> None:
        request = messages.UnlockRequest(self.namespace, self._lock_key, holder, self._idempotency_key())
        exchange = await self._caller.insist(methods.UNLOCK, request)
        if exchange.responses and not exchange.responses[0].held:
            exchange = exchange._replace(outcome=LockLost.code)
        self._record("unlock", exchange, holder=holder)

    async def _use_lock(self, token: int) -> None:
        """Read who holds the lock, since no write of a hashed key can have a guard."""
        exchange = await self._caller.try_once(methods.GET, messages.GetRequest(self._lock_key))
        for response in exchange.responses:
            entries = entries_of([KeyValue(LOCK_KEY, response.value, response.version)])
            self._record("read", exchange, keys=(LOCK_KEY,), entries=entries)

    def _idempotency_key(self) -> str:
        return str(self._caller.next_number())

    def _record(self, kind: str, exchange: Exchange, **fields: Any) -> None:
        end = exchange.ends[0] if exchange.outcome else NEVER
        self._note(Call(kind, exchange.begin, end, exchange.outcome or DONE, **fields))

    def _note(self, call: Call) -> None:
        self.history.append(call)
        outcome = "without response" if call.end == NEVER else call.outcome
        self._caller.counts[f"{'namespace' if self.namespace else 'hashed'}: {call.kind} {outcome}"] += 1


class NamespaceClients(LockClients):
    """The clients of one namespace, which must be empty at first."""

    def __init__(self, caller: Caller, namespace: str) -> None:
        super().__init__(caller, LOCK_KEY)
        self.namespace = namespace
        self._known: dict[bytes, KeyValue] = {}  # as some client has last read them

    async def transact(self, pause_s: float) -> None:
        """Run a client that reads, lists and writes several keys at once."""
        while not self._caller.is_stopping:
            await self._random.choice((self._read, self._list, self._write, self._write))()
            await self._caller.pause(pause_s)

    async def hold_leases(self, pause_s: float) -> None:
        """Run a client that writes keys with one lease after the other."""
        while not self._caller.is_stopping:
            request = LeaseRequest(self.namespace, 0, TTL_MS, self._idempotency_key())
            exchange = await self._caller.insist(methods.GRANT_LEASE, request)
            for response in exchange.responses:
                self._record("grant", exchange, lease=response.lease, ttl_s=_TTL_S)
                await self._use_lease(response.lease, pause_s)

    async def _use_lease(self, lease: int, pause_s: float) -> None:
        while not self._caller.is_stopping and self._random.random() < 0.85:
            await self._write(lease=lease)
            await self._caller.pause(2 * pause_s)
            # A renewal without a response needs no record, since it can only make the lease last longer.
            exchange = await self._caller.try_once(methods.RENEW_LEASE, LeaseRequest(self.namespace, lease))
            if exchange.outcome:
                self._record("renew", exchange, lease=lease, ttl_s=_TTL_S)
        if self._random.random() < 0.7:
            request = LeaseRequest(self.namespace, lease, 0, self._idempotency_key())
            self._record("revoke", await self._caller.insist(methods.REVOKE_LEASE, request), lease=lease)
        else:
            await asyncio.sleep(self._random.uniform(0.8, 1.2) * _TTL_S)
        await self._list()
        await self._write(lease=lease)

    async def _use_lock(self, token: int) -> None:
        await self._write(token=token)

    def note_snapshot(self, begin: float, entries: Entries) -> None:
        self._note(Call("snapshot", begin, self._caller.now(), keys=ALL_KEYS, entries=entries))

    async def _read(self) -> None:
        keys = tuple(self._random.sample(ALL_KEYS, 3))
        self._note_read(keys, await self._caller.try_once(methods.READ, messages.ReadRequest(self.namespace, keys)))

    async def _list(self) -> None:
        prefix = self._random.choice((b"", b"", *_PREFIXES))
        request = messages.ListRequest(self.namespace, messages.ScanRequest(prefix))
        keys = tuple(key for key in ALL_KEYS if key.startswith(prefix))
        self._note_read(keys, await self._caller.try_once(methods.LIST, request))

    def _note_read(self, keys: tuple[bytes, ...], exchange: Exchange) -> None:
        for response in exchange.responses:
            self._known |= {key: KeyValue(key) for key in keys}
            self._known |= {entry.key: entry for entry in response.entries}
            self._record("read", exchange, keys=keys, entries=entries_of(response.entries))

    async def _write(self, lease: int = 0, token: int = 0) -> None:
        """Send a random transaction. Its puts have the lease, and the token guards it, unless these are 0."""
        random = self._random
        *put_keys, other_key = random.sample(KEYS, random.choice((2, 3, 3, 4)))
        puts = tuple((key, b"v%d" % self._caller.next_number()) for key in put_keys)
        deletes = (other_key,) if random.random() < 0.2 else ()
        prefix = random.choice(_PREFIXES) if random.random() < 0.15 else None
        conditions = [self._condition(key) for key in random.sample(KEYS, random.choice((0, 0, 1, 2)))]
        guards = [messages.Condition(LOCK_KEY, lock_token=token)] if token else []
        request = messages.TransactRequest(
            self.namespace,
            conditions + guards,
            [messages.Write(key, value, 0, lease) for key, value in puts],
            deletes,
            [prefix] if prefix else [],
            self._idempotency_key(),
        )
        exchange = await self._caller.insist(methods.TRANSACT, request)
        call = Call(
            "transact",
            exchange.begin,
            exchange.ends[0] if exchange.outcome else NEVER,
            exchange.outcome or DONE,
            keys=deletes,
            conditions=tuple(map(_recorded_condition, conditions)),
            puts=puts,
            prefix=prefix,
            lease=lease,
            token=token,
        )
        for response in exchange.responses:
            call = replace(call, index=response.version.index, deleted_count=response.deleted)
        self._note(call)

    def _condition(self, key: bytes) -> messages.Condition:
        """Return the condition that a key still has the version or the value that was last read."""
        last_read = self._known.get(key, KeyValue(key))
        if last_read.version is not None and self._random.random() < 0.5:
            return messages.Condition(key, value=messages.Value(last_read.value))
        return messages.Condition(key, last_read.version or Version())


def _recorded_condition(condition: messages.Condition) -> Condition:
    index = None if condition.version is None else condition.version.index
    return Condition(condition.key, index, None if condition.value is None else condition.value.data)
