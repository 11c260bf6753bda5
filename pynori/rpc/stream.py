"""Handlers that are coroutines: for streams in either direction, and for calls that are slow or rare.

    async def echo(stream: Stream, request: None) -> None:
        while (message := await stream.receive()) is not None:
            await stream.send(message)

    routes = [streaming(ECHO, echo)]

The coroutine is cancelled when the call is, or at its deadline. What it returns is the last response.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from pynori_core.rpc import Call

from pynori import limits
from pynori.errors import PynoriError
from pynori.rpc.connection import Connection, Route, defect, fail
from pynori.rpc.schema import Message, Method
from pynori.rpc.status import ResetCode, RpcError, Status

OK = ((b"grpc-status", b"0"),)
Handler = Callable[["Stream", Any], Coroutine[Any, Any, Message | None]]


def streaming(method: Method[Any, Any], handler: Handler, permission: int = 0) -> Route:
    """Return a route whose handler is a coroutine."""
    return Route(method, lambda call, request: Stream(call, method, handler, request), permission)


class Stream:
    """One call, as its coroutine sees it."""

    def __init__(self, call: Call, method: Method[Any, Any], handler: Handler, request: Message | None) -> None:
        self.call = call
        self.method = method
        self.changed = asyncio.Event()  # set by each event of the call; a handler may set it for its own
        self.before_end: Callable[[], object] = lambda: None  # may send a last message when `end` is called
        call.state = self
        call.is_followed = True
        loop = asyncio.get_running_loop()
        self._task = loop.create_task(handler(self, request))
        self._task.add_done_callback(self._ended)
        self._timer = None
        if call.timeout >= 0:
            self._timer = loop.call_later(call.timeout - call.elapsed_ms() / 1_000, self._expire)

    async def receive(self) -> Any:
        """The next request; None after the last one. Raises: RpcError, Overloaded."""
        call = self.call
        connection: Connection = call.session
        while call.messages or not call.has_ended or call.expected >= 0:
            if not call.messages:
                connection.await_request(call)
            elif (request := connection.next_request(call, self.method)) is not None:
                connection.keep(call, 0)
                await asyncio.sleep(0)  # yield to other connections, since one read can bring thousands of messages
                return request
            await self.next_event()
        return None

    async def send(self, response: Message) -> None:
        await self.send_frame(self.method.frame_response(response))

    async def send_frame(self, frame: bytes) -> None:
        """Send an encoded response, and wait while the client is behind. Raises: Overloaded."""
        if len(frame) > limits.RPC_SMALL_SIZE_BYTES:
            self.call.session.shared.require_memory()
        self.call.send(frame)
        while self.call.unsent > limits.RPC_SMALL_SIZE_BYTES:
            await self.next_event()

    async def next_event(self) -> None:
        self.changed.clear()
        await self.changed.wait()

    def end(self, error: PynoriError | RpcError) -> None:
        """End the call from outside its coroutine."""
        self.before_end()
        fail(self.call, error)
        self._task.cancel()

    def advance(self) -> None:
        if self.call.is_closed:
            self._task.cancel()
        self.changed.set()

    def _expire(self) -> None:
        """End the call at its deadline. A status cannot overtake unread responses, so such a call is reset."""
        if self.call.unsent:
            self.call.reset(ResetCode.CANCEL)
        self.end(RpcError(Status.DEADLINE_EXCEEDED, "the deadline of the call has passed"))

    def _ended(self, task: asyncio.Task[Message | None]) -> None:
        """End the call with the result or the error of its coroutine."""
        if self._timer is not None:
            self._timer.cancel()
        error = RpcError(Status.CANCELLED, "the call was cancelled") if task.cancelled() else task.exception()
        if isinstance(error, PynoriError | RpcError):
            fail(self.call, error)
        elif isinstance(error, Exception):
            defect(self.call, error)
        elif (response := task.result()) is None:
            self.call.finish(OK)
        else:
            self.call.reply(self.method.frame_response(response))
