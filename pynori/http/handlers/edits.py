"""Edits on a server: the updates, claims and deletes of the Python client that the writer carries out by itself."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

import msgspec
from pynori_core.plans import Finished

from pynori.documents.database import Batch, CommandResult, Database
from pynori.documents.editing import Editor, outcome_of
from pynori.documents.edits import CandidatesStale, Edit, EditDeclined, EditResponse, NothingMatched, Outcome
from pynori.documents.receipts import Receipt
from pynori.documents.wire import QUERY_KEY
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Response
from pynori.http.handlers import request_ids
from pynori.http.handlers.queries import pipelines_of, plan_request, with_known_indexes
from pynori.limits import KIB
from pynori.queries.candidate_ids import read_candidates
from pynori.queries.pipeline.cache import NO_FLAGS
from pynori.queries.pipeline.planned import PlannedQuery
from pynori.queries.serializable import request_in
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase

_BODY_SIZE_BYTES_MAX: Final = 256 * KIB  # A larger edit is declined, since the event loop parses it.
_LOOP_QUERY_SIZE_BYTES_MAX: Final = 16 * KIB
_decode = msgspec.json.Decoder(Edit).decode


class _ServerEditor(Editor):
    def __init__(self, request: Request, receipt: Receipt | None) -> None:
        self._request = request
        self._receipt = receipt

    async def _run_query(self, body: bytes) -> bytes:
        server = self._request.server
        pipelines = pipelines_of(server, self._open())
        is_cold = pipelines.database.cold_reads.are_likely  # The event loop must not wait for the disk.
        outcome = None if is_cold else pipelines.try_run(body, NO_FLAGS)
        if isinstance(outcome, Finished):
            return outcome.body
        if outcome is None:
            query = await gil.run(len(body) > _LOOP_QUERY_SIZE_BYTES_MAX, partial(request_in, body))
            planned = await plan_request(self._request, query)
        else:
            planned = PlannedQuery.of_call(pipelines, outcome)
            await with_known_indexes(self._request, planned.wait)
        response, _ = await server.query_threads.answer(planned, partial(read_candidates, planned))
        return response

    async def _write(self, batch: Batch) -> Sequence[CommandResult]:
        admission = self._open().database.admission
        if self._receipt is not None:
            self._receipt.add(batch)
        return await admission.submit_edit(batch)

    def _database(self) -> Database:
        return self._open().database

    def _open(self) -> OpenDatabase:
        opened = self._request.open_database()
        if not opened.unique.has_one_writer:
            raise EditDeclined("the database has several writers")
        return opened


async def post(request: Request) -> Answer:
    """Update or delete the documents that match a condition, in one transaction, or respond with `IsDeclined`."""
    database = request.open_database().database
    try:
        if QUERY_KEY not in request.query:
            return await _run(request, None)
        return await request_ids.once(
            request, database, partial(_run, request), lambda results: _response_to(outcome_of(results))
        )
    except NothingMatched:
        response = EditResponse()
    except CandidatesStale as error:
        response = EditResponse(stale_index=error.message)
    except EditDeclined:
        response = EditResponse(is_declined=True)
    return Response(200, msgspec.json.encode(response), request_ids.ticket_field(request))


async def _run(request: Request, receipt: Receipt | None) -> Response:
    if len(request.body) > _BODY_SIZE_BYTES_MAX:
        raise EditDeclined("the request is too large")
    try:
        edit = _decode(request.body)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidArgument(f"the body must describe an edit: {error}") from None
    cold_reads = request.open_database().database.cold_reads
    if cold_reads.are_likely and (fetch := cold_reads.fetch(edit.ids, [])):
        await fetch  # The writer would read them from the disk while all other writes wait.
    return _response_to(await _ServerEditor(request, receipt).run(edit))


def _response_to(outcome: Outcome) -> Response:
    response = EditResponse(outcome.match_count)
    if outcome.last is not None:
        response.change_vector = outcome.last.change_vector
        response.document = msgspec.Raw(outcome.last.payload or b"null")
    return Response(200, msgspec.json.encode(response))
