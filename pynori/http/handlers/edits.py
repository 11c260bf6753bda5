"""Edits on a server: the updates, claims and deletes of the Python client that the writer carries out by itself."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from pynori.documents.database import Batch, CommandResult, Database
from pynori.documents.editing import (
    Candidates,
    Editor,
    FindCandidates,
    build_batch,
    outcome_of,
    raise_refusal,
)
from pynori.documents.edits import Edit, EditDeclined, EditResponse, NothingMatched, Outcome
from pynori.documents.receipts import Receipt
from pynori.documents.wire import QUERY_KEY
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Deferred, Reply, Response, with_recovery
from pynori.http.handlers import request_ids
from pynori.limits import KIB, QUERY_LOOP_MS_MAX
from pynori.queries.threads import TooLongForTheLoop, leave_the_loop
from pynori.runtime.scheduling.jobs import Job
from pynori.server.databases.open_database import OpenDatabase

_BODY_SIZE_BYTES_MAX: Final = 256 * KIB  # A larger edit is declined, since the event loop parses it.
_decode = msgspec.json.Decoder(Edit).decode


class _ServerEditor(Editor):
    def __init__(self, request: Request, receipt: Receipt | None) -> None:
        self._request = request
        self._receipt = receipt

    async def _run_find(self, find: FindCandidates) -> Candidates:
        database = self._database()
        job = Job(database.id)
        run = partial(find, leave_the_loop)
        if not database.cold_reads.are_likely:  # The event loop must not wait for the disk.
            with suppress(TooLongForTheLoop):
                return job.step(run, QUERY_LOOP_MS_MAX, TooLongForTheLoop)
        return await self._request.server.query_threads.run(run, job)

    async def _write(self, batch: Batch) -> Sequence[CommandResult]:
        return await self.submit(batch)

    def submit(self, batch: Batch) -> asyncio.Future[list[CommandResult]]:
        admission = self._open().database.admission
        if self._receipt is not None:
            self._receipt.add(batch)
        return admission.submit_edit(batch)

    def _database(self) -> Database:
        return self._open().database

    def _open(self) -> OpenDatabase:
        opened = self._request.open_database()
        if not opened.unique.has_one_writer:
            raise EditDeclined("the database has several writers")
        return opened


def post(request: Request) -> Reply:
    """Update or delete the documents that match a condition, in one transaction, or respond with `IsDeclined`."""
    database = request.open_database().database
    if QUERY_KEY in request.query:
        run = partial(request_ids.once, request, database, partial(_run, request, database), _render)
    else:
        run = partial(_run, request, database, None)
    return with_recovery(run, partial(_respond_to_refusal, request))


async def _respond_to_refusal(request: Request, error: BaseException) -> Answer:
    match error:
        case NothingMatched():
            response = EditResponse()
        case EditDeclined():
            response = EditResponse(is_declined=True)
        case _:
            raise error
    return Response(200, msgspec.json.encode(response), request_ids.ticket_field(request))


def _run(request: Request, database: Database, receipt: Receipt | None) -> Reply:
    if len(request.body) > _BODY_SIZE_BYTES_MAX:
        raise EditDeclined("the request is too large")
    try:
        edit = _decode(request.body)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidArgument(f"the body must describe an edit: {error}") from None
    editor = _ServerEditor(request, receipt)
    if edit.find or edit.is_claim or database.cold_reads.are_likely:
        return _read_and_run(editor, database, edit)
    return Deferred(editor.submit(build_batch(edit.collection, bytes(edit.plan), edit.ids)), _render, _refuse)


async def _read_and_run(editor: Editor, database: Database, edit: Edit) -> Response:
    cold_reads = database.cold_reads
    if cold_reads.are_likely and (fetch := cold_reads.fetch(edit.ids, [])):
        await fetch  # The writer would read them from the disk while all other writes wait.
    return _response_to(await editor.run(edit))


async def _refuse(error: BaseException) -> Answer:
    raise_refusal(error)


def _render(results: Sequence[CommandResult]) -> Response:
    return _response_to(outcome_of(results))


def _response_to(outcome: Outcome) -> Response:
    response = EditResponse(outcome.match_count)
    if outcome.last is not None:
        response.change_vector = outcome.last.change_vector
        response.document = msgspec.Raw(outcome.last.payload or b"null")
    return Response(200, msgspec.json.encode(response))
