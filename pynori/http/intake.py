"""Takes in a body that its handler needs as a whole, within the budget for bodies.

A small body claims nothing. A larger one claims its bytes as they arrive, and keeps them until it is answered. It
begins to claim when the earlier requests of its connection are answered, for these may wait for the same budget.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import chain

from pynori.errors import PynoriError
from pynori.http.body import BufferedBody
from pynori.http.budget import Claim
from pynori.http.request import Body, Request, Route, answering
from pynori.http.response import Answer, settle
from pynori.limits import BUDGET_FREE_SIZE_BYTES, MIB

JOINED_SIZE_BYTES_MAX = 2 * MIB  # on the event loop


def claim_of(request: Request) -> Claim:
    """The request's part of the budget for bodies. Its connection releases it."""
    if request.claim is None:
        request.claim = Claim(request.listener.bodies, request.database_name)
    return request.claim


def may_read_on(request: Request, buffer: BufferedBody, is_next: bool, wake: Callable[[], None]) -> bool:
    """Claim what has arrived; False: the connection has to pause. Raises: Overloaded."""
    return buffer.size <= BUDGET_FREE_SIZE_BYTES or (is_next and claim_of(request).ask(buffer.size, wake))


def hand_over(request: Request, buffer: BufferedBody) -> None:
    """Give a request its complete body. A large one is joined, or decompressed in steps, when its turn comes."""
    if not buffer.is_compressed:
        if buffer.size > JOINED_SIZE_BYTES_MAX:
            request.route = joining(request.route, [buffer])
        else:
            request.body = buffer.take()
        return
    pieces, body = buffer.pieces(), b""
    try:
        for piece in pieces:
            body += piece
            if len(body) > BUDGET_FREE_SIZE_BYTES:
                request.route = decompressing(request.route, chain([body], pieces), buffer.size)
                return
    except PynoriError as error:
        request.route = answering(error)
    request.body = body


def joining(route: Route, buffers: list[BufferedBody]) -> Route:
    """The route that has a thread join the one buffer before it calls `route`. It runs once, and keeps nothing."""

    async def handler(request: Request) -> Answer:
        request.route, request.body = route, await asyncio.to_thread(buffers.pop().take)
        return await settle(route.call(request))

    return replace(route, handler=handler, body=Body.STREAM)


def decompressing(route: Route, pieces: Iterator[bytes], compressed_bytes: int) -> Route:
    """The route that makes the body before it calls `route`. Like a stream, it runs once."""

    async def handler(request: Request) -> Answer:
        with io.BytesIO() as body:
            for piece in pieces:
                body.write(piece)
                await claim_of(request).hold(compressed_bytes + body.tell())
                await asyncio.sleep(0)
            request.route, request.body = route, body.getvalue()
        return await settle(route.call(request))

    return replace(route, handler=handler, body=Body.STREAM)
