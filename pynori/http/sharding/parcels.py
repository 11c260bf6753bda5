"""The routes of `pynori copy` for a sharded database. `documents/transfer.py` describes parcels.

A source is read in *rounds*, with one parcel from each shard. The position has an etag for each instance, so one
that takes over after a failure or a resharding is read from its beginning. Storing an item twice does no harm. The last
round is read at a cut, so the copy has all of a batch or none of it.

A target splits each parcel among its shards.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator
from functools import partial, reduce
from typing import Final

import msgspec
from pynori_core.documents import EMPTY_FRAME, Batch, add_frame, merge_vectors

from pynori import limits
from pynori.cluster.commands.levels import Feature
from pynori.cluster.model.sharding import ShardMap
from pynori.documents.contents import CONTENT_NAME
from pynori.documents.export.frames import frame_of, id_of_item, read_frame, select_contents
from pynori.documents.transfer import CHUNK_NAME, Parcel, contents_of, parcel_after, read_parcel
from pynori.errors import InvalidArgument, Unavailable, with_our_errors
from pynori.http.core.response import Response
from pynori.http.handlers.items import MESSAGE_PACK
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.runtime.net.calls import Items, Streamed
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.calls import Needs
from pynori.server.sharding.cuts import take_at_cut
from pynori.server.transfer.sharding.exports import open_exports
from pynori.sharding.cuts import close_streams
from pynori.sharding.shards import Instance, together

READ: Final = "parcel"
READ_AT_CUT: Final = "parcel at cut"
HOLD: Final = "hold tombstones"


class _Position(msgspec.Struct, array_like=True):
    etags: dict[str, int] = {}  # by the id of an instance
    has_caught_up: bool = False


def register(server: Server) -> None:
    calls = server.sharding.calls
    calls.register(READ, lambda *arguments: asyncio.to_thread(_read_parcel, *arguments))
    calls.register(READ_AT_CUT, partial(_serve_at_cut, server), takes_input=True)
    calls.register(HOLD, _serve_hold, Needs.OPEN)


async def get_parcel(orchestrator: Orchestrator) -> Response:
    """Return the round after `position`. Without one, only name the instances and tell whether they have items."""
    orchestrator.request.server.state.require_upgraded("copies of sharded databases", Feature.SHARD_PARCELS)
    if position := orchestrator.request.text("position"):
        return _response(await _read_round(orchestrator, _parse_position(position)))
    results = await orchestrator.shards.call_each(orchestrator.map.all_shards(), READ, {}, 1, ())
    parts = [read_parcel(result) for result in results]
    last_etag = sum(part.last_etag for part in parts if len(part.frame) > len(EMPTY_FRAME))
    return _response(Parcel("", last_etag=last_etag, position="[]", instances=[part.source for part in parts]))


def _parse_position(text: str) -> _Position:
    try:
        position = msgspec.json.decode(text, type=_Position)
    except msgspec.DecodeError as error:
        raise InvalidArgument(f"'position' must come from an earlier response: {error}") from None
    if not all(0 <= etag < 2**63 for etag in position.etags.values()):
        raise InvalidArgument("'position' must come from an earlier response: an etag is out of range")
    return position


async def _read_round(orchestrator: Orchestrator, position: _Position) -> Parcel:
    shards = orchestrator.map.all_shards()
    collections = await _hold_tombstones(orchestrator)
    arguments = (position.etags, limits.REPLICATION_BATCH_SIZE_BYTES_MAX // len(shards), collections)
    if position.has_caught_up:
        streams = await open_exports(orchestrator.request.server, orchestrator.map.name, READ_AT_CUT, *arguments)
        try:
            results = await together(anext(stream.items) for stream in streams)
        finally:
            await close_streams(streams)
    else:
        results = await orchestrator.shards.call_each(shards, READ, *arguments)
    parts = [read_parcel(result) for result in results]
    reached = _Position({part.source: part.last_etag for part in parts}, all(part.is_last for part in parts))
    parcel = Parcel("", position=msgspec.json.encode(reached).decode())
    parcel.parts = [Parcel(part.source, part.frame, contents=part.contents) for part in parts]
    if position.has_caught_up and reached.has_caught_up:
        parcel.is_last = True
        parcel.vector = reduce(merge_vectors, (part.vector for part in parts))
        parcel.numbers = dict(sorted(entry for part in parts for entry in part.numbers.items()))  # The highest stays.
    return parcel


async def _hold_tombstones(orchestrator: Orchestrator) -> list[str]:
    """Have all instances that a later round may read keep their tombstones, and return their collections."""
    network = orchestrator.shards.network

    async def hold(instance: Instance) -> list[str]:
        try:
            return list(await network.send(instance, HOLD, ()))
        except Unavailable:
            return []

    instances = [Instance.of(group, node) for group in orchestrator.map.groups for node in group.topology.instances]
    results = await together(hold(instance) for instance in instances if network.is_reachable(instance.node))
    return sorted({name for names in results for name in names})


def _serve_hold(opened: OpenDatabase) -> list[str]:
    opened.database.tombstones.hold_a_while(0)
    return [name for name, *_ in opened.database.store.collections()]


def _read_parcel(opened: OpenDatabase, etags: dict[str, int], size_bytes: int, collections: list[str]) -> bytes:
    return parcel_after(opened.database.store, etags.get(opened.database.id, 0), size_bytes, collections)


async def _serve_at_cut(
    server: Server, opened: OpenDatabase, orders: Items, etags: dict[str, int], size_bytes: int, collections: list[str]
) -> Streamed:
    parcel = await take_at_cut(
        opened, server.state, orders, lambda _: _read_parcel(opened, etags, size_bytes, collections)
    )

    async def items() -> AsyncIterator[bytes]:
        yield parcel

    return Streamed(None, items())


async def get_chunks(orchestrator: Orchestrator) -> Response:
    """Return each of the named chunks from the first shard that has it."""
    names = bytes(orchestrator.request.body)
    parcel = Parcel("")
    for shard in orchestrator.map.all_shards():
        chunks = read_parcel((await orchestrator.whole(shard, body=names)).body).chunks
        parcel.chunks += chunks
        received = {CHUNK_NAME.unpack_from(chunk) for chunk in chunks}
        names = b"".join(CHUNK_NAME.pack(*name) for name in CHUNK_NAME.iter_unpack(names) if name not in received)
        if not names:
            break
    return _response(parcel)


async def post_parcel(orchestrator: Orchestrator) -> Response:
    """Give each shard its items, or all of a parcel without items. It may be repeated after ShardMoved."""
    parcel = read_parcel(orchestrator.request.body)
    if not parcel.instances:
        raise InvalidArgument("items for a sharded database must name its instances. Upgrade the client.")
    parts = await asyncio.to_thread(_split_parcel, parcel, orchestrator.map) if parcel.frame else {}
    for shard in orchestrator.map.all_shards():
        if shard.number in parts or not parcel.frame:
            await orchestrator.whole(shard, body=msgspec.msgpack.encode(parts.get(shard.number, parcel)))
    return Response(204)


@with_our_errors
def _split_parcel(parcel: Parcel, shard_map: ShardMap) -> dict[int, Parcel]:
    """Return a parcel for each shard that owns some of the items, by its number."""
    add_frame(Batch(), parcel.frame)  # This validates it.
    version, items = read_frame(parcel.frame)
    by_shard: dict[int, list[bytes]] = defaultdict(list)
    for item in items:
        by_shard[shard_map.shard_of(id_of_item(item)).number].append(item)
    contents = contents_of(parcel)
    parts = {}
    for number, own_items in by_shard.items():
        names = b"".join(CONTENT_NAME.pack(*content) for content in select_contents(own_items, contents))
        parts[number] = msgspec.structs.replace(parcel, frame=frame_of(own_items, version), contents=names)
    return parts


def _response(parcel: Parcel) -> Response:
    return Response(200, msgspec.msgpack.encode(parcel), b"", MESSAGE_PACK)
