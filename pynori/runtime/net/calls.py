"""Calls between two nodes over one channel: many at a time, with cancellation, and with streams in both directions.

A call has a name and arguments, and ends with a result or an error. Values travel as MessagePack, so tuples arrive as
lists. A stream is pulled by its reader one item at a time, which gives it backpressure without stopping other calls.
`pynori/sharding/PROTOCOL.md` has the frames.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec

from pynori import errors
from pynori.errors import InternalError, LimitExceeded, PynoriError, engine_errors, error_of_code, from_engine
from pynori.limits import CHANNEL_FRAME_SIZE_BYTES_MAX
from pynori.runtime.net.channel import Channel
from pynori.runtime.scheduling.tasks import Tasks

CALL, RESULT, STREAM, ERROR, CANCEL, CLOSE = range(1, 7)  # kinds of frames
NEXT_RESULT: Final = "next result"  # the calls that pull an item of another call's stream
NEXT_INPUT: Final = "next input"

encode: Callable[[Any], bytes] = msgspec.msgpack.Encoder().encode
decode: Callable[[bytes], Any] = msgspec.msgpack.Decoder().decode
log = logging.getLogger("pynori.calls")

Items = AsyncIterator[Any]
# Runs a call from its name, its arguments and its input stream. Returns the result, or an awaitable for it.
Serve = Callable[[str, list[Any], Items | None], Any]


class Streamed(NamedTuple):
    """A result that is followed by a stream of items. The receiver must close the items with `close_items`."""

    value: Any
    items: Items


class NoResponse(errors.Unavailable):
    """The connection ended after a call was sent, so the call may have been carried out."""

    code = "no_response"


class Peer:
    """One end of a connection. Both ends can make calls and serve them. It belongs to one event loop.

    `serve` runs the calls of the other end. `on_lost` is called when the connection has ended or the other end is
    stopping, so that no new calls are sent to it.
    """

    channel: Channel  # whoever opens or accepts the connection sets it, with `receive` and `lose` as its callbacks

    def __init__(self, serve: Serve, on_lost: Callable[[Peer], None]) -> None:
        self.loop = asyncio.get_running_loop()
        self._serve = serve
        self._on_lost = on_lost
        self._last_id = 0
        self._last_begun_id = 0  # the id of the last call of the other end that has begun here
        self._is_dismissed = False  # set by `dismiss`: new calls of the other end are ignored
        self._lost = ""  # why the connection has ended
        self._calls: dict[int, _Call] = {}  # of this end, while they wait for their results
        self._inputs: dict[int, Items] = {}  # the input streams of those calls
        self._running: dict[int, asyncio.Future[Any]] = {}  # calls of the other end
        self._streams: dict[int, _Source] = {}  # the streams that those calls have returned
        self._tasks = Tasks()

    def call(self, name: str, arguments: Sequence[Any], input: Items | None = None) -> asyncio.Future[Any]:
        """Send a call. Its future raises the other end's error, or NoResponse. Cancelling it cancels the call."""
        if self._lost:
            raise NoResponse(self._lost)
        self._last_id = id = self._last_id + 1
        self._send(CALL, (id, name, arguments, input is not None))
        self._calls[id] = call = _Call(loop=self.loop)
        call.peer = self
        call.id = id
        if input is not None:
            self._inputs[id] = input
        return call

    def abandon(self, id: int) -> None:
        """Tell the other end that nobody waits for the result of a call, or for the rest of its stream."""
        self._calls.pop(id, None)
        self._inputs.pop(id, None)
        self._send(CANCEL, (id,))

    def dismiss(self) -> None:
        """Serve no new calls, and ask the other end to close the connection.

        Closing it from this side might reset it, and lose results that the other end has not read yet.
        """
        self._is_dismissed = True
        self._send(CLOSE, (self._last_begun_id,))

    async def close(self) -> None:
        self.channel.close()
        self.lose("the server is stopping")
        await self._tasks.finish()

    # ---- the channel's callbacks

    def receive(self, kind: int, payload: bytes) -> None:
        try:
            id, *content = decode(payload)
            if kind == CALL:
                self._begin(id, *content)
            elif kind == CANCEL:
                self._cancel(id)
            elif kind == CLOSE:
                self._note_close(id)
            else:
                self._end(kind, id, *content)
        except TypeError as error:
            raise ValueError(str(error)) from None

    def lose(self, reason: str) -> None:
        if self._lost:
            return
        self._lost = reason
        self._on_lost(self)
        for call in self._calls.values():
            call.set_exception(NoResponse(reason))
        self._calls.clear()
        self._inputs.clear()
        for id in [*self._running, *self._streams]:
            self._cancel(id)

    # ---- calls of this end

    def _end(self, kind: int, id: int, value: Any) -> None:
        """Complete a call of this end with the result, stream or error that has arrived."""
        call = self._calls.pop(id, None)
        if call is None:
            return
        if kind == STREAM:
            call.set_result(Streamed(value, _Pulled(self, NEXT_RESULT, id)))
            return
        self._inputs.pop(id, None)
        if kind == ERROR:
            call.set_exception(error_of_code(*value))
        else:
            call.set_result(value)

    def _note_close(self, last_begun_id: int) -> None:
        """Handle the other end's `dismiss`. Calls that it has not begun fail, and can safely be sent elsewhere."""
        for id in [id for id in self._calls if id > last_begun_id]:
            self._calls.pop(id).set_exception(errors.NodesNotReachable("it is stopping"))
        self._on_lost(self)
        self._tasks.start("the end of a channel", self._close_after([*self._calls.values()]))

    async def _close_after(self, calls: list[_Call]) -> None:
        if calls:
            await asyncio.wait(calls)
        self.channel.close()

    # ---- calls of the other end

    def _begin(self, id: int, name: str, arguments: list[Any], has_input: bool) -> None:
        """Start a call of the other end. Respond at once if its result is not awaitable."""
        if self._is_dismissed:
            return
        self._last_begun_id = id
        result: Any
        try:
            if name == NEXT_RESULT:
                result = self._streams[arguments[0]].next()
            elif name == NEXT_INPUT and arguments[0] not in self._inputs:
                raise errors.OperationCanceled("the caller has abandoned its call")
            elif name == NEXT_INPUT:
                result = _next_of(self._inputs[arguments[0]])
            else:
                result = self._serve(name, arguments, _Pulled(self, NEXT_INPUT, id) if has_input else None)
            if type(result) is tuple or not inspect.isawaitable(result):
                self._respond(id, result)
                return
        except Exception as error:
            self._send(ERROR, (id, _described(error)))
            return
        self._running[id] = future = asyncio.ensure_future(result)
        future.add_done_callback(partial(self._finish, id))

    def _finish(self, id: int, future: asyncio.Future[Any]) -> None:
        is_wanted = self._running.pop(id, None) is not None
        try:
            if future.cancelled():
                raise errors.UnknownOutcome("the call was cancelled on the other node")
            self._respond(id, future.result())
        except Exception as error:
            if is_wanted:
                self._send(ERROR, (id, _described(error)))
        if not is_wanted:
            self._cancel(id)

    def _respond(self, id: int, result: Any) -> None:
        if type(result) is Streamed:
            self._streams[id] = _Source(result.items)
            self._send(STREAM, (id, result.value))
        else:
            self._send(RESULT, (id, result))

    def _cancel(self, id: int) -> None:
        if (running := self._running.pop(id, None)) is not None:
            running.cancel()
        if (source := self._streams.pop(id, None)) is not None:
            self._tasks.start("the end of a stream", source.close())

    def _send(self, kind: int, content: Sequence[Any]) -> None:
        payload = encode(content)
        if len(payload) > CHANNEL_FRAME_SIZE_BYTES_MAX:
            limit = f"CHANNEL_FRAME_SIZE_BYTES_MAX ({CHANNEL_FRAME_SIZE_BYTES_MAX})"
            raise LimitExceeded(f"a message between two nodes is larger than {limit}")
        self.channel.send_soon(kind, payload)


class _Call(asyncio.Future[Any]):
    """The future of a call of this end. Cancelling it also cancels the call at the other end."""

    __slots__ = ("id", "peer")

    id: int
    peer: Peer

    def cancel(self, msg: Any = None) -> bool:
        if not self.done():
            self.peer.abandon(self.id)
        return super().cancel(msg)


class _Source:
    """A stream that the other end pulls."""

    def __init__(self, items: Items) -> None:
        self._items = items
        self._step: asyncio.Task[list[Any]] | None = None

    def next(self) -> asyncio.Task[list[Any]]:
        self._step = asyncio.create_task(_next_of(self._items))
        return self._step

    async def close(self) -> None:
        if self._step is not None:
            self._step.cancel()
            await asyncio.wait([self._step])
        await close_items(self._items)


class _Pulled(AsyncIterator[Any]):
    """A stream that the other end produces. Each item is fetched with a call whose name is `pull`."""

    def __init__(self, peer: Peer, pull: str, id: int) -> None:
        self._peer = peer
        self._pull = pull
        self._id = id
        self._is_closed = False

    async def __anext__(self) -> Any:
        if not self._is_closed and (items := await self._peer.call(self._pull, (self._id,))):
            return items[0]
        await self.aclose()
        raise StopAsyncIteration

    async def aclose(self) -> None:
        if self._pull == NEXT_RESULT and not self._is_closed:
            self._peer.abandon(self._id)
        self._is_closed = True

    def __del__(self) -> None:
        """Release a stream that the caller never saw, because the caller was cancelled just as the result arrived."""
        if self._pull == NEXT_RESULT and not self._is_closed:
            with suppress(RuntimeError):  # the event loop has ended
                self._peer.loop.call_soon_threadsafe(self._peer.abandon, self._id)


async def _next_of(items: Items) -> list[Any]:
    """Return a list with the next item, or an empty one at the end."""
    async for item in items:
        return [item]
    return []


async def close_items(items: Items) -> None:
    if (close := getattr(items, "aclose", None)) is not None:
        await close()


def _described(error: BaseException) -> tuple[str, str, dict[str, Any]]:
    """Return the arguments of `error_of_code` for an error."""
    if isinstance(error, engine_errors()):
        error = from_engine(error)
    if not isinstance(error, PynoriError):
        log.error("a call from another node failed unexpectedly", exc_info=error)
        error = InternalError(f"the server failed unexpectedly: {type(error).__name__}: {error}")
    kinds = (kind for kind in type(error).__mro__ if issubclass(kind, PynoriError))
    code = next(kind.code for kind in kinds if kind.__module__ == errors.__name__)
    attributes = {name: value for name, value in vars(error).items() if isinstance(value, str | int | float | list)}
    return code, error.message, attributes
