"""Keeps merged groups between queries, and brings them up to the versions that the shards report.

A query reads exactly the merge of the versions that its sources name. `KeptGroups` owns that invariant: one query at a
time changes the index, and takes its snapshot before the next may. The index is taken out while it changes, so one
whose update fails or is cancelled is never seen again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from pynori.errors import LimitExceeded
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.group_parts import Part, auto_part_reader
from pynori.server.sharding.partial_results import Source, check_size, fold, rows_in

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot

    from pynori.documents.database import Database
    from pynori.indexes.group_merge import GroupMerge, MergedGroups
    from pynori.indexes.tables import Definition
    from pynori.runtime.net.calls import Items


class GroupsSnapshot(NamedTuple):
    """The merged groups that one query reads."""

    sources: list[Source]
    groups: MergedGroups
    entries: IndexSnapshot
    has_merged: bool  # this query has changed them


@dataclass(frozen=True, slots=True)
class Responses:
    """What the shards have sent to one query, with the means to merge it."""

    definition: Definition
    database: Database
    in_thread: Callable[[Callable[[], Any]], Awaitable[Any]]
    sources: list[Source]
    streams: list[Items]

    async def merge(self, earlier: MergedGroups | None, shards: list[int]) -> MergedGroups:
        """Merge the rows of some shards, given by their places in `sources`, into earlier groups or a new index."""
        merge = await self.in_thread(partial(self._begin, earlier))
        streams = {shard: self.streams[shard] for shard in shards}
        await fold(streams, partial(self._put_batch, merge), self.in_thread)
        groups: MergedGroups = await self.in_thread(merge.finish)
        return groups

    def _begin(self, earlier: MergedGroups | None) -> GroupMerge:
        from pynori.indexes.group_merge import GroupMerge  # it loads the compilers, which takes long

        return GroupMerge(self.definition, self.database, earlier)

    def _put_batch(self, merge: GroupMerge, shard: int, batch: bytes) -> None:
        id_prefix = f"{shard:04x}"
        definition = self.definition
        read_part = auto_part_reader(definition) if isinstance(definition, AutoIndexDefinition) else None
        row_type: Any = Part if read_part is None else bytes
        if self.sources[shard].position is None:
            for row in rows_in(batch, row_type):
                merge.add(id_prefix, read_part(row) if read_part else row)
        else:
            for group_id, row in rows_in(batch, tuple[str, row_type | None]):
                merge.replace(id_prefix + group_id, read_part(row) if read_part and row else row)
        check_size(merge.parts.group_count, merge.parts.counted_bytes)


class KeptGroups:
    """The merged groups of one definition and selection. It belongs to the event loop."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._sources: list[Source] = []
        self._groups: MergedGroups | None = None

    @property
    def positions(self) -> dict[str, int]:
        """The value of `Question.positions` that asks for what these groups lack."""
        return {source.opening: source.position for source in self._sources if source.position is not None}

    async def read(
        self, responses: Responses, asked: dict[str, int], may_ask_again: bool
    ) -> GroupsSnapshot | dict[str, int]:
        """Return the groups for a query that has `asked` with some positions, or the positions to ask again with.

        Without `may_ask_again`, whole responses are merged even if asking for changes would be cheaper.
        """
        async with self._turn:
            sources = responses.sources
            if self._is_of_same_indexes(sources):
                try:
                    if (snapshot := await self._advance(responses)) is not None:
                        return snapshot
                except LimitExceeded:  # Groups that are gone still count, so only a new merge can tell.
                    return {}
                if may_ask_again and asked != self.positions:
                    return self.positions
            if any(source.since is not None for source in sources):
                return {}
            return await self._merge(responses, None, sources, list(range(len(sources))))

    def _is_of_same_indexes(self, sources: list[Source]) -> bool:
        return [source.opening for source in sources] == [source.opening for source in self._sources]

    async def _advance(self, responses: Responses) -> GroupsSnapshot | None:
        """Apply the changes that the shards have sent. Return None if they do not fit the kept versions."""
        assert self._groups is not None, "it has sources"
        sources = list(responses.sources)
        changed_shards = []
        for shard, (kept, sent) in enumerate(zip(self._sources, responses.sources, strict=True)):
            if kept.position is None or sent.position is None:
                if kept.version != sent.version:
                    return None
            elif kept.position > sent.position:  # A later query has overtaken this one, which reads its version.
                if kept.is_stale and not sent.is_stale:
                    return None
                sources[shard] = kept
            elif kept.position < sent.position:
                if sent.since is None or sent.since > kept.position or not self._groups.takes_changes:
                    return None
                changed_shards.append(shard)
        if changed_shards:
            return await self._merge(responses, self._groups, sources, changed_shards)
        return GroupsSnapshot(sources, self._groups, self._groups.store.read(), has_merged=False)

    async def _merge(
        self, responses: Responses, earlier: MergedGroups | None, sources: list[Source], shards: list[int]
    ) -> GroupsSnapshot:
        self._groups = None
        try:
            self._groups = await responses.merge(earlier, shards)
        finally:
            self._sources = [] if self._groups is None else sources
        return GroupsSnapshot(sources, self._groups, self._groups.store.read(), has_merged=True)
