"""Counters: read those of a document, and change those of many in one transaction."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import Any

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.counters import counter_details, included_counters
from pynori.documents.database import CommandResult
from pynori.errors import LimitExceeded
from pynori.http.counter_commands import DocumentOperations
from pynori.http.request import Request
from pynori.http.response import Deferred, Reply, Response, json_response
from pynori.limits import BATCH_COMMANDS_MAX


class CounterBatch(msgspec.Struct, rename="pascal"):
    """The body of a POST."""

    documents: list[DocumentOperations]
    reply_with_all_nodes_values: bool | None = None


def get(request: Request) -> Response:
    """Return the named counters of a document, or all."""
    with closing(request.open_database().database.snapshot()) as snapshot:
        details = counter_details(snapshot, request.required("docid"), request.texts("counter"), request.flag("full"))
    return json_response({"Counters": details})


def post(request: Request) -> Reply:
    """Increment, delete and read counters in one transaction."""
    database = request.open_database().database
    sent = request.decoded(CounterBatch)
    if sum(len(each.operations) for each in sent.documents) > BATCH_COMMANDS_MAX:
        raise LimitExceeded(f"the request holds more operations than BATCH_COMMANDS_MAX ({BATCH_COMMANDS_MAX})")

    def answer(results: Sequence[CommandResult]) -> Response:
        details: list[dict[str, Any] | None] = []
        for each, result in zip(sent.documents, results, strict=True):
            details += each.details(result, bool(sent.reply_with_all_nodes_values))
        return json_response({"Counters": details})

    return Deferred(database.extend(*(each.command() for each in sent.documents)), answer)


def included(request: Request, snapshot: DocumentSnapshot, ids: Sequence[str]) -> dict[str, Any]:
    """The counters that a load includes."""
    return {"CounterIncludes": included_counters(snapshot, dict.fromkeys(ids, request.texts("counter")))}
