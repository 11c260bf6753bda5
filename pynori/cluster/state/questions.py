"""Asks another node a single question, and serves such questions.

A *question* is the hello with which a channel is opened. The other node sends one frame of JSON, and the channel is
closed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec

from pynori import limits
from pynori.errors import OperationFailed, PynoriError, RequestTimeout
from pynori.runtime.net.channel import Channel, connect
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.scheduling.tasks import Tasks

_ANSWER = 1  # the kind of the response's frame, which is JSON
_TRIES = 3  # of a question to a node that is connected


async def ask_node(url: str, operation: str, hello: dict[str, Any], tls: ClientTls | None) -> dict[str, Any]:
    """Ask a node a question, and return its response. Raises: ChannelClosed, OperationFailed, RequestTimeout."""
    loop = asyncio.get_running_loop()
    answered: asyncio.Future[dict[str, Any]] = loop.create_future()

    def receive(kind: int, payload: bytes) -> None:
        if not answered.done():
            answered.set_result(msgspec.json.decode(payload, type=dict))

    def lost(reason: str) -> None:
        if not answered.done():
            answered.set_exception(OperationFailed(f"the node at {url} did not respond: {reason}"))

    channel = await connect(url, operation, hello, receive, lost, tls)
    try:
        async with asyncio.timeout(limits.PEER_RESPONSE_WAIT_MS / 1_000):
            return await answered
    except TimeoutError:
        raise RequestTimeout(f"the node at {url} did not respond in time") from None
    finally:
        channel.close()


async def ask_while_connected[T](ask: Callable[[], Awaitable[T | None]], is_away: Callable[[], bool]) -> T | None:
    """Return the response, or None if there is none. A node whose channel is open may be slow, and is asked again."""
    for _ in range(_TRIES):
        response = await ask()
        if response is not None or is_away():
            return response
    return None


def serve_question(
    handler: Callable[[], Awaitable[dict[str, Any]]], tasks: Tasks, title: str, *, error_field: str | None = None
) -> Channel:
    """Return the other end of `ask_node`: a channel that, once it is open, sends the handler's result.

    The handler runs in `tasks`, under this title. If it raises a PynoriError, the response has the message in
    `error_field`, whose spelling is a part of the operation's protocol. Without that field the error is only logged.
    """

    async def respond() -> None:
        try:
            response = await handler()
        except PynoriError as error:
            if error_field is None:
                raise
            response = {error_field: error.message}
        channel.send(_ANSWER, msgspec.json.encode(response))

    def opened() -> None:
        tasks.start(title, respond())

    channel = Channel(lambda kind, payload: None, lambda reason: None, opened)
    return channel
