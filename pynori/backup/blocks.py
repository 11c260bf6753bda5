"""Serializes the contents of a backup other than its rows, in *blocks* that incremental backups can share.

These contents are the bitmaps that say which rows are live, the storage trees `collections` and `database`, the
database record, the identities and the compare-exchange values. A file's summary lists the digests of all its blocks,
but the file omits those that its predecessor has listed too.

Sorted entries are cut into blocks after each key whose hash is a multiple of a constant, or when a block is full. Since
the boundaries depend on keys and not on positions, a changed, new or deleted entry changes one block and does not shift
the others.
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
_BITMAP_SIZE_BYTES: Final = 4_096  # as `backup_bitmap` gives them
_UNIQUE_PREFIX: Final = b"unique/"
_AFTER_UNIQUE: Final = b"unique0"  # the first key after all with that prefix
NUMBER: Final = struct.Struct("<Q")  # A bitmap's block begins with its number in this form, and each row with its etag.

Entries = list[tuple[bytes, bytes]]
read_entries = msgspec.msgpack.Decoder(Entries).decode


class Definition(msgspec.Struct):
    """The content of the block of type RECORD: the database record, and where the database was served."""

    record: dict[str, Any] = {}
    cluster_commands: int = 0
    origin: Origin | None = None


def blocks_of(moment: Moment) -> Iterator[tuple[Piece, bytes]]:
    """Yield all blocks of a database, each with its type. The moment's snapshot is closed as soon as it has
    been read.
    """
    number = -1
    while found := backup_bitmap(moment.snapshot, number + 1):
        number, bitmap = found
        yield Piece.BITMAP, NUMBER.pack(number) + bitmap
    for piece in (Piece.COLLECTIONS, Piece.DATABASE):
        yield from _cut(piece, _records(moment.snapshot, piece == Piece.COLLECTIONS))
    moment.snapshot.close()
    yield from agreed_blocks(moment)


def blocks_at_cut(snapshot: DocumentSnapshot, closure_etag: int) -> Iterator[tuple[Piece, bytes]]:
    """Yield the bitmaps and collections that a shard had at a cut, if that was its last row and only locks followed.

    The cut's closure was a live row then, and has been erased since.
    """
    number = -1
    has_closure = False
    while not has_closure:
        found = backup_bitmap(snapshot, number + 1)
        closure_number, closure_bit = divmod(closure_etag, _BITMAP_SIZE_BYTES * 8)
        number, bitmap = found if found and found[0] <= closure_number else (closure_number, bytes(_BITMAP_SIZE_BYTES))
        if has_closure := number == closure_number:
            earlier_rows = int.from_bytes(bitmap, "little") & ((1 << closure_bit) - 1)
            bitmap = (earlier_rows | 1 << closure_bit).to_bytes(_BITMAP_SIZE_BYTES, "little")
        yield Piece.BITMAP, NUMBER.pack(number) + bitmap
    yield from _cut(Piece.COLLECTIONS, _records(snapshot, of_collections=True))


def agreed_blocks(moment: Moment) -> Iterator[tuple[Piece, bytes]]:
    """Yield the blocks of a database's state in the cluster: its record, identities and compare-exchange values."""
    yield Piece.RECORD, msgspec.json.encode(Definition(moment.record, moment.cluster_commands, moment.origin))
    yield from _cut(Piece.IDENTITIES, sorted((name.encode(), b"%d" % last) for name, last in moment.identities.items()))
    yield from _cut(Piece.VALUES, moment.values)


def digest_of(piece: Piece, plain: bytes, key: Key | None) -> bytes:
    """Return the digest of a block. `key` is the file's encryption key, or None.

    A summary is never encrypted, so the digests of an encrypted file are keyed. Otherwise they could confirm a guess at
    the content.
    """
    secret = b"" if key is None else key.derive("pynori backup blocks")
    return blake2b(plain, digest_size=DIGEST_SIZE_BYTES, key=secret, person=bytes([piece])).digest()


def digests_in(listed: bytes) -> set[bytes]:
    """Split the concatenated digests of `Summary.blocks`."""
    return {listed[offset : offset + DIGEST_SIZE_BYTES] for offset in range(0, len(listed), DIGEST_SIZE_BYTES)}


def _records(snapshot: DocumentSnapshot, of_collections: bool) -> Iterator[tuple[bytes, bytes]]:
    """Yield the entries of the tree `collections` or `database` in key order.

    The receipts of requests are left out, and so are the entries of unique rules, which the writer makes again.
    """
    start = b"\0"
    while found := backup_records(snapshot, of_collections, start, limits.BACKUP_BLOCK_ENTRIES):
        yield from (each for each in found if not each[0].startswith((receipts.PREFIX, _UNIQUE_PREFIX)))
        last_key = found[-1][0]
        start = _AFTER_UNIQUE if last_key.startswith(_UNIQUE_PREFIX) else last_key + b"\0"


def _cut(piece: Piece, entries: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[Piece, bytes]]:
    """Group sorted entries into blocks, as the module's docstring describes."""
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
