"""Counters: read those of a document, and change those of many in one transaction."""

from __future__ import annotations

import asyncio
import sys
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from typing import Any

import msgspec
from pynori_core.base import EngineError
from pynori_core.bulk import write_counters, write_returned_counters
from pynori_core.documents import DocumentSnapshot

from pynori.documents.counters import VALUE_MAX, VALUE_MIN, check_included, counter_shares, included_counters
from pynori.documents.database import Batch, CommandResult, Database
from pynori.documents.kinds import Kind
from pynori.documents.view import key
from pynori.errors import LimitExceeded, from_engine, with_our_errors
from pynori.http.batch.counter_commands import DocumentOperations
from pynori.http.core.request import Request
from pynori.http.core.response import Deferred, Reply, Response, json_response
from pynori.limits import BATCH_COMMANDS_MAX, LOOP_ITEMS_MAX, NAME_SIZE_BYTES_MAX, STREAM_CHUNK_SIZE_BYTES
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
    sent = request.decoded(CounterBatch)
    if response := read_only_response(database, sent):
        return response
    return Deferred(database.submit(batch_of(database, sent)), partial(batch_response, sent))


async def post_large(request: Request, database: Database) -> Response:
    async with request.server.turns.turn(database.id):
        sent = await asyncio.to_thread(request.decoded, CounterBatch)
        batch = await asyncio.to_thread(batch_of, database, sent)
        return await asyncio.to_thread(batch_response, sent, await database.submit(batch))


@with_our_errors
def read_only_response(database: Database, sent: CounterBatch) -> Response | None:
    """Respond from a snapshot if the request only gets named counters of existing documents, and else return None."""
    if not sent.documents or sent.reply_with_all_nodes_values or database.cold_reads.are_likely:
        return None
    wanted = []
    for document in sent.documents:
        names = names_to_get(document)
        if not names or not database.holds(document.document_id):
            return None
        wanted.append((document.document_id, names))
    lists = []
    with closing(DocumentSnapshot(database.store)) as snapshot:
        for id, names in wanted:
            if snapshot.head(id) is None:
                return None
            array, _ = write_counters(snapshot, id, names, len(names))
            lists.append(array[1:-1])
    return counters_response(lists)


def names_to_get(document: DocumentOperations) -> list[str] | None:
    """Return the names in a document's operations, or None unless each of them is a valid `Get`."""
    names = []
    for operation in document.operations:
        name = operation.counter_name
        if operation.type != "Get" or not name or name.isspace() or len(name.encode()) > NAME_SIZE_BYTES_MAX:
            return None
        if not VALUE_MIN <= (operation.delta or 0) <= VALUE_MAX:
            return None
        names.append(name)
    return names


@with_our_errors
def batch_of(database: Database, sent: CounterBatch) -> Batch:
    """Return the batch with the operations of a POST. Any thread may call it."""
    types = [operation.type for document in sent.documents for operation in document.operations]
    if len(types) > BATCH_COMMANDS_MAX:
        raise LimitExceeded(f"the request has more operations than BATCH_COMMANDS_MAX ({BATCH_COMMANDS_MAX})")
    if "GetAll" in types:
        check_listings(database, sent.documents)
    batch = database.batch()
    for document in sent.documents:
        document.command().add(batch)
    return batch


def batch_response(sent: CounterBatch, results: Sequence[CommandResult]) -> Response:
    """Return the counters that were incremented or asked for. Any thread may call it."""
    lists = []
    for document, result in zip(sent.documents, results, strict=True):
        if sent.reply_with_all_nodes_values:
            lists.append(gil.encoded(document.details(result, True))[1:-1])
        else:
            lists.append(write_returned_counters(result.payload, document.document_id, returned_names(document)))
    return counters_response(lists)


def returned_names(document: DocumentOperations) -> list[str | None]:
    """Return the name of each counter that a document's operations return, and None for each `GetAll`."""
    return [
        None if operation.type == "GetAll" else operation.counter_name or ""
        for operation in document.operations
        if operation.type not in ("Put", "Delete")
    ]


def counters_response(lists: list[bytes]) -> Response:
    """Join lists of counters, which have commas and no brackets."""
    return Response(200, b"".join((b'{"Counters":[', b",".join(filter(None, lists)), b"]}")))


def check_listings(database: Database, documents: Sequence[DocumentOperations]) -> None:
    """Raise LimitExceeded if the `GetAll` operations could list more counters than one response may hold."""
    created = Counter[bytes]()  # by the key of a document: the request has made at most so many counters
    count = 0
    with closing(database.snapshot()) as snapshot:
        for document in documents:
            id = document.document_id
            created[key(id)] += sum(operation.type in ("Increment", "Put") for operation in document.operations)
            if listings := document.listing_count():
                stored_count = snapshot.extension_count(Kind.COUNTER, id) if database.holds(id) else 0
                count += listings * (stored_count + created[key(id)])
                check_included(count)


def included(request: Request, snapshot: DocumentSnapshot, ids: Sequence[str], on_loop: bool) -> dict[str, Any]:
    """The counters that a load includes."""
    wanted = dict.fromkeys(ids, request.texts("counter"))
    return {"CounterIncludes": included_counters(snapshot, wanted, LOOP_ITEMS_MAX if on_loop else None)}
