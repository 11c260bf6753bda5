"""Commands of cluster-wide transactions: the transaction itself, and how far the instances have applied its documents.

`transact` checks a transaction's expectations and changes its compare-exchange values at once. Its document commands
are only stored. Each instance of the database applies them later and reports that with `applied`, and they are removed
when all instances have.

A document's *guard* is a compare-exchange value that has the raft index of the last transaction that wrote the
document. A *basis* says that an instance has checked some documents itself. `model/compare_exchange.py` explains both.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from pynori_core.documents import key_of

from pynori.cluster.commands import compare_exchange
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.compare_exchange import (
    GUARD_PREFIX,
    TRANSACTIONS,
    Basis,
    CheckedVersions,
    DocumentCommand,
    StoredValue,
    Transaction,
    fit_in_row,
    read_transaction,
    read_written_ids,
    transaction_index,
    transaction_place,
    value_place,
)
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record, group_id, instances
from pynori.cluster.model.sharding import Shard, ShardMap, State, is_shard
from pynori.cluster.model.strong import Stage, conversion_of, is_strong
from pynori.cluster.model.vector_merge import merge_vectors
from pynori.errors import ClusterTransactionConcurrency, ConsistencyChanged, RaftConcurrency, ShardMoved
from pynori.letters import to_lower

# In `cluster_transactions`: the raft index of the last checked transaction without precedence, in any group.
LAST_CHECKED_KEY = "last checked"

Violation = tuple[str, dict[str, Any]]  # a message, and its shape for clients


def transact_on_bases(view: View, fields: Fields, index: int) -> None:
    """Apply `transact`, unless another transaction has written a document since an instance checked it.

    fields: also bases, each with the fields of a `Basis`. After RaftConcurrency, the instances have to check again.
    """
    for basis in msgspec.convert(fields["bases"], list[Basis]):
        _check_basis(view, basis)
    transact(view, fields, index)


def _check_basis(view: View, basis: Basis) -> None:
    record = view.get("records", to_lower(basis.database))
    if record is None or group_id(record) != basis.group or basis.node not in instances(record):
        raise RaftConcurrency(f"the instance of '{basis.database}' on node {basis.node} has been removed")
    if is_shard(record) and (shard := Shard.of(record)).state is not State.SERVING:
        raise ShardMoved(f"{shard.title} is being replaced by other shards")
    if basis.has_precedence and not basis.ids:
        return  # Nothing can outdate it.
    # The state has every transaction that the instance has not reported as applied. A later report also ends its holds.
    reported: dict[str, int] = view.get("transactions_applied", basis.group) or {}
    if reported.get(basis.node, 0) > basis.since:
        raise RaftConcurrency(f"node {basis.node} has gone on since it checked the documents")
    written_ids = read_written_ids(_stored_after(view, record, basis.since))
    if written_ids and not set(map(key_of, basis.ids)).isdisjoint(map(key_of, written_ids)):
        raise RaftConcurrency("another cluster-wide transaction has written one of the documents")


def _stored_after(view: View, record: Record, index: int) -> list[bytes]:
    """Return the stored transactions of a group after a raft index, in no particular order."""
    return view.values_from(TRANSACTIONS, f"{group_id(record)}/", transaction_place(record, index + 1))


def _transactions_after(view: View, record: Record, index: int) -> list[Transaction]:
    """Return the transactions of a group after a raft index, in their order."""
    return sorted(map(read_transaction, _stored_after(view, record, index)), key=lambda transaction: transaction.index)


def transact(view: View, fields: Fields, index: int) -> None:
    """Apply a cluster-wide transaction.

    fields:

    - database.
    - changes: of compare-exchange values, as [{key, index, value, expires}]. A value of None deletes.
    - documents: [{id, guard, document}]. A document of None deletes. `guard` is the index that the client saw in the
      document's guard, 0 if there was none, or None if it has not read the document, which always matches.
    - guarded: whether guards are checked and written.
    - ticks: when the transaction was proposed. Its documents get that time on every instance.

    Raises: ClusterTransactionConcurrency, with all expectations that do not hold. Nothing is changed then.
    """
    record = view.record(fields["database"])
    documents = [
        {**document, "guard": _guard_index(view, record, document["id"])}
        if document.get("guard", 0) is None
        else document
        for document in fields["documents"]
    ]
    if documents and (is_strong(record) or conversion_of(record).stage is Stage.FENCED):
        # Each instance would write them by itself, outside the sequence of commits.
        raise ConsistencyChanged(f"database '{fields['database']}' is being converted to strong consistency")
    parts = _parts(view, record, documents)
    violations = [*_check_changes(view, record, fields["changes"])]
    if fields["guarded"]:
        violations += _check_guards(view, record, documents)
    if violations:
        raise ClusterTransactionConcurrency(
            "Failed to execute cluster transaction due to the following issues: "
            + ", ".join(message for message, _ in violations),
            [violation for _, violation in violations],
        )
    for change in fields["changes"]:
        place = value_place(record, change["key"])
        if change["value"] is None:
            compare_exchange.remove(view, place)
        else:
            value = StoredValue(index, change["key"], change["value"].encode(), change.get("expires", 0))
            compare_exchange.store(view, place, value)
    if documents:
        for part_record, part in parts:
            _keep(view, part_record, {**fields, "documents": part}, index)
        if fields["guarded"]:
            _guard(view, record, fields, index)


def _parts(view: View, record: Record, documents: list[dict[str, Any]]) -> list[tuple[Record, list[dict[str, Any]]]]:
    """Split the documents by shard, and return each shard's record with its part. A fenced shard raises ShardMoved."""
    if not is_shard(record) or not documents:
        return [(record, documents)]
    shard_map = ShardMap(view.groups(record["DatabaseName"]))
    by_name: dict[str, list[dict[str, Any]]] = {}
    for document in documents:
        shard = shard_map.shard_of(document["id"])
        if shard.state is State.FENCED or shard.has_log:  # The latter has replaced the proposer's shard.
            raise ShardMoved(f"{shard.title} is being replaced by other shards")
        by_name.setdefault(shard.name, []).append(document)
    return [(view.record(name), part) for name, part in by_name.items()]


def _keep(view: View, record: Record, fields: Fields, index: int) -> None:
    """Keep what the transaction does to documents until all instances of the database have applied it."""
    documents, group = fields["documents"], group_id(record)
    count: int = view.get("cluster_transactions", group) or 0
    view.put("cluster_transactions", group, count + len(documents))
    commands = [DocumentCommand(each["id"], each["document"]) for each in documents]
    transaction = Transaction(index, count + 1, fields["guarded"], commands, fields["ticks"])
    for basis in fields.get("bases", ()):
        if basis["group"] != group or basis.get("versions") is None:
            continue
        versions = msgspec.convert(basis["versions"], CheckedVersions)
        if basis.get("has_precedence"):
            versions = _with_later_writes(view, record, fields, versions, basis["since"])
            transaction = msgspec.structs.replace(transaction, checked=versions, has_precedence=True)
        else:
            view.put("cluster_transactions", LAST_CHECKED_KEY, index)
            transaction = msgspec.structs.replace(transaction, checked=versions)
    view.put(TRANSACTIONS, transaction_place(record, index), msgspec.json.encode(transaction))


def _with_later_writes(
    view: View, record: Record, fields: Fields, versions: CheckedVersions, since: int
) -> CheckedVersions:
    """Extend the checked versions of a session to what transactions have written after the raft index `since`.

    A guard does not always exclude those, and a refusal could starve a session that writes without reading. A write
    without precedence looks like an ordinary one, and could otherwise be in conflict with the session. One with
    precedence loses by its number in any case, so it is not looked for if the guards show none.
    """
    last_checked = view.get("cluster_transactions", LAST_CHECKED_KEY) or 0
    are_guards_older = fields["guarded"] and all(document["guard"] <= since for document in fields["documents"])
    if last_checked <= since and are_guards_older:
        return versions
    ids_by_key: dict[bytes, list[str]] = {}
    for document in fields["documents"]:
        ids_by_key.setdefault(key_of(document["id"]), []).append(document["id"])
    newer_entries = dict(versions.newer_entries)
    for later in _transactions_after(view, record, since):
        for command in later.commands:
            for id in ids_by_key.get(key_of(command.id), ()):
                entries = newer_entries.get(id, "")
                written_vector = _written_vector(record, later, command.id)
                if fit_in_row(versions.common_vector, entries, written_vector):
                    newer_entries[id] = merge_vectors(entries, written_vector)
    return msgspec.structs.replace(versions, newer_entries=newer_entries)


def _written_vector(record: Record, transaction: Transaction, id: str) -> str:
    """Return the change vector of a transaction's write, without the `RAFT` entry that any later write covers."""
    vector = transaction.checked.vector_of(id) if transaction.checked else ""
    if not transaction.guarded:
        return vector
    return merge_vectors(vector, f"TRXN:{transaction.index}-{Topology.of_record(record).transactions_id}")


def count_from(view: View, fields: Fields, index: int) -> None:
    """Make a restored database number its document commands after those of its source. fields: database, count.

    The numbers go into change vectors, where the higher one wins.
    """
    group = group_id(view.record(fields["database"]))
    view.put("cluster_transactions", group, max(fields["count"], view.get("cluster_transactions", group) or 0))


def _guard(view: View, record: Record, fields: Fields, index: int) -> None:
    """Set the guard of each document that the transaction puts, and remove that of each document that it deletes."""
    for each in fields["documents"]:
        place = value_place(record, GUARD_PREFIX + each["id"])
        if each["document"] is None:
            compare_exchange.remove(view, place)
        else:
            id = to_lower(each["id"]) if fields["ticks"] else each["id"]
            value = msgspec.json.encode({"Object": {"Id": each["id"]}})
            compare_exchange.store(view, place, StoredValue(index, GUARD_PREFIX + id, value, 0))


def _check_changes(view: View, record: Record, changes: list[dict[str, Any]]) -> Iterator[Violation]:
    for change in changes:
        actual = _index_at(view, value_place(record, change["key"]))
        if actual != change["index"]:
            doing = "deleting" if change["value"] is None else "putting"
            yield (
                f"Concurrency check failed for {doing} the key '{change['key']}'. "
                f"Requested index: {change['index']}, actual index: {actual}",
                _violation(change["key"], "CompareExchange", change["index"], actual),
            )


def _check_guards(view: View, record: Record, documents: list[dict[str, Any]]) -> Iterator[Violation]:
    for each in documents:
        actual = _guard_index(view, record, each["id"])
        if actual != each["guard"]:
            yield (
                f"Guard compare exchange value '{GUARD_PREFIX}{each['id']}' index does not match the transaction "
                f"index's {each['guard']} change vector on document '{each['id']}', actual index: {actual}",
                _violation(each["id"], "Document", each["guard"], actual),
            )


def _guard_index(view: View, record: Record, id: str) -> int:
    return _index_at(view, value_place(record, GUARD_PREFIX + id))


def _index_at(view: View, place: str) -> int:
    current = compare_exchange.find(view, place)
    return current.index if current else 0


def _violation(id: str, kind: str, expected: int, actual: int) -> dict[str, Any]:
    return {"Id": id, "Type": kind, "Expected": expected, "Actual": actual}


# ---------------------------------------------------------------- what is applied


def applied(view: View, fields: Fields, index: int) -> None:
    """Record that an instance has applied the transactions up to a raft index. fields: database, node, until."""
    record = view.record(fields["database"])
    group = group_id(record)
    known: dict[str, int] = view.get("transactions_applied", group) or {}
    until = max(fields["until"], known.get(fields["node"], 0))
    view.put("transactions_applied", group, {**known, fields["node"]: until})
    forget_applied(view, record)


def forget_applied(view: View, record: Mapping[str, Any]) -> None:
    """Drop the transactions that all instances have applied. A new instance gets their documents by replication."""
    group = group_id(record)
    known: dict[str, int] = view.get("transactions_applied", group) or {}
    if not known:
        return
    nodes = instances(record)
    still = {tag: until for tag, until in known.items() if tag in nodes}
    if still != known:
        view.put("transactions_applied", group, still)
    until = min(still.get(tag, 0) for tag in nodes)
    if until:
        forget_until(view, group, until)


def forget_group(view: View, group: str) -> None:
    """Remove the transactions of a shard that is gone. It has few, because its instances report what they apply."""
    for place in view.keys(TRANSACTIONS, f"{group}/"):
        view.delete_existing(TRANSACTIONS, place)
    view.delete("cluster_transactions", group)
    view.delete("transactions_applied", group)


def forget_until(view: View, group: str, until: int) -> None:
    """Drop the transactions of a group up to a raft index."""
    for place in view.keys(TRANSACTIONS, f"{group}/"):
        if transaction_index(place) <= until:
            view.delete_existing(TRANSACTIONS, place)
