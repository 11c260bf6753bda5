"""Manages all connections of one gRPC address: it pings silent ones to find those that are dead, and drains them."""

from __future__ import annotations

import asyncio

from pynori import limits
from pynori.errors import Unavailable
from pynori.rpc.connection import Connection, Route, Shared
from pynori.rpc.status import refusal_frame
from pynori.rpc.stream import Stream


class RpcServer(Shared):
    """The state that the connections share. The listener creates a `Connection` with it for each socket."""

    def __init__(self, routes: list[Route], budget_bytes: int) -> None:
        super().__init__(routes, budget_bytes)
        self.connections: dict[Connection, None] = {}  # in order of arrival
        self.is_stopping = False
        self._empty = asyncio.Event()
        self._ticker: asyncio.TimerHandle | None = None

    def opened(self, connection: Connection) -> None:
        if self.is_stopping:
            connection.transport.write(refusal_frame(b"the server is stopping"))
            connection.transport.close()
            connection.close()
            return
        self.connections[connection] = None
        self._empty.clear()
        self._ticker = self._ticker or self.loop.call_later(limits.RPC_TICK_MS / 1_000, self._tick)

    def lost(self, connection: Connection) -> None:
        self.connections.pop(connection, None)
        if not self.connections:
            self._empty.set()

    async def drain(self, grace_seconds: float) -> None:
        """Take no more calls, end the streams, and let other calls finish within the grace time. Then `close`."""
        self.is_stopping = True
        deadline = self.loop.time() + grace_seconds
        for connection in self.connections:
            connection.announce_end()
        self._end_streams()
        await self._until_empty(min(grace_seconds, limits.RPC_GOAWAY_WAIT_MS / 1_000))
        for connection in self.connections:
            connection.go_away(0, b"the server is stopping")
        self._end_streams()
        await self._until_empty(deadline - self.loop.time())

    def close(self) -> None:
        for connection in list(self.connections):
            connection.failed("the server is stopping")
        if self._ticker is not None:
            self._ticker.cancel()

    def _end_streams(self) -> None:
        for connection in self.connections:
            for call in connection.calls.values():
                if isinstance(call.state, Stream) and call.state.method.streams_responses:
                    call.state.end(Unavailable("the server is stopping"))

    async def _until_empty(self, timeout_s: float) -> None:
        if self.connections:
            waiting = self.loop.create_task(self._empty.wait())
            await asyncio.wait([waiting], timeout=max(timeout_s, 0))
            waiting.cancel()

    def _tick(self) -> None:
        ping_ticks = limits.RPC_PING_AFTER_MS // limits.RPC_TICK_MS
        for connection in list(self.connections):
            connection.silent_ticks = 0 if connection.has_heard else connection.silent_ticks + 1
            connection.has_heard = False
            if connection.silent_ticks == ping_ticks:
                connection.ping()
            elif connection.silent_ticks == 2 * ping_ticks:
                connection.failed("it has not responded to a ping")
            connection.end_slow_calls()
        self._ticker = self.loop.call_later(limits.RPC_TICK_MS / 1_000, self._tick) if self.connections else None
