"""Receives a body that its handler needs as a whole, within the server's memory budget for request bodies.

A *claim* is one request's reservation in that budget. A small body needs none. A larger one claims its bytes as they
arrive, and keeps them until the response is sent. It starts to claim only when the earlier requests of its connection
have been responded to, because those may be waiting for the same budget.

Joining, decompressing or parsing a large body would block the event loop. For such a body, `hand_over` replaces the
request's route with a wrapper that does this work in steps or in a thread, and then calls the real route.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from functools import partial
from itertools import chain

from pynori.errors import InvalidArgument, PynoriError
from pynori.http.core.body import BufferedBody
from pynori.http.core.body_values import counted, values_of
from pynori.http.core.request import Body, Request, Route, answering
from pynori.http.core.response import Answer, settle
from pynori.limits import BODY_VALUE_SIZE_BYTES, BUDGET_FREE_SIZE_BYTES, LOOP_BODY_SIZE_BYTES_MAX, MIB
from pynori.runtime.scheduling.memory_budget import Claim

JOINED_SIZE_BYTES_MAX = 2 * MIB  # the largest body that is joined on the event loop


def claim_of(request: Request) -> Claim:
    """The request's part of the budget for bodies. Its connection releases it."""
    if request.claim is None:
        request.claim = Claim(request.listener.bodies, request.database_name)
    return request.claim


def may_read_on(request: Request, buffer: BufferedBody, is_next: bool, wake: Callable[[], None]) -> bool:
    """Claim the bytes that have arrived, and return False if the connection has to pause. Raises: Overloaded.

    `is_next` says that no earlier request of the connection is pending. `wake` is called when the budget has room.
    """
    return buffer.size <= BUDGET_FREE_SIZE_BYTES or (is_next and claim_of(request).ask(buffer.size, wake))


def hand_over(request: Request, buffer: BufferedBody) -> None:
    """Give a request its complete body. A large one is joined or decompressed, and read, when its turn comes."""
    if not buffer.is_compressed:
        if buffer.size > (LOOP_BODY_SIZE_BYTES_MAX if request.route.reads_values else JOINED_SIZE_BYTES_MAX):
            request.route = preparing(request.route, partial(joined, [buffer]))
        else:
            request.body = buffer.take()
        return
    pieces, body = buffer.pieces(), b""
    try:
        for piece in pieces:
            body += piece
            if len(body) > BUDGET_FREE_SIZE_BYTES:
                request.route = preparing(request.route, partial(decompressed, chain([body], pieces), buffer.size))
                return
    except PynoriError as error:
        request.route = answering(error)
    request.body = body


def preparing(route: Route, make_body: Callable[[Request], Awaitable[bytes]]) -> Route:
    """Return a wrapper route that builds the body with `make_body`, and then calls `route`.

    The wrapper is marked `Body.STREAM`, so that `Route.call` never retries it.
    """

    async def handler(request: Request) -> Answer:
        request.route, request.body = route, await make_body(request)
        await read_values(request, claim_of(request))
        return await settle(route.call(request))

    return replace(route, handler=handler, body=Body.STREAM, sharding=None, strong=None)


async def joined(buffers: list[BufferedBody], request: Request) -> bytes:
    """Join the parts of a body in a thread. The buffer is popped from its list, so that the route does not keep it."""
    return await asyncio.to_thread(buffers.pop().take)


async def decompressed(pieces: Iterator[bytes], compressed_bytes: int, request: Request) -> bytes:
    """Collect the pieces of a decompressed body. Between two pieces, extend the claim and let other tasks run."""
    with io.BytesIO() as body:
        for piece in pieces:
            body.write(piece)
            await claim_of(request).hold(compressed_bytes + body.tell())
            await asyncio.sleep(0)
        return body.getvalue()


async def read_values(request: Request, claim: Claim | None = None) -> None:
    """Parse a long body into `request.values` in a thread, if the route reads JSON values.

    If `claim` is given, it first reserves the memory that the values will need.
    """
    body = request.body
    if request.route.reads_values and len(body) > LOOP_BODY_SIZE_BYTES_MAX:
        count = await asyncio.to_thread(counted, body)
        if claim is not None:
            await claim.hold(2 * len(body) + count * BODY_VALUE_SIZE_BYTES, is_held=False)
        try:
            request.values = await asyncio.to_thread(values_of, body)
        except InvalidArgument:
            if not await request.make_strict():
                raise
            await asyncio.to_thread(counted, request.body)  # a " inside single quotes may have hidden values
            request.values = await asyncio.to_thread(values_of, request.body)
