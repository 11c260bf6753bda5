"""Applies a batch with a request id only once, however often it is sent.

The batch is stored together with a *receipt* that holds its results. A repetition is refused by the writer, and gets
its response from that receipt. A client makes a request id from a *ticket*, a response header that names the instance
and its last etag. To *void* an id is to make sure that no batch with it is ever applied. `pynori/documents/receipts.py`
has the details.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any, cast
from urllib.parse import quote

import msgspec
from pynori_core.base import xxh3_64_of

from pynori.documents import receipts, shared_ids
from pynori.documents.database import Database
from pynori.documents.receipts import VOID, Receipt, RequestId
from pynori.documents.wire import ELSEWHERE, NOT_STORED, QUERY_KEY, STORED, TICKET_FIELD, UNKNOWN, is_strong_ticket
from pynori.errors import (
    InvalidArgument,
    OperationFailed,
    PynoriError,
    RequestIdExpired,
    TimeoutExpired,
    UnknownOutcome,
)
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Deferred, Reply, Response, json_response, settle
from pynori.http.handlers.save_waits import Waits
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX, OUTCOME_RELAY_MS
from pynori.replication.relay import relay
from pynori.runtime.scheduling import gil
from pynori.server.parts.sharding.instance import DatabaseShard

ENTRY_SIZE_BYTES = 1_000  # of a remembered response, beside its body
_TICKET = f"{TICKET_FIELD}: %b\r\n".encode("ascii")


def ticket_field(request: Request, accepted: RequestId | None = None) -> bytes:
    """Return the header line from which a client makes its next request id. `accepted` saves a look at the horizon."""
    opened = request.open_database()
    database = opened.database
    if opened.strong is None:
        return _TICKET % receipts.ticket(database.node_tag, database.id, database.last_etag).encode("ascii")
    number_min = _read_horizon(database) + shared_ids.HORIZON_MARGIN if accepted is None else accepted.etag
    number = max(number_min, shared_ids.number_at(request.server.clock.now()))
    issuer = shared_ids.issuer_of(opened.strong.sequence.epoch)
    return _TICKET % receipts.ticket(database.node_tag, issuer, number).encode("ascii")


def _read_horizon(database: Database) -> int:
    with closing(database.snapshot()) as snapshot:
        return receipts.shared_horizon(snapshot)


def _may_apply(request: Request, database: Database, id: RequestId) -> bool:
    if request.listener.strong_groups and (instance := request.open_database().strong) is not None:
        return shared_ids.is_of_sequence(id, instance.sequence.epoch, partial(_read_horizon, database))
    return id.is_for(database.id) and id.etag < receipts.SHARED_NUMBER_MIN


async def once(
    request: Request, database: Database, write: Callable[[Receipt], Reply], render: Callable[[Sequence[Any]], Response]
) -> Answer:
    """Apply a write that has a request id or, if it was applied before, wait as it did and repeat its response.

    `render` builds the response from the stored results. A repeated request is rare, so the receipt is looked up only
    after the write was refused.
    """
    id = RequestId.parse(request.text(QUERY_KEY))
    is_long = len(request.body) > LOOP_BODY_SIZE_BYTES_MAX
    digest = xxh3_64_of(request.body)
    if request.listener.converted and (mode := request.open_database().mode).is_switching:
        await mode.wait_for_switch()  # An id is valid in only one mode, and its client may count on that mode.
    try:
        if not _may_apply(request, database, id):
            raise RequestIdExpired(f"the request id is for another instance of the database, on node {id.node_tag}")
        attempt = partial(write, Receipt(id.name, digest))
        shard = request.open_database().shard if database.neighbours is not None else None
        if id.etag >= receipts.SHARED_NUMBER_MIN:
            response = await request.open_database().mode.run_as_strong(id.name, lambda: settle(attempt()))
        else:
            response = await (settle(attempt()) if shard is None else _remembered(shard, (id.name, digest), attempt))
    except (TimeoutExpired, UnknownOutcome):
        raise  # this very request is stored, or may be
    except PynoriError as error:
        with closing(database.snapshot()) as snapshot:
            receipt = receipts.find(snapshot, id.name)
            if receipt == VOID or (receipt is None and receipts.has_expired(snapshot, id.name)):
                raise RequestIdExpired("the request id has expired, and this request was not applied") from error
        if receipt is None:
            raise
        results = await gil.run(is_long, partial(receipts.results_in, receipt, digest, database.get))
        if results is None:
            raise TimeoutExpired(
                "the write is stored, but its result was too large to keep, or is on several shards"
            ) from None
        await Waits.of(request).run_again(results, id)
        response = await gil.run(is_long or len(receipt) > LOOP_BODY_SIZE_BYTES_MAX, partial(render, results))
    with suppress(PynoriError):  # a database that has closed since must not look as if it had refused the write
        response.fields += ticket_field(request, id)
    return response


async def _remembered(shard: DatabaseShard, key: tuple[bytes, int], attempt: Callable[[], Reply]) -> Response:
    """Run a write on a shard once, and keep its response in memory for a repetition.

    The receipt is not enough here, because it has only the results of its own shard.
    """
    writing = shard.responses.get(key)
    if writing is None or (writing.done() and (writing.cancelled() or writing.exception() is not None)):
        reply = attempt()
        if type(reply) is Deferred and reply.recover is None and shard.is_settled:  # it has gone straight to the writer
            return cast(Response, await settle(reply))
        writing = asyncio.ensure_future(settle(reply))
        writing.add_done_callback(partial(_count_size, shard, key))
        shard.responses.put(key, writing, ENTRY_SIZE_BYTES)
    response: Response = await asyncio.shield(writing)
    return Response(response.status, response.body, response.fields, response.content_type)


def _count_size(shard: DatabaseShard, key: tuple[bytes, int], writing: asyncio.Future[Any]) -> None:
    if not writing.cancelled() and writing.exception() is None:
        shard.responses.put(key, writing, ENTRY_SIZE_BYTES + len(writing.result().body))


async def void(database: Database, id: RequestId) -> None:
    """Make sure that no write with a request id of this instance is applied from now on."""
    if id.is_for(database.id) and id.etag <= database.last_etag:  # otherwise this instance runs on an older copy
        await void_name(database, id.name)


async def void_name(database: Database, name: bytes) -> None:
    with suppress(InvalidArgument):  # the id has been used or has expired
        await database.submit(receipts.voiding(name))


async def outcome(request: Request) -> Response:
    """Tell whether the batch with a request id is stored. One that is reported as not stored is never applied."""
    database = request.open_database().database
    text = request.required(QUERY_KEY)
    id = RequestId.parse(text)
    is_shared = is_strong_ticket(text) and _may_apply(request, database, id)
    await (void_name(database, id.name) if is_shared else void(database, id))
    with closing(database.snapshot()) as snapshot:
        receipt = receipts.find(snapshot, id.name)
    if receipt == VOID and is_strong_ticket(text) and not _may_apply(request, database, id):
        receipt = None  # It may have been voided after the end of the sequence, by an instance that lacks its commit.
    if receipt is not None:
        return json_response({"Outcome": NOT_STORED if receipt == VOID else STORED})
    return json_response({"Outcome": await _outcome_there(request, id.node_tag, text)})


async def _outcome_there(request: Request, node_tag: str, text: str) -> str:
    """Ask the node that got the request for its outcome. This node may reach it although the client does not."""
    state = request.server.state
    url = state.node_urls("").get(node_tag)
    if not url or request.flag("here") or node_tag in state.away():
        return UNKNOWN
    path = request.route.path.replace("{db}", quote(request.database_name))
    with suppress(TimeoutError, OperationFailed):
        async with asyncio.timeout(OUTCOME_RELAY_MS / 1_000):
            if response := await relay(url, state.tls, path, {QUERY_KEY: text, "here": "true"}):
                there = str(msgspec.json.decode(response)["Outcome"])
                return ELSEWHERE if there == STORED else there
    return UNKNOWN
