"""Decides which shards a query reads: those of the ids in its *shard context*, or all of them.

RavenDB's clients send the context as a parameter that the text of the query does not use. It selects whole shards and
is not a filter. Documents that the query loads or includes still come from any shard.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.documents.wire import SHARD_CONTEXT
from pynori.errors import InvalidQuery
from pynori.queries.request import QueryRequest


class _Context(msgspec.Struct, rename="pascal"):
    document_ids: list[str] | None = None
    prefixes: list[str] | None = None


def context_ids(request: QueryRequest) -> tuple[str, ...]:
    """Return the ids to whose shards a query is limited, or none if it reads all shards. Raises InvalidQuery."""
    sent = request.parameters.get(SHARD_CONTEXT)
    if sent is None:
        return ()
    try:
        context: _Context | list[str] | str = msgspec.convert(sent, _Context | list[str] | str)
    except msgspec.ValidationError as error:
        raise InvalidQuery(f"{SHARD_CONTEXT} must name document ids: {error}") from None
    if isinstance(context, str):
        return (context,)
    if isinstance(context, list):
        return tuple(context)
    if context.prefixes:  # No prefix is tied to a shard, so its documents may be in any of them.
        return ()
    return tuple(context.document_ids or ())


def queried_shards(shard_map: ShardMap, request: QueryRequest) -> Sequence[Shard]:
    """Return the shards that a query reads, in the order of the map. Raises InvalidQuery and ShardUnavailable."""
    ids = context_ids(request)
    if not ids:
        return shard_map.all_shards()
    numbers = {shard_map.shard_of(id).number for id in ids}
    return [shard for shard in shard_map.shards if shard.number in numbers]
