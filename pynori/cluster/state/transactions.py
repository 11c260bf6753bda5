"""Proposes cluster-wide transactions, and reads those that the instances of a database have yet to apply.

A cluster-wide transaction changes compare-exchange values and documents together, and commits through Raft. The cluster
state changes the values at once, but only stores the document commands. Each instance of the database reads those
(`oldest`), writes the documents, and reports how far it has come (`applied`).

`cluster/model/compare_exchange.py` defines the stored forms.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from pynori.cluster.commands import requests
from pynori.cluster.model.compare_exchange import (
    TRANSACTIONS,
    Basis,
    Transaction,
    check_key,
    read_transaction,
    transaction_place,
)
from pynori.cluster.model.records import group_id
from pynori.cluster.state.replica import Replica
from pynori.errors import OutcomeNotKnown, StorageFailed
from pynori.limits import STATE_LOOP_SIZE_BYTES_MAX
from pynori.runtime.time.clock import Clock, wire_ticks


class ClusterWideTransactions:
    """The transactions of all databases, each as long as an instance of its database has not applied it."""

    def __init__(self, replica: Replica, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock

    async def propose(
        self, db: str, changes: list[dict[str, Any]], documents: list[dict[str, Any]], guarded: bool,
        request: str = "",
    ) -> int:  # fmt: skip
        """Commit a transaction, and return its raft index. The instances of the database apply its documents later.

        The arguments are the fields of the command `compare_exchange.transact`. `Replica.propose_once` explains
        `request`.

        Raises: ClusterTransactionConcurrency.
        """
        fields = self._fields(db, changes, documents, guarded)
        index, _ = await self._replica.propose_once(request, "compare_exchange.transact", fields, 3)
        return index

    async def propose_on(
        self,
        bases: Sequence[Basis],
        db: str,
        changes: list[dict[str, Any]],
        documents: list[dict[str, Any]],
        request: str,
        guarded: bool = True,
    ) -> int:
        """Have a transaction agreed on unless one of its bases is outdated, and return its raft index.

        Raises: RaftConcurrency if a basis is outdated; OutcomeNotKnown.
        """
        fields = self._fields(db, changes, documents, guarded) | {"bases": msgspec.to_builtins(bases)}
        try:
            index, _ = await self._replica.propose_under(request, "compare_exchange.transact", fields, 4)
        except StorageFailed as error:  # The disk of a node that is alone may have the entry.
            raise OutcomeNotKnown(f"it is not known whether the transaction is committed: {error}") from error
        return index

    def knows(self, request: str) -> bool:
        """Return whether the cluster has committed a request id, as far as this node knows."""
        return bool(request) and requests.read_note(self._replica.store.get(requests.TABLE, request)) is not None

    def index_of(self, request: str) -> int:
        """Return the raft index of the transaction with a request id, or 0 if this node knows of none."""
        note = requests.read_note(self._replica.store.get(requests.TABLE, request)) if request else None
        return 0 if note is None else note[0]

    def _fields(
        self, db: str, changes: list[dict[str, Any]], documents: list[dict[str, Any]], guarded: bool
    ) -> dict[str, Any]:
        """Validate the compare-exchange keys, and return the fields of the command `compare_exchange.transact`."""
        for change in changes:
            check_key(change["key"])
        ticks = wire_ticks(self._clock.now())
        return {"database": db, "changes": changes, "documents": documents, "guarded": guarded, "ticks": ticks}

    def oldest(self, db: str, count: int, above: int) -> list[Transaction]:
        """Return a database's oldest transactions after the raft index `above`: `count`, or fewer if they are large."""
        record = self._replica.record(db)
        start = transaction_place(record, above + 1)
        transactions: list[Transaction] = []
        size_bytes = 0
        for _, data in self._replica.store.scan(TRANSACTIONS, f"{group_id(record)}/", limit=count, start=start):
            transactions.append(read_transaction(data))
            size_bytes += len(data)
            if size_bytes > STATE_LOOP_SIZE_BYTES_MAX:
                break
        return transactions

    def command_count(self, db: str) -> int:
        """How many document commands a database got by transactions."""
        return int(self._replica.tables["cluster_transactions"].get(group_id(self._replica.record(db))) or 0)

    async def count_from(self, db: str, count: int) -> None:
        """Number the next document commands of a database from after `count`."""
        await self._replica.driver.propose("compare_exchange.count_from", {"database": db, "count": count})

    async def applied(self, db: str, until: int) -> None:
        """Tell the cluster that this node's instance has applied the transactions up to the raft index `until`."""
        fields = {"database": db, "node": self._replica.node_tag, "until": until}
        await self._replica.driver.propose("compare_exchange.applied", fields, 2)
