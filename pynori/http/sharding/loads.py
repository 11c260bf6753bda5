"""Loads documents by id from a sharded database.

If one shard holds all ids and nothing is included from elsewhere, the request is forwarded to it. Otherwise `_Load`
fetches the documents in the order of the request. It notes the ids, change vectors and compare-exchange keys at their
include paths, and then fetches those too.

**Invariant:** the documents of a response have all of a batch, or none of it. A load is confirmed before it is sent.
One that is too large to wait for that, or that writes keep outdating, reads snapshots that the shards hold.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import AsyncExitStack, aclosing, closing
from functools import partial
from typing import Any, Final
from urllib.parse import urlencode

import msgspec
from pynori_core.base import xxh3_64_of
from pynori_core.documents import key_of
from pynori_core.encoding import parse_json

from pynori import limits
from pynori.documents.other_shards import ForeignDocument, as_read
from pynori.documents.revisions import included_revisions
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
from pynori.http.sharding.load_sources import HeldDocuments, LatestDocuments
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.queries.json_text import fields_of
from pynori.queries.results.includes import ids_at
from pynori.rql.ast import split_path
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.sharding.instance import DocumentSource, fetched_in_order
from pynori.sharding.shards import together

REVISIONS_CALL: Final = "included revisions"
ONE_MISSING: Final = b'{"Results":[null],'
_ATTEMPTS_BEFORE_SNAPSHOTS: Final = 3
# Query keys that the orchestrator handles itself. The others are passed on to the documents' shards.
_NOT_FOR_SHARDS: Final = ("id", "include", "cmpxchg", "revisions", "metadataonly")


def load(orchestrator: Orchestrator, ids: list[str]) -> Reply:
    query = orchestrator.request.query
    includes_more = "include" in query or "revisions" in query or "cmpxchg" in query
    if not includes_more and len(ids) <= limits.LOOP_ITEMS_MAX:
        shard = orchestrator.map.shard_of(ids[0] if ids else "")
        if len(ids) < 2 or all(orchestrator.map.shard_of(id) is shard for id in ids):
            return orchestrator.forward(shard)
    documents.check_load(ids, query.get("include") or [])
    return _load_from_shards(orchestrator, ids)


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

    def __init__(self, orchestrator: Orchestrator, ids: list[str], source: DocumentSource) -> None:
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
        self._guards: dict[str, Any] = {}

    async def respond(self, pieces: AsyncIterator[bytes]) -> Answer:
        answer = await read_ahead(StreamResponse(pieces), limits.WHOLE_ANSWER_SIZE_BYTES_MAX)
        if isinstance(answer, StreamResponse) or self._guards:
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

    async def pieces_from(self, held: HeldDocuments) -> AsyncIterator[bytes]:
        """Yield `pieces`, and then release the snapshots."""
        async with aclosing(held), aclosing(self.pieces()) as pieces:
            async for piece in pieces:
                yield piece

    async def pieces(self) -> AsyncGenerator[bytes, None]:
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
        members: dict[str, Any] = {}
        for part in await self._parts_of_shards():
            self._guards |= _members(part.get("CompareExchangeValueIncludes", b"{}"))
            for name in ("CounterIncludes", "TimeSeriesIncludes"):
                if name in part:
                    members.setdefault(name, {}).update(_members(part[name]))
            if "RevisionIncludes" in part:
                members.setdefault("RevisionIncludes", []).extend(_items(part["RevisionIncludes"]))
        if "revisions" in self._request.query:
            members.setdefault("RevisionIncludes", []).extend(await self._named_revisions())
        text = b"," + encode_json(members)[1:-1] if members else b""
        if not (self._value_paths or self._guards):
            return text
        if self._value_paths:  # the client may have written them through another node
            await self._request.server.databases.catch_up("")
        find = compare_exchange.finder(self._request.server.state, self._orchestrator.map.record_name)
        return text + documents.values_member(self._value_keys, find, self._guards)

    async def _parts_of_shards(self) -> list[dict[str, msgspec.Raw]]:
        """Ask the documents' own shards for their extensions and atomic guards."""
        query = {key: values for key, values in self._request.query.items() if key not in _NOT_FOR_SHARDS}
        if documents.INCLUDE_KEYS.isdisjoint(query) and self._request.text("txmode") != "ClusterWide":
            return []
        query_text = urlencode({**query, "metadataonly": ["true"]}, doseq=True)
        orchestrator = self._orchestrator
        # The empty id belongs to no document. With it, a shard responds in full even if its only document is missing.
        responses = await together(
            orchestrator.whole(shard, method="POST", query=query_text, body=encode_json({"Ids": [*ids, ""]}))
            for shard, ids in orchestrator.by_shard(self._ids)
        )
        return [_members(response.body) for response in responses]

    async def _named_revisions(self) -> list[msgspec.Raw]:
        """Fetch the included revisions. All shards are asked, because a change vector does not name its document."""
        if not self._revision_vectors:
            return []
        shards, vectors = self._orchestrator.map.all_shards(), list(self._revision_vectors)
        parts = await self._orchestrator.shards.call_each(shards, REVISIONS_CALL, vectors)
        return [revision for part in parts for revision in _items(part)]


async def serve_revisions(opened: OpenDatabase, vectors: Sequence[str]) -> bytes:
    @with_our_errors
    def read() -> bytes:
        with closing(opened.database.snapshot()) as snapshot:
            return encode_json(included_revisions(snapshot, vectors, (), None)["RevisionIncludes"])

    return await gil.run(True, read)


_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_items = msgspec.json.Decoder(list[msgspec.Raw]).decode
