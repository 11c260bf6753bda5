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
from typing import Any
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
    ShardMoved,
    TimeoutExpired,
    UnknownOutcome,
)
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Deferred, Recover, Reply, Response, json_response, settle
from pynori.http.handlers.save_waits import Waits
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX, OUTCOME_RELAY_MS
from pynori.replication.relay import relay
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.fair_pool import work_for
from pynori.runtime.scheduling.shielding import shield
from pynori.server.parts.sharding.instance import DatabaseShard
from pynori.server.parts.strong.mode import Mode
from pynori.sharding.instance import ShardInstance
from pynori.sharding.strong.kept_results import complete_receipt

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
    return _TICKET % receipts.ticket(database.node_tag, opened.strong.issuer, number).encode("ascii")


def _read_horizon(database: Database) -> int:
    with closing(database.snapshot()) as snapshot:
        return receipts.shared_horizon(snapshot)


def _may_apply(request: Request, database: Database, id: RequestId) -> bool:
    if request.listener.strong_groups and (instance := request.open_database().strong) is not None:
        return shared_ids.is_of_sequence(id, instance.issuer, partial(_read_horizon, database))
    return id.is_for(database.id) and id.etag < receipts.SHARED_NUMBER_MIN


def once(
    request: Request, database: Database, write: Callable[[Receipt], Reply], render: Callable[[Sequence[Any]], Response]
) -> Reply:
    """Apply a write that has a request id or, if it was applied before, wait as it did and repeat its response.

    `render` builds the response from the stored results. A repeated request is rare, so the receipt is looked up only
    after the write was refused. A write that waits only for its commit stays a `Deferred`.
    """
    id = RequestId.parse(request.text(QUERY_KEY))
    return _Once(request, database, id, render).run(write)


class _Once(msgspec.Struct):
    """A write with a request id, on its way to the response."""

    request: Request
    database: Database
    id: RequestId
    render_stored: Callable[[Sequence[Any]], Response]

    def run(self, write: Callable[[Receipt], Reply]) -> Reply:
        request = self.request
        if request.listener.converted and request.open_database().mode.is_switching:
            return self._run_after_switch(write)
        return self._start(write)

    async def _run_after_switch(self, write: Callable[[Receipt], Reply]) -> Answer:
        """An id is valid in only one mode, and its client may count on that mode."""
        await self.request.open_database().mode.wait_for_switch()
        return await settle(self._start(write))

    def _start(self, write: Callable[[Receipt], Reply]) -> Reply:
        try:
            reply = self._apply(write)
        except PynoriError as error:
            return self._recover(None, error)
        # A task may wait for long, and must be cancelled when the connection is lost.
        if type(reply) is not Deferred or type(reply.future) is not asyncio.Future:
            return self._finish(reply)
        return Deferred(reply.future, partial(self._render, reply.render), partial(self._recover, reply.recover))

    def _apply(self, write: Callable[[Receipt], Reply]) -> Reply:
        request = self.request
        id = self.id
        digest = xxh3_64_of(request.body)
        attempt: Callable[[], Reply] = partial(write, Receipt(id.name, digest))
        if id.etag >= receipts.SHARED_NUMBER_MIN:
            if self.database.neighbours is not None:
                attempt = partial(_remembered, request.open_database().shard, (id.name, digest), attempt)
            return self._apply_as_strong(attempt)
        self._check_instance()
        if self.database.neighbours is None:
            return attempt()
        return _remembered(request.open_database().shard, (id.name, digest), attempt)

    def _apply_as_strong(self, attempt: Callable[[], Reply]) -> Reply:
        """The id is checked in the same step of the loop in which the write is noted, so no switch comes between."""
        mode = self.request.open_database().mode
        if mode.has_many_abandoned_writes:
            return self._apply_after_voiding(mode, attempt)
        return self._check_and_note(mode, attempt)

    async def _apply_after_voiding(self, mode: Mode, attempt: Callable[[], Reply]) -> Answer:
        if mode.has_many_abandoned_writes:
            await mode.void_oldest_abandoned()
        await mode.wait_for_switch()
        return await settle(self._check_and_note(mode, attempt))

    def _check_and_note(self, mode: Mode, attempt: Callable[[], Reply]) -> Deferred:
        self._check_instance()
        reply = attempt()
        if type(reply) is not Deferred or reply.recover is not None:  # It may give the writer a batch later.
            writing = asyncio.ensure_future(_settle_for(self.request.database_name, reply))
            reply = Deferred(writing, lambda response: response)
        mode.note_strong_write(self.id.name, reply.future)
        return reply

    def _check_instance(self) -> None:
        id = self.id
        if not _may_apply(self.request, self.database, id):
            raise RequestIdExpired(f"the request id is for another instance of the database, on node {id.node_tag}")

    def _render(self, render: Callable[[Any], Reply], result: object) -> Reply:
        try:
            reply = render(result)
        except PynoriError as error:
            return self._recover(None, error)
        return self._add_ticket(reply) if type(reply) is Response else self._finish(reply)

    async def _finish(self, reply: Reply) -> Answer:
        try:
            return self._add_ticket(await settle(reply))
        except PynoriError as error:
            return await self._recover(None, error)

    async def _recover(self, recover: Recover | None, error: BaseException) -> Answer:
        """Handle an error: first with the write's own `recover`, and then by looking for a receipt."""
        if recover is not None:
            return await self._finish(recover(error))
        if not isinstance(error, PynoriError) or isinstance(error, TimeoutExpired | UnknownOutcome):
            raise error  # this very request is stored, or may be
        if isinstance(error, ShardMoved) and self.request.stream is not None:
            # Only the client can send this body again. Any other starts again, and its id is voided then.
            await void_name(self.database, self.id.name)
        with closing(self.database.snapshot()) as snapshot:
            receipt = receipts.find(snapshot, self.id.name)
            if receipt == VOID or (receipt is None and receipts.has_expired(snapshot, self.id.name)):
                raise RequestIdExpired("the request id has expired, and this request was not applied") from error
        if receipt is None:
            raise error
        return self._add_ticket(await self._repeat(receipt))

    async def _repeat(self, receipt: bytes) -> Response:
        body = self.request.body
        receipt = await with_all_results(self.database, self.id.name, receipt)
        is_long = len(body) > LOOP_BODY_SIZE_BYTES_MAX
        results = await gil.run(is_long, partial(receipts.results_in, receipt, xxh3_64_of(body), self.database.get))
        if results is None:
            raise TimeoutExpired("the write is stored, but its result was too large to keep, or is on several shards")
        await Waits.of(self.request).run_again(results, self.id)
        return await gil.run(is_long or len(receipt) > LOOP_BODY_SIZE_BYTES_MAX, partial(self.render_stored, results))

    def _add_ticket(self, response: Answer) -> Answer:
        try:
            ticket = ticket_field(self.request, self.id)
        except PynoriError:  # A database that has closed since must not look as if it had refused the write.
            return response
        response.fields += ticket
        return response


async def _settle_for(database_name: str, reply: Reply) -> Answer:
    work_for(database_name)
    return await settle(reply)


def _remembered(shard: DatabaseShard, key: tuple[bytes, int], attempt: Callable[[], Reply]) -> Reply:
    """Run a write on a shard once, and keep its response in memory for a repetition.

    The receipt is not enough here, because it has only the results of its own shard.
    """
    writing = shard.responses.get(key)
    if writing is None or (writing.done() and (writing.cancelled() or writing.exception() is not None)):
        reply = attempt()
        if type(reply) is Deferred and reply.recover is None and shard.is_settled:  # it has gone straight to the writer
            return reply
        writing = asyncio.ensure_future(settle(reply))
        writing.add_done_callback(partial(_count_size, shard, key))
        shard.responses.put(key, writing, ENTRY_SIZE_BYTES)
    return _copy_response(writing)


async def _copy_response(writing: asyncio.Future[Any]) -> Response:
    response: Response = await shield(writing)
    return Response(response.status, response.body, response.fields, response.content_type)


def _count_size(shard: DatabaseShard, key: tuple[bytes, int], writing: asyncio.Future[Any]) -> None:
    if not writing.cancelled() and writing.exception() is None:
        shard.responses.put(key, writing, ENTRY_SIZE_BYTES + len(writing.result().body))


async def with_all_results(database: Database, name: bytes, receipt: bytes) -> bytes:
    """Return a receipt with the results that other strong shards have kept."""
    shard = database.neighbours
    if not isinstance(shard, ShardInstance):
        return receipt
    return await complete_receipt(database, shard.shards, name, receipt)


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
