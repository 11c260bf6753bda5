"""Reads documents by id from the shards that hold them, as they are now or at a moment that the shards hold."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Protocol

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori import limits
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.documents.other_shards import Fetched, read_for_neighbour
from pynori.sharding.shards import Shards, together

# The result of a fetch ends once it exceeds this size, and the caller then asks for the rest.
FETCH_SIZE_BYTES: Final = 8 * limits.MIB
FETCH_IDS_MAX: Final = 1_024
FETCH_MOMENT_CALL: Final = "fetch from moment"
ASK_MOMENT_CALL: Final = "question at moment"


def read_documents(snapshot: DocumentSnapshot, ids: list[str], has_json: bool) -> list[Fetched]:
    """Read the documents in order, and stop early once they exceed FETCH_SIZE_BYTES."""
    documents: list[Fetched] = []
    size_bytes = 0
    for id in ids:
        documents.append(document := read_for_neighbour(snapshot, id, has_json))
        size_bytes += getattr(document, "size_bytes", 0)
        if size_bytes > FETCH_SIZE_BYTES:
            break
    return documents


class DocumentSource(Protocol):
    """A way to fetch documents that is bound to one map, and raises ShardMoved when that is outdated."""

    map: ShardMap

    def fetch(self, shard: Shard, ids: list[str]) -> Awaitable[Any]:
        """Return the result of `read_documents` in a shard, as it arrives."""


@dataclass(slots=True)
class MomentSource:
    """The documents of the moments that the shards hold under one id."""

    shards: Shards
    map: ShardMap
    moment_id: str

    def fetch(self, shard: Shard, ids: list[str]) -> Awaitable[Any]:
        return self.shards.call(shard, FETCH_MOMENT_CALL, self.moment_id, ids)


async def fetched_in_order(
    shards: Shards, ids: Sequence[str], has_json: bool = True, source: DocumentSource | None = None
) -> AsyncGenerator[Fetched]:
    """Yield the document of each id from the shard that holds it. Raises ShardUnavailable.

    All shards are asked at once, for a bounded number of ids. If the documents are large, a shard returns only the
    first few, and is asked again for the rest.
    """
    for start in range(0, len(ids), FETCH_IDS_MAX):
        wanted = ids[start : start + FETCH_IDS_MAX]
        documents: dict[int, Fetched] = {}  # by position in `wanted`
        for position in range(len(wanted)):
            if position not in documents:
                fetch = partial(_fetch_from, shards, wanted, position, documents, has_json, source)
                await (shards.retrying(fetch) if source is None else fetch())
            yield documents.pop(position)


async def _fetch_from(
    shards: Shards,
    ids: Sequence[str],
    first: int,
    documents: dict[int, Fetched],
    has_json: bool,
    source: DocumentSource | None,
) -> None:
    """Fetch documents for `ids[first:]`, and add them to `documents` under their positions.

    The shard of `ids[first]` is always asked. Another shard is asked only if `documents` has none of its results left,
    which bounds the memory.
    """
    shard_map = shards.map if source is None else source.map
    owners = {position: shard_map.shard_of(ids[position]) for position in range(first, len(ids))}
    shards_with_results = {owners[position].number for position in documents} - {owners[first].number}
    by_shard: dict[int, list[int]] = {}
    for position, owner in owners.items():
        if position not in documents and owner.number not in shards_with_results:
            by_shard.setdefault(owner.number, []).append(position)

    async def fetch(positions: list[int]) -> None:
        owner = owners[positions[0]]
        own_ids = [ids[position] for position in positions]
        if source is None:
            result = await shards.call(owner, "fetch", own_ids, has_json)
        else:
            result = await source.fetch(owner, own_ids)
        documents.update(zip(positions, msgspec.convert(result, list[Fetched]), strict=False))

    await together(map(fetch, by_shard.values()))
