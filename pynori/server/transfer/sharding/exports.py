"""The code that all exports of a sharded database share.

An export reads a *cut*, which is a consistent set of snapshots, one of each shard (`sharding/cuts.py`). The exporting
node calls `open_exports`. Each shard responds with `export_at_cut`, which streams the items that its query threads
produce from its snapshot.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial, reduce
from typing import Any

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.export.rules import History
from pynori.errors import with_our_errors
from pynori.runtime.net.calls import Items, Streamed
from pynori.runtime.scheduling.jobs import Job
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.cuts import latest_index, take_at_cut
from pynori.sharding.cuts import Cut


async def open_exports(server: Server, database: str, call: str, *arguments: Any) -> list[Streamed]:
    """Return the stream of each shard, for a call that `export_at_cut` serves. Raises ShardMoved, ShardUnavailable."""
    shards = server.sharding.shards(database)
    cut = Cut(shards, shards.map.all_shards(), partial(latest_index, server.databases, server.state))
    return await cut.open_streams(call, lambda shard: arguments)


class ShardFacts(msgspec.Struct, frozen=True):
    """What a shard says about its snapshot before it sends any item."""

    has_conflicts: bool
    history: History  # as far as this shard holds it


def facts_of(streams: Sequence[Streamed]) -> ShardFacts:
    """Return the facts of all shards together."""
    facts = [msgspec.json.decode(stream.value, type=ShardFacts) for stream in streams]
    history = reduce(History.merged, (shard.history for shard in facts), History())
    return ShardFacts(any(shard.has_conflicts for shard in facts), history)


async def export_at_cut(
    server: Server,
    opened: OpenDatabase,
    orders: Items,
    items_of: Callable[[DocumentSnapshot], Iterator[Any]],
    collection: str = "",
) -> Streamed:
    """Wait for the cut, and return the `ShardFacts` of this shard's snapshot, with what `items_of` yields for it.

    No item may be None, because None marks the end. `collection` is the one that is exported, if it is not all.
    """
    snapshot = await take_at_cut(opened, server.state, orders, lambda index: opened.database.snapshot())
    with ExitStack() as on_failure:
        on_failure.callback(snapshot.close)
        history = with_our_errors(History.of_snapshot)(snapshot, collection)
        on_failure.pop_all()
    facts = ShardFacts(opened.database.conflict_count > 0, history)
    return Streamed(msgspec.json.encode(facts), _ExportedItems(server, opened, snapshot, items_of(snapshot)))


class _ExportedItems(AsyncIterator[Any]):
    """Items that a query thread makes. The snapshot keeps a retired instance from being deleted."""

    def __init__(self, server: Server, opened: OpenDatabase, snapshot: DocumentSnapshot, items: Iterator[Any]) -> None:
        self._threads = server.query_threads
        self._job = Job(opened.database.id)
        self._snapshot = snapshot
        self._items = items

    async def __anext__(self) -> Any:
        item = await self._threads.run(lambda: next(self._items, None), self._job)
        if item is None:
            self._snapshot.close()
            raise StopAsyncIteration
        return item

    async def aclose(self) -> None:
        self._snapshot.close()
