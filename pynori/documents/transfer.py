"""A whole database on its way into another, in the frames of replication: items keep their versions and times."""

from __future__ import annotations

import msgspec
from pynori_core.documents import EMPTY_FRAME, Batch, DocumentStore, add_frame, format_database_id, outgoing

from pynori import limits
from pynori.documents.numbers import POSITION_PREFIX, id_prefix
from pynori.errors import InvalidArgument, with_our_errors


class Parcel(msgspec.Struct):
    """Some items. It travels as MessagePack."""

    source: str  # the id of the instance
    frame: bytes
    last_etag: int
    is_last: bool
    # In the last one: what the source has seen, and by HiLo tag the highest number that it has given away.
    vector: str = ""
    numbers: dict[str, int] = {}


@with_our_errors
def parcel_after(store: DocumentStore, etag: int) -> bytes:
    """The next parcel. Blocks."""
    found = outgoing(store, etag, "", limits.REPLICATION_BATCH_ITEMS_MAX, limits.REPLICATION_BATCH_SIZE_BYTES_MAX)
    parcel = Parcel(format_database_id(store.database_id), found.frame, found.last_etag, found.ended)
    if found.ended:
        tags = {id_prefix(name)[:-1] for name, _, _, _ in store.collections()}
        fitting = (tag for tag in tags if len((POSITION_PREFIX + tag).encode()) <= limits.COLLECTION_NAME_SIZE_MAX)
        parcel.vector = found.vector
        parcel.numbers = {tag: store.position(POSITION_PREFIX + tag) for tag in fitting}
    return msgspec.msgpack.encode(parcel)


def read_parcel(data: bytes) -> Parcel:
    """Raises: InvalidArgument."""
    try:
        return msgspec.msgpack.decode(data, type=Parcel)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidArgument(f"the body is no parcel of items: {error}") from None


@with_our_errors
def batch_of(store: DocumentStore, data: bytes) -> Batch:
    """The batch that stores a parcel. Blocks. Raises: InvalidArgument."""
    parcel = read_parcel(data)
    batch = Batch()
    for tag, number in parcel.numbers.items():
        if number > store.position(POSITION_PREFIX + tag):
            batch.set_position(POSITION_PREFIX + tag, number)
    add_frame(batch, parcel.frame or EMPTY_FRAME, parcel.vector)
    return batch
