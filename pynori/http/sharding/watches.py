"""Returns pages of the change feed of a sharded database.

A client continues the feed from a *position*. Here that has the form `s1;BUCKETS@PLACE;...`, with one *part* after each
semicolon. A part says how far the client has read the documents in BUCKETS. Its PLACE is a position within one shard,
as `documents/watching.py` defines it. The position of an unsharded database counts as one part with all buckets.

A place stays valid in the shards that replace its shard, as it does on another instance. So after a split, each new
shard continues from the same place. After a merge, the new shard is read from several places, until they have reached
the same etag and are united into one part.
"""

from __future__ import annotations

import asyncio
import itertools
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

import msgspec
from pynori_core.documents import id_bucket

from pynori import limits
from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import ALL_BUCKETS, BUCKET_COUNT, Buckets, Shard
from pynori.documents.watching import SKIPS, common_position
from pynori.documents.wire import ChangedDocument, ChangePage
from pynori.errors import InvalidArgument
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.items import position_of
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.sharding.shards import together

PREFIX: Final = "s1;"  # with the version of the format
PAGE_SIZE_BYTES: Final = 4 * limits.WATCH_PAGE_SIZE_BYTES  # also counts the position that each change has
_PART: Final = re.compile(r"(\d{1,7}-\d{1,7}(?:,\d{1,7}-\d{1,7})*)@(.*)", re.ASCII)


@dataclass(slots=True)
class _Part:
    """How far the client has read the changes in some buckets of one shard."""

    shard: Shard
    buckets: Buckets
    place: str | None  # None means to start at the present end of the feed


async def page(orchestrator: Orchestrator) -> Response:
    """Return the next changes of all shards, or wait briefly for one."""
    request = orchestrator.request
    position = position_of(request)
    places = [(ALL_BUCKETS, None)] if position is None else parse_position(position)
    wait_ms = request.number("waitms", 0, 0, limits.WATCH_WAIT_MS)
    parts = [
        _Part(shard, shared, place)
        for shard in orchestrator.map.all_shards()
        for buckets, place in places
        if (shared := sharding.intersection(shard.buckets, buckets))
    ]
    first_pages = await together(_read(orchestrator, part, 0) for part in parts)
    joined = _join(parts, first_pages)
    if wait_ms and not joined.changes and not joined.has_more:
        joined = _join(parts, await _wait_for_changes(orchestrator, parts, wait_ms))
    times_ms = [first.expires_in_ms for first in first_pages if first.expires_in_ms is not None]
    joined.expires_in_ms = min(times_ms, default=None)
    joined.time = max([request.server.clock.now(), *(first.time for first in first_pages if first.time is not None)])
    return json_response(joined)


def parse_position(position: str) -> Sequence[tuple[Buckets, str | None]]:
    """Return the buckets and the place of each part of a position. Raises InvalidArgument."""
    if not position.startswith(PREFIX):
        return [(ALL_BUCKETS, position)]
    matches = [_PART.fullmatch(part) for part in position.removeprefix(PREFIX).split(";")]
    places = [(_parse_buckets(match[1]), match[2]) for match in matches if match is not None]
    sets = [buckets for buckets, _ in places]
    # Each part must be well-formed, and together they must have each bucket exactly once.
    if None in matches or sharding.union(sets) != ALL_BUCKETS or sum(map(sharding.count, sets)) != BUCKET_COUNT:
        raise InvalidArgument(f"expected the position of a change or a watch, got {position!r:.80}")
    return places


def _parse_buckets(ranges: str) -> Buckets:
    return sharding.union([[tuple(map(int, range.split("-"))) for range in ranges.split(",")]])


def _position(parts: Sequence[_Part]) -> str:
    """Return the position of all parts. One part keeps the plain form, which outlasts a cancelled conversion."""
    if len(parts) == 1:
        return str(parts[0].place)
    texts = (",".join(f"{start}-{end}" for start, end in part.buckets) + f"@{part.place}" for part in parts)
    return PREFIX + ";".join(texts)


async def _read(orchestrator: Orchestrator, part: _Part, wait_ms: int) -> ChangePage:
    """Return the next page of a part's shard, with only the changes in the part's buckets."""
    start = {"now": "true"} if part.place is None else {"position": part.place}
    query = urlencode({**start, "collection": orchestrator.request.text("collection"), "waitMs": wait_ms})
    response = await orchestrator.whole(part.shard, method="GET", query=query, body=b"")
    page = msgspec.json.decode(response.body, type=ChangePage)
    if part.buckets != part.shard.buckets:
        page.changes = [change for change in page.changes if sharding.contains(part.buckets, id_bucket(change.id))]
    return page


async def _wait_for_changes(orchestrator: Orchestrator, parts: Sequence[_Part], wait_ms: int) -> list[ChangePage]:
    """Return a page for each part as soon as the wait of one of them has ended. The others are empty."""
    reads = [asyncio.ensure_future(_read(orchestrator, part, wait_ms)) for part in parts]
    try:
        done, _ = await asyncio.wait(reads, return_when=asyncio.FIRST_COMPLETED)
        pages = dict(zip(done, await asyncio.gather(*done), strict=True))
    finally:
        for read in reads:
            read.cancel()
    return [
        pages.get(read) or ChangePage([], str(part.place), False, 0) for read, part in zip(reads, parts, strict=True)
    ]


def _join(parts: list[_Part], pages: Sequence[ChangePage]) -> ChangePage:
    """Take the changes of the pages in turn, so that no shard starves the others, and move the parts past them."""
    for part, page in zip(parts, pages, strict=True):
        if not page.changes:
            part.place = page.position
    changes: list[ChangedDocument] = []
    size_bytes = 0
    for row in itertools.zip_longest(*(page.changes for page in pages)):
        for part, page, change in zip(parts, pages, row, strict=True):
            if change is None:
                continue
            if size_bytes > PAGE_SIZE_BYTES:
                return ChangePage(changes, changes[-1].position, True, 0)
            part.place = page.position if change is page.changes[-1] else change.position
            change.position = _position(parts)
            changes.append(change)
            size_bytes += len(change.document) + len(change.position)
    has_more = any(page.has_more for page in pages)
    parts[:] = _unite(parts, has_more)
    return ChangePage(changes, _position(parts), has_more, 0)


def _unite(parts: Sequence[_Part], has_more: bool) -> list[_Part]:
    """Return the parts, with those of one shard combined into one if they have reached the same etag.

    Parts whose place still has the mark SKIPS are combined only at the end of the stream. They must be combined then:
    they would keep skipping forever if they count an instance that the shard's change vector has not inherited, and
    every merge would add more of them.
    """
    united: list[_Part] = []
    for _, of_shard in itertools.groupby(parts, lambda part: part.shard.number):
        shard_parts = list(of_shard)
        places = [str(part.place).split("|") for part in shard_parts]  # instance id, etag, vector and perhaps SKIPS
        have_met = all(place[:2] == places[0][:2] and not (has_more and place[-1] == SKIPS) for place in places)
        if have_met and len(shard_parts) > 1:
            shard_parts = [
                _Part(
                    shard_parts[0].shard,
                    shard_parts[0].shard.buckets,
                    common_position([str(part.place) for part in shard_parts]),
                )
            ]
        united += shard_parts
    return united
