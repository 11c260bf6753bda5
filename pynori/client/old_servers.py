"""What the client needs only for servers older than version 0.4.0. It is imported when such a server is met.

For unique values and edits, they take the same paths as a database with several writers. They take no filters, so the
client tests every candidate of a condition.

A cluster with such a node cannot check a cluster-wide batch against the stored documents, as `cluster_wide.py` expects.
It only keeps a *guard* for each document, and accepts a write only from a client that has seen the document's last
cluster-wide write. So the client does the checking:

1. It reads the documents, and compares their change vectors with the expected ones.
2. It sends each write with the change vector that it has read. A document that only has to be unchanged is written
   again as it is, so that its guard is checked too.
3. If another cluster-wide write came first, it starts again.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from pynori import limits
from pynori.api.backend import Backend, Command, pause_ms
from pynori.api.document import METADATA, body_of, stored_members
from pynori.api.names import folded
from pynori.api.records import ReceivedDocument, ReceivedResult, metadata_of
from pynori.api.results import read_answer, received
from pynori.api.unanswered import with_whole_id
from pynori.client import writes
from pynori.client.cluster_wide import await_replica_count
from pynori.client.http import database_path
from pynori.client.node import Call
from pynori.client.router import Router
from pynori.documents.guards import Guards
from pynori.documents.unique_rules import UniqueState, marks_of, rules_of
from pynori.documents.wire import UNIQUE_KEY
from pynori.errors import ClusterTransactionConcurrency, CollectionMismatch, ConcurrencyError
from pynori.runtime.scheduling.threads import sleep
from pynori.runtime.system.rand import SystemRand

Versions = Mapping[str, ReceivedDocument]  # by lower-case id


def read_unique_state(backend: Backend) -> UniqueState:
    """Read the rules from the indexes that declare them. The writer of such a server enforces none."""
    indexes = backend.indexes()
    return UniqueState(rules_of(indexes), marks_of(index["Name"] for index in indexes), has_one_writer=False)


def write_cluster_wide(
    router: Router,
    database: str,
    commands: Sequence[Command],
    checks: dict[str, str],
    marks: str,
    guards: Guards | None,
) -> list[ReceivedResult]:
    """Do the work of `cluster_wide.write`."""
    if guards is not None:  # The older kind of transaction cannot carry them, so they are checked just before it.
        writes.write(router, database, [], {}, marks, guards)
    write = _write_guarded if commands else writes.write
    return write(router, database, commands, checks, marks)


def _write_guarded(
    router: Router, database: str, given: Sequence[Command], checks: Mapping[str, str], unique: str
) -> list[ReceivedResult]:
    """Commit the commands by consensus and return their results. Raises: ConcurrencyError, and the server's errors.

    `checks` maps the ids of documents that must be unchanged to their change vectors. `unique` is as for
    `writes.write`.
    """
    commands = list(map(with_whole_id, given))
    written = {folded(command.id) for command in commands}
    for attempt in range(limits.UPDATE_TRIES_MAX):
        versions = _read(router, database, [*checks, *(command.id for command in commands)])
        _compare(commands, checks, versions)
        unchanged = [_unchanged(id, versions) for id in checks if folded(id) not in written]
        last_commands = {folded(command.id): command for command in (*unchanged, *commands)}
        try:
            results_json = _send(
                router, database, [_shape(command, versions) for command in last_commands.values()], unique
            )
        except ClusterTransactionConcurrency:  # the next read shows the other write, once this node has applied it
            sleep(pause_ms(attempt))
            continue
        results = dict(zip(last_commands, results_json, strict=True))
        return [_result(command, results[folded(command.id)], versions) for command in commands]
    raise ConcurrencyError(f"other cluster-wide writes came first in each of {limits.UPDATE_TRIES_MAX} attempts")


def _read(router: Router, database: str, ids: list[str]) -> Versions:
    reply, _ = router.send(Call("POST", database_path(database, "/docs"), msgspec.json.encode({"Ids": ids})))
    texts = [] if reply.status == 404 else read_answer(reply.body).results
    return {folded(stored.id): stored for stored in map(received, texts) if stored is not None}


def _compare(commands: Sequence[Command], checks: Mapping[str, str], versions: Versions) -> None:
    """Raise an error if a stored document has an unexpected change vector, or belongs to another collection."""
    for id, expected in (*checks.items(), *((command.id, command.expected) for command in commands)):
        stored = versions.get(folded(id))
        actual = "" if stored is None else stored.change_vector
        if expected is not None and expected != actual:
            message = f"document '{id}' must have the change vector '{expected}', got '{actual}'"
            raise ConcurrencyError(message, document_id=id, expected=expected, actual=actual)
    deleted = {folded(command.id) for command in commands if command.body is None}
    for command in commands:
        stored = None if folded(command.id) in deleted else versions.get(folded(command.id))
        if command.body is not None and stored is not None:
            collection = metadata_of(command.body).collection or "@empty"
            if folded(collection) != folded(stored.collection):
                raise CollectionMismatch(f"document '{stored.id}' belongs to '{stored.collection}', got '{collection}'")


def _unchanged(id: str, versions: Versions) -> Command:
    """Return a command that writes a document again as it is, or deletes it if it is missing."""
    if (stored := versions.get(folded(id))) is None:
        return Command(id, None)
    members, metadata = stored_members(stored.json)
    return Command(stored.id, body_of(members | {METADATA: metadata}, stored.collection))


def _shape(command: Command, versions: Versions) -> dict[str, Any]:
    """Return the JSON form of a command, which expects the version that was read."""
    stored = versions.get(folded(command.id))
    shape = {"Type": "DELETE", "Id": command.id, "OriginalChangeVector": "" if stored is None else stored.change_vector}
    return shape if command.body is None else shape | {"Type": "PUT", "Document": msgspec.Raw(command.body)}


def _send(router: Router, database: str, shapes: list[dict[str, Any]], unique: str) -> list[dict[str, Any]]:
    """Send a cluster-wide batch and return its results.

    The cluster applies a request id once, so the router may repeat the request at any node.
    """
    query = {"raft-request-id": SystemRand().random_bytes(16).hex(), UNIQUE_KEY: unique}
    body = msgspec.json.encode({"Commands": shapes, "TransactionMode": "ClusterWide"})
    reply, node = router.send(
        Call("POST", database_path(database, "/bulk_docs", query), body, is_commit=True), writes=True
    )
    results_json: list[dict[str, Any]] = reply.json()["Results"]
    router.note_written(
        node, (result.get("@change-vector") or result.get("ChangeVector") or "" for result in results_json)
    )
    await_replica_count(router, database, node)
    return results_json


def _result(command: Command, result_json: dict[str, Any], versions: Versions) -> ReceivedResult:
    change_vector = result_json.get("@change-vector") or result_json.get("ChangeVector") or ""
    if command.body is None:
        return ReceivedResult("DELETE", command.id, change_vector, deleted=folded(command.id) in versions)
    collection = metadata_of(command.body).collection or "@empty"
    id = result_json.get("@id", command.id)
    return ReceivedResult(
        "PUT", id, change_vector, collection, result_json.get("@last-modified", ""), result_json.get("@flags", "")
    )
