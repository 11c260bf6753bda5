"""Routes that only Pynori's own client uses, to read a database's stream of items.

They serve two purposes: pages of changes for a watch, and the versions of documents for a client that has lost the
response to a write.
"""

from __future__ import annotations

import asyncio
import contextlib

from pynori import limits
from pynori.documents.shared_entry import shared_id
from pynori.documents.watching import changes_after
from pynori.documents.wire import ChangePage
from pynori.errors import InvalidArgument, LimitExceeded, with_our_errors
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response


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
        page = await asyncio.to_thread(changes_after, database, after, collection, False, shared_id(database))
        database.tombstones.hold_a_while(page.first_etag)
        return page

    page = await read(position)
    expires_in_ms = with_our_errors(database.expiry.ms_until_due)(request.server.clock)
    if wait_ms and not page.changes and not page.has_more:
        database.listen(committed.set)
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_ms / 1_000):
                    while database.last_etag == etag:
                        committed.clear()
                        await committed.wait()
        finally:
            database.unlisten(committed.set)
        if database.last_etag != etag:
            page = await read(page.position)
    page.expires_in_ms = expires_in_ms
    page.time = request.server.clock.now()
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
