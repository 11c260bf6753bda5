"""Writes a transaction by consensus, exactly once, for a database that is opened with `cluster_wide=True`.

The batch has the same commands as an ordinary one, and the server checks them in the same way. Each attempt to send it
has a random request id. When the response is lost, the client asks any node to *settle* that id: the cluster then
either says that the batch is committed, or agrees that it never will be. Only in the second case is the batch sent
again, under a new id.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from pynori import limits
from pynori.api.backend import Command
from pynori.api.records import ReceivedResult, metadata_of
from pynori.api.unanswered import with_whole_id
from pynori.client.http import database_path
from pynori.client.node import Call, NoAnswer, Node, Reply
from pynori.client.router import Router
from pynori.client.writes import await_replicas, check_commands, first_id, patience_ms, shape_of
from pynori.documents.guards import Guards
from pynori.documents.wire import CHECKED_MODE, PATIENCE_KEY, SETTLE_KEY, UNIQUE_KEY
from pynori.errors import (
    DeletedDuringWrite,
    NodesNotReachable,
    OutcomeNotKnown,
    PynoriError,
    RequestIdExpired,
    TimeoutExpired,
    UnknownOutcome,
)
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.clock import SystemClock

REQUEST_ID_KEY = "raft-request-id"
_now_ms = SystemClock().monotonic_ms


class _Result(msgspec.Struct):
    """The result of a put or a delete. That of a repeated put has only the id, and perhaps the change vector."""

    id: str = msgspec.field(default="", name="@id")
    change_vector: str = msgspec.field(default="", name="@change-vector")
    collection: str = msgspec.field(default="", name="@collection")
    last_modified: str = msgspec.field(default="", name="@last-modified")
    flags: str = msgspec.field(default="", name="@flags")
    deletion_vector: str | None = msgspec.field(default=None, name="ChangeVector")
    is_deleted: bool = msgspec.field(default=False, name="Deleted")


class _Response(msgspec.Struct, rename="pascal"):
    results: list[_Result]


def write(
    router: Router,
    database: str,
    given: Sequence[Command],
    checks: Mapping[str, str],
    unique: str,
    guards: Guards | None = None,
) -> list[ReceivedResult]:
    """Commit the commands by consensus and return their results.

    The arguments and errors are those of `writes.write`. Without commands, the cluster only confirms the checks.
    """
    commands = list(map(with_whole_id, given))
    shapes = list(map(shape_of, commands))
    body = msgspec.json.encode({"Commands": check_commands(checks, guards) + shapes, "TransactionMode": CHECKED_MODE})
    batch = _Batch(router, database, body, first_id(shapes, checks))
    reply, node = batch.send_once(unique) if commands else router.send(batch.call({}))
    results = list(map(_result, commands, msgspec.json.decode(reply.body, type=_Response).results))
    router.note_written(node, (result.change_vector for result in results))
    if commands:
        await_replica_count(router, database, node)
    return results


def await_replica_count(router: Router, database: str, node: Node) -> None:
    """Wait for the replicas of a committed transaction, if the options ask for a number of them.

    There is no wait for "majority", because a majority has already agreed on the transaction.
    """
    if router.options.wait_for_replicas != "majority":
        await_replicas(router, database, node)


class _Batch:
    """The body of one batch, and the requests that carry it."""

    def __init__(self, router: Router, database: str, body: bytes, document_id: str) -> None:
        self._router = router
        self._database = database
        self._body = body
        self._document_id = document_id

    def call(self, query: Mapping[str, str]) -> Call:
        return Call(
            "POST",
            database_path(self._database, "/bulk_docs", query),
            self._body,
            document_id=self._document_id,
            is_commit=True,
            may_span_shards=True,  # Only the server chooses the shard that keeps the receipt.
        )

    def send_once(self, unique: str) -> tuple[Reply, Node]:
        """Send the batch, and again only after the cluster has agreed that the last attempt is void."""
        for _ in range(limits.WRITE_TRIES_MAX + 1):
            request_id = SystemRand().random_bytes(16).hex()
            query = {REQUEST_ID_KEY: request_id, UNIQUE_KEY: unique, PATIENCE_KEY: str(patience_ms(self._router))}
            try:
                try:
                    return self._router.send(self.call(query), is_once=True)
                except DeletedDuringWrite:
                    raise
                except (NoAnswer, OutcomeNotKnown, UnknownOutcome) as error:
                    reason = str(error)
                if (response := self._settle(request_id, reason)) is not None:
                    return response
            except PynoriError:
                raise
            except BaseException:
                question = self.call({REQUEST_ID_KEY: request_id, SETTLE_KEY: "true"})
                self._router.abandon(msgspec.structs.replace(question, is_commit=False))
                raise
        raise NodesNotReachable(f"the write is not stored, because no attempt reached a node: {reason}")

    def _settle(self, request_id: str, reason: str) -> tuple[Reply, Node] | None:
        """Return the response to an attempt that is committed, or None for one that never will be."""
        router = self._router
        deadline_ms = _now_ms() + min(router.options.timeout_ms, limits.OUTCOME_WAIT_MS)
        while True:
            try:
                return router.send(self.call({REQUEST_ID_KEY: request_id, SETTLE_KEY: "true"}))
            except RequestIdExpired:
                return None
            except TimeoutExpired:
                raise
            except PynoriError as error:
                is_deleted = isinstance(error, DeletedDuringWrite)
                if is_deleted or _now_ms() >= deadline_ms or router.closes_within(limits.NODE_PROBE_MS):
                    raise OutcomeNotKnown(f"the write may or may not be stored: {reason}. Then: {error}") from error


def _result(command: Command, result: _Result) -> ReceivedResult:
    if command.body is None:
        return ReceivedResult("DELETE", command.id, result.deletion_vector or "", deleted=result.is_deleted)
    collection = result.collection or metadata_of(command.body).collection or "@empty"
    return ReceivedResult("PUT", result.id, result.change_vector, collection, result.last_modified, result.flags)
