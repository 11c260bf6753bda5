"""Passes on the columns of a large export from each shard, unchanged. The client merges their rows."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from pynori.cluster.model.sharding import Shard
from pynori.documents.column_batches import MEDIA_TYPE, start_of_shards
from pynori.documents.wire import STAMP_FIELD
from pynori.http.core.response import Answer, StreamResponse, as_async, close_chunks
from pynori.http.handlers.columnar import offers_columns
from pynori.http.handlers.queries import query_in_body, stamp_field
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.query_parts import plan_without_index
from pynori.http.sharding.query_responses import open_query, respond
from pynori.queries import exports
from pynori.queries.pipeline.held import joint_stamp
from pynori.queries.plan.parsing import parsed
from pynori.queries.serializable import collection_of
from pynori.sharding.queries.shard_context import queried_shards
from pynori.sharding.shards import together

_STAMP: Final = re.compile(rf"{STAMP_FIELD}: (.*)\r\n")


class _Part(NamedTuple):
    stamp: str
    first_chunk: bytes
    later_chunks: AsyncIterator[bytes]


async def respond_in_columns(orchestrator: Orchestrator) -> Answer | None:
    """Return the columnar response to a query, or None if it needs one in JSON."""
    if not offers_columns(orchestrator.request) or not await _is_large_export(orchestrator):
        return None
    query = query_in_body(orchestrator.request)
    shards = queried_shards(orchestrator.map, query)
    open_parts = partial(_open_parts, orchestrator, shards)
    parts, opened = await orchestrator.at_cut(open_parts, _close_parts, collection_of(parsed(query)), shards)
    if len(parts) < len(shards):
        await opened.aclose()
        return None
    stamp = joint_stamp([part.stamp for part in parts])
    return await respond(_pieces_of(parts, opened), MEDIA_TYPE, stamp_field(stamp))


async def _open_parts(orchestrator: Orchestrator, shards: Sequence[Shard]) -> tuple[list[_Part], AsyncExitStack]:
    """Return the responses of the shards that send columns, and what closes them."""
    async with AsyncExitStack() as opened:

        async def open_part(shard: Shard) -> _Part | None:
            response = await orchestrator.send(shard)
            if not isinstance(response, StreamResponse):
                return None
            opened.push_async_callback(close_chunks, response.chunks)
            chunks = as_async(response.chunks)
            first = await anext(chunks)  # Closing a stream ends its query only once it has begun.
            return _Part(_stamp_in(response), first, chunks) if response.content_type == MEDIA_TYPE else None

        responses = await together(map(open_part, shards))
        return [response for response in responses if response is not None], opened.pop_all()


async def _close_parts(parts: tuple[list[_Part], AsyncExitStack]) -> None:
    _, opened = parts
    await opened.aclose()


async def _is_large_export(orchestrator: Orchestrator) -> bool:
    request = query_in_body(orchestrator.request)
    plan, _ = await plan_without_index(orchestrator.request.server, orchestrator.map.record_name, request)
    if exports.exported_fields(plan, request) is None:
        return False
    async with aclosing(await open_query(orchestrator, replace(request, page_size=0))) as counted:
        return counted.facts.total >= exports.DOCUMENTS_MIN


def _stamp_in(response: StreamResponse) -> str:
    match = _STAMP.search(response.fields.decode())
    return "" if match is None else match[1]


async def _pieces_of(parts: list[_Part], opened: AsyncExitStack) -> AsyncGenerator[bytes]:
    async with opened:
        yield start_of_shards(len(parts))
        for part in parts:
            yield part.first_chunk
            async for chunk in part.later_chunks:
                yield chunk
