"""Keeps the values of unique fields unique across the shards of a database, none of whose writers sees all documents.

A query is not enough, because another client may be writing the same value to another shard. So each value gets a
*reservation*, which is a compare-exchange value on which the whole cluster agrees. A client writes in four steps:

1. It reserves all unique values of its transaction. The reservations have a *lease*, and other clients wait until they
   are released or the lease ends, which covers a client that has died.
2. It queries for documents that already have the values. If a reservation was never released, its write may still be
   under way. The value is then *in doubt*: every instance is asked, and it counts as taken while one is silent.
3. It writes the transaction.
4. It releases the reservations, which deletes them. Shards are strong, so every later query sees the write.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import urlencode

import msgspec

from pynori import limits
from pynori.api.backend import Backend, Transaction
from pynori.api.names import folded
from pynori.api.queries import waiting
from pynori.api.records import ReceivedResult
from pynori.api.unique_values import Value
from pynori.client import unique_checks
from pynori.client.http import database_path
from pynori.client.node import Call
from pynori.client.router import Router
from pynori.client.unique_checks import Claim
from pynori.documents.unique_rules import PossibleOwners, UniqueRule
from pynori.errors import (
    ClusterTransactionConcurrency,
    NodesNotReachable,
    OutcomeNotKnown,
    PynoriError,
    RequestTimeout,
    TimeoutExpired,
)
from pynori.runtime.scheduling import threads
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import SystemClock

_clock = SystemClock()


class Reservation(msgspec.Struct, rename="pascal"):
    """The compare-exchange value that is stored for one unique value."""

    until: float = 0  # The end of the lease of the client that is writing the value, in seconds since 1970.
    pending_id: str = ""  # of the document that is being written. "": unknown, or there were several attempts.


def write_reserved(
    router: Router,
    backend: Backend,
    transaction: Transaction,
    claims: dict[Value, Claim],
    write: Callable[[], list[ReceivedResult]],
) -> list[ReceivedResult]:
    """Reserve and check the unique values of a transaction, then call `write` and return its results.

    Raises DuplicateValue if another document has one of the values, and whatever `write` raises.
    """
    ids = {_key_of(value): claim.id for value, claim in claims.items()}
    exchange = _Exchange(router, backend.name, ids)
    earlier, index = exchange.reserve(list(ids))
    released = earlier  # What the release stores. Unless the write succeeds, it restores the earlier reservations.
    try:
        _check(router, backend, transaction, claims, earlier)
        index = exchange.extend_if_late(earlier, index)
        results = write()
        released = dict.fromkeys(ids, Reservation())
        return results
    except OutcomeNotKnown, TimeoutExpired:
        released = {}  # The write may be stored, so its values stay in doubt.
        raise
    finally:
        with contextlib.suppress(PynoriError):  # If the release fails, the values stay in doubt too.
            exchange.put({key: (index, reservation) for key, reservation in released.items()})


def _key_of(value: Value) -> str:
    rule = value.rule
    fields = rule.fields if rule.is_plain else rule.name
    digest = hashlib.sha256(msgspec.json.encode([folded(rule.collection), fields, value.parts]))
    return f"pynori/unique/{digest.hexdigest()[:32]}"


def _check(
    router: Router,
    backend: Backend,
    transaction: Transaction,
    claims: dict[Value, Claim],
    earlier: dict[str, Reservation],
) -> None:
    """Raise DuplicateValue if another document has a claimed value, or may have it on an instance that is silent."""
    rewritten = {folded(command.id) for command in transaction.commands if command.id[-1:] not in ("", "/", "|")}
    unique_checks.check(partial(_find_owners, router, backend.name), backend, transaction, claims)
    unreleased = {key for key, last in earlier.items() if last.until and folded(last.pending_id) not in rewritten}
    if not unreleased:
        return
    keys = {value: key for value in claims if (key := _key_of(value)) in unreleased}
    everywhere = _AllInstances(router, backend.name)
    unique_checks.check(everywhere.find, backend, transaction, {value: claims[value] for value in keys})
    if everywhere.silent_nodes:
        backend.require_versions(transaction)
        value = next(iter(keys))
        raise _doubt(value, claims[value], earlier[keys[value]].pending_id, everywhere.silent_nodes)


def _find_owners(router: Router, database: str, rule: UniqueRule, values: list[list[msgspec.Raw]]) -> list[msgspec.Raw]:
    """Return at least the documents that have some values. Raises RequestTimeout and IndexDoesNotExist."""
    timeout_ms = router.options.timeout_ms
    query = msgspec.json.encode({**rule.owners_query(values), **waiting(timeout_ms)})
    reply, _ = router.send(Call("POST", database_path(database, "/queries"), query, timeout_ms))
    found = msgspec.json.decode(reply.body, type=PossibleOwners)
    if found.is_stale:
        raise RequestTimeout(f"the index '{rule.name}' is still stale. Retry the write.")
    return found.results


def _doubt(value: Value, claim: Claim, owner: str, silent_nodes: set[str]) -> PynoriError:
    """Return the refusal of a value that the document `owner` was last written with."""
    nodes = ", ".join(sorted(silent_nodes))
    reason = f"an earlier write of the value may be stored on node {nodes}, which does not respond"
    if owner[-1:] in ("", "/", "|"):
        return NodesNotReachable(f"the write is not stored, because of the rule '{value.rule.name}': {reason}")
    error = unique_checks.duplicate(value, claim, owner)
    if silent_nodes:
        error.args = (f"{error.message}: {reason}",)
    return error


class _Exchange:
    """Reads and writes the reservations of one transaction.

    The *index* of a compare-exchange value is its version. A change names the index that it expects, and 0 means that
    the value must not exist.
    """

    def __init__(self, router: Router, database: str, ids: dict[str, str]) -> None:
        """`ids` has the id of the document that is to be written, for the key of each reservation."""
        self._ids = ids
        self._router = router
        self._database = database
        self._leased_at_ms = 0.0

    def reserve(self, keys: list[str]) -> tuple[dict[str, Reservation], int]:
        """Reserve all keys at once, and return their earlier reservations and their new index.

        Taking all or none keeps clients from deadlocking. Raises RequestTimeout if another client holds one for too
        long.
        """
        options = self._router.options
        deadline_ms = _clock.monotonic_ms() + options.timeout_ms
        backoff = Backoff(first_ms=2, longest_ms=limits.TRANSACTION_PAUSE_MS_MAX)
        while _clock.monotonic_ms() < deadline_ms:
            current, now = self._read(keys), _clock.now().timestamp()
            if all(reservation.until < now for _, reservation in current.values()):
                with contextlib.suppress(ClusterTransactionConcurrency):
                    return {key: reservation for key, (_, reservation) in current.items()}, self._lease(current)
            threads.sleep(1 + SystemRand().below(int(backoff.next_ms())))
        raise RequestTimeout(f"another client is still writing the same unique value after {options.timeout:g} s")

    def extend_if_late(self, reserved: dict[str, Reservation], index: int) -> int:
        """Renew a lease that might end before the write does, and return the index of the reservations."""
        if _clock.monotonic_ms() - self._leased_at_ms < self._router.options.timeout_ms:
            return index
        try:
            return self._lease({key: (index, reservation) for key, reservation in reserved.items()})
        except ClusterTransactionConcurrency:
            raise RequestTimeout(
                "the check of unique values took so long that another client has reserved one. Retry the write."
            ) from None

    def _lease(self, found: dict[str, tuple[int, Reservation]]) -> int:
        """Reserve the values from now on if they still have these indexes, and return their new index."""
        self._leased_at_ms = _clock.monotonic_ms()
        until = _clock.now().timestamp() + limits.UNIQUE_LEASE_TIMEOUTS * self._router.options.timeout
        leases = {}
        for key, (index, last) in found.items():
            is_only_attempt = not last.until or folded(last.pending_id) == folded(self._ids[key])
            pending_id = self._ids[key] if is_only_attempt else ""
            leases[key] = index, msgspec.structs.replace(last, until=until, pending_id=pending_id)
        return self.put(leases)

    def _read(self, keys: list[str]) -> dict[str, tuple[int, Reservation]]:
        """Return the index and the reservation of each key; 0 and an empty reservation if it has none."""
        reservations = dict.fromkeys(keys, (0, Reservation()))
        for start in range(0, len(keys), limits.UNIQUE_KEYS_STEP):
            query = urlencode([("key", key) for key in keys[start : start + limits.UNIQUE_KEYS_STEP]])
            reply, _ = self._router.send(Call("GET", database_path(self._database, f"/cmpxchg?{query}")))
            if reply.status != 200:
                continue
            for stored in reply.json()["Results"]:
                if stored["Value"] is not None:
                    reservations[stored["Key"]] = (
                        stored["Index"],
                        msgspec.convert(stored["Value"]["Object"], Reservation),
                    )
        return reservations

    def put(self, values: dict[str, tuple[int, Reservation]]) -> int:
        """Store reservations, each given with the index that it must still have, and return their new index.

        A reservation without a lease is deleted.
        """
        commands = [_command(key, index, reservation) for key, (index, reservation) in values.items()]
        if not commands:
            return 0
        path = database_path(self._database, "/bulk_docs", {"raft-request-id": SystemRand().random_bytes(16).hex()})
        body = msgspec.json.encode({"Commands": commands, "TransactionMode": "ClusterWide"})
        return int(self._router.send(Call("POST", path, body))[0].json()["TransactionIndex"])


def _command(key: str, index: int, reservation: Reservation) -> dict[str, Any]:
    if not reservation.until:
        return {"Type": "CompareExchangeDELETE", "Id": key, "Index": index}
    return {"Type": "CompareExchangePUT", "Id": key, "Index": index, "Document": {"Object": reservation}}


class _AllInstances:
    """Looks for the documents with some unique values on every instance of a database."""

    def __init__(self, router: Router, database: str) -> None:
        self._router = router
        self._path = database_path(database, "/unique/owners")
        self.silent_nodes: set[str] = set()

    def find(self, rule: UniqueRule, values: list[list[msgspec.Raw]]) -> list[msgspec.Raw]:
        body = msgspec.json.encode({"Rule": rule.name, "Values": values})
        reply, _ = self._router.send(Call("POST", self._path, body, self._router.options.timeout_ms))
        if reply.status != 200:
            raise reply.error()
        found = msgspec.json.decode(reply.body, type=PossibleOwners)
        self.silent_nodes.update(found.silent_nodes)
        return found.results
