"""Configuring revisions, deleting them, and reverting documents to them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from pynori_core.documents import StreamItem

from pynori.documents import revision_upkeep
from pynori.documents.kinds import Flag
from pynori.documents.revision_upkeep import Tally
from pynori.documents.revisions import NO_LIMIT, moment_ticks, ticks_of
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.shapes import as_pynori_error
from pynori.parts.revisions import CONFLICTS_DEFAULT, REVISION_FIELDS, changed_revisions, checked_rule
from pynori.server.base.bodies import NUMBER, SWITCH, TEXT, TEXTS, FieldType, typed

# The field of the record, by the word before `/config` in the path.
RECORD_FIELDS = {"revisions": "Revisions", "conflicts": "RevisionsForConflicts", "bin-cleaner": "RevisionsBin"}


def get_configuration(request: Request) -> Response:
    """Return the configuration of revisions, of conflict revisions, or of the bin cleaner."""
    field = record_field(request)
    configuration = request.open_database().record.get(field)
    if configuration is None and field == "RevisionsForConflicts":
        configuration = checked_rule(CONFLICTS_DEFAULT)
    return Response(404) if configuration is None else json_response(configuration)


async def configure(request: Request) -> Response:
    """Replace the configuration of revisions, of conflict revisions, or of the bin cleaner."""
    field, body = record_field(request), request.json_object()
    checked = REVISION_FIELDS[field](body)

    def change(record: dict[str, Any]) -> None:
        record[field] = changed_revisions(record.get(field), body) if field == "Revisions" else checked

    index = await request.server.state.records.update(request.database_name, change)
    return json_response({"RaftCommandIndex": index})


def record_field(request: Request) -> str:
    """Return the field of the database record that the request's route configures."""
    return RECORD_FIELDS[request.route.path.split("/")[-2]]


async def delete(request: Request) -> Response:
    """Delete revisions of some documents: all, those of a period, or those with given change vectors."""
    body = typed(
        request.json_object(), DocumentIds=TEXTS, RevisionsChangeVectors=TEXTS, From=TEXT, To=TEXT,
        RemoveForceCreatedRevisions=SWITCH,
    )  # fmt: skip
    if not body.get("DocumentIds"):
        raise InvalidArgument("request 'DocumentIds' cannot be null or empty.")
    from_ticks = 0 if body.get("From") is None else moment_ticks(body["From"], "'From'")
    to_ticks = NO_LIMIT if body.get("To") is None else moment_ticks(body["To"], "'To'")
    if to_ticks <= from_ticks:
        raise InvalidArgument("'To' must be later than 'From'")
    vectors = set(body.get("RevisionsChangeVectors") or ())
    spared_flag = 0 if body.get("RemoveForceCreatedRevisions") else Flag.FORCED
    database, total = request.open_database().database, 0

    def is_chosen(head: StreamItem) -> bool:
        return from_ticks <= ticks_of(head) <= to_ticks and (not vectors or head.change_vector in vectors)

    for id in body["DocumentIds"]:
        total += await revision_upkeep.delete_chosen(database, id, is_chosen, spared_flag)
    return json_response({"TotalDeletes": total})


class Reverts(NamedTuple):
    """The arguments of `revision_upkeep.revert_documents`."""

    change_vectors: dict[str, str]
    expected: dict[str, str] | None
    keeps_current: bool


def reverts_of(request: Request) -> Reverts:
    vectors = FieldType(dict[str, str], "an object of strings")
    body = typed(request.json_object(), IdToChangeVector=vectors, ExpectedChangeVectors=vectors, KeepCurrent=SWITCH)
    if not body.get("IdToChangeVector"):
        raise InvalidArgument("'IdToChangeVector' must name a revision for at least one id")
    return Reverts(body["IdToChangeVector"], body.get("ExpectedChangeVectors"), bool(body.get("KeepCurrent")))


async def revert_documents(request: Request) -> Response:
    """Give documents the content of one of their revisions, in one transaction."""
    reverts = reverts_of(request)
    await revision_upkeep.revert_documents(request.open_database().database, *reverts)
    return Response(200)


def revert(request: Request) -> Response:
    """Start an operation that reverts documents to a point in time."""
    options, opened, tally = options_of(request), request.open_database(), Tally()
    target_ticks = moment_ticks(options.get("Time") or "", "'Time'")
    collections = options.get("Collections") or ()
    steps = revision_upkeep.revert_all(opened.database, opened.revisions.rules, target_ticks, collections, tally)
    return start(request, "DatabaseRevert", "RevertedDocuments", options, steps, tally)


def enforce(request: Request) -> Response:
    """Start an operation that removes all revisions that the configuration does not keep."""
    options, database, tally = options_of(request), request.open_database().database, Tally()
    forced_too = bool(options.get("IncludeForceCreated"))
    steps = revision_upkeep.enforce(database, options.get("Collections") or (), forced_too, tally)
    return start(request, "EnforceRevisionConfiguration", "RemovedRevisions", options, steps, tally)


def options_of(request: Request) -> dict[str, Any]:
    given = request.json_object() if request.body else {}
    return typed(given, Time=TEXT, Collections=TEXTS, IncludeForceCreated=SWITCH, MaxOpsPerSecond=NUMBER)


def start(
    request: Request, kind: str, counted: str, options: Mapping[str, Any], steps: AsyncIterator[None], tally: Tally
) -> Response:
    """Run the steps as a background operation. `counted` is the name under which its result shows `tally.changed`."""
    opened, server = request.open_database(), request.server
    operation = request.start_operation(opened.operations, kind, kind, request.number("operationid", 0))
    rate, began_ms = options.get("MaxOpsPerSecond"), server.clock.monotonic_ms()

    def shape() -> dict[str, Any]:
        scanned = {"ScannedRevisions": tally.revisions, "ScannedDocuments": tally.documents}
        return {"Message": None, **scanned, "Warnings": dict(tally.warnings), counted: tally.changed}

    async def run() -> None:
        try:
            async for _ in steps:
                operation.progress = shape()
                if rate:
                    pause_s = tally.documents / rate - (server.clock.monotonic_ms() - began_ms) / 1_000
                    with suppress(TimeoutError):
                        await asyncio.wait_for(operation.killed.wait(), pause_s)
                operation.check_killed()
            operation.complete(shape())
        except Exception as error:
            operation.fail(as_pynori_error(error, request.url))

    server.tasks.start(f"{kind} of {opened.name}", run())
    return json_response({"OperationId": operation.id, "OperationNodeTag": server.node_tag})
