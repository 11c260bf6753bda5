"""Both ends of the calls that an import into a sharded database makes on other shards.

An import runs on one instance, but its data belongs to all shards. Through `Imports`, it reads rows that other shards
hold, counts their documents, fetches the contents of attachments, and sends *items* (revisions and versions in
conflict) to the shards that own their ids. The `serve_` methods respond to those calls on the other shards.
`documents/foreign_rows.py` defines the interface and says why an import needs it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import Any

import msgspec
from pynori_core.documents import Batch

from pynori.cluster.model.sharding import Shard
from pynori.documents.contents import Content
from pynori.documents.database import Database
from pynori.documents.export.frames import add_items, id_of_item
from pynori.documents.foreign_rows import ForeignRow, read_rows
from pynori.documents.kinds import Flag
from pynori.errors import with_our_errors
from pynori.sharding.contents import copy_contents
from pynori.sharding.shards import Instance, Shards, together


class Imports:
    """The `ShardImports` of one instance. Belongs to its event loop."""

    def __init__(
        self, database: Database, own: Instance, shards: Shards, write_here: Callable[[Batch], Awaitable[object]]
    ) -> None:
        """`write_here` must write a batch of this shard's documents, or raise ShardMoved."""
        self._database = database
        self._own = own
        self._shards = shards
        self._write_here = write_here

    async def read_rows(
        self, id: str | None, read: str, arguments: Sequence[Any], options: Mapping[str, Any]
    ) -> list[ForeignRow]:
        """Call the snapshot method named `read` on the shard that owns `id`, or on all shards if `id` is None."""

        def ask() -> Awaitable[list[Any]]:
            shard_map = self._shards.map
            asked_shards = shard_map.all_shards() if id is None else [shard_map.shard_of(id)]
            return self._shards.call_each(asked_shards, "read rows", read, arguments, options)

        results = await self._shards.retrying(ask)
        return msgspec.convert([row for rows in results for row in rows], list[ForeignRow])

    async def count_documents(self) -> int:
        shards = self._shards
        return sum(await shards.retrying(lambda: shards.call_each(shards.map.all_shards(), "count documents")))

    async def copy_contents(self, contents: Sequence[Content]) -> None:
        """Copy attachment contents to this instance from whichever shards have them."""
        await self._shards.retrying(partial(self._copy_from_any, contents))

    async def _copy_from_any(self, contents: Sequence[Content]) -> None:
        def ask(instance: Instance) -> Awaitable[list[list[Any]]]:
            return self._shards.network.send(instance, "stored contents", (contents,))

        shards = self._shards.map.all_shards()
        for instance, stored in await together(self._shards.reach(shard, ask, writes=False) for shard in shards):
            await copy_contents(self._database, self._shards, instance, [Content(*content) for content in stored])

    async def store_items(self, items: Sequence[bytes], contents: Sequence[Content]) -> None:
        await self._shards.retrying(partial(self._send_items, items, contents))

    async def _send_items(self, items: Sequence[bytes], contents: Sequence[Content]) -> None:
        """Give each shard its items. Storing one twice does no harm, so all are sent again after ShardMoved."""
        shard_map = self._shards.map
        by_shard: dict[int, tuple[Shard, list[bytes]]] = {}
        for item in items:
            shard = shard_map.shard_of(id_of_item(item))
            _, items_so_far = by_shard.setdefault(shard.number, (shard, []))
            items_so_far.append(item)
        await together(
            self._shards.call(shard, "store items", self._own, shard_items, contents, writes=True)
            for shard, shard_items in by_shard.values()
        )

    # ---- the calls of other shards

    @with_our_errors
    def serve_rows(self, read: str, arguments: list[Any], options: dict[str, Any]) -> list[ForeignRow]:
        with closing(self._database.snapshot()) as snapshot:
            return read_rows(snapshot, read, arguments, options)

    async def serve_stored(self, named: list[list[Any]]) -> list[Content]:
        """Return those of the named attachment contents that this instance has."""
        contents = {Content(*content) for content in named}
        return list(contents.difference(await self._database.contents.missing(contents)))

    def serve_count(self) -> int:
        return self._database.document_count()

    async def serve_items(self, sender: Sequence[str], items: list[bytes], named: list[list[Any]]) -> None:
        """Store the items that an import has sent, after fetching the contents that they name from the sender."""
        contents = [Content(*content) for content in named]
        batch = Batch()
        batch.flags = Flag.INTERIM
        with_our_errors(add_items)(batch, items)
        with self._database.contents.held(contents):
            await copy_contents(self._database, self._shards, Instance(*sender), contents)
            await self._write_here(batch)
