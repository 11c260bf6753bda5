"""Gathers the members of a sharded query's JSON response that accompany its results.

These are the included documents, the included counters, time series and revisions (together *extensions*), and the
*annotations*: highlights, explanations, timings and compare-exchange values.

Each shard sends a `Members`, which has its annotations and names what its results on the page want included. The
annotations are merged here. An included document or extension may belong to any shard, so it is then read from the
shard that holds it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.documents.counters import check_included
from pynori.documents.other_shards import Fetched, ForeignDocument, as_read
from pynori.queries.request import QueryRequest
from pynori.queries.results.extensions import WantedExtensions, WantedRevisions, join_names
from pynori.queries.results.includes import check_included_count, included_member
from pynori.queries.sharding.part import Members
from pynori.sharding.fetches import DocumentSource, MomentSource, fetched_in_order
from pynori.sharding.queries.page import encode_request
from pynori.sharding.shards import Shards, together
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori.queries.results.series_query import SeriesResult

EXTENSIONS_CALL: Final = "query extensions"
HELD_EXTENSIONS_CALL: Final = "extensions at moment"
SERIES_CALL: Final = "query series"
HELD_SERIES_CALL: Final = "series at moment"

_decode_extensions = msgspec.json.Decoder(dict[str, dict[str, msgspec.Raw] | list[msgspec.Raw]]).decode


async def included_documents(
    shards: Shards, parts: Sequence[Members], source: DocumentSource | None
) -> AsyncIterator[bytes]:
    """Yield the properties of `Includes`, without its braces."""
    ids = {lower(id): id for part in parts for id in part.included_ids}
    check_included_count(len(ids))
    for part in parts:
        for result_id in part.result_ids:
            ids.pop(result_id, None)
    separator = b""
    remaining_ids = iter(ids.values())
    async for fetched in fetched_in_order(shards, list(ids.values()), source=source):
        if member := included_member(next(remaining_ids), partial(_read, fetched)):
            yield separator + member
            separator = b","


def _read(fetched: Fetched, id: str) -> ForeignDocument | None:
    return as_read(fetched, conflict_raises=True)


async def further_members(shards: Shards, parts: Sequence[Members], source: MomentSource | None) -> dict[str, Any]:
    """Return the members of the response other than `Includes`: the annotations and the included extensions."""
    members: dict[str, Any] = {}
    for part in parts:
        _add_annotations(members, msgspec.json.decode(part.annotations))
    return members | await included_extensions(shards, [part.extensions for part in parts], source)


async def included_extensions(
    shards: Shards, parts: Sequence[WantedExtensions], source: MomentSource | None
) -> dict[str, Any]:
    """Return the members of the response that have counters, time series and revisions, now or at a held moment."""
    wanted = [part for part in parts if part != WantedExtensions()]
    if not wanted:
        return {}
    if source is None:
        return await shards.retrying(partial(_read_present_extensions, shards, wanted))
    return await held_extensions(source, wanted, source.map.all_shards())


async def held_extensions(
    source: MomentSource, wanted: Sequence[WantedExtensions], holders: Sequence[Shard]
) -> dict[str, Any]:
    """Return such members from a held moment. `holders` are the shards that may have one of the extensions."""
    by_number = _by_holder(source.map, wanted)
    call = source.shards.call
    calls = (call(shard, HELD_EXTENSIONS_CALL, by_number[shard.number], source.moment_id) for shard in holders)
    return _merge_extensions(await together(calls))


async def call_for_series(
    shards: Shards, request: QueryRequest, owner_id: str, key: str | int, id: str, bound_json: bytes
) -> SeriesResult:
    """Run a time-series query in the shard that has the series."""
    from pynori.queries.results.series_query import SeriesResult  # slow to import

    arguments = (encode_request(request), key, id, bound_json)
    name = HELD_SERIES_CALL if request.moment_id else SERIES_CALL
    result = await shards.call_owner(owner_id, request.moment_id, name, *arguments)
    return msgspec.convert(result, SeriesResult)


def _add_annotations(members: dict[str, Any], annotations: dict[str, Any]) -> None:
    """Merge the annotations of one shard into the members of the response."""
    if (values := annotations.get("CompareExchangeValueIncludes")) is not None:
        members.setdefault("CompareExchangeValueIncludes", {}).update(values)
    if (highlights := annotations.get("Highlightings")) is not None:
        for field, fragments in highlights.items():
            _extend_lists(members.setdefault("Highlightings", {}).setdefault(field, {}), fragments)
    if (explanations := annotations.get("Explanations")) is not None:
        _extend_lists(members.setdefault("Explanations", {}), explanations)
    if (timings := annotations.get("Timings")) is not None:
        members["Timings"] = _longer_spans(members.get("Timings", timings), timings)


def _longer_spans(left: dict[str, Any], right: dict[str, Any]) -> dict[str, Any]:
    """Return timings that have for each span the longer of its two durations."""
    spans = dict(left["Timings"] or {})
    for name, span in (right["Timings"] or {}).items():
        spans[name] = _longer_spans(spans.get(name, span), span)
    return {"DurationInMs": max(left["DurationInMs"], right["DurationInMs"]), "Timings": spans or None}


def _extend_lists(lists: dict[str, list[str]], additions: dict[str, list[str]]) -> None:
    for key, items in additions.items():
        lists.setdefault(key, []).extend(items)


async def _read_present_extensions(shards: Shards, wanted: Sequence[WantedExtensions]) -> dict[str, Any]:
    """Ask each shard for the wanted extensions that it holds, and merge the results."""
    shard_map = shards.map
    by_number = _by_holder(shard_map, wanted)
    calls = (shards.call(shard, EXTENSIONS_CALL, by_number[shard.number]) for shard in shard_map.all_shards())
    return _merge_extensions(await together(calls))


def _merge_extensions(responses: Sequence[bytes]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for json in responses:
        for name, value in _decode_extensions(json).items():
            if isinstance(value, dict):
                members.setdefault(name, {}).update(value)
            else:
                members.setdefault(name, []).extend(value)
    return members


def _by_holder(shard_map: ShardMap, parts: Sequence[WantedExtensions]) -> dict[int, WantedExtensions]:
    """Return which extensions to ask of each shard, by the shard's number.

    A change vector does not tell which shard has its revision, so those vectors go to all shards.
    """
    counters: dict[int, dict[str, tuple[str, ...]]] = {shard.number: {} for shard in shard_map.shards}
    series: dict[int, dict[Any, None]] = {number: {} for number in counters}  # The inner dicts are ordered sets.
    revision_ids: dict[int, dict[str, None]] = {number: {} for number in counters}
    revisions = [part.revisions for part in parts if part.revisions is not None]
    for part in parts:
        for id, names in (part.counters or {}).items():
            shard_counters = counters[shard_map.shard_of(id).number]
            shard_counters[id] = join_names(shard_counters.get(id, names), names)
        for wanted in part.series or ():
            series[shard_map.shard_of(wanted.id).number][wanted] = None
    check_included(sum(map(len, counters.values())))
    for id in (id for part in revisions for id in part.ids):
        revision_ids[shard_map.shard_of(id).number][id] = None
    vectors = list(dict.fromkeys(vector for part in revisions for vector in part.change_vectors))
    before = next((part.before for part in revisions if part.before is not None), None)
    return {
        number: WantedExtensions(
            None if parts[0].counters is None else counters[number],
            None if parts[0].series is None else list(series[number]),
            WantedRevisions(vectors, list(revision_ids[number]), before) if revisions else None,
        )
        for number in counters
    }
