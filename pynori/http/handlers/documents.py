"""The routes that read documents by id, list them by prefix or by recency, and write or delete a single one.

A *load* reads documents by id, together with what they include. A small load is served on the event loop. `load_large`
streams any other from a snapshot. When `cold_reads` expects the pages not to be in memory, a thread fetches them first.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import aclosing, closing, nullcontext
from functools import partial
from typing import Any

import msgspec
from pynori_core.base import EngineError, TooLarge, xxh3_64_of
from pynori_core.documents import DocumentSnapshot, LoadedDocuments
from pynori_core.encoding import Document, Items, parse_json

from pynori.cluster.model import strong
from pynori.documents.database import CommandResult, Database
from pynori.documents.requests import check_deletion
from pynori.documents.view import is_large_document
from pynori.errors import (
    ConcurrencyError,
    InvalidArgument,
    LimitExceeded,
    PreconditionFailed,
    from_engine,
    with_our_errors,
)
from pynori.http.batch.batch_command import IDENTITY_SUFFIX
from pynori.http.core.conditions import IF_NONE_MATCH, expected_version, needs_version, with_version
from pynori.http.core.request import ANY_ETAG, Request
from pynori.http.core.response import (
    Answer,
    Deferred,
    Reply,
    Response,
    StreamResponse,
    encode_json,
    etag_field,
    json_response,
    tagged_response,
)
from pynori.http.core.shapes import humane_size
from pynori.http.core.stream import PAGE_SIZE_MAX, read_ahead
from pynori.http.handlers import compare_exchange, counters, revisions
from pynori.http.handlers.identities import write_identified
from pynori.http.handlers.large_responses import document_pieces, listing, with_commas
from pynori.http.handlers.series_ranges import series_includes
from pynori.limits import (
    DOCUMENTS_PER_REQUEST_MAX,
    INCLUDES_MAX,
    LOOP_BODY_SIZE_BYTES_MAX,
    LOOP_ITEMS_MAX,
    STREAM_CHUNK_SIZE_BYTES,
)

NOT_FOUND_ETAG = "404 Response"  # what clients remember as the etag of a document that was not there
FindValue = Callable[[str], dict[str, Any] | None]
# Returns further members of the response, given the ids of the documents that were found. If its last argument is
# True, it is running on the event loop, and raises LimitExceeded rather than take long. LOAD_INCLUDES maps query keys
# to these functions, and adjacent keys with the same function cause only one call.
LoadInclude = Callable[[Request, DocumentSnapshot, Sequence[str], bool], dict[str, Any]]

LOAD_INCLUDES: dict[str, LoadInclude] = {
    "revisions": revisions.load_includes,
    "revisionsbefore": revisions.load_includes,
    "counter": counters.included,
    **dict.fromkeys(("timeseries", "timeseriestime", "timeseriescount"), series_includes),
}
INCLUDE_KEYS = frozenset(LOAD_INCLUDES)
Guards = dict[str, Any]  # atomic guards as a load includes them, by key


def get(request: Request) -> Reply:
    """Return documents by id with their includes, by prefix, or the newest ones."""
    database = request.open_database().database
    query = request.query
    if "id" not in query:
        return list_documents(request, database)
    return load(request, database, query["id"])


def post(request: Request) -> Reply:
    """Return documents by id, for more ids than a URL can hold."""
    return load(request, request.open_database().database, posted_ids(request))


def posted_ids(request: Request) -> list[str]:
    ids = request.json_object().get("Ids")
    if not isinstance(ids, list) or not all(id is None or isinstance(id, str) for id in ids):
        raise InvalidArgument("the body must have 'Ids', a list of strings")
    return [id or "" for id in ids]  # no document has the id ""


def check_load(ids: Sequence[str], includes: Sequence[str]) -> None:
    if len(ids) > DOCUMENTS_PER_REQUEST_MAX:
        raise LimitExceeded(f"the request names more ids than DOCUMENTS_PER_REQUEST_MAX ({DOCUMENTS_PER_REQUEST_MAX})")
    if len(includes) > INCLUDES_MAX:
        raise LimitExceeded(f"the request names more include paths than INCLUDES_MAX ({INCLUDES_MAX})")


def load(request: Request, database: Database, ids: list[str], is_fetched: bool = False) -> Reply:
    """Respond to a load by ids. `is_fetched` says that a thread has already brought the documents into memory."""
    query = request.query
    includes = query.get("include") or []
    check_load(ids, includes)
    metadata_only = request.flag("metadataonly") if "metadataonly" in query else False
    if len(ids) > LOOP_ITEMS_MAX or ("txmode" in query and has_orphaned_guards(request, ids)):
        return load_large(request, database, ids)
    if database.cold_reads.are_likely and not is_fetched and (fetch := database.cold_reads.fetch(ids, includes)):
        return Deferred(fetch, partial(load_fetched, request, database, ids))
    try:
        loaded = database.bounded.load(ids, includes, metadata_only)
    except TooLarge:
        return load_large(request, database, ids)
    except EngineError as error:
        raise from_engine(error) from error
    if not loaded.found and len(ids) == 1:
        return Response(304 if NOT_FOUND_ETAG in request.etags(IF_NONE_MATCH) else 404)
    has_options = len(query) > 1 or "id" not in query
    if has_options and not INCLUDE_KEYS.isdisjoint(query):
        return with_extensions(request, database, ids, loaded) or load_large(request, database, ids)
    if "cmpxchg" in query:
        if len(loaded.body) > LOOP_BODY_SIZE_BYTES_MAX:
            return load_large(request, database, ids)
        # There is no ETag, because the included values can change while the documents do not.
        find = compare_exchange.finder(request.server.state, request.database_name)
        return Response(200, with_values(loaded.body, query["cmpxchg"], find))
    return tagged_response(request, loaded.body, loaded.etag)


def has_orphaned_guards(request: Request, ids: Sequence[str]) -> bool:
    """Return whether a load of a cluster-wide session has to include the atomic guard of a missing document."""
    return includes_guards(request) and bool(request.open_database().transactions.orphaned_guards(ids))


def includes_guards(request: Request) -> bool:
    """Return whether a load gives the guards of missing documents. A document may only seem to be missing otherwise."""
    if request.text("txmode") != "ClusterWide":
        return False
    opened = request.open_database()
    has_guards = strong.checks_only_guards(request.server.state.records.shared(opened.name))
    return has_guards and opened.holds.has_all_documents


def load_fetched(request: Request, database: Database, ids: list[str], _: None) -> Reply:
    return load(request, database, ids, is_fetched=True)


def with_extensions(request: Request, database: Database, ids: list[str], loaded: LoadedDocuments) -> Response | None:
    """The response to a small load with the extensions that it includes. None: a thread has to make it."""
    if len(loaded.body) > STREAM_CHUNK_SIZE_BYTES or "cmpxchg" in request.query or database.cold_reads.are_likely:
        return None
    snapshot = DocumentSnapshot(database.store)
    try:
        if snapshot.outline(ids, request.texts("include"))[0] != loaded.etag:
            return None  # documents and their extensions come from one snapshot
        members = extension_members(request, snapshot, ids, True)
    except LimitExceeded, EngineError:
        return None
    finally:
        snapshot.close()
    return tagged_response(request, b"%b%b}" % (loaded.body[:-1], members), f"{loaded.etag}-{xxh3_64_of(members):x}")


async def load_large(request: Request, database: Database, ids: list[str]) -> Answer:
    """Stream the response to a load that is too large for the event loop."""
    guards: Guards = {}
    if includes_guards(request):
        guards = await asyncio.to_thread(request.open_database().transactions.orphaned_guards, ids)
    snapshot = database.snapshot()
    try:
        etag, included, members = await asyncio.to_thread(outline, request, snapshot, ids)
    except BaseException:
        snapshot.close()
        raise
    fields = b"" if guards or "cmpxchg" in request.query else etag_field(etag)
    if fields and request.has_cached(etag):
        snapshot.close()
        return Response(304, fields=fields)
    pieces = load_pieces(request, snapshot, ids, included, members, guards)
    return await read_ahead(StreamResponse(pieces, fields=fields), STREAM_CHUNK_SIZE_BYTES)


@with_our_errors
def outline(request: Request, snapshot: DocumentSnapshot, ids: list[str]) -> tuple[str, list[str], bytes]:
    """Return the etag of a load, the ids of its included documents, and the JSON members of its included extensions."""
    etag, included = snapshot.outline(ids, request.texts("include"))
    if INCLUDE_KEYS.isdisjoint(request.query):
        return etag, included, b""
    members = extension_members(request, snapshot, ids)
    return f"{etag}-{xxh3_64_of(members):x}", included, members


def extension_members(request: Request, snapshot: DocumentSnapshot, ids: Sequence[str], on_loop: bool = False) -> bytes:
    """Return the JSON members for the included revisions, counters and time series, each preceded by a comma."""
    existing_ids = list({head.id: None for head in map(snapshot.head, ids) if head is not None})
    members: dict[str, Any] = {}
    query = request.query
    last_called = None
    for key, include in LOAD_INCLUDES.items():
        if key in query and include is not last_called:
            members |= include(request, snapshot, existing_ids, on_loop)
            last_called = include
    return b"," + encode_json(members)[1:-1] if members else b""


async def load_pieces(
    request: Request, snapshot: DocumentSnapshot, ids: list[str], included: list[str], ending: bytes, guards: Guards
) -> AsyncIterator[bytes]:
    """Yield the body of a load, and close the snapshot. `ending` has further JSON members for the end of it."""
    paths = request.texts("cmpxchg")
    keys: dict[str, None] = {}

    def note_keys(document: bytes) -> None:
        keys.update(keys_at([parse_json(document)], paths))

    with closing(snapshot):
        on_document = note_keys if paths else None
        results = document_pieces(request, snapshot, with_commas(ids), request.flag("metadataonly"), on_document)
        members = ((comma + encode_json(id) + b":", id) for comma, id in with_commas(included))
        includes = document_pieces(request, snapshot, members)
        for start, documents in ((b'{"Results":[', results), (b'],"Includes":{', includes)):
            yield start
            async with aclosing(documents):
                async for piece in documents:
                    yield piece
    find = compare_exchange.finder(request.server.state, request.database_name)
    yield b"}%b%b}" % (ending, values_member(keys, find, guards) if paths or guards else b"")


def with_values(body: bytes, paths: Sequence[str], find: FindValue) -> bytes:
    """The body of a load with the compare-exchange values whose keys stand in the documents at `paths`."""
    return body[:-1] + values_member(keys_at(msgspec.json.decode(body)["Results"], paths), find, {}) + b"}"


def keys_at(documents: Sequence[Any], paths: Sequence[str]) -> dict[str, None]:
    """Return the distinct compare-exchange keys that the documents have at `paths`, in order."""
    if len(paths) > INCLUDES_MAX:
        raise LimitExceeded(f"the request names more compare-exchange paths than INCLUDES_MAX ({INCLUDES_MAX})")
    return {key: None for document in documents for path in paths for key in texts_of(document, path.split("."))}


def values_member(keys: Iterable[str], find: FindValue, guards: Guards) -> bytes:
    """Return the JSON member, after a comma, with the values of `keys` and the atomic guards."""
    included = {key: find(key) or {"Key": key, "Index": -1, "Value": None} for key in keys if key}
    return b',"CompareExchangeValueIncludes":' + encode_json(included | guards)


def texts_of(value: Any, parts: Sequence[str]) -> Iterator[str]:
    """Every string at a path of names, through the items of arrays."""
    if isinstance(value, list | Items):
        for item in value:
            yield from texts_of(item, parts)
    elif parts and isinstance(value, dict | Document):
        yield from texts_of(value.get(parts[0].removesuffix("[]")), parts[1:])
    elif not parts and isinstance(value, str):
        yield value


def list_documents(request: Request, database: Database) -> Reply:
    """Documents by prefix or the newest ones. A large page is streamed."""
    etag = database.change_vector
    if etag and request.has_cached(etag):
        return Response(304, fields=etag_field(etag))
    start = request.number("start", 0)
    page_size = request.number("pagesize", PAGE_SIZE_MAX)
    metadata_only = request.flag("metadataonly")
    fields = etag_field(etag) if etag else b""
    if "startswith" not in request.query:
        return listing(
            request, database, fields,
            lambda reader: reader.list_recent(start=start, page_size=page_size, metadata_only=metadata_only),
            lambda snapshot: snapshot.recent(start=start, count=page_size), metadata_only, start > LOOP_ITEMS_MAX,
        )  # fmt: skip
    prefix, start_after = request.text("startswith"), request.text("startafter")
    matches, exclude = request.text("matches"), request.text("exclude")
    return listing(
        request, database, fields,
        lambda reader: reader.list_by_prefix(
            prefix, matches=matches, exclude=exclude, start_after=start_after, start=start, page_size=page_size,
            metadata_only=metadata_only,
        ),
        lambda snapshot: snapshot.by_prefix(
            prefix, matches=matches, exclude=exclude, start_after=start_after, start=start, count=page_size
        ),
        metadata_only, start > LOOP_ITEMS_MAX,
    )  # fmt: skip


def head(request: Request, is_fetched: bool = False) -> Reply:
    """Tell whether a document exists, and return its etag."""
    database, id = request.open_database().database, request.required("id")
    if database.cold_reads.are_likely and not is_fetched and (fetch := database.cold_reads.fetch([id], [])):
        return Deferred(fetch, lambda _: head(request, True))
    stored = database.head(id)
    if stored is None:
        return Response(304 if NOT_FOUND_ETAG in request.etags(IF_NONE_MATCH) else 404)
    return tagged_response(request, b"", stored.change_vector)


def put(request: Request) -> Reply:
    """Write a document. The server completes an id that ends with a slash or a vertical bar."""
    database = request.open_database().database
    ids = request.query.get("id")
    if ids is None:
        raise InvalidArgument("Query string value 'id' is mandatory, but wasn't specified.")
    expected = request.etag(b"if-match")
    if ids[0].endswith(IDENTITY_SUFFIX):
        return put_identity(request, database, ids[0], expected)
    if needs_version(request):
        if request.etags(IF_NONE_MATCH) == [ANY_ETAG] and expected is None:
            return put_new(request, database, ids[0])
        return with_version(request, put, partial(stored_version, database, ids[0]))
    if len(request.body) > LOOP_BODY_SIZE_BYTES_MAX:
        return put_large(request, database, ids[0], expected)
    return Deferred(database.put(ids[0], request.body, expected, request.id_separator(database)), put_answer)


def stored_version(database: Database, id: str) -> str:
    """The change vector of a document; "": there is none."""
    stored = database.head(id)
    return "" if stored is None else stored.change_vector


async def put_large(request: Request, database: Database, id: str, expected: str | None) -> Response:
    return put_answer(await store_body(request, database, id, expected))


async def store_body(request: Request, database: Database, id: str, expected: str | None) -> CommandResult:
    """Write the request's document; a large one in a turn of its database."""
    is_large = len(request.body) > LOOP_BODY_SIZE_BYTES_MAX
    async with request.server.turns.turn(database.id) if is_large else nullcontext():
        return await store(database, id, request.body, expected, request.id_separator(database))


async def store(database: Database, id: str, body: bytes, expected: str | None, separator: str) -> CommandResult:
    """Write a document. A thread parses a large one."""
    if len(body) <= LOOP_BODY_SIZE_BYTES_MAX:
        return await database.put(id, body, expected, separator)
    batch = database.client_batch(separator)
    async with database.parsing:
        await asyncio.to_thread(with_our_errors(batch.put), id, body, expected)
    (result,) = await database.submit(batch)
    return result


async def put_new(request: Request, database: Database, id: str) -> Response:
    """Write a document where there is none: `If-None-Match: *`."""
    try:
        return put_answer(await store_body(request, database, id, ""))
    except ConcurrencyError as error:
        raise PreconditionFailed(str(error)) from error


async def put_identity(request: Request, database: Database, name: str, expected: str | None) -> Response:
    async def write(ids: Sequence[str]) -> CommandResult:
        return await store_body(request, database, ids[0], expected or "")

    return put_answer(await write_identified(request, database, [name], write))


def put_answer(result: CommandResult) -> Response:
    return Response(201, encode_json({"Id": result.id, "ChangeVector": result.change_vector}))


def delete(request: Request) -> Reply:
    """Delete a document."""
    database = request.open_database().database
    id, expected = request.required("id"), request.etag(b"if-match")
    if needs_version(request):
        return delete_if(request, database, id)
    check_deletion(id, expected)
    return Deferred(database.delete(id, expected), delete_answer)


async def delete_if(request: Request, database: Database, id: str) -> Answer:
    if not expected_version(request, stored_version(database, id)):
        return Response(204)  # the writer takes no deletion that expects nothing
    return await with_version(request, delete, partial(stored_version, database, id))


def delete_answer(result: CommandResult) -> Response:
    return Response(204)


def size(request: Request) -> Reply:
    """Return the size of a document in bytes."""
    database = request.open_database().database
    id = request.required("id")
    if is_large_document(database, id):
        return asyncio.to_thread(size_answer, database, id)
    return size_answer(database, id)


def size_answer(database: Database, id: str) -> Response:
    document = database.get(id)
    if document is None:
        return Response(404)
    size_bytes = len(document.json)
    return json_response(
        {
            "DocId": document.id,
            "ActualSize": size_bytes,
            "HumaneActualSize": humane_size(size_bytes),
            "AllocatedSize": size_bytes,
            "HumaneAllocatedSize": humane_size(size_bytes),
        }
    )
