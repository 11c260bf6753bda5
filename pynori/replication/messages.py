"""Encodes and decodes the messages between the two ends of a link. PROTOCOL.md says when each is sent.

    Batch (1)    position u64 | flags u8 | vector size u16 | vector | items
    Accepted (2) position u64 | vector size u16 | vector
    Refused (3)  the reason, UTF-8
    Own (4)      vector of counters, ASCII
    Offer (6)    for each content of an attachment: digest, 32 bytes | size u64
    Bytes (7)    the next bytes of the wanted contents
    Wanted (8)   in response to Offer, the contents that the receiver lacks; in response to Bytes, nothing
    Receipts (20) for each: name, 24 bytes | size u32 | receipt

All integers are little endian. `items` is a *frame*, the engine's encoding of a list of items, which the engine
validates when the batch is applied.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass

from pynori_core.base import EngineError
from pynori_core.documents import parse_vector

from pynori import limits
from pynori.errors import InvalidArgument, from_engine

BATCH, ACCEPTED, REFUSED, OWN = 1, 2, 3, 4
OFFER, BYTES, WANTED = 6, 7, 8
RECEIPTS = 20
_IS_END = 1  # flag of a batch that ends the sender's stream: a vector follows
_BATCH = struct.Struct("<QBH")
_ACCEPTED = struct.Struct("<QH")


@dataclass(frozen=True, slots=True)
class ReplicationBatch:
    """Items of the sender's database, and the position that the receiver has reached with them."""

    position: int  # the sender's etag up to which the receiver needs nothing more
    vector: str  # of the sender's database when the batch ends the stream; else ""
    items: bytes  # b"": only position and vector are new
    receipts: bytes = b""  # at the receiver: the payload of the Receipts message before this batch


@dataclass(frozen=True, slots=True)
class Accepted:
    """What the receiver has on disk."""

    position: int  # the sender's etag up to which the receiver has everything
    vector: str  # of the receiver's database


def encode_batch(batch: ReplicationBatch) -> bytes:
    vector = batch.vector.encode("ascii")
    return b"".join((_BATCH.pack(batch.position, _IS_END if vector else 0, len(vector)), vector, batch.items))


def decode_batch(payload: bytes) -> ReplicationBatch:
    """Decode a Batch message, or raise InvalidArgument if it is malformed."""
    if len(payload) < _BATCH.size:
        raise InvalidArgument(f"the batch ends within its header: it has {len(payload)} bytes")
    position, flags, size = _BATCH.unpack_from(payload)
    end = _BATCH.size + size
    if end > len(payload) or flags > _IS_END or bool(size) != bool(flags & _IS_END):
        raise InvalidArgument(
            f"the header of the batch does not fit its {len(payload)} bytes: flags {flags}, a vector of {size} bytes"
        )
    return ReplicationBatch(position, _vector(payload[_BATCH.size : end]), payload[end:])


def encode_accepted(accepted: Accepted) -> bytes:
    vector = accepted.vector.encode("ascii")
    return _ACCEPTED.pack(accepted.position, len(vector)) + vector


def decode_accepted(payload: bytes) -> Accepted:
    """Decode an Accepted message, or raise InvalidArgument if it is malformed."""
    if len(payload) < _ACCEPTED.size:
        raise InvalidArgument(f"the acceptance ends within its header: it has {len(payload)} bytes")
    position, size = _ACCEPTED.unpack_from(payload)
    if _ACCEPTED.size + size != len(payload):
        raise InvalidArgument(f"the acceptance has {len(payload)} bytes, which its vector of {size} bytes does not fit")
    return Accepted(position, _vector(payload[_ACCEPTED.size :]))


def encode_refused(reason: str) -> bytes:
    return reason.encode("utf-8", "replace")[: limits.CHANNEL_REFUSAL_SIZE_BYTES_MAX]


def decode_refused(payload: bytes) -> str:
    return payload.decode("utf-8", "replace")


def encode_own(vector: str) -> bytes:
    return vector.encode("ascii")


def decode_own(payload: bytes) -> str:
    """Return the vector of an Own message, or raise InvalidArgument if it is malformed."""
    vector = _vector(payload)
    try:
        parse_vector(vector)
    except EngineError as error:
        raise from_engine(error) from error
    return vector


def _vector(data: bytes) -> str:
    try:
        return data.decode("ascii")
    except UnicodeDecodeError:
        raise InvalidArgument("the change vector is not ASCII") from None
