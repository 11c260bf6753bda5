"""Gives up the calls to a frozen member of a strong group, long before its channel ends. This affects only progress."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from pynori import limits
from pynori.errors import PynoriError
from pynori.runtime.net.calls import NoResponse
from pynori.server.parts.strong.instance import StrongInstance

_LOOK_S: Final = 0.25  # between two looks at a node whose response is late
_SILENCE_S: Final = 1.5  # after which a node that does not lead is taken to be frozen
_DEPOSED_S: Final = 2.0  # for which a former leader may finish the writes that it has got
_STRANGER_SILENCE_S: Final = 4.0  # the same for a caller that is no member, and so does not know who leads


class Silences:
    """Belongs to one event loop."""

    def __init__(self, ping: Callable[[str], Awaitable[object]]) -> None:
        self.nodes: set[str] = set()  # whose calls were given up, and that have not responded since
        self._send_ping = ping
        self._pings: dict[str, asyncio.Task[None]] = {}

    async def watch(self, sent: Awaitable[Any], node: str, own: StrongInstance | None) -> Any:
        """Return the result of a call, or raise NoResponse. `own` is this node's member of the called group."""
        call = asyncio.ensure_future(sent)
        try:
            await asyncio.wait([call], timeout=_LOOK_S)
            while not call.done():
                await self._wait_while_alive(call, node, own)
            return call.result()
        finally:
            _abandon(call)

    async def watch_leader(self, sent: Awaitable[Any], node: str, own: StrongInstance) -> Any:
        """As `watch`, for a short write. It also ends soon after the node has stopped leading."""
        call = asyncio.ensure_future(sent)
        deposed_s = 0.0
        watching = None
        try:
            await asyncio.wait([call], timeout=_LOOK_S)
            if call.done():
                return call.result()
            watching = asyncio.ensure_future(self.watch(call, node, own))
            while not watching.done():
                if deposed_s >= _DEPOSED_S:
                    raise NoResponse("it has stopped leading")
                await asyncio.wait([watching], timeout=_LOOK_S)
                deposed_s = 0.0 if own.leader_tag in (node, "") else deposed_s + _LOOK_S
            return watching.result()
        finally:
            _abandon(call)
            if watching is not None:
                _abandon(watching)

    async def _wait_while_alive(self, call: asyncio.Future[Any], node: str, own: StrongInstance | None) -> None:
        """Wait until a call ends, or its node shows that it runs. Raises NoResponse if the node stays silent."""
        if own is not None:
            own.member.follower.catch_up_soon()  # An idle group notices a silent leader only when it is used.
        if node not in self._pings:
            self._pings[node] = asyncio.create_task(self._ping(node))
        ping = self._pings[node]
        silent_s = 0.0
        while not (call.done() or ping.done()):
            if silent_s >= _patience_s(node, own):
                self.nodes.add(node)
                raise NoResponse(f"it is silent for {silent_s:g} s")
            await asyncio.wait([call], timeout=_LOOK_S)
            silent_s += _LOOK_S

    async def _ping(self, node: str) -> None:
        try:
            with suppress(PynoriError):  # The calls themselves end if their connection does.
                await self._send_ping(node)
        finally:
            del self._pings[node]
            self.nodes.discard(node)

    def close(self) -> None:
        for ping in self._pings.values():
            ping.cancel()


def _abandon(call: asyncio.Future[Any]) -> None:
    if not call.cancel() and not call.cancelled():
        call.exception()  # Otherwise asyncio would log it.


def _patience_s(node: str, own: StrongInstance | None) -> float:
    if own is None:
        return _STRANGER_SILENCE_S
    return limits.STRONG_TIMEOUT_MS / 1_000 if own.leader_tag == node else _SILENCE_S
