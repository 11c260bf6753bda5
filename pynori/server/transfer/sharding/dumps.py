"""Exports a sharded database as one dump.

A dump consists of *sections*, one for each kind of item. Each shard streams the text of all its sections
(`serve_dump`). The exporting node builds each section of the dump by reading that section from one shard after the
other (`JoinedSections`). A shard also sends along what it has counted or skipped, as calls that the exporting node
repeats on its own `DumpResult`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import aclosing
from typing import Any, Final

import msgspec
from pynori_core.documents import DocumentSnapshot, key_of

from pynori.dumps.elements import metadata_of
from pynori.dumps.export_items import ITEM_SECTIONS, ItemExport
from pynori.dumps.exporting import gathered
from pynori.dumps.options import DumpOptions
from pynori.dumps.reader import SECTIONS
from pynori.dumps.result import DumpResult
from pynori.errors import OperationCanceled
from pynori.runtime.net.calls import Items, Streamed
from pynori.runtime.time.clock import Clock
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.transfer.sharding.exports import export_at_cut, facts_of, open_exports
from pynori.sharding.cuts import close_streams

DUMP: Final = "dump"
COLLECTIONS: Final = "dumped collections"
# The options that decide about the items. The others concern the file and the definitions.
_OPTIONS: Final = (
    "types",
    "collections",
    "include_expired",
    "include_artificial",
    "include_archived",
    "script",
    "transforms_versions",
)

# Some text of a section or None for its end, and the calls to the `DumpResult` that were made for it.
Piece = tuple[bytes | None, list[tuple[Any, ...]]]


class JoinedSections:
    """The streams of all shards for one dump. It is opened and closed on the event loop, and read in a thread."""

    def __init__(self, streams: Sequence[Streamed], result: DumpResult) -> None:
        facts = facts_of(streams)
        self.has_conflicts = facts.has_conflicts
        self.migrations = facts.history.migrations
        self._streams = streams
        self._result = result
        self._loop = asyncio.get_running_loop()
        self._pull: asyncio.Future[Piece] | None = None
        self._is_closed = False

    @classmethod
    async def open(cls, server: Server, database: str, options: DumpOptions, result: DumpResult) -> JoinedSections:
        shards = server.sharding.shards(database)
        sent_options = {name: getattr(options, name) for name in _OPTIONS}

        async def open_streams() -> list[Streamed]:
            lists = await shards.call_each(shards.map.all_shards(), COLLECTIONS)
            collections = sorted({name for names in lists for name in names})
            return await open_exports(server, database, DUMP, sent_options, collections)

        await server.databases.catch_up("")  # the compare-exchange values are this node's, unlike the documents
        return cls(await shards.retrying(open_streams), result)

    def sections(self) -> dict[str, Iterator[bytes]]:
        """Return what `ItemExport.sections` does for an unsharded database."""
        return {name: self._next_section() for name in ITEM_SECTIONS}

    def _next_section(self) -> Iterator[bytes]:
        for stream in self._streams:
            while (text := self._next_text(stream)) is not None:
                yield text

    def _next_text(self, stream: Streamed) -> bytes | None:
        """Return the next text of a shard's section, or None at its end, and repeat the shard's calls. Blocks."""
        text, calls = asyncio.run_coroutine_threadsafe(self._next_piece(stream), self._loop).result()
        for method, *arguments in calls:
            getattr(self._result, method)(*arguments)
        return text

    async def _next_piece(self, stream: Streamed) -> Piece:
        if self._is_closed:
            raise OperationCanceled("the export has ended")
        self._pull = asyncio.ensure_future(anext(stream.items))
        return await self._pull

    async def aclose(self) -> None:
        self._is_closed = True
        if self._pull is not None:
            self._pull.cancel()  # so that the thread does not wait for ever
        await close_streams(self._streams)


async def scan_shards[Result](
    server: Server, database: str, collection: str, read: Callable[[Iterator[tuple[str, bytes]]], Result]
) -> Result:
    """Do what `CatalogTarget.scan` does, with a snapshot of all shards."""
    options = DumpOptions(
        frozenset({"Documents"}), collections=frozenset({key_of(collection)}), include_artificial=True
    )

    def documents(texts: Iterator[bytes]) -> Iterator[tuple[str, bytes]]:
        for text in texts:  # A comma precedes each document.
            for json in map(bytes, msgspec.json.decode(b"[%b]" % text[1:], type=list[msgspec.Raw])):
                metadata = metadata_of(json)
                if options.has_collection(metadata.collection_name):  # A dump adds HiLo documents.
                    yield metadata.id, json

    async with aclosing(await JoinedSections.open(server, database, options, DumpResult(server.clock))) as joined:
        return await asyncio.to_thread(read, documents(joined.sections()["Docs"]))


class _RecordingResult(DumpResult):
    """A shard's `DumpResult`, which records the calls that it gets, to be repeated on that of the whole dump."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(clock)
        self._calls: list[tuple[Any, ...]] = []

    def take_calls(self) -> list[tuple[Any, ...]]:
        calls = self._calls
        self._calls = []
        return calls

    def count(self, kind: str, count: int = 1, size_bytes: int = 0) -> None:
        self._calls.append(("count", kind, count, size_bytes))

    def count_attachment(self, kind: str, size_bytes: int) -> None:
        self._calls.append(("count_attachment", kind, size_bytes))

    def skip(self, kind: str, count: int = 1) -> None:
        self._calls.append(("skip", kind, count))

    def leave_out(self, kind: str, what: str, why: object) -> None:
        self._calls.append(("leave_out", kind, what, str(why)))


async def serve_dump(
    server: Server, opened: OpenDatabase, orders: Items, sent_options: dict[str, Any], collections: list[str]
) -> Streamed:
    """Stream this shard's pieces of the sections that the options ask for."""
    sets: dict[str, Any] = {name: frozenset(sent_options[name]) for name in ("types", "collections")}
    options = DumpOptions(**(sent_options | sets))
    result = _RecordingResult(server.clock)

    def pieces(snapshot: DocumentSnapshot) -> Iterator[Piece]:
        for name, texts in ItemExport(opened.database, snapshot, options, result, collections).sections().items():
            if SECTIONS[name] in options.types:
                yield from ((text, result.take_calls()) for text in gathered(texts))
                yield None, result.take_calls()

    return await export_at_cut(server, opened, orders, pieces)


def serve_collections(opened: OpenDatabase) -> list[str]:
    return list(opened.database.collections())
