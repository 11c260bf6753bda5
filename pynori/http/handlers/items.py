"""Routes that only Pynori's own client uses, to read and write a database's stream of items.

They serve three purposes: pages of changes for a watch, the versions of documents for a client that has lost the
response to a write, and *parcels* for `pynori copy`. A parcel is a run of items with their versions, encoded in
MessagePack.
"""

from __future__ import annotations

import asyncio
import contextlib

import msgspec

from pynori import limits
from pynori.documents.contents import HASH_SIZE_BYTES
from pynori.documents.database import Database
from pynori.documents.transfer import Parcel, batch_of, contents_of, parcel_after, parcel_of_chunks, read_parcel
from pynori.documents.watching import changes_after
from pynori.documents.wire import ChangePage
from pynori.errors import Conflict, InvalidArgument, LimitExceeded
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response

MESSAGE_PACK = b"application/msgpack"


def position_of(request: Request) -> str | None:
    """Return the position after which changes are wanted. None is now. Raises InvalidArgument."""
    if request.flag("now"):
        return None
    if request.method != "POST":
        return request.text("position")
    position = request.json_object().get("Position")
    if not isinstance(position, str):
        raise InvalidArgument("the body must contain 'Position', a string")
    return position


async def changes_after_long_position(request: Request) -> Response:
    """Return the changes after the `Position` in the body, which may be too long for a URL."""
    return await changes(request)


async def changes(request: Request) -> Response:
    """Return the changes after a position, or wait briefly for one (change feed)."""
    database = request.open_database().database
    position = position_of(request)
    collection = request.text("collection") or None
    wait_ms = request.number("waitms", 0, 0, limits.WATCH_WAIT_MS)
    etag = database.last_etag
    committed = asyncio.Event()

    async def read(after: str | None) -> ChangePage:
        page = await asyncio.to_thread(changes_after, database, after, collection)
        database.tombstones.hold_a_while(page.first_etag)
        return page

    page = await read(position)
    if wait_ms and not page.changes and not page.has_more:
        database.listen(committed.set)
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_ms / 1_000):
                    while database.last_etag == etag:  # commits of other databases wake it too
                        committed.clear()
                        await committed.wait()
        finally:
            database.unlisten(committed.set)
        if database.last_etag != etag:
            page = await read(page.position)
    return json_response(page)


async def versions(request: Request) -> Response:
    """Return the kind and change vector of the newest version of each id, also of a deleted document."""
    database = request.open_database().database

    def read() -> Response:
        ids = ids_of(request)
        with contextlib.closing(database.snapshot()) as snapshot:
            try:
                return json_response([head and (head.kind, head.change_vector) for head in map(snapshot.newest, ids)])
            except ValueError as error:
                raise InvalidArgument(str(error)) from None

    return await asyncio.to_thread(read)


def ids_of(request: Request) -> list[str]:
    """Return the ids in the body of a request for versions."""
    ids = request.decoded(list[str])
    if len(ids) > limits.BATCH_COMMANDS_MAX:
        raise LimitExceeded(f"the body has more ids than BATCH_COMMANDS_MAX ({limits.BATCH_COMMANDS_MAX})")
    return ids


async def get_parcel(request: Request) -> Response:
    """Return the items after an etag, for a copy of the database."""
    database, etag = request.open_database().database, request.number("after", 0)
    database.tombstones.hold_a_while(etag)
    return Response(200, await asyncio.to_thread(parcel_after, database.store, etag), b"", MESSAGE_PACK)


async def get_chunks(request: Request) -> Response:
    """Return the chunks of attachments that the body names, for a copy of the database."""
    store = request.open_database().database.store
    return Response(200, await asyncio.to_thread(parcel_of_chunks, store, request.body), b"", MESSAGE_PACK)


async def post_parcel(request: Request) -> Response:
    """Store items of another database with their versions."""
    database = request.open_database().database
    if database.neighbours is not None and (parcel := read_parcel(request.body)).instances:
        await _store_in_shard(database, parcel)
    else:
        await database.apply_batch(await asyncio.to_thread(batch_of, database.store, request.body))
    return Response(204)


async def _store_in_shard(database: Database, parcel: Parcel) -> None:
    """Store a shard's part of a parcel. Raises Conflict if this instance may lack something that came before it."""
    if database.id not in parcel.instances:
        raise Conflict("another instance has received the earlier items of this copy")
    contents = contents_of(parcel)
    if parcel.is_announcement:
        database.contents.expect(contents)
        return
    expected = database.contents.held_digests()  # All shards are offered each chunk.
    parcel.chunks = [chunk for chunk in parcel.chunks if chunk[:HASH_SIZE_BYTES] in expected]
    with database.contents.held(contents):
        if await database.contents.missing(contents):
            raise Conflict("this instance lacks the contents of some attachments of this copy")
        await database.apply_batch(await asyncio.to_thread(batch_of, database.store, msgspec.msgpack.encode(parcel)))
    if parcel.frame:
        database.contents.expect(())
