"""Compares the items of several instances by their hashes, to find the keys in which they differ.

A *side* is one instance in a comparison: a `LocalSide` on this node, or a `RemoteSide`, which calls `serve_side` on
another. The keys of all items are spread over DIGEST_RANGES ranges by their hashes. A comparison narrows down in three
steps:

1. `total`: each side reports one hash of everything.
2. `sums`: if those differ, each side reports the sum of the hashes in each range.
3. `entries`: for the ranges that differ, each side reports a hash of each item.

No side holds a snapshot for long, so an item that is written meanwhile may seem to differ. Callers must check each key
again. PROTOCOL.md has the messages.
"""

from __future__ import annotations

import asyncio
import hashlib
import struct
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing
from typing import Any, Protocol, TypeVar

import msgspec
from pynori_core.documents import DocumentSnapshot
from pynori_core.tools import DIGEST_RANGES, digest_rows

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import InvalidArgument, OperationFailed, PynoriError, with_our_errors
from pynori.replication import rows
from pynori.replication.rows import ItemKey, Repair, Row
from pynori.runtime.net.channel import Channel, ChannelClosed, connect
from pynori.runtime.net.sockets import ClientTls, only_nodes

T = TypeVar("T")
OPERATION = "compare"
_REQUEST, _RESULT, _REFUSED = 1, 2, 3
_RANGE = struct.Struct("<QQ")  # sum of the hashes, number of rows
_ENTRY = struct.Struct("<QQQ")  # hash of the key, hash of the content, etag


class Standing(msgspec.Struct):
    """The progress of an instance: what it has received, purged and applied."""

    id: str
    vector: str
    purged_etag: int  # of the last tombstone that it has dropped
    first_command: int  # the number of the first command of a cluster-wide transaction that it has not applied
    raft_index: int
    is_complete: bool  # it is not still being filled or catching up
    commit: tuple[int, int] | None = None  # in a strong database, the epoch and the number of its last commit


class Side(Protocol):
    """What a comparison asks of an instance. Every method may raise PynoriError."""

    async def standing(self) -> Standing: ...

    async def total(self) -> tuple[int, bytes]:
        """Read all items, and return their number and one hash of them all."""

    async def sums(self) -> bytes:
        """Return the sum of hashes and the number of rows of each range, as the last `total` has computed them."""

    async def entries(self, wanted: bytes) -> bytes:
        """Return key hash, content hash and etag of each item in the ranges whose byte in `wanted` is not 0."""

    async def keys(self, etags: list[int]) -> list[ItemKey]:
        """Return the keys of the rows with these etags, skipping rows that are no longer alive."""

    async def rows(self, keys: list[ItemKey]) -> list[list[Row]]:
        """Return the rows of each key, including deletions."""

    async def repair(self, repairs: list[Repair]) -> None: ...


class LocalSide:
    """The instance on this node."""

    def __init__(
        self,
        database: Database,
        standing: Callable[[], Standing],
        on_conflicts: Callable[[Sequence[str]], None],
        has_output: bool = False,
    ) -> None:
        """With `has_output`, the output documents of indexes are compared too."""
        self._has_output = has_output
        self._database = database
        self._standing = standing
        self._on_conflicts = on_conflicts
        self._sums = bytearray()

    async def standing(self) -> Standing:
        return self._standing()

    async def total(self) -> tuple[int, bytes]:
        self._sums = bytearray(DIGEST_RANGES * _RANGE.size)
        await self._scan(self._sums, None)
        row_count = sum(memoryview(self._sums).cast("Q")[1::2])  # the second field of each _RANGE
        return row_count, hashlib.blake2b(self._sums, digest_size=16).digest()

    async def sums(self) -> bytes:
        return bytes(self._sums)

    async def entries(self, wanted: bytes) -> bytes:
        if len(wanted) != DIGEST_RANGES:
            raise InvalidArgument(f"a comparison must name {DIGEST_RANGES} ranges, got {len(wanted)}")
        return await self._scan(None, wanted)

    async def keys(self, etags: list[int]) -> list[ItemKey]:
        return await self.read(rows.keys_of, etags)

    async def rows(self, keys: list[ItemKey]) -> list[list[Row]]:
        return await self.read(rows.rows_of, self._database, keys)

    async def repair(self, repairs: list[Repair]) -> None:
        self._on_conflicts(await rows.repair(self._database, repairs))

    async def read(self, call: Callable[..., T], *arguments: Any) -> T:
        """Make a call with a snapshot and these arguments, in a thread."""

        @with_our_errors
        def read() -> T:
            with closing(DocumentSnapshot(self._database.store)) as snapshot:
                return call(snapshot, *arguments)

        return await asyncio.get_running_loop().run_in_executor(None, read)

    async def _scan(self, sums: bytearray | None, wanted: bytes | None) -> bytes:
        """Hash all rows in steps, each with its own snapshot. Add to `sums`, or return the entries of `wanted`."""
        after = 0
        all_entries = bytearray()
        while True:
            after, entries = await self.read(digest_rows, after, sums, wanted, self._has_output)
            all_entries += entries
            if len(all_entries) > limits.CHANNEL_FRAME_SIZE_BYTES_MAX // 2:
                raise OperationFailed("the database has grown too much during the comparison. Try again.")
            if not after:
                return bytes(all_entries)


class RemoteSide:
    """An instance on another node; made by `remote_side`."""

    def __init__(self) -> None:
        self.channel: Channel
        self._responses: asyncio.Queue[tuple[int, bytes]] = asyncio.Queue()

    def take(self, kind: int, payload: bytes) -> None:
        self._responses.put_nowait((kind, payload))

    def end(self, reason: str) -> None:
        self.take(_REFUSED, reason.encode())

    async def standing(self) -> Standing:
        standing: Standing = await self._call(Standing, "standing")
        return standing

    async def total(self) -> tuple[int, bytes]:
        count, digest = await self._call(tuple[int, bytes], "total")
        return count, digest

    async def sums(self) -> bytes:
        return bytes(await self._call(bytes, "sums"))

    async def entries(self, wanted: bytes) -> bytes:
        return bytes(await self._call(bytes, "entries", wanted))

    async def keys(self, etags: list[int]) -> list[ItemKey]:
        return [key for part in _parts(etags) for key in await self._call(list[ItemKey], "keys", part)]

    async def rows(self, keys: list[ItemKey]) -> list[list[Row]]:
        return [key_rows for part in _parts(keys) for key_rows in await self._call(list[list[Row]], "rows", part)]

    async def repair(self, repairs: list[Repair]) -> None:
        for part in _parts(repairs):
            await self._call(None, "repair", part)

    async def _call(self, result: Any, name: str, *arguments: object) -> Any:
        """Call the method `name` of the remote side, and decode the response as the type `result`."""
        if not self.channel.is_open and self._responses.empty():
            raise ChannelClosed("the connection has ended")
        self.channel.send(_REQUEST, msgspec.msgpack.encode((name, arguments)), compress=True)
        kind, payload = await self._responses.get()
        if kind != _RESULT:
            raise ChannelClosed(payload.decode("utf-8", "replace"))
        return msgspec.msgpack.decode(payload, type=result)


def _parts[T](values: list[T]) -> Iterator[list[T]]:
    step = limits.REPLICATION_BATCH_ITEMS_MAX
    return (values[start : start + step] for start in range(0, len(values), step))


@asynccontextmanager
async def remote_side(url: str, database: str, group: str, tls: ClientTls | None) -> AsyncIterator[Side]:
    """Connect to a group's instance on the node at `url`, and yield it as a side. Raises: ChannelClosed."""
    side = RemoteSide()
    hello = {"database": database, "group": group}
    side.channel = await connect(url, OPERATION, hello, side.take, side.end, only_nodes(tls))
    try:
        yield side
    finally:
        side.channel.close()


def serve_side(side: Side) -> tuple[Channel, Callable[[], Coroutine[Any, Any, None]]]:
    """Return a channel for the requests of a `RemoteSide`, and a coroutine function that serves them until it ends."""
    # By the name of a request: the method that serves it, and the type of its arguments.
    calls: dict[str, tuple[Callable[..., Awaitable[object]], Any]] = {
        "standing": (side.standing, tuple[()]),
        "total": (side.total, tuple[()]),
        "sums": (side.sums, tuple[()]),
        "entries": (side.entries, tuple[bytes]),
        "keys": (side.keys, tuple[list[int]]),
        "rows": (side.rows, tuple[list[ItemKey]]),
        "repair": (side.repair, tuple[list[Repair]]),
    }
    requests: asyncio.Queue[tuple[str, Any] | None] = asyncio.Queue()

    def take(kind: int, payload: bytes) -> None:
        name, arguments = msgspec.msgpack.decode(payload, type=tuple[str, msgspec.Raw])
        if kind != _REQUEST or name not in calls or not requests.empty():
            raise ValueError(f"unexpected request '{name[:40]}'")
        requests.put_nowait((name, msgspec.msgpack.decode(arguments, type=calls[name][1])))

    async def serve() -> None:
        try:
            while (request := await requests.get()) is not None:
                name, arguments = request
                method, _ = calls[name]
                result = await method(*arguments)
                channel.send(_RESULT, msgspec.msgpack.encode(result), compress=True)
        except PynoriError as error:
            channel.send(_REFUSED, error.message.encode())
        finally:
            channel.close()

    channel = Channel(take, lambda reason: requests.put_nowait(None))
    return channel, serve


# ---------------------------------------------------------------- comparing


async def ask_all[T](sides: Mapping[str, Side], ask: Callable[[Side], Awaitable[T]]) -> dict[str, T]:
    """Call `ask` on all sides at once, and return the results by tag. Raises OperationFailed, which names the node."""
    results = await asyncio.gather(*(ask(side) for side in sides.values()), return_exceptions=True)
    by_tag = {}
    for tag, result in zip(sides, results, strict=True):
        if isinstance(result, PynoriError):
            raise OperationFailed(f"node {tag} cannot be compared: {result.message}") from result
        if isinstance(result, BaseException):
            raise result
        by_tag[tag] = result
    return by_tag


async def differing_rows(sides: Mapping[str, Side]) -> AsyncGenerator[list[dict[str, list[int]]]]:
    """Yield the keys that differ, a page at a time. `total` must have been called on all sides.

    Each key is given as a dictionary with the etags of its rows, by the tag of each side that has any.
    """
    loop = asyncio.get_running_loop()
    for wanted in await loop.run_in_executor(None, _pages, await ask_all(sides, lambda side: side.sums())):
        entries = await ask_all(sides, lambda side: side.entries(wanted))  # noqa: B023 (awaited at once)
        yield await loop.run_in_executor(None, _differing, entries)


def _pages(sums: Mapping[str, bytes]) -> list[bytes]:
    """Group the ranges that differ into pages of about COMPARISON_PAGE_ITEMS rows. Each is a `wanted` for `entries`."""
    pages: list[bytearray] = []
    room = 0
    for range_number, side_sums in enumerate(zip(*map(_RANGE.iter_unpack, sums.values()), strict=True)):
        if len(set(side_sums)) > 1:
            count = max(count for _, count in side_sums)
            if count > room:
                pages.append(bytearray(DIGEST_RANGES))
                room = limits.COMPARISON_PAGE_ITEMS
            pages[-1][range_number] = 1
            room -= count
    return [bytes(page) for page in pages]


def _differing(entries: Mapping[str, bytes]) -> list[dict[str, list[int]]]:
    """Compare the `entries` of all sides. For each key that differs, return the etags of its rows by tag."""
    # The hash of the content covers the key.
    common_contents = set.intersection(*(set(memoryview(packed).cast("Q")[1::3]) for packed in entries.values()))
    differing_keys = {
        key
        for packed in entries.values()
        for key, content, _ in _ENTRY.iter_unpack(packed)
        if content not in common_contents
    }
    etags_by_key: dict[int, dict[str, list[int]]] = {key: {} for key in differing_keys}
    for tag, packed in entries.items():
        for key, _, etag in _ENTRY.iter_unpack(packed):
            if key in etags_by_key:
                etags_by_key[key].setdefault(tag, []).append(etag)
    return list(etags_by_key.values())
