"""Cluster-wide batches in a strong database. Their documents never pass through the cluster's log.

Every commit is agreed on, so such a batch is an ordinary one that expects the versions which its session has loaded.
If it also changes compare-exchange values, its commit is pending until the cluster has decided those. A receipt under
its `raft-request-id` makes a repetition return the first results.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial
from hashlib import sha256
from typing import Any, Final

from pynori_core.base import xxh3_64_of

from pynori.cluster.model.compare_exchange import GUARD_PREFIX, StoredValue
from pynori.cluster.state.pending_commits import encode_condition
from pynori.documents import receipts
from pynori.documents.database import Batch, CommandResult, Database
from pynori.documents.guards import Guards
from pynori.documents.patch import CheckCommand, is_outside
from pynori.documents.receipts import Receipt
from pynori.documents.view import key
from pynori.documents.wire import counts_of
from pynori.errors import (
    ClusterTransactionConcurrency,
    CompareExchangeKeyTooBig,
    ConcurrencyError,
    ConsistencyChanged,
    OutcomeNotKnown,
    PynoriError,
    RequestIdExpired,
    TimeoutExpired,
    Unavailable,
    UnknownOutcome,
    with_our_errors,
)
from pynori.http.batch.commands import CheckReads, Delete, Put, ValueCommand, loaded_vector, named_collection
from pynori.http.batch.planning import ParsedBatch
from pynori.http.core.request import Request
from pynori.http.core.response import Response
from pynori.http.handlers import cluster_batches, request_ids
from pynori.http.handlers.save_waits import Waits
from pynori.http.handlers.sharded_transactions import ShardedCommit
from pynori.runtime.scheduling import gil
from pynori.sharding.instance import ShardInstance
from pynori.sharding.strong.conditions import Condition
from pynori.strong.member import Member

_GUARDS_AT_ONCE: Final = 256  # far below the number of commands that may wait for the cluster


def is_for_sequence(request: Request, batch: ParsedBatch) -> bool:
    """Return whether a cluster-wide batch is served here. One that was is also repeated here after a conversion."""
    if not request.open_database().is_strong:
        return _find_receipt(request) is not None
    return not all(isinstance(command, ValueCommand) for command in batch.commands)


async def post(request: Request, parsed: ParsedBatch) -> Response:
    """Commit a batch, or repeat the response to its first request."""
    batch = _StrongBatch(request, parsed)
    if request.server.state.transactions.knows(request.raft_request_id()):
        return await batch.settle()
    try:
        return await batch.commit()
    except TimeoutExpired, UnknownOutcome:
        raise  # This very request is stored, or may be.
    except PynoriError as error:
        if (receipt := _find_receipt(request)) is not None:
            return await batch.repeat(receipt)
        if type(error) is ConcurrencyError:
            raise _as_violation(error) from error
        raise


async def post_without_log(request: Request, parsed: ParsedBatch) -> Response:
    """Commit a session in a database that needs no log because it has one copy, or that has been strong.

    The commits of a log change no guards, and guards notice no ordinary write. So the loaded versions are compared with
    the stored ones while the documents are held. The cluster refuses the transaction if another one has written one of
    them since.
    """
    writes = [command for command in parsed.commands if isinstance(command, Put | Delete)]
    if not writes or request.flag("disableatomicdocumentwrites"):
        return await cluster_batches.post(request, parsed.commands)
    opened = request.open_database()
    if not opened.holds.has_all_documents:  # It may lack the receipt of this very batch.
        raise Unavailable(f"node {opened.database.node_tag} does not have all documents of '{opened.name}' yet")
    proposal = await cluster_batches.admit(request, parsed.commands)
    await request.server.state.driver.read_barrier()
    compare = partial(_compare_versions, opened.database, proposal.documents, writes)
    await gil.run(cluster_batches.is_long_request(request), partial(proposal.expect_versions, compare))
    return await cluster_batches.commit(request, parsed.commands, proposal)


@with_our_errors
def _compare_versions(database: Database, documents: list[dict[str, Any]], writes: list[Put | Delete]) -> bool:
    """Raise ClusterTransactionConcurrency if a document is not the version which its first write has loaded.

    Return whether it is certain that no put changes a collection. `documents` has the complete id of each write.
    """
    written_keys: set[bytes] = set()
    keeps_collections = True
    for document, command in zip(documents, writes, strict=True):
        id = document["id"]
        if key(id) in written_keys:
            keeps_collections = False
        elif (loaded := _loaded_version(command)) is not None:
            head = database.head(id)
            _require_version(id, loaded, "" if head is None else head.change_vector)
            if head is not None and isinstance(command, Put):
                keeps_collections &= not is_outside(named_collection(command.body()) or "@empty", head.collection)
        written_keys.add(key(id))
    return keeps_collections


def _require_version(id: str, loaded: str, stored: str) -> None:
    if stored == loaded or counts_of(stored) == counts_of(loaded):
        return
    reason = f"document '{id}' has the change vector '{stored}', but the session expects '{loaded}'"
    if not stored:
        reason = f"document '{id}' was deleted after it had been loaded, or has never been in this database"
    raise _violation(id, loaded, stored, reason)


class _StrongBatch:
    """One request."""

    def __init__(self, request: Request, parsed: ParsedBatch) -> None:
        self._request = request
        self._parsed = parsed
        self._opened = request.open_database()
        self._state = request.server.state
        self._is_long = cluster_batches.is_long_request(request)
        self._commands = [command for command in parsed.commands if not isinstance(command, CheckReads)]
        self._index = 0  # at which the cluster has changed its values

    async def commit(self) -> Response:
        request = self._request
        waits = Waits.of(request)
        proposal = await cluster_batches.admit(request, self._commands)
        batch = await gil.run(self._is_long, partial(self._make_batch, proposal.documents))
        old_guards = await gil.run(self._is_long, partial(self._find_old_guards, proposal.documents))
        condition = b""
        if proposal.values:
            condition = encode_condition(proposal.values, request.raft_request_id(), self._state.node_tag)
        if (shard := self._opened.shard.instance) is not None:
            results = await self._write_on_shards(shard, batch, condition)
        else:
            results = await self._write(batch, condition)
        await self._delete_guards(old_guards)
        await waits.run(results)
        return await self._respond(results)

    def _find_old_guards(self, documents: list[dict[str, Any]]) -> list[StoredValue]:
        """Return the atomic guards that the deleted documents have from a time of eventual consistency."""
        guards = []
        for document in {key(document["id"]): document for document in documents}.values():
            if document["document"] is None:
                with suppress(CompareExchangeKeyTooBig):
                    guards.append(self._state.compare_exchange.get(self._opened.name, GUARD_PREFIX + document["id"]))
        return [guard for guard in guards if guard is not None]

    async def _delete_guards(self, guards: list[StoredValue]) -> None:
        """Free the ids of deleted documents for the time after a conversion back."""
        delete = partial(self._state.compare_exchange.delete, self._opened.name)
        with suppress(PynoriError):  # The batch is stored. Its guards then stay, as after an ordinary deletion.
            for start in range(0, len(guards), _GUARDS_AT_ONCE):
                await asyncio.gather(
                    *(delete(guard.key, guard.index) for guard in guards[start : start + _GUARDS_AT_ONCE])
                )

    @with_our_errors
    def _make_batch(self, documents: list[dict[str, Any]]) -> Batch:
        """Return the checks, the writes and the receipt. `documents` has the complete id of each write."""
        request = self._request
        batch = Batch()
        for reads in self._parsed.commands:
            if isinstance(reads, CheckReads):
                for check in reads.steps():
                    batch.check(check.id, check.change_vector)
        writes = [command for command in self._commands if isinstance(command, Put | Delete)]
        for command, document in zip(writes, documents, strict=True):
            command.id = document["id"]
        for check in _expect_loaded_versions(request, writes):
            batch.check(check.id, check.change_vector)
        for command in writes:
            command.add(batch)
        if request.raft_request_id():
            Receipt(_receipt_name(request), xxh3_64_of(request.body)).add(batch)
        return batch

    def _require_member(self) -> Member:
        """Return the member, or raise ConsistencyChanged if a batch that is submitted now might not meet its gate."""
        if (instance := self._opened.strong) is None or self._opened.mode.is_switching:
            raise ConsistencyChanged(f"the database '{self._opened.name}' is being converted. Try again.")
        return instance.member

    async def _write_on_shards(self, shard: ShardInstance, batch: Batch, condition: bytes) -> list[CommandResult]:
        values = Condition(condition)
        write = partial(shard.submit_if, batch, values) if condition else partial(shard.submit_confirmed, batch)
        if not self._opened.database.precedence.entries:
            results = await write(None)
        else:
            results = await ShardedCommit(self._request, shard, Guards()).run(batch, write)
        self._index = values.raft_index
        return results

    async def _write(self, batch: Batch, condition: bytes) -> list[CommandResult]:
        self._opened.database.admission.check_takes_guards()
        if not condition:
            return await self._opened.database.admission.submit_checked(batch, self._require_member)
        return await self._write_if(condition, batch)

    async def _write_if(self, condition: bytes, batch: Batch) -> list[CommandResult]:
        await self._state.driver.read_barrier()  # A commit that the cluster cannot decide holds up all requests.
        await self._require_member().turns.give_way_to_readers()
        decision, results = await self._require_member().write_if(batch, condition, 0)
        if not decision.holds:
            raise ClusterTransactionConcurrency(decision.result["message"], decision.result["violations"])
        self._index = decision.result["index"]
        return results

    async def settle(self) -> Response:
        """Return the response to a request whose id the cluster already knows."""
        request = self._request
        await request_ids.void_name(self._opened.database, _receipt_name(request))
        if (shard := self._opened.shard.instance) is not None:
            shard.admit()  # Behind a fence, its successors may not hear that the id is void.
        if (receipt := _find_receipt(request)) is None:
            raise OutcomeNotKnown("the request id has expired")
        return await self.repeat(receipt)

    async def repeat(self, receipt: bytes) -> Response:
        request = self._request
        if receipt != receipts.VOID and any(isinstance(command, ValueCommand) for command in self._commands):
            await self._state.driver.read_barrier()
        self._index = self._state.transactions.index_of(request.raft_request_id())
        if receipt == receipts.VOID and self._index:
            raise TimeoutExpired("the transaction is committed, but its results are not kept")
        if receipt == receipts.VOID:
            with closing(self._opened.database.snapshot()) as snapshot:
                if receipts.may_have_evicted(snapshot):
                    raise OutcomeNotKnown(
                        "the result of the transaction with this raft-request-id may have been dropped"
                    )
            raise RequestIdExpired("the transaction with this raft-request-id was not committed, and never will be")
        receipt = await request_ids.with_all_results(self._opened.database, _receipt_name(request), receipt)
        decode = partial(receipts.results_in, receipt, xxh3_64_of(request.body), self._opened.database.get)
        if (results := await gil.run(self._is_long, decode)) is None:
            raise TimeoutExpired("the write is stored, but its results are not kept")
        return await self._respond(results)

    async def _respond(self, results: Sequence[Any]) -> Response:
        index = self._index or self._state.raft_index

        def render() -> Response:
            written = [result for result in results if result.kind in ("PUT", "DELETE")]
            return cluster_batches.answer(self._commands, index, written)

        response = await gil.run(self._is_long, render)
        with suppress(PynoriError):  # A database that has closed since has not refused the write.
            response.fields += request_ids.ticket_field(self._request)
        return response


def _expect_loaded_versions(request: Request, writes: list[Put | Delete]) -> list[CheckCommand]:
    """Let the first write of each document expect the version that was loaded. Return the checks that must precede."""
    is_guarded = not request.flag("disableatomicdocumentwrites")
    written_keys: set[bytes] = set()
    checks = []
    for command in writes:
        id = command.needed_id()
        command.change_vector = _loaded_version(command) if is_guarded and key(id) not in written_keys else None
        written_keys.add(key(id))
        if isinstance(command, Delete) and command.change_vector == "":  # The writer would always refuse it.
            checks.append(CheckCommand(id, ""))
            command.change_vector = None
    return checks


def _loaded_version(command: Put | Delete) -> str | None:
    """Return the change vector that a write expects. Without one, a put expects no document, and a delete any."""
    vector = command.original_change_vector or command.change_vector
    if isinstance(command, Delete):
        return command.original_change_vector if vector is None else vector  # An empty one expects no document.
    return vector or loaded_vector(command.body()) or ""


def _receipt_name(request: Request) -> bytes:
    """Return the name of a batch's receipt. A `raft-request-id` does not say how old it is."""
    return receipts.CLUSTER_WIDE + sha256(request.client_request_id().encode()).digest()[:15]


def _find_receipt(request: Request) -> bytes | None:
    if not request.raft_request_id():
        return None
    with closing(request.open_database().database.snapshot()) as snapshot:
        return receipts.find(snapshot, _receipt_name(request))


def _as_violation(error: ConcurrencyError) -> ClusterTransactionConcurrency:
    return _violation(error.document_id, error.expected or "", error.actual or "", error.message)


def _violation(id: str | None, expected: str, actual: str, reason: str) -> ClusterTransactionConcurrency:
    """Return the error that RavenDB's clients expect. It has numbers for versions, which here are sums of etags."""
    expected_sum, actual_sum = (sum(counts_of(vector).values()) for vector in (expected, actual))
    violation = {"Id": id, "Type": "Document", "Expected": expected_sum, "Actual": actual_sum}
    message = f"Failed to execute cluster transaction due to the following issues: {reason}"
    return ClusterTransactionConcurrency(message, [violation])
