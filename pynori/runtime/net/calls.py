"""Calls between two nodes over one channel: many at a time, with cancellation, and with streams in both directions.

A call has a name and arguments, and ends with a result or an error. Values travel as MessagePack, so tuples arrive as
lists. A stream is pulled by its reader one item at a time, which gives it backpressure without stopping other calls.
`pynori/sharding/PROTOCOL.md` has the frames.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Generator
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, NoReturn

import msgspec
from pynori_core.net import PlainCalls

from pynori import errors
from pynori.errors import InternalError, LimitExceeded, PynoriError, engine_errors, error_of_code, from_engine
from pynori.limits import CHANNEL_FRAME_SIZE_BYTES_MAX
from pynori.runtime.net.channel import Channel
from pynori.runtime.scheduling.tasks import Tasks

CALL, RESULT, STREAM, ERROR, CANCEL, CLOSE = range(1, 7)  # kinds of frames
NEXT_RESULT: Final = "next result"  # the calls that pull an item of another call's stream
NEXT_INPUT: Final = "next input"
PULLS: Final = frozenset((NEXT_RESULT, NEXT_INPUT))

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


class Pending(msgspec.Struct):
    """An awaitable result that needs no task if its future succeeds."""

    future: asyncio.Future[Any]
    finish: Callable[[Any], Any]  # turns the future's result into that of the call, or into an awaitable for it
    wait: Callable[[], Awaitable[Any]]  # awaits the future and does the same, but also handles its failure

    def __await__(self) -> Generator[Any, None, Any]:
        return self.wait().__await__()


class NoResponse(errors.Unavailable):
    """The connection ended after a call was sent, so the call may have been carried out."""

    code = "no_response"


class Peer(PlainCalls):
    """One end of a connection. Both ends can make calls and serve them. It belongs to one event loop.

    `serve` runs the calls of the other end. `on_lost` is called when the connection has ended or the other end is
    stopping, so that no new calls are sent to it.
    """

    channel: Channel  # whoever opens or accepts the connection sets it, with `receive` and `lose` as its callbacks

    def __init__(self, serve: Serve, on_lost: Callable[[Peer], None]) -> None:
        self.loop = asyncio.get_running_loop()
        super().__init__(serve, partial(_Call, loop=self.loop), encode, decode, PULLS, CHANNEL_FRAME_SIZE_BYTES_MAX)
        self._on_lost = on_lost
        self._running: dict[int, asyncio.Future[Any]] = {}  # calls of the other end
        self._streams: dict[int, _Source] = {}  # the streams that those calls have returned
        self._tasks = Tasks()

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

    def _receive_other(self, kind: int, id: int, *content: Any) -> None:
        """Handle a frame that is neither a call nor a plain result."""
        if kind == CANCEL:
            self._cancel(id)
        elif kind == CLOSE:
            self._note_close(id)
        elif kind in (STREAM, ERROR):
            self._end(kind, id, *content)
        else:
            raise ValueError("its kind is unknown")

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
        """Complete a call of this end with the stream or error that has arrived."""
        call = self._calls.pop(id, None)
        if call is None:
            return
        if kind == STREAM:
            call.set_result(Streamed(value, _Pulled(self, NEXT_RESULT, id)))
            return
        self._inputs.pop(id, None)
        call.set_exception(error_of_code(*value))

    def _refuse_lost(self) -> NoReturn:
        raise NoResponse(self._lost)

    def _note_close(self, last_begun_id: int) -> None:
        """Handle the other end's `dismiss`. Calls that it has not begun fail, and can safely be sent elsewhere."""
        for id in [id for id in self._calls if id > last_begun_id]:
            self._calls.pop(id).set_exception(errors.NodesNotReachable("it is stopping"))
        self._on_lost(self)
        self._tasks.start("the end of a channel", self._close_after([*self._calls.values()]))

    async def _close_after(self, calls: list[asyncio.Future[Any]]) -> None:
        if calls:
            await asyncio.wait(calls)
        self.channel.close()

    # ---- calls of the other end

    def _serve_pull(self, name: str, id: int) -> Awaitable[list[Any]]:
        if name == NEXT_RESULT:
            return self._streams[id].next()
        if id not in self._inputs:
            raise errors.OperationCanceled("the caller has abandoned its call")
        return _next_of(self._inputs[id])

    def _input_of(self, id: int) -> Items:
        return _Pulled(self, NEXT_INPUT, id)

    def _follow(self, id: int, result: Any) -> None:
        """Respond with what the handler of a call has returned, after waiting for it if it is awaitable."""
        if type(result) is tuple:
            self._send(RESULT, (id, result))
        elif type(result) is Pending:
            self._running[id] = result.future
            result.future.add_done_callback(partial(self._resume, id, result))
        elif inspect.isawaitable(result):
            self._running[id] = future = asyncio.ensure_future(result)
            future.add_done_callback(partial(self._finish, id))
        else:
            self._respond(id, result)

    def _resume(self, id: int, pending: Pending, future: asyncio.Future[Any]) -> None:
        has_failed = future.cancelled() or future.exception() is not None
        if self._running.pop(id, None) is None:
            return
        try:
            self._follow(id, pending.wait() if has_failed else pending.finish(future.result()))
        except Exception as error:
            self._send_error(id, error)

    def _finish(self, id: int, future: asyncio.Future[Any]) -> None:
        is_wanted = self._running.pop(id, None) is not None
        try:
            if future.cancelled():
                raise errors.UnknownOutcome("the call was cancelled on the other node")
            self._respond(id, future.result())
        except Exception as error:
            if is_wanted:
                self._send_error(id, error)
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
            running.get_loop().call_soon(running.cancel)  # A task that has not begun would drop its coroutines.
        if (source := self._streams.pop(id, None)) is not None:
            self._tasks.start("the end of a stream", source.close())

    def _send_error(self, id: int, error: Exception) -> None:
        self._send(ERROR, (id, _described(error)))

    def _refuse_large(self) -> NoReturn:
        limit = f"CHANNEL_FRAME_SIZE_BYTES_MAX ({CHANNEL_FRAME_SIZE_BYTES_MAX})"
        raise LimitExceeded(f"a message between two nodes is larger than {limit}")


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
