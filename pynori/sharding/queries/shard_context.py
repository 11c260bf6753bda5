"""Decides which shards a query reads: those of the ids in its *shard context*, or all of them.

RavenDB's clients send the context as a parameter that the text of the query does not use. It selects whole shards and
is not a filter. Documents that the query loads or includes still come from any shard.

A query that needs nothing from outside the one shard of its context is sent there whole, and runs as without shards.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

import msgspec

from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.documents.wire import SHARD_CONTEXT
from pynori.errors import InvalidQuery
from pynori.letters import to_lower
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX, QUERY_SHORT_TEXT_SIZE_MAX
from pynori.queries.dependencies import reads_cluster_state
from pynori.queries.plan.parsing import parsed
from pynori.queries.request import QueryRequest
from pynori.queries.sharding.part import has_scripts, reads_other_shards
from pynori.rql.ast import Call, Query, is_call, is_id, walk
from pynori.rql.parser import parse

_TEXTS_CACHED: Final = 1_024  # A program has few queries, apart from their parameters.
_REFERENCE: Final = re.compile("load|include|counter|timeseries|attachment", re.IGNORECASE)  # also in scripts
_CONTEXT_NAME: Final = SHARD_CONTEXT.encode()


class _Context(msgspec.Struct, rename="pascal"):
    document_ids: list[str] | None = None
    prefixes: list[str] | None = None


class _Parameters(msgspec.Struct):
    context: _Context | list[str] | str = msgspec.field(name=SHARD_CONTEXT)


class _Body(msgspec.Struct, rename="pascal"):
    query: str
    query_parameters: _Parameters


_decode_body = msgspec.json.Decoder(_Body).decode


def context_ids(request: QueryRequest) -> tuple[str, ...]:
    """Return the ids to whose shards a query is limited, or none if it reads all shards. Raises InvalidQuery."""
    sent = request.parameters.get(SHARD_CONTEXT)
    if sent is None:
        return ()
    try:
        context: _Context | list[str] | str = msgspec.convert(sent, _Context | list[str] | str)
    except msgspec.ValidationError as error:
        raise InvalidQuery(f"{SHARD_CONTEXT} must name document ids: {error}") from None
    return _ids_in(context)


def _ids_in(context: _Context | list[str] | str) -> tuple[str, ...]:
    if not isinstance(context, _Context):
        return (context,) if isinstance(context, str) else tuple(context)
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


def follows_references(request: QueryRequest) -> bool:
    """Return whether a query may include or load documents or extensions, which it reads after its matches."""
    return _REFERENCE.search(request.text) is not None and _has_references(parsed(request))


def _has_references(query: Query) -> bool:
    fields = () if query.select is None else query.select.fields
    counters = (node for field in fields for node in walk(field.expression) if _names_owner_of_counter(node))
    return bool(query.includes or query.loads) or has_scripts(query) or any(counters)


def _names_owner_of_counter(node: object) -> bool:
    return isinstance(node, Call) and len(node.arguments) > 1 and to_lower(node.name) in ("counter", "counterraw")


def shards_of_cut(shard_map: ShardMap, requests: Sequence[QueryRequest]) -> Sequence[Shard]:
    """Return the shards of which some queries may read documents."""
    if not requests or any(map(follows_references, requests)):
        return shard_map.all_shards()
    return list({shard.number: shard for request in requests for shard in queried_shards(shard_map, request)}.values())


def sole_shard(shard_map: ShardMap, body: bytes) -> Shard | None:
    """Return the shard that can run the query in a request's body by itself, if any. Raises ShardUnavailable."""
    if len(body) > LOOP_BODY_SIZE_BYTES_MAX or _CONTEXT_NAME not in body:
        return None
    try:
        members = _decode_body(body)
    except msgspec.DecodeError, UnicodeError, RecursionError:  # The orchestrator words the error.
        return None
    ids = _ids_in(members.query_parameters.context)
    if not ids or len(members.query) > QUERY_SHORT_TEXT_SIZE_MAX or not _stays_in_shard(members.query):
        return None
    shard = shard_map.shard_of(ids[0])
    for id in ids[1:]:
        if shard_map.shard_of(id) is not shard:
            return None
    return shard


@lru_cache(_TEXTS_CACHED)
def _stays_in_shard(text: str) -> bool:
    """Return whether a query is valid, and looks up no id, which might belong to another shard."""
    try:
        query = parse(text)
    except InvalidQuery:
        return False
    fields = () if query.select is None else query.select.fields
    facets = [field.expression for field in fields if is_call(field.expression, "facet")]  # may name a setup document
    names_ids = any(is_id(node) for root in (query.where, *facets) if root is not None for node in walk(root))
    return not (names_ids or query.includes or reads_other_shards(query) or reads_cluster_state(text))
