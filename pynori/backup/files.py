"""Writes and reads one backup file. FORMAT.md has the exact layout.

The body of a file is a series of *pieces*, each with a type (`Piece`) and compressed on its own. The checksum of each
piece is seeded with that of the one before, so missing and reordered pieces are noticed. If the file has a key, the
body is encrypted.

After the body comes the `Summary`, which is never encrypted, so that backups can be listed without their keys. The last
piece repeats it, and the reader compares the two.

The backup of a sharded database is a *manifest* with one *part* for each shard (`parts.py`). Each of them is such a
file.
"""

from __future__ import annotations

import io
import struct
from collections.abc import Callable, Iterator
from datetime import datetime
from enum import IntEnum
from typing import IO, Final, cast

import msgspec
from pynori_core.base import xxh3_64_of

from pynori import limits
from pynori.backup.destinations_base import Sink
from pynori.backup.names import Kind
from pynori.errors import Corrupt, StorageFailed, WrongKey
from pynori.runtime.files.zstd import zstd
from pynori.security.keys import Key
from pynori.security.sealed import SealedWriter, read_sealed

MAGIC: Final = b"PYNORI-BACKUP\n\0"
VERSION: Final = 3
SHARDED_VERSION: Final = 4  # of manifests and parts
_VERSIONS: Final = range(1, SHARDED_VERSION + 1)  # All have the same layout.
_START_SIZE_BYTES: Final = len(MAGIC) + 1
_HEAD: Final = struct.Struct("<BIQ")  # of a piece: type, size, checksum
_TAIL: Final = struct.Struct("<IQ")  # size and checksum of the summary


class Piece(IntEnum):
    ROWS = 1
    BITMAP = 2
    COLLECTIONS = 3
    DATABASE = 4
    RECORD = 5
    IDENTITIES = 6
    VALUES = 7
    INDEX = 8
    END = 9


class Sample(msgspec.Struct, frozen=True, array_like=True):
    """The first live row after the etag `after`. Samples show whether a database still fits a backup (`writing.py`)."""

    after: int
    etag: int  # one more than the last etag if there is no such row
    digest: bytes


class Part(msgspec.Struct, frozen=True):
    """A manifest's entry for one shard. `name` and `id` identify the newest file of that shard's chain."""

    shard: int
    buckets: tuple[tuple[int, int], ...]  # ranges, each from its start to before its end
    name: str
    id: str
    lineage: tuple[str, ...]  # the ids of the instances from which the shard descends, with that of the file


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The description at the end of a backup file, which can be read without the key."""

    id: str
    folder: str
    name: str
    kind: Kind
    previous_id: str  # of the file that an incremental backup continues
    previous_name: str
    database: str
    database_id: str
    node_tag: str
    made_at: datetime  # The time of the state that it holds.
    last_etag: int
    latest_ticks: int  # the latest time of a row in the chain
    change_vector: str
    raft_index: int
    documents: int  # in the database
    items: int  # rows in this file
    key_mark: str  # Identifies the key of this file (`mark_of`). It is "" if the file is not encrypted.
    database_key_mark: str  # Identifies the key of the database.
    # The digests of all blocks of this backup, whether they are stored in this file or in earlier ones (`blocks.py`).
    blocks: bytes
    samples: tuple[Sample, ...] = ()
    # Why the file may not hold the database's latest state. It is "" if there is no reason, and None if unknown.
    doubt: str | None = None
    # The id that all instances of the database share. It is "" if the file does not say.
    group: str = ""
    # The groups from whose backups the database descends, if those had an empty change vector.
    empty_ancestors: tuple[str, ...] = ()
    parts: tuple[Part, ...] = ()  # Only a manifest has parts.
    shard: int | None = None  # The number of the shard, if this file is a part.

    @property
    def path(self) -> str:
        return f"{self.folder}/{self.name}" if self.folder else self.name

    @property
    def is_full(self) -> bool:
        return self.kind != "incremental"

    @property
    def is_encrypted(self) -> bool:
        return bool(self.key_mark)


def mark_of(key: Key | None) -> str:
    """Return a fingerprint that tells keys apart without revealing anything about them, or "" for no key."""
    return "" if key is None else key.derive("pynori backup mark")[:8].hex()


class FileWriter:
    """Writes one file into `sink`."""

    def __init__(self, sink: Callable[[bytes], object], key: Key | None, version: int) -> None:
        sink(MAGIC + bytes([version]))
        self._version = version
        self._sink = sink
        file = cast(IO[bytes], Sink(lambda view: sink(bytes(view))))
        self._sealed = None if key is None else SealedWriter(file, key)
        self._compressor = zstd.ZstdCompressor(limits.BACKUP_COMPRESSION_LEVEL)
        self._checksum = 0

    def add(self, piece: Piece, plain: bytes | memoryview) -> None:
        packed = self._compressor.compress(plain, zstd.ZstdCompressor.FLUSH_FRAME)
        self._checksum = xxh3_64_of(packed, self._checksum ^ piece)
        write = self._sink if self._sealed is None else self._sealed.write
        write(_HEAD.pack(piece, len(packed), self._checksum) + packed)

    def finish(self, summary: msgspec.Struct) -> None:
        text = msgspec.json.encode(summary)
        self.add(Piece.END, text)
        if self._sealed is not None:
            self._sealed.finish()
        self._sink(text + _TAIL.pack(len(text), xxh3_64_of(text, self._version)))


class PieceReader:
    """Reads the summary and the pieces of one file. `name` is used in error messages. Raises Corrupt or
    StorageFailed.
    """

    def __init__(self, file: IO[bytes], name: str) -> None:
        self._file, self._name = file, name
        end = file.seek(0, io.SEEK_END) - _TAIL.size
        if end < _START_SIZE_BYTES:
            raise Corrupt(f"{name} is truncated")
        file.seek(end)
        size_bytes, checksum = _TAIL.unpack(self._take(file, _TAIL.size))
        file.seek(max(0, end - size_bytes))
        fits = size_bytes < min(end, limits.BACKUP_PIECE_SIZE_BYTES_MAX)
        self.summary_text = self._take(file, size_bytes) if fits else b""
        self._version = next((seed for seed in _VERSIONS if xxh3_64_of(self.summary_text, seed) == checksum), None)
        if self._version is None:
            self._read_version()
            raise Corrupt(f"{name} is truncated or damaged at its end")
        self._body_size_bytes = end - size_bytes - _START_SIZE_BYTES

    def _read_version(self) -> int:
        self._file.seek(0)
        start = self._take(self._file, _START_SIZE_BYTES)
        if not start.startswith(MAGIC):
            raise Corrupt(f"{self._name} is not a Pynori backup")
        if start[-1] not in _VERSIONS:
            raise StorageFailed(
                f"{self._name} has format {start[-1]}; this version of Pynori reads formats up to {SHARDED_VERSION}"
            )
        return start[-1]

    def verified(self, key: Key | None) -> Iterator[tuple[Piece, bytes]]:
        """Yield the pieces, still compressed, and verify their checksums. `key` is None for an unencrypted file.

        The file is known to be complete only when the iteration has ended.
        """
        if self._read_version() != self._version:
            raise Corrupt(f"{self._name} is damaged at its start")
        body = cast(IO[bytes], _Front(self._file, self._body_size_bytes))
        if key is not None:
            body = read_sealed(body, key, self._name)
        before, offset = 0, _START_SIZE_BYTES
        while True:
            piece, size_bytes, checksum = _HEAD.unpack(self._take(body, _HEAD.size))
            packed = self._take(body, size_bytes) if size_bytes <= limits.BACKUP_PIECE_SIZE_BYTES_MAX else b""
            if xxh3_64_of(packed, before ^ piece) != checksum or not 0 < piece <= Piece.END:
                raise Corrupt(f"{self._name} is damaged after byte {offset}")
            if piece == Piece.END:
                break
            yield Piece(piece), packed
            before, offset = checksum, offset + _HEAD.size + size_bytes
        if unpack(packed, self._name) != self.summary_text or body.read(1):
            raise Corrupt(f"{self._name} is damaged: its summary does not match its content")

    def _take(self, file: IO[bytes], size_bytes: int) -> bytes:
        try:
            taken = file.read(size_bytes)
        except OSError as error:
            raise StorageFailed(f"{self._name} cannot be read: {error.strerror or error}") from error
        if len(taken) < size_bytes:
            raise Corrupt(f"{self._name} is damaged or truncated")
        return taken


class FileReader(PieceReader):
    """Reads the backup of a database."""

    def __init__(self, file: IO[bytes], name: str) -> None:
        super().__init__(file, name)
        try:
            self.summary = msgspec.json.decode(self.summary_text, type=Summary)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Corrupt(f"{name} has a summary that cannot be read: {error}") from None

    def pieces(self, key: Key | None) -> Iterator[tuple[Piece, bytes]]:
        """Yield the pieces as `verified` does. Raises WrongKey if the file is encrypted and the key is missing or
        wrong.
        """
        if self.summary.is_encrypted and key is None:
            raise WrongKey(f"{self._name} is encrypted, and no key was given")
        yield from self.verified(key if self.summary.is_encrypted else None)


def unpack(packed: bytes, name: str) -> bytes:
    """Decompress a piece of the file `name`. Raises Corrupt."""
    decompressor = zstd.ZstdDecompressor()
    try:
        plain = decompressor.decompress(packed, limits.BACKUP_PIECE_SIZE_BYTES_MAX)
    except zstd.ZstdError as error:
        raise Corrupt(f"{name} is damaged: {error}") from None
    if not decompressor.eof:
        raise Corrupt(f"{name} is damaged: a compressed block is incomplete")
    return plain


class _Front:
    """A view of a file that ends after the next `size_bytes` bytes."""

    def __init__(self, file: IO[bytes], size_bytes: int) -> None:
        self._file, self._left_bytes = file, size_bytes

    def read(self, size_bytes: int) -> bytes:
        taken = self._file.read(min(size_bytes, self._left_bytes))
        self._left_bytes -= len(taken)
        return taken
