"""The routes of replication: conflicts and the rules that resolve them, an instance's links, and comparing members."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from pynori_core.documents import merge_vectors

from pynori import limits
from pynori.cluster.model.strong import is_strong
from pynori.documents.database import Database, Version
from pynori.documents.kinds import Kind
from pynori.errors import ConcurrencyError, DocumentConflict, InvalidArgument, PreconditionFailed
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, StreamResponse, encode_json, json_response
from pynori.http.core.secrets import shown_to
from pynori.http.handlers.databases import named_record, refuse_sharded
from pynori.http.handlers.documents import put_answer, store_body
from pynori.replication.conflicts import ordered
from pynori.replication.incoming import IncomingLink
from pynori.replication.outgoing import EXTERNAL, INTERNAL, OutgoingLink
from pynori.replication.resolver import Merged, merged_by, with_default_collection
from pynori.replication.verify import DELETE, KEEP, Difference
from pynori.runtime.time.clock import wire_time
from pynori.server.databases.code_checks import checked_solver
from pynori.server.parts.replication import verify_members

CONFLICTS_PAGE_SIZE = 2**31 - 1  # of a list when none is asked for
ITEM_TYPES: dict[int, str] = {
    Kind.REVISION: "Revision",
    Kind.ATTACHMENT: "Attachment",
    Kind.COUNTER: "Counter",
    Kind.SERIES: "TimeSeries",
    Kind.SEGMENT: "TimeSeries",
}


def conflicts(request: Request) -> Response | StreamResponse:
    """Return the versions of one document in conflict, or a page of all conflicts."""
    database = request.open_database().database
    id = request.text("docid")
    if id:
        versions = ordered(database.conflicts(id))
        return json_response(
            {
                "Id": id,
                "Results": [
                    {
                        "Doc": None if version.json is None else msgspec.Raw(version.json),
                        "ChangeVector": version.change_vector,
                        "LastModified": version.last_modified,
                        "Collection": version.collection,
                        "Etag": version.etag,
                        "Flags": version.flags,
                    }
                    for version in versions
                ],
                "LargestEtag": max((version.etag for version in versions), default=0),
            }
        )
    return StreamResponse(listed(database, request.number("start", 0), request.number("pagesize", CONFLICTS_PAGE_SIZE)))


async def resolve(request: Request) -> Response:
    """Replace the versions of `docId` with the body, or delete them, if they are those that `changeVector` lists."""
    database, id = request.open_database().database, request.required("docid")
    expected = set(request.texts("changevector"))
    if not expected:
        request.refuse_missing("changeVector")
    refusal = PreconditionFailed(f"the document '{id[:200]}' does not have these versions in conflict")
    if {version.change_vector for version in database.conflicts(id)} != expected:
        raise refusal
    union = functools.reduce(merge_vectors, expected)  # by which the writer checks the versions again
    try:
        if request.method == "DELETE":
            await database.delete(id, union)
            return Response(204)
        return put_answer(await store_body(request, database, id, union))
    except ConcurrencyError, DocumentConflict:
        raise refusal from None


def listed(database: Database, skip: int, size: int) -> Iterator[bytes]:
    """A page of the conflicts, a bounded number at a time: there may be any number of them."""
    yield b'{"TotalResults":%d,"Results":[' % database.conflict_count
    separator, after = b"", ""
    while size > 0:
        ids = database.conflicted(after, min(limits.CONFLICTS_STEP, skip + size))
        if not ids:
            break
        shapes = [summary(id, database.conflicts(id)) for id in ids[skip:]]
        if shapes:
            yield separator + encode_json(shapes)[1:-1]
            separator = b","
        skip = max(0, skip - len(ids))
        size -= len(shapes)
        after = ids[-1]
    yield b"]}"


def summary(id: str, versions: Sequence[Version]) -> dict[str, Any]:
    """One conflict as lists show it."""
    latest = max((version.last_modified for version in versions), default=None)
    return {"Id": id, "ConflictsPerDocument": len(versions), "LastModified": latest}


def solver(request: Request) -> Response:
    """Return the rules that resolve conflicts, and their latest failures."""
    opened = request.open_database()
    config = opened.record["ConflictSolverConfig"]
    return json_response({**config, "Failures": opened.replication.resolver.failures})


async def put_solver(request: Request) -> Response:
    """Set the rules that resolve a database's conflicts, also those that exist. It needs database admin."""
    name = request.named_database()
    request.require(Permission.DATABASE_ADMIN, database_name=name)
    checked = await asyncio.to_thread(checked_solver, request.json_object(), request.server.scripts)
    record_name = request.server.state.sharded.record_name(name)
    config = {**named_record(request, record_name)["ConflictSolverConfig"], **checked}
    index = await request.server.state.records.update(
        record_name, lambda record: record.update(ConflictSolverConfig=config)
    )
    return json_response({"RaftCommandIndex": index, "Key": name, "ConflictSolverConfig": config})


class _ScriptTest(msgspec.Struct, rename="pascal"):
    script: str
    documents: list[dict[str, msgspec.Raw]]
    has_tombstone: bool | None = False


async def try_solver(request: Request) -> Response:
    """Run a merge script on the given versions of a document, and return its result. Nothing is stored."""
    try:
        trial = msgspec.json.decode(request.body, type=_ScriptTest)
    except msgspec.DecodeError as error:
        raise InvalidArgument(f"the body must have 'Script' and 'Documents', a list of objects: {error}") from None
    if not trial.script.strip() or not trial.documents:
        raise InvalidArgument("'Script' and 'Documents' must not be empty")
    documents = [
        msgspec.json.encode({**version, "@metadata": version.get("@metadata", {})}) for version in trial.documents
    ]
    resolver = request.open_database().replication.resolver
    outcome = await resolver.run_script(trial.script, documents, bool(trial.has_tombstone))
    merged = merged_by(outcome)
    metadata = msgspec.json.decode(trial.documents[0].get("@metadata", b"{}"))
    collection = metadata.get("@collection") if isinstance(metadata, dict) else None
    if merged is not None and merged.body is not None and isinstance(collection, str):
        merged = Merged(with_default_collection(merged.body, collection))
    return json_response(
        {
            "Result": None if merged is None or merged.body is None else msgspec.Raw(merged.body),
            "IsTombstone": merged is not None and merged.body is None,
            "IsResolved": merged is not None,
            "Output": outcome.output,
        }
    )


def connections(request: Request) -> Response:
    """Return the replication links of this node's instance, in both directions."""
    replication = request.open_database().replication
    return json_response(
        {
            "IncomingConnections": [incoming_shape(link) for link in replication.incoming],
            "OutgoingConnections": shown_to(request, [outgoing_shape(link) for link in replication.outgoing]),
        }
    )


def incoming_shape(link: IncomingLink) -> dict[str, Any]:
    return {
        "SourceDatabaseId": link.source,
        "SourceDatabaseName": link.source_database,
        "SourceUrl": link.source_url,
        "SourceTag": link.source_node,
        "ConnectedAt": wire_time(link.opened_at),
        "LastAcceptedEtag": link.position,
        "Batches": link.batches,
        "ItemsStored": link.stored,
        "ItemsIgnored": link.ignored,
        "Conflicts": link.conflicts,
    }


def outgoing_shape(link: OutgoingLink) -> dict[str, Any]:
    return {
        "Destination": link.destination.name,
        "Type": INTERNAL if link.destination.is_internal else EXTERNAL,
        "Database": link.destination.database,
        "Urls": list(link.destination.urls),
        "TaskId": link.destination.task_id,
        "State": "Paused" if link.is_paused else "Connected" if link.is_connected else "Disconnected",
        "ConnectedAt": None if link.connected_at is None else wire_time(link.connected_at),
        "LastAcceptedEtag": link.accepted,
        "LastSentEtag": link.sent,
        "Batches": link.sent_batches,
        "Items": link.sent_items,
        "SizeInBytes": link.sent_bytes,
        "Error": link.failure or None,
    }


async def verify(request: Request) -> Response:
    """Compare the members of database `name`. `repair=true` repairs; `missing` is `keep` or `delete`."""
    server, name, missing = request.server, request.named_database(), request.text("missing") or None
    if missing not in (None, KEEP, DELETE):
        raise InvalidArgument(f"missing must be '{KEEP}' or '{DELETE}', got '{request.text('missing')[:40]}'")
    refuse_sharded(request, name)
    await server.databases.loading.load(name)
    report, unreached = await verify_members(
        server.state, name, lambda: server.databases.find(name).replication.side(), request.flag("repair"), missing
    )
    return json_response(
        {
            "Items": report.items,
            "NotCompared": unreached,
            "Behind": report.behind,
            "IsPartial": report.is_partial,
            "IsStrong": is_strong(server.state.records.shared(name)),
            "Differences": [difference_shape(difference) for difference in report.differences],
            "Repaired": [difference_shape(difference) for difference in report.repaired],
        }
    )


def difference_shape(difference: Difference) -> dict[str, Any]:
    key = difference.key
    # The name of a revision is not a string, and that of a time series' row goes on behind a zero.
    name = "" if key.kind == Kind.REVISION else key.name.partition(b"\0")[0].decode("utf-8", "replace")
    return {
        "Id": key.id,
        "Type": ITEM_TYPES.get(key.kind, "Document"),
        "Name": name or None,
        "Versions": {
            tag: [{"ChangeVector": row.vector, "Deleted": row.is_deletion} for row in rows]
            for tag, rows in difference.rows.items()
        },
        "MayBeDeleted": difference.may_be_deleted,
    }
