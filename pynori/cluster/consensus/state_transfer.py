"""Sends a snapshot of the cluster's whole state to another node, in parts and over a separate channel.

A node that was away for long lacks entries that have been compacted, so the leader's Raft core asks for a snapshot to
be sent. The sender opens a channel, reads its state as of one transaction, and sends it in parts of bounded size, a few
ahead of those that are accepted. So neither end holds much in memory, and Raft's other messages are not held up.

The receiver writes each part to a *staging area* next to its own state, which stays valid, and accepts the part when it
is on disk. The core's SNAPSHOT message comes last. The receiver passes it to its own core, and if that wants the
snapshot installed, one small transaction switches to the new state.

When a transfer breaks, the sender tells its core, which begins another. The receiver first empties the staging area.

    Part (1)      items of the state, MessagePack
    End (2)       the core's message; the data of its snapshot counts the parts: [parts, bytes]
    Accepted (3)  parts that are on disk, u32; one more when the message has been passed to the core
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from dataclasses import replace
from typing import Any

import msgspec
from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.consensus.store import Dump, Store
from pynori.cluster.consensus.wire import decode_message, encode_message
from pynori.cluster.raft.types import Message, MessageKind, RaftSnapshot
from pynori.errors import InvalidArgument, PynoriError, Unavailable
from pynori.runtime.net.channel import Channel, ChannelClosed, connect
from pynori.runtime.net.sockets import ClientTls, only_nodes
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks

OPERATION = "state"
_PART, _END, _ACCEPTED = 1, 2, 3

_encode_totals = msgspec.msgpack.Encoder().encode
_decode_totals = msgspec.msgpack.Decoder(tuple[int, int]).decode


class StateSender:
    """Sends the state of one node to others. Belongs to one event loop."""

    def __init__(
        self,
        store: Store,
        hello: Callable[[], dict[str, Any]],
        url: Callable[[int], str | None],
        ended: Callable[[int, bool], None],
        tls: Callable[[], ClientTls | None] = lambda: None,
    ) -> None:
        """`url` returns the address of a node by its Raft id.

        `ended` is called when the transfer to a node has ended, with whether the state has arrived.
        """
        self._store = store
        self._hello = hello
        self._url = url
        self._tls = tls
        self._ended = ended
        self._running: dict[int, int] = {}  # by raft id of the receiver: the index that is sent, 0 before it is known
        self._tasks = Tasks()

    @property
    def lowest_index(self) -> int | None:
        """The lowest index of a snapshot being sent, or None. Its receiver will need the log entries after it."""
        return min((index for index in self._running.values() if index), default=None)

    def send(self, message: Message) -> None:
        """Start the transfer that a SNAPSHOT message of the core asks for, unless one to that node is running."""
        if message.target not in self._running:
            self._running[message.target] = 0
            self._tasks.start(f"state for node {message.target}", self._run(message))

    async def close(self) -> None:
        await self._tasks.cancel()

    async def _run(self, message: Message) -> None:
        target = message.target
        has_arrived = False
        try:
            await self._send(message)
            has_arrived = True
        except (PynoriError, EngineError, TimeoutError) as error:
            log.warn("cluster", f"the state did not reach node {target}: {error or 'it stopped responding'}")
        finally:
            del self._running[target]
            self._ended(target, has_arrived)

    async def _send(self, message: Message) -> None:
        url = self._url(message.target)
        if url is None:
            raise ChannelClosed("its address is not known")
        loop = asyncio.get_running_loop()
        dump = await loop.run_in_executor(None, self._store.dump)
        try:
            self._running[message.target] = dump.index
            connection = _Sending()
            tls = only_nodes(self._tls())
            channel = await connect(url, OPERATION, self._hello(), connection.take, connection.end, tls)
            try:
                await self._send_parts(message, dump, channel, connection)
            finally:
                channel.close()
        finally:
            await loop.run_in_executor(None, dump.close)

    async def _send_parts(self, message: Message, dump: Dump, channel: Channel, connection: _Sending) -> None:
        """Send the parts, at most STATE_PARTS_WINDOW ahead of the accepted ones, and then the core's message."""
        loop = asyncio.get_running_loop()
        count = size_bytes = 0
        while (part := await loop.run_in_executor(None, dump.next_part)) is not None:
            count += 1
            size_bytes += len(part)
            await connection.wait(count - limits.STATE_PARTS_WINDOW)
            channel.send(_PART, part)
            await channel.drain()
        await connection.wait(count)
        totals = _encode_totals((count, size_bytes))
        final_message = replace(message, snapshot=RaftSnapshot(dump.index, dump.term, dump.membership, totals))
        channel.send(_END, encode_message(final_message))
        await connection.wait(count + 1)
        summary = f"node {message.target} has the state of index {dump.index}: {size_bytes} bytes in {count} parts"
        log.info("cluster", summary)


class StateReceiver:
    """Receives the state of another node, one transfer at a time. It belongs to one event loop."""

    def __init__(self, store: Store, executor: Executor, deliver: Callable[[Message], bool]) -> None:
        """`deliver` passes the snapshot's message to the core, and returns whether the core wants to install it.

        If it does, no other transfer is accepted until `installed` is called.
        """
        self._store = store
        self._executor = executor
        self._deliver = deliver
        self._incoming: _Incoming | None = None
        self._staging_lock = asyncio.Lock()  # held while the staging area beside the state is filled or emptied
        self._is_installing = False
        self._tasks = Tasks()

    def clear_soon(self) -> None:
        """Empty the staging area in the background. It may hold a broken transfer or the replaced state."""
        self._tasks.start("removal of a former state", self._clear_alone())

    def installed(self) -> None:
        self._is_installing = False
        self.clear_soon()

    def accept(self, sender: str) -> Channel:
        """Return the channel for a new transfer, which ends any earlier one.

        Raises Unavailable while a snapshot is being installed.
        """
        if self._is_installing:
            raise Unavailable("this node is installing another snapshot of the cluster's state")
        if self._incoming is not None:
            self._incoming.channel.close("another transfer has begun")
        self._incoming = incoming = _Incoming(sender)
        self._tasks.start(f"state from node {sender}", self._run(incoming))
        return incoming.channel

    async def close(self) -> None:
        if self._incoming is not None:
            self._incoming.channel.close("the server is stopping")
        await self._tasks.cancel()

    async def _run(self, incoming: _Incoming) -> None:
        try:
            async with self._staging_lock:
                await self._clear()
                await self._take_in(incoming)
        except (PynoriError, EngineError, ValueError, msgspec.MsgspecError) as error:
            incoming.channel.close(str(error))
            log.warn("cluster", f"the state of node {incoming.sender} arrived incomplete: {error}")
        finally:
            if self._incoming is incoming:
                self._incoming = None

    async def _take_in(self, incoming: _Incoming) -> None:
        """Stage the parts as they arrive, check that all are there, and pass the final message to the core."""
        loop = asyncio.get_running_loop()
        count = size_bytes = 0
        while True:
            kind, payload = await incoming.next()
            if kind == _END:
                break
            await loop.run_in_executor(self._executor, self._store.stage, payload)
            count += 1
            size_bytes += len(payload)
            incoming.accepted(count)
        message = decode_message(payload)
        if message.kind != MessageKind.SNAPSHOT or message.snapshot is None:
            raise ValueError(f"a state transfer must end with a snapshot, got {message.kind.name}")
        if _decode_totals(message.snapshot.data) != (count, size_bytes):
            raise ValueError(f"only {count} parts with {size_bytes} bytes arrived")
        self._is_installing = True
        self._is_installing = self._deliver(message)
        incoming.accepted(count + 1)
        if not self._is_installing:
            self.clear_soon()

    async def _clear_alone(self) -> None:
        """Empty the staging area outside of a transfer, unless it holds a snapshot that is about to be installed."""
        async with self._staging_lock:
            if not self._is_installing:
                await self._clear()

    async def _clear(self) -> None:
        loop = asyncio.get_running_loop()
        while not await loop.run_in_executor(self._executor, self._store.clear_next):
            pass


class _Sending:
    """What the receiver has accepted, as the sender knows it."""

    def __init__(self) -> None:
        self._accepted = 0
        self._lost = ""
        self._changed = asyncio.Event()

    def take(self, kind: int, payload: bytes) -> None:
        if kind != _ACCEPTED or len(payload) != 4:
            raise ValueError(f"unexpected frame of kind {kind}")
        self._accepted = int.from_bytes(payload, "little")
        self._changed.set()

    def end(self, reason: str) -> None:
        self._lost = self._lost or reason
        self._changed.set()

    async def wait(self, count: int) -> None:
        """Wait until `count` parts are accepted. Raises: ChannelClosed, TimeoutError."""
        async with asyncio.timeout(limits.STATE_PART_WAIT_MS / 1_000):
            while self._accepted < count:
                if self._lost:
                    raise ChannelClosed(self._lost)
                self._changed.clear()
                await self._changed.wait()


class _Incoming:
    """The frames that have arrived on one channel and are not processed yet."""

    def __init__(self, sender: str) -> None:
        self.sender = sender
        self.channel = Channel(self._take, self._end)
        self._frames: deque[tuple[int, bytes]] = deque()
        self._lost = ""
        self._changed = asyncio.Event()

    def accepted(self, count: int) -> None:
        self.channel.send(_ACCEPTED, count.to_bytes(4, "little"))

    async def next(self) -> tuple[int, bytes]:
        """The next frame. Raises: ChannelClosed."""
        while not self._frames:
            if self._lost:
                raise ChannelClosed(self._lost)
            self._changed.clear()
            await self._changed.wait()
        return self._frames.popleft()

    def _take(self, kind: int, payload: bytes) -> None:
        if kind not in (_PART, _END) or len(self._frames) > limits.STATE_PARTS_WINDOW:
            raise InvalidArgument(f"unexpected frame of kind {kind} after {len(self._frames)} others")
        self._frames.append((kind, payload))
        self._changed.set()

    def _end(self, reason: str) -> None:
        self._lost = reason or "closed"
        self._changed.set()
