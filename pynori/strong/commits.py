"""Encodes an offer as the body of a commit, and turns a body into the batch with which another member writes it.

The body of an encrypted database is sealed with its key, so that no log and no witness has its documents in the clear.
"""

from __future__ import annotations

import io
import struct
from typing import Final

import msgspec
from pynori_core.documents import Batch, add_frame
from pynori_core.writer import STRONG_COMMIT_ID, Offer, write_agreed_note

from pynori.documents.contents import CHUNK_NUMBER
from pynori.documents.kinds import Kind
from pynori.documents.receipts import add_arrived
from pynori.errors import with_our_errors
from pynori.security.keys import Key
from pynori.security.sealed import SealedWriter, read_sealed
from pynori.strong.messages import Entry

_EFFECT: Final = struct.Struct("<HHI")  # kind, size of the key, size of the body; see `writer/effects.pyx`
_POSITION_EFFECT: Final = 2
_NOTE_EFFECT: Final = 3


class Commit(msgspec.Struct, array_like=True, gc=False):
    """An offer as the other members get it."""

    last_etag: int
    vector: str
    frame: bytes
    receipts: bytes
    effects: bytes


_decode = msgspec.msgpack.Decoder(Commit).decode


@with_our_errors
def encode_offer(offer: Offer, key: Key | None) -> bytes:
    """Return the body of an offer. Raise the error that its followers would meet, since that would stop them all."""
    commit = Commit(offer.last_etag, offer.vector, offer.frame, offer.receipts, offer.effects)
    _batch_of(commit, 1)
    body = msgspec.msgpack.encode(commit)
    if key is None:
        return body
    sealed = io.BytesIO()
    with SealedWriter(sealed, key) as writer:
        writer.write(body)
    return sealed.getvalue()


@with_our_errors
def decode_commit(entry: Entry, body: bytes, key: Key | None) -> tuple[Batch, int]:
    """Return the batch of a commit, and the etag above which an instance must continue.

    Every member keeps up with the author's etags, so that change vectors and the ids that are made from etags rise
    along the sequence.
    """
    if key is not None:
        body = read_sealed(io.BytesIO(body), key, "a commit").read()
    commit = _decode(body)
    return _batch_of(commit, entry.id), commit.last_etag


def _batch_of(commit: Commit, id: int) -> Batch:
    batch = Batch()
    batch.set_position(STRONG_COMMIT_ID, id)  # Only the frame and the receipts may exceed the limits of a batch.
    _add_effects(batch, commit.effects)
    add_frame(batch, commit.frame, commit.vector, is_agreed=True)
    add_arrived(batch, commit.receipts)
    return batch


def _add_effects(batch: Batch, effects: bytes) -> None:
    offset = 0
    while offset < len(effects):
        kind, key_size, body_size = _EFFECT.unpack_from(effects, offset)
        body_offset = offset + _EFFECT.size + key_size
        key = effects[offset + _EFFECT.size : body_offset]
        body = effects[body_offset : body_offset + body_size]
        offset = body_offset + body_size
        if kind == _POSITION_EFFECT:
            batch.set_position(key.decode(), int.from_bytes(body, "little"))
        elif kind == _NOTE_EFFECT:
            notes_id, _, name = key.partition(b"\0")
            write_agreed_note(batch, notes_id.decode(), name, body)
        else:
            content_id = key[: -CHUNK_NUMBER.size].decode()
            payload = bytes.fromhex(content_id) + key[-CHUNK_NUMBER.size :] + body
            batch.extend(Kind.CONTENT, content_id, payload, grows=bool(body))
