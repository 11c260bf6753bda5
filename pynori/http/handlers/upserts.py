"""Upserts on a server, for the Python client (`documents/upserting.py`)."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import msgspec

from pynori.documents.database import Batch, CommandResult
from pynori.documents.edits import EditDeclined
from pynori.documents.receipts import Receipt
from pynori.documents.unique_rules import UPSERT_SIZE_BYTES_MAX, Upserted, UpsertRequest
from pynori.documents.upserting import run_upsert, upserted_by
from pynori.documents.wire import QUERY_KEY
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Response, settle
from pynori.http.handlers import request_ids

_decode = msgspec.json.Decoder(UpsertRequest).decode


async def post(request: Request) -> Answer:
    """Replace the document that has a unique value, or else create one. An empty `Id` means that it is declined."""
    database = request.open_database().database
    try:
        if QUERY_KEY not in request.query:
            return await _run(request, None)
        return await settle(request_ids.once(request, database, partial(_run, request), _repeat_response))
    except EditDeclined:
        return Response(200, msgspec.json.encode(Upserted()), request_ids.ticket_field(request))


async def _run(request: Request, receipt: Receipt | None) -> Response:
    if len(request.body) > UPSERT_SIZE_BYTES_MAX:
        raise EditDeclined("the request is too large")
    try:
        upsert = _decode(request.body)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidArgument(f"the body must describe an upsert: {error}") from None
    opened = request.open_database()

    async def write(batch: Batch) -> Sequence[CommandResult]:
        if not opened.unique.has_one_writer:
            raise EditDeclined("the database has several writers")
        if receipt is not None:
            receipt.add(batch)
        return await opened.database.admission.submit_upsert(batch)

    return Response(200, msgspec.json.encode(await run_upsert(upsert, opened.unique.rules, opened.database.get, write)))


def _repeat_response(results: Sequence[CommandResult]) -> Response:
    return Response(200, msgspec.json.encode(upserted_by(results)))
