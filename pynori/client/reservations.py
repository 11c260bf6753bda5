"""Keeps the values of unique fields unique across the nodes of a cluster, each of which takes writes by itself.

A query on one node is not enough, because another node may be writing the same value, or may have written it without
having replicated it yet. So each value gets a *reservation*, which is a compare-exchange value on which the whole
cluster agrees. A client writes in four steps:

1. It reserves all unique values of its transaction. The reservations have a *lease*, and other clients wait until they
   are released or the lease ends, which covers a client that has died.
2. It queries its node for documents that already have the values. If a reservation names an earlier write that this
   node lacks, the value counts as taken.
3. It writes the transaction.
4. It releases the reservations, and records in them the id and the change vector of its write.

Reservations expire after a time in which replication has long brought their writes to every node.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Callable
from datetime import timedelta
from typing import Any, NoReturn
from urllib.parse import urlencode

import msgspec

from pynori import limits
from pynori.api import unique
from pynori.api.backend import Backend, Rules, Transaction
from pynori.api.names import folded
from pynori.api.records import ReceivedResult
from pynori.client.http import database_path
from pynori.client.node import Call, Node
from pynori.client.router import Router
from pynori.documents.wire import counts_of, covers, merged
from pynori.errors import ClusterTransactionConcurrency, OutcomeNotKnown, PynoriError, RequestTimeout, TimeoutExpired
from pynori.runtime.scheduling import threads
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import SystemClock, wire_time

_clock = SystemClock()


class Reservation(msgspec.Struct, rename="pascal"):
    """The compare-exchange value that is stored for one unique value."""

    id: str = ""  # of the document that was last written with the value
    change_vector: str = ""  # of that write
    until: float = 0  # The end of the lease of the client that is writing the value, in seconds since 1970.


def write_unique(
    router: Router,
    backend: Backend,
    rules: Rules,
    transaction: Transaction,
    write: Callable[[], list[ReceivedResult]],
) -> list[ReceivedResult]:
    """Reserve and check the unique values of a transaction, then call `write` and return its results.

    Raises DuplicateValue if another document has one of the values, and whatever `write` raises.
    """
    claims = unique.claims_of(backend, rules, transaction)
    if not claims:
        return write()
    values = {  # by the key of their reservation
        f"pynori/unique/{hashlib.sha256(msgspec.json.encode(value[:3])).hexdigest()[:32]}": value for value in claims
    }
    database, timeout_ms = backend.name, router.options.timeout_ms
    exchange = _Exchange(router, database)
    earlier, index = exchange.reserve(list(values))
    released = earlier  # What the release stores. Unless the write succeeds, it restores the earlier reservations.
    try:
        rewritten = {folded(command.id) for command in transaction.commands}
        # The reservations that name an earlier write of a document outside this transaction.
        others = {
            key: reservation
            for key, reservation in earlier.items()
            if reservation.change_vector and folded(reservation.id) not in rewritten
        }

        def refuse_missing(key: str) -> NoReturn:
            backend.require_versions(transaction)
            raise unique.duplicate(values[key], claims[values[key]], others[key].id)

        checker = _Checker(router, database, others, refuse_missing)
        unique.check(lambda query: checker.ask(query.body), backend, rules, transaction, claims, timeout_ms)
        index = exchange.extend_if_late(earlier, index)
        results = write()
        written = {
            folded(command.id) or str(position): result
            for position, (command, result) in enumerate(zip(transaction.commands, results, strict=True))
        }
        owners = {key: written[folded(claims[value].id)] for key, value in values.items()}
        released = {key: Reservation(owner.id, owner.change_vector) for key, owner in owners.items()}
        return results
    except (OutcomeNotKnown, TimeoutExpired):
        released = {}  # The write may be stored. Keep the lease, which gives it time to become visible.
        raise
    finally:
        with contextlib.suppress(PynoriError):  # If the release fails, the leases run out by themselves.
            exchange.put({key: (index, reservation) for key, reservation in released.items()})


class _Exchange:
    """Reads and writes the reservations of one transaction.

    The *index* of a compare-exchange value is its version. A change names the index that it expects, and 0 means that
    the value must not exist.
    """

    def __init__(self, router: Router, database: str) -> None:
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
        return self.put(
            {
                key: (index, msgspec.structs.replace(reservation, until=until))
                for key, (index, reservation) in found.items()
            }
        )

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

        A reservation with neither a lease nor an id is deleted.
        """
        expiration = {
            "@metadata": {"@expires": wire_time(_clock.now() + timedelta(seconds=limits.UNIQUE_RESERVATION_KEPT_S))}
        }
        commands: list[dict[str, Any]] = [
            {"Type": "CompareExchangePUT", "Id": key, "Index": index, "Document": {"Object": reservation, **expiration}}
            if reservation.until or reservation.id else {"Type": "CompareExchangeDELETE", "Id": key, "Index": index}
            for key, (index, reservation) in values.items()
        ]  # fmt: skip
        if not commands:
            return 0
        path = database_path(self._database, "/bulk_docs", {"raft-request-id": SystemRand().random_bytes(16).hex()})
        body = msgspec.json.encode({"Commands": commands, "TransactionMode": "ClusterWide"})
        return int(self._router.send(Call("POST", path, body))[0].json()["TransactionIndex"])


class _Checker:
    """Sends the queries that look for documents with the unique values.

    It accepts a response only from a node that has the writes which the earlier reservations name.
    """

    def __init__(
        self, router: Router, database: str, earlier: dict[str, Reservation], refuse: Callable[[str], NoReturn]
    ) -> None:
        """`refuse` is called with the key of a reservation whose write the node lacks, and must raise."""
        self._router = router
        self._database = database
        self._earlier = earlier
        self._refuse = refuse
        self._node: Node | None = None  # The node that is known to have those writes.

    def ask(self, query: bytes) -> bytes:
        """Return the response to a query. The router may change nodes at any time, as it does in a resharding."""
        options = self._router.options
        call = Call("POST", database_path(self._database, "/queries"), query, options.timeout_ms)
        deadline_ms = _clock.monotonic_ms() + options.timeout_ms
        while True:
            if self._earlier and self._node is None:
                self._node = self._check_node()
            reply, node = self._router.send(call)
            if self._node in (None, node):
                return reply.body
            self._node = None
            if _clock.monotonic_ms() >= deadline_ms:
                raise RequestTimeout("requests changed nodes while a unique value was being checked. Retry the write.")

    def _check_node(self) -> Node:
        """Return the node that takes requests now. Refuse the write unless that node has the earlier writes."""
        reply, node = self._router.send(Call("GET", database_path(self._database, "/stats", {"clusterWide": "true"})))
        statistics = reply.json()
        node_vector = counts_of(statistics["DatabaseChangeVector"] or "")
        node_vector = merged(
            node_vector, counts_of(statistics.get("ClusterWideChangeVector", ""))
        )  # An older node has none.
        for key, reservation in self._earlier.items():
            if not covers(node_vector, counts_of(reservation.change_vector)):
                self._refuse(key)
        return node
