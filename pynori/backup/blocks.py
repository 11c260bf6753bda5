"""All that a backup holds beside rows, cut into blocks. A file leaves out the blocks that its predecessor has listed.

Keys decide where a block ends, so a changed, new or deleted entry changes one block and does not shift the others.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Any, Final

import msgspec
from pynori_core.base import xxh3_64_of
from pynori_core.documents import DocumentSnapshot
from pynori_core.tools import backup_bitmap, backup_records

from pynori import limits
from pynori.backup.files import Piece
from pynori.backup.source import Moment, Origin
from pynori.documents import receipts
from pynori.security.keys import Key

DIGEST_SIZE_BYTES: Final = 12
NUMBER: Final = struct.Struct("<Q")  # begins a bitmap, and each row

Entries = list[tuple[bytes, bytes]]
read_entries = msgspec.msgpack.Decoder(Entries).decode


class Definition(msgspec.Struct):
    """The block RECORD."""

    record: dict[str, Any] = {}
    cluster_commands: int = 0
    origin: Origin | None = None


def blocks_of(moment: Moment) -> Iterator[tuple[Piece, bytes]]:
    """All blocks. The snapshot is closed as soon as it has been read."""
    number = -1
    while found := backup_bitmap(moment.snapshot, number + 1):
        number, bitmap = found
        yield Piece.BITMAP, NUMBER.pack(number) + bitmap
    for piece in (Piece.COLLECTIONS, Piece.DATABASE):
        yield from _cut(piece, _records(moment.snapshot, piece == Piece.COLLECTIONS))
    moment.snapshot.close()
    yield from agreed_blocks(moment)


def agreed_blocks(moment: Moment) -> Iterator[tuple[Piece, bytes]]:
    """Yield the blocks of what the cluster keeps of a database."""
    yield Piece.RECORD, msgspec.json.encode(Definition(moment.record, moment.cluster_commands, moment.origin))
    yield from _cut(Piece.IDENTITIES, sorted((name.encode(), b"%d" % last) for name, last in moment.identities.items()))
    yield from _cut(Piece.VALUES, moment.values)


def digest_of(piece: Piece, plain: bytes, key: Key | None) -> bytes:
    """key: of the file. Its summary lists digests in the clear, and they must not confirm a guess."""
    secret = b"" if key is None else key.derive("pynori backup blocks")
    return blake2b(plain, digest_size=DIGEST_SIZE_BYTES, key=secret, person=bytes([piece])).digest()


def digests_in(listed: bytes) -> set[bytes]:
    return {listed[offset : offset + DIGEST_SIZE_BYTES] for offset in range(0, len(listed), DIGEST_SIZE_BYTES)}


def _records(snapshot: DocumentSnapshot, of_collections: bool) -> Iterator[tuple[bytes, bytes]]:
    start = b"\0"
    while found := backup_records(snapshot, of_collections, start, limits.BACKUP_BLOCK_ENTRIES):
        yield from (each for each in found if not each[0].startswith(receipts.PREFIX))
        start = found[-1][0] + b"\0"


def _cut(piece: Piece, entries: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[Piece, bytes]]:
    block: Entries = []
    size_bytes = 0
    for key, value in entries:
        block.append((key, value))
        size_bytes += len(key) + len(value)
        if xxh3_64_of(key) % limits.BACKUP_BLOCK_ENTRIES == 0 or size_bytes >= limits.BACKUP_PIECE_SIZE_BYTES:
            yield piece, msgspec.msgpack.encode(block)
            block, size_bytes = [], 0
    if block:
        yield piece, msgspec.msgpack.encode(block)
