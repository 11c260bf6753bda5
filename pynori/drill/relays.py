"""TCP relays through which the nodes of a drill reach each other, so links can be cut or slowed without privileges.

A *cut* holds back the bytes of one direction, like a network that drops packets. Node n is at 127.0.0.n. A relay learns
which node is calling from the URL in the Pynori-Hello header. A caller without that header is a client, and is never
cut off.
"""

from __future__ import annotations

import asyncio
import contextlib
import re

from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import Listening, dial, listen

_CALLER = re.compile(rb'Pynori-Hello: .*"url": ?"\w+:/+127\.0\.0\.(\d+):')
_CHANNEL = b"GET /cluster/channel"
_PIECE_SIZE_BYTES = 2**18
_DIAL_MS = 5_000


class Relays:
    """Belongs to one event loop, but any thread may change `cuts` and `delays`."""

    def __init__(self) -> None:
        self.cuts: set[tuple[int, int]] = set()  # The (source, target) pairs that are cut.
        self.delays: dict[int, float] = {}  # by node, the seconds that each piece to or from it takes
        self._servers: dict[int, Listening] = {}

    async def open(self, node: int, public: Address, target: Address) -> None:
        """Relay connections at `public` to a node, unless that is done already."""

        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError, EOFError, asyncio.CancelledError), contextlib.closing(writer):
                await self._relay(reader, writer, node, target)

        if node not in self._servers:
            _, self._servers[node] = await listen(
                public, lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(), relay)
            )

    def close(self) -> None:
        for server in self._servers.values():
            server.close()

    async def _relay(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, node: int, target: Address
    ) -> None:
        """Find out from its first bytes who is calling, connect to the node, and copy both directions."""
        head = await reader.read(_PIECE_SIZE_BYTES)
        while head.startswith(_CHANNEL) and b"\r\n\r\n" not in head and (more := await reader.read(_PIECE_SIZE_BYTES)):
            head += more
        caller = int(match[1]) if (match := _CALLER.search(head)) else 0
        await self._wait_until_passable(caller, node)
        far_reader, connected = asyncio.StreamReader(), asyncio.Queue[asyncio.StreamWriter]()
        await dial(
            target,
            lambda: asyncio.StreamReaderProtocol(far_reader, lambda _, made: connected.put_nowait(made)),
            _DIAL_MS,
        )
        far_writer = await connected.get()
        far_writer.write(head)
        await asyncio.gather(self._pump(reader, far_writer, caller, node), self._pump(far_reader, writer, node, caller))

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, source: int, target: int) -> None:
        with contextlib.closing(writer):
            with contextlib.suppress(OSError):
                while data := await reader.read(_PIECE_SIZE_BYTES):
                    await self._wait_until_passable(source, target)
                    writer.write(data)
                    await writer.drain()
            await self._wait_until_passable(source, target)

    async def _wait_until_passable(self, source: int, target: int) -> None:
        """Wait until data may pass from one node to another: for the link's delay, and for as long as it is cut."""
        if source and target and (delay_s := self.delays.get(source) or self.delays.get(target)):
            await asyncio.sleep(delay_s)
        while (source, target) in self.cuts:
            await asyncio.sleep(0.05)
