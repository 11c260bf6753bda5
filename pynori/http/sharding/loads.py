"""Loads documents by id from a sharded database.

If one shard holds all ids and nothing is included from elsewhere, the request is forwarded to it. Otherwise `_Load`
fetches the documents in the order of the request. It notes the ids, change vectors and compare-exchange keys at their
include paths, and then fetches those too.

**Invariant:** the documents of a response have all of a batch, or none of it. A load is confirmed before it is sent.
One that is too large to wait for that, or that writes keep outdating, reads snapshots that the shards hold. So does one
that includes counters, time series or revisions, whose changes the etags of documents do not show.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from functools import partial
from itertools import product, starmap
from typing import Any, Final

from pynori_core.base import xxh3_64_of
from pynori_core.documents import key_of
from pynori_core.encoding import parse_json

from pynori import limits
from pynori.documents.other_shards import ForeignDocument, as_read
from pynori.documents.precedence import WHOLE_DATABASE
from pynori.documents.revisions import moment_ticks
from pynori.errors import LimitExceeded, with_our_errors
from pynori.http.core.conditions import IF_NONE_MATCH
from pynori.http.core.response import (
    Answer,
    Reply,
    Response,
    StreamResponse,
    close_chunks,
    encode_json,
    tagged_response,
)
from pynori.http.core.stream import read_ahead
from pynori.http.handlers import compare_exchange, documents
from pynori.http.handlers.series_ranges import includes_in
from pynori.http.sharding.load_sources import HeldDocuments, LatestDocuments
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.queries.json_text import fields_of
from pynori.queries.results.extensions import WantedExtensions, WantedRevisions, WantedSeries
from pynori.queries.results.includes import ids_at
from pynori.rql.ast import split_path
from pynori.runtime.scheduling import gil
from pynori.server.sharding.read_cuts import ReadCut
from pynori.sharding.fetches import DocumentSource, MomentSource, fetched_in_order
from pynori.sharding.queries.members import held_extensions
from pynori.sharding.queries.page import Closable

ONE_MISSING: Final = b'{"Results":[null],'
_ATTEMPTS_BEFORE_SNAPSHOTS: Final = 3
_SERIES_KEYS: Final = frozenset(("timeseries", "timeseriestime", "timeseriescount"))

ReadExtensions = Callable[[Sequence[WantedExtensions]], Awaitable[dict[str, Any]]]


def load(orchestrator: Orchestrator, ids: list[str]) -> Reply:
    query = orchestrator.request.query
    includes_more = "include" in query or "revisions" in query or "cmpxchg" in query
    if not includes_more and len(ids) <= limits.LOOP_ITEMS_MAX:
        shard = orchestrator.map.shard_of(ids[0] if ids else "")
        if len(ids) < 2 or all(orchestrator.map.shard_of(id) is shard for id in ids):
            return orchestrator.forward(shard)
    documents.check_load(ids, query.get("include") or [])
    if documents.INCLUDE_KEYS.isdisjoint(query):
        return _load_from_shards(orchestrator, ids)
    return _load_with_extensions(orchestrator, ids)


async def _load_with_extensions(orchestrator: Orchestrator, ids: list[str]) -> Answer:
    """Read a held cut of the shards that the load needs. Its includes may name further ones, for the next attempt."""
    shards, shard_map = orchestrator.shards, orchestrator.map
    names_revisions = any(orchestrator.request.texts("revisions"))  # A change vector does not name its document.
    holders = shard_map.all_shards() if names_revisions else [shard for shard, _ in orchestrator.by_shard(ids or [""])]

    async def begin(moment_id: str) -> tuple[MomentSource, list[str]]:
        source = MomentSource(shards, shard_map, moment_id)
        return source, await _Load(orchestrator, ids, source).find_included_ids()

    while True:
        cut = ReadCut(shards, holders, [WHOLE_DATABASE], orchestrator.request.server.rand)
        (source, included_ids), held = await cut.open_held([], begin)
        lacking = [shard for shard, _ in orchestrator.by_shard(included_ids) if shard not in holders]
        if not lacking:
            loading = _Load(orchestrator, ids, source, partial(held_extensions, source, holders=holders))
            return await loading.respond(loading.pieces_from(held))
        await held.aclose()
        holders = [*holders, *lacking]


async def _load_from_shards(orchestrator: Orchestrator, ids: list[str]) -> Answer:
    for _ in range(_ATTEMPTS_BEFORE_SNAPSHOTS):
        latest = LatestDocuments(orchestrator.shards, orchestrator.map)
        loading = _Load(orchestrator, ids, latest)
        answer = await loading.respond(loading.pieces())
        if isinstance(answer, StreamResponse):
            await close_chunks(answer.chunks)
            break
        if await latest.confirm():
            return answer
    held = await _hold_snapshots(orchestrator, ids)
    loading = _Load(orchestrator, ids, held)
    return await loading.respond(loading.pieces_from(held))


async def _hold_snapshots(orchestrator: Orchestrator, ids: list[str]) -> HeldDocuments:
    """Return confirmed snapshots for a load, of only the shards that it needs.

    A cut waits for all batches of its shards, so the first attempt takes none. Each further one adds shards to it.
    """
    cut_numbers: set[int] = set()
    while True:
        async with AsyncExitStack() as cleanup:
            held = HeldDocuments(orchestrator.shards, orchestrator.map)
            cleanup.push_async_callback(held.aclose)
            if cut_numbers:
                await held.take_cut(orchestrator.request.server, cut_numbers)
            included_ids = await _Load(orchestrator, ids, held).find_included_ids()
            wanted = orchestrator.by_shard([*ids, *included_ids])
            if await held.confirm(wanted):
                cleanup.pop_all()
                return held
        cut_numbers.update(shard.number for shard, _ in wanted)


class _Load:
    """A load that needs several shards. A large response is streamed, and has no ETag."""

    def __init__(
        self,
        orchestrator: Orchestrator,
        ids: list[str],
        source: DocumentSource,
        read_extensions: ReadExtensions | None = None,
    ) -> None:
        self._read_extensions = read_extensions
        self._source = source
        self._orchestrator = orchestrator
        self._request = request = orchestrator.request
        self._ids = ids
        self._metadata_only = request.flag("metadataonly")
        self._include_paths = [split_path(path) for path in request.texts("include")]
        self._revision_paths = [split_path(path) for path in request.texts("revisions") if path]
        self._value_paths = request.texts("cmpxchg")
        # What the documents name at those paths.
        self._included: dict[bytes, None] = {}
        self._revision_vectors: dict[str, None] = {}
        self._value_keys: dict[str, None] = {}
        self._found_ids: dict[str, None] = {}

    async def respond(self, pieces: AsyncIterator[bytes]) -> Answer:
        answer = await read_ahead(StreamResponse(pieces), limits.WHOLE_ANSWER_SIZE_BYTES_MAX)
        if isinstance(answer, StreamResponse):
            return answer
        if len(self._ids) == 1 and answer.body.startswith(ONE_MISSING):
            return Response(304 if documents.NOT_FOUND_ETAG in self._request.etags(IF_NONE_MATCH) else 404)
        if self._value_paths:
            return answer
        return tagged_response(self._request, answer.body, f"{xxh3_64_of(answer.body):016x}")

    async def find_included_ids(self) -> list[str]:
        """Read the requested documents only to return the ids that they include."""
        if not self._include_paths:
            return []
        async with aclosing(fetched_in_order(self._orchestrator.shards, self._ids, source=self._source)) as in_order:
            async for fetched in in_order:
                if isinstance(fetched, ForeignDocument):
                    await self._result(fetched)
        return [key.decode() for key in self._included]

    async def pieces_from(self, held: Closable) -> AsyncIterator[bytes]:
        """Yield `pieces`, and then release the snapshots."""
        async with aclosing(held), aclosing(self.pieces()) as pieces:
            async for piece in pieces:
                yield piece

    async def pieces(self) -> AsyncGenerator[bytes]:
        """Yield the body: the documents, then those that they include, and then the other included data."""
        yield b'{"Results":['
        separator = b""
        async with aclosing(fetched_in_order(self._orchestrator.shards, self._ids, source=self._source)) as in_order:
            async for fetched in in_order:
                document = with_our_errors(as_read)(fetched, True)
                yield separator + (b"null" if document is None else await self._result(document))
                separator = b","
        yield b'],"Includes":{'
        requested_keys = set(map(key_of, self._ids)) if self._included else ()
        included = [key.decode() for key in self._included if key not in requested_keys]
        separator = b""
        async with aclosing(fetched_in_order(self._orchestrator.shards, included, source=self._source)) as in_order:
            async for fetched in in_order:
                if isinstance(fetched, ForeignDocument):
                    yield b"%b%b:%b" % (separator, encode_json(fetched.id), fetched.json)
                    separator = b","
        yield b"}%b}" % await self._other_members()

    async def _result(self, document: ForeignDocument) -> bytes:
        self._found_ids[document.id] = None
        if not (self._include_paths or self._revision_paths or self._value_paths or self._metadata_only):
            return document.json
        is_large = document.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX
        return await gil.run(is_large, partial(self._examine, document.json))

    def _examine(self, json: bytes) -> bytes:
        """Record what a document refers to at the include paths, and return its JSON for the response."""
        fields = fields_of(json)
        ids = (id for path in self._include_paths for id in ids_at(fields, path))
        self._included |= {key_of(id): None for id in ids if 0 < len(id.encode()) <= limits.ID_SIZE_BYTES_MAX}
        if len(self._included) > limits.INCLUDE_IDS_MAX:
            raise LimitExceeded(
                f"a load with includes must have at most {limits.INCLUDE_IDS_MAX} ids (INCLUDE_IDS_MAX)"
            )
        self._revision_vectors |= {vector: None for path in self._revision_paths for vector in ids_at(fields, path)}
        if self._value_paths:
            self._value_keys |= documents.keys_at([parse_json(json)], self._value_paths)
        return b'{"@metadata":%b}' % bytes(fields["@metadata"]) if self._metadata_only else json

    async def _other_members(self) -> bytes:
        """Return the members for counters, time series, revisions and compare-exchange values, each after a comma."""
        text = b""
        if self._read_extensions is not None:
            members = await self._read_extensions([self._wanted_extensions()])
            members.pop("IncludedCounterNames", None)  # Only the response to a query has it.
            text = b"," + encode_json(members)[1:-1]
        if not self._value_paths:
            return text
        await self._request.server.databases.catch_up("")  # the client may have written them through another node
        find = compare_exchange.finder(self._request.server.state, self._orchestrator.map.record_name)
        return text + documents.values_member(self._value_keys, find, {})

    def _wanted_extensions(self) -> WantedExtensions:
        """Return what the request includes of the documents that were found."""
        request = self._request
        wanted = WantedExtensions()
        if "counter" in request.query:
            wanted.counters = dict.fromkeys(self._found_ids, tuple(request.texts("counter")))
        if not _SERIES_KEYS.isdisjoint(request.query):
            wanted.series = list(starmap(WantedSeries.of, product(self._found_ids, includes_in(request))))
        if "revisions" in request.query or "revisionsbefore" in request.query:
            before = request.text("revisionsbefore")
            ticks = moment_ticks(before, "'revisionsBefore'") if before else None
            wanted.revisions = WantedRevisions(list(self._revision_vectors), list(self._found_ids), ticks)
        return wanted
