"""Copies a whole database into another one, so that all items keep their change vectors and times.

The source is read in *parcels*, each of which wraps a replication frame. The client that drives the copy fetches a
parcel from the source and stores it in the target. It then does the same for the chunks of the attachment contents that
the parcel refers to. The contents come second because the target would delete a content that nothing refers to yet.

A sharded target gets the contents first, after an *announcement* that makes it hold them. Its copy goes on after a
failover, and must not leave the failed instance with attachments that lack their contents.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Annotated

import msgspec
from pynori_core.documents import (
    EMPTY_FRAME,
    Batch,
    DocumentSnapshot,
    DocumentStore,
    add_frame,
    format_database_id,
    outgoing,
)

from pynori import limits
from pynori.documents.contents import (
    CHUNK_NUMBER,
    CHUNK_SIZE_BYTES,
    CONTENT_NAME,
    HASH_SIZE_BYTES,
    USED,
    Content,
)
from pynori.documents.kinds import Kind, noted_count
from pynori.documents.numbers import POSITION_PREFIX, id_prefix
from pynori.errors import Corrupt, InvalidArgument, with_our_errors

CHUNK_NAME = struct.Struct(f"{HASH_SIZE_BYTES}s{CHUNK_NUMBER.size}s")


class Parcel(msgspec.Struct):
    """Some items, or some chunks of contents. It travels as MessagePack."""

    source: str  # the id of the instance
    frame: bytes = b""
    last_etag: int = 0
    is_last: bool = False
    contents: bytes = b""  # digest and size of each content that the frame names
    chunks: list[bytes] = []  # Each chunk is preceded by its digest and its number.
    # Only in the last parcel: the source's change vector, and the highest number handed out for each HiLo tag.
    vector: str = ""
    numbers: dict[str, Annotated[int, msgspec.Meta(ge=0)]] = {}
    # Only from a sharded database: the parcel of each shard, and where to go on (`http/sharding/parcels.py`).
    parts: list[Parcel] = []
    position: str = ""
    instances: list[str] = []  # The ids of those that serve a sharded database. No other stores the parcel.
    is_announcement: bool = False  # Its items are not to be stored yet, but their contents are to be expected.


@with_our_errors
def parcel_after(
    store: DocumentStore, etag: int, size_bytes: int | None = None, collections: Iterable[str] = ()
) -> bytes:
    """Return the encoded parcel with the items after an etag. `collections` is for `given_numbers`. Blocks."""
    size_bytes = size_bytes or limits.REPLICATION_BATCH_SIZE_BYTES_MAX
    found = outgoing(store, etag, "", limits.REPLICATION_BATCH_ITEMS_MAX, size_bytes)
    parcel = Parcel(format_database_id(store.database_id), found.frame, found.last_etag, found.ended, found.contents)
    if found.ended:
        parcel.vector = found.vector
        parcel.numbers = given_numbers(store, collections)
    return msgspec.msgpack.encode(parcel)


def given_numbers(store: DocumentStore, collections: Iterable[str] = ()) -> dict[str, int]:
    """Return the highest number that this instance has handed out for the HiLo tag of each collection.

    `collections` adds collections that only other shards have.
    """
    tags = {id_prefix(name)[:-1] for name in (*collections, *(name for name, _, _, _ in store.collections()))}
    fitting = (tag for tag in tags if len((POSITION_PREFIX + tag).encode()) <= limits.COLLECTION_NAME_SIZE_MAX)
    return {tag: store.position(POSITION_PREFIX + tag) for tag in fitting}


def contents_of(parcel: Parcel) -> list[Content]:
    """Return the contents that a parcel's items need, each once. Raises: InvalidArgument."""
    if len(parcel.contents) % CONTENT_NAME.size:
        raise InvalidArgument(f"the contents of a batch of items have an invalid size, {len(parcel.contents)} bytes")
    return list(map(Content._make, dict.fromkeys(CONTENT_NAME.iter_unpack(parcel.contents))))


def chunk_names(parcel: Parcel) -> Iterator[list[bytes]]:
    """Yield the names of the chunks that a parcel's items need, in lists that each fit into one parcel."""
    names: list[bytes] = []
    size_bytes = 0
    for content in contents_of(parcel):
        for number in range(content.chunk_count):
            names.append(content.digest + CHUNK_NUMBER.pack(number))
            size_bytes += min(content.size_bytes, CHUNK_SIZE_BYTES)
            if size_bytes >= limits.UPLOAD_STEP_SIZE_BYTES or len(names) == limits.REPLICATION_BATCH_ITEMS_MAX:
                yield names
                names, size_bytes = [], 0
    if names:
        yield names


@with_our_errors
def parcel_of_chunks(store: DocumentStore, names: bytes) -> bytes:
    """Return an encoded parcel with some chunks. `names` is one list from `chunk_names`, concatenated.

    The chunks of attachments that have been deleted since are left out. Blocks. Raises: Corrupt.
    """
    if len(names) % CHUNK_NAME.size or len(names) > CHUNK_NAME.size * limits.REPLICATION_BATCH_ITEMS_MAX:
        raise InvalidArgument(f"the chunk names of a batch of items have an invalid size, {len(names)} bytes")
    parcel, size_bytes = Parcel(format_database_id(store.database_id)), 0
    with closing(DocumentSnapshot(store)) as snapshot:
        for digest, number in CHUNK_NAME.iter_unpack(names):
            if size_bytes >= limits.UPLOAD_STEP_SIZE_BYTES:
                raise InvalidArgument("these chunks are too large for one request")
            if (chunk := snapshot.extension(Kind.CONTENT, digest.hex(), number)) is not None:
                parcel.chunks.append(digest + number + chunk.body)
                size_bytes += len(chunk.body)
            elif noted_count(snapshot, USED, digest):
                raise Corrupt(f"the attachment with the hash {Content(digest, 0).hash} has lost its content")
    return msgspec.msgpack.encode(parcel)


def read_parcel(data: bytes) -> Parcel:
    """Decode a parcel. Raises InvalidArgument if it is malformed."""
    try:
        return msgspec.msgpack.decode(data, type=Parcel)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidArgument(f"the body is not a batch of items: {error}") from None


@with_our_errors
def batch_of(store: DocumentStore, data: bytes) -> Batch:
    """The batch that stores a parcel. Blocks. Raises: InvalidArgument."""
    parcel = read_parcel(data)
    batch = Batch()
    for tag, number in parcel.numbers.items():
        if number > store.position(POSITION_PREFIX + tag):
            batch.set_position(POSITION_PREFIX + tag, number)
    for chunk in parcel.chunks:
        batch.extend(Kind.CONTENT, chunk[:HASH_SIZE_BYTES].hex(), chunk)
    add_frame(batch, parcel.frame or EMPTY_FRAME, parcel.vector)
    return batch
