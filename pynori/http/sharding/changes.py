"""The WebSocket `/changes` of a sharded database, which joins the notifications of all shards.

A client's command to watch or unwatch something is confirmed when all shards have carried it out. `handlers/changes.py`
has the protocol.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

import msgspec

from pynori.errors import PynoriError
from pynori.http.core.head import WEBSOCKET
from pynori.http.core.response import Upgrade
from pynori.http.handlers.changes import ChangesSocket, Command, accept_handshake, parse_command
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.server.parts.changes.feed import topic_of
from pynori.server.sharding.change_sessions import POSITION, Position
from pynori.server.sharding.change_watchers import JoinedChanges

WAITING_COMMANDS_MAX: Final = 64  # with so many, the socket is not read until they are done


async def connect(orchestrator: Orchestrator) -> Upgrade:
    """Open the WebSocket, if all shards are up."""
    accept = accept_handshake(orchestrator.request)
    positions = await orchestrator.shards.call_each(orchestrator.map.all_shards(), POSITION)
    return Upgrade(WEBSOCKET, _Connection(orchestrator, msgspec.convert(positions, list[Position])), accept)


class _Connection(ChangesSocket):
    _serving: asyncio.Task[None]

    def __init__(self, orchestrator: Orchestrator, positions: Sequence[Position]) -> None:
        request = orchestrator.request
        super().__init__(orchestrator.map.name, request.base_url(), request.caller)
        self._shards = orchestrator.shards
        self._state = request.server.state
        self._positions = positions
        self._texts: asyncio.Queue[bytes] = asyncio.Queue()

    def _joined(self) -> None:
        self._serving = asyncio.create_task(self._serve(), name=f"changes of {self._shards.database}")

    def _left(self) -> None:
        self._serving.cancel()

    def _answer(self, text: bytes) -> None:
        self._texts.put_nowait(text)
        if self._texts.qsize() >= WAITING_COMMANDS_MAX:
            self._transport.pause_reading()

    async def _serve(self) -> None:
        try:
            changes = JoinedChanges(self._shards, self._state, self, self._positions)
        except PynoriError as error:
            self.end(error.message)
            return
        try:
            while True:
                if self._texts.empty():
                    self._transport.resume_reading()
                text = await self._texts.get()
                with self._refusing():
                    command = msgspec.json.decode(text, type=Command)
                    is_watched, subject, name = parse_command(command)
                    await changes.change(topic_of(subject, name), is_watched)
                    self._confirm(command)
        finally:
            await changes.close()
