"""Counters: read those of a document, and change those of many in one transaction."""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any

import msgspec
from pynori_core.base import EngineError
from pynori_core.bulk import write_counters
from pynori_core.documents import DocumentSnapshot

from pynori.documents.counters import check_included, counter_shares, included_counters
from pynori.documents.database import Batch, CommandResult, Database
from pynori.documents.kinds import Kind
from pynori.documents.view import key
from pynori.errors import LimitExceeded, from_engine, with_our_errors
from pynori.http.batch.counter_commands import DocumentOperations
from pynori.http.core.request import Request
from pynori.http.core.response import Deferred, Reply, Response, json_response
from pynori.limits import BATCH_COMMANDS_MAX, LOOP_ITEMS_MAX, STREAM_CHUNK_SIZE_BYTES
from pynori.runtime.scheduling import gil


class CounterBatch(msgspec.Struct, rename="pascal"):
    """The body of a POST."""

    documents: list[DocumentOperations]
    reply_with_all_nodes_values: bool | None = None


def get(request: Request) -> Reply:
    """Return the named counters of a document, or all."""
    database, id, names = request.open_database().database, request.required("docid"), request.texts("counter")
    with_shares = "full" in request.query and request.flag("full")
    if database.cold_reads.are_likely:
        return asyncio.to_thread(listed, database, id, names, with_shares)
    return listed(database, id, names, with_shares)


def listed(database: Database, id: str, names: list[str], with_shares: bool) -> Response:
    try:
        snapshot = DocumentSnapshot(database.store)
        try:
            if with_shares:
                return json_response({"Counters": counter_shares(snapshot, id, names)})
            return Response(200, b'{"Counters":%b}' % write_counters(snapshot, id, names, sys.maxsize - 1)[0])
        finally:
            snapshot.close()
    except EngineError as error:
        raise from_engine(error) from error


def post(request: Request) -> Reply:
    """Increment, delete and read counters in one transaction."""
    database = request.open_database().database
    if len(request.body) > STREAM_CHUNK_SIZE_BYTES:
        return post_large(request, database)
    batch, answer = planned(request, database)
    return Deferred(database.submit(batch), answer)


async def post_large(request: Request, database: Database) -> Response:
    async with request.server.turns.turn(database.id):
        batch, answer = await asyncio.to_thread(planned, request, database)
        return await asyncio.to_thread(answer, await database.submit(batch))


@with_our_errors
def planned(request: Request, database: Database) -> tuple[Batch, Callable[[Sequence[CommandResult]], Response]]:
    """The batch of a POST, and what makes the answer of its results. Any thread may call both."""
    sent = request.decoded(CounterBatch)
    if sum(len(each.operations) for each in sent.documents) > BATCH_COMMANDS_MAX:
        raise LimitExceeded(f"the request has more operations than BATCH_COMMANDS_MAX ({BATCH_COMMANDS_MAX})")
    if any(each.listing_count() for each in sent.documents):
        check_listings(database, sent.documents)

    def answer(results: Sequence[CommandResult]) -> Response:
        details: list[dict[str, Any] | None] = []
        for each, result in zip(sent.documents, results, strict=True):
            details += each.details(result, bool(sent.reply_with_all_nodes_values))
        return Response(200, gil.joined_object({"Counters": gil.encoded(details)}))

    batch = database.batch()
    for each in sent.documents:
        each.command().add(batch)
    return batch, answer


def check_listings(database: Database, documents: Sequence[DocumentOperations]) -> None:
    """Refuse operations whose `GetAll` could list more counters than one answer may hold. Raises: LimitExceeded."""
    made = Counter[bytes]()  # by the key of a document: the request has made at most so many counters
    count = 0
    with closing(database.snapshot()) as snapshot:
        for each in documents:
            id = each.document_id
            made[key(id)] += sum(operation.type in ("Increment", "Put") for operation in each.operations)
            if listings := each.listing_count():
                count += listings * (snapshot.extension_count(Kind.COUNTER, id) + made[key(id)])
                check_included(count)


def included(request: Request, snapshot: DocumentSnapshot, ids: Sequence[str], on_loop: bool) -> dict[str, Any]:
    """The counters that a load includes."""
    wanted = dict.fromkeys(ids, request.texts("counter"))
    return {"CounterIncludes": included_counters(snapshot, wanted, LOOP_ITEMS_MAX if on_loop else None)}
