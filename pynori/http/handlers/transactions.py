"""Serializable transactions on a server: their commit, and the routes of precedence (`queries/serializable.py`)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar

import msgspec
from pynori_core.documents import Batch

from pynori.documents.guards import PrecedenceRequest
from pynori.documents.precedence import Entry
from pynori.documents.view import can_be_stored
from pynori.documents.wire import PATIENCE_KEY
from pynori.errors import InvalidArgument, with_our_errors
from pynori.http.batch.commands import AnyCommand, Put
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.queries import plan_request
from pynori.limits import KIB
from pynori.queries.serializable import Committer, read_response, request_in
from pynori.runtime.scheduling import gil

T = TypeVar("T")
_LOOP_SIZE_BYTES_MAX = 16 * KIB  # Queries or responses of this size are parsed in a few milliseconds at most.


class ServerCommitter(Committer):
    """Works for one request, on the event loop."""

    def __init__(self, request: Request) -> None:
        super().__init__(request.open_database().database)
        self._request = request

    async def _wait(self, entry: Entry, wait_ms: int | None = None) -> None:
        await self._queue.wait(entry, patience_of(self._request) if wait_ms is None else wait_ms)

    async def _run_query(self, body: bytes) -> tuple[bytes, int]:
        planned = await plan_request(self._request, await self._compute(len(body), partial(request_in, body)))
        return await self._request.server.query_threads.answer(planned, partial(read_response, planned))

    async def _compute(self, size_bytes: int, call: Callable[[], T]) -> T:
        return await compute(size_bytes, call)

    async def _finish_writes(self) -> None:
        await self._database.finish_writes()


async def compute[T](size_bytes: int, call: Callable[[], T]) -> T:
    """Make a call whose time grows with `size_bytes`."""
    return await gil.run(size_bytes > _LOOP_SIZE_BYTES_MAX, call)


def patience_of(request: Request) -> int | None:
    """Return for how many milliseconds a batch may wait for transactions, or None for the database's usual limit."""
    if PATIENCE_KEY not in request.query or not request.open_database().database.precedence.is_replicated:
        return None
    return request.number(PATIENCE_KEY, 0)


@with_our_errors
def outline_of(commands: Sequence[AnyCommand]) -> Batch:
    """Return a batch that changes the documents which some commands name. It is not to be written."""
    batch = Batch()
    for command in commands:
        if isinstance(command, Put) and not command.needs_identity:
            command.add(batch)
        elif command.id and can_be_stored(command.id):
            batch.delete(command.id)  # This stands for any change of the document.
    return batch


async def give_precedence(request: Request) -> Response:
    """Make the writes wait that would outdate the next attempt of a transaction, and return an `Id` for its commit."""
    return json_response({"Id": await ServerCommitter(request).give_precedence(precedence_in(request))})


def precedence_in(request: Request) -> PrecedenceRequest:
    try:
        return msgspec.convert(request.json_object(), PrecedenceRequest)
    except msgspec.ValidationError as error:
        raise InvalidArgument(f"the body must describe the reads and writes of a transaction: {error}") from None


def end_precedence(request: Request) -> Response:
    """End the precedence `id` without a commit."""
    request.open_database().database.precedence.end(request.required("id"))
    return Response(204)
