"""Restores a database from a chain of backups, in two passes over its files.

A *chain* is a full backup with its incremental backups. Its files hold rows, and *blocks* with everything else
(`blocks.py`). Among the blocks are bitmaps that say which rows are still live.

The first pass, in the constructor of `Restoration`, verifies every byte, and keeps the blocks that the last file lists.
The second pass, `fill`, appends the live rows to a new store under their original etags. No row is parsed or written
twice, however long the chain is.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec
from pynori_core.documents import DocumentStore, format_database_id
from pynori_core.tools import ETAGS_PER_BITMAP, restore_records, restore_rows, restore_state

from pynori import limits
from pynori.backup.blocks import NUMBER, Definition, Entries, digest_of, digests_in, read_entries
from pynori.backup.cancellable_work import Check, go_on
from pynori.backup.chains import only_one_shard, read_summary
from pynori.backup.files import FileReader, Piece, Summary, mark_of, unpack
from pynori.backup.index_images import adopt_images, write_piece
from pynori.backup.lineages import EMPTY_ANCESTOR_POSITION, identity_of
from pynori.backup.names import BackupFile
from pynori.backup.order import RestoreOrder
from pynori.backup.source import Origin
from pynori.documents.horizons import POSITIONS
from pynori.documents.numbers import RESTORED_POSITION
from pynori.errors import Corrupt, WrongKey, with_our_errors
from pynori.security.keys import Key

# The prefixes of the positions that are not restored, because they mean nothing to the new database. They refer to the
# old cluster's log, to the processes that shared the old folder, to the old shard, and to its strong sequence.
_LEFT_BEHIND: Final = (b"position/cluster transactions", b"position/joined/", b"position/shard/", b"position/strong")
_RESTORED_KEY: Final = POSITIONS + RESTORED_POSITION.encode()


def backup_key_of(order: RestoreOrder, summary: Summary) -> Key | None:
    """Return the key that opens a backup, or None if it is not encrypted. Raises WrongKey."""
    name = order.backups.address_of(summary.path)
    if not summary.is_encrypted:
        if order.backup_key:
            raise WrongKey(f"{name} is not encrypted, but a key was given for it")
        return None
    key = order.backup_key or order.key
    if key is None:
        raise WrongKey(f"{name} is encrypted, and no key was given")
    if mark_of(key) != summary.key_mark:
        raise WrongKey(f"{name} is encrypted with another key")
    return key


def mark_restored(store: DocumentStore) -> None:
    """Make a store that has no writer end its generated ids with a tag of its own."""
    _set_position(store, RESTORED_POSITION)


def _set_position(store: DocumentStore, name: str) -> None:
    restore_records(store, False, [(POSITIONS + name.encode(), (1).to_bytes(8, "little"))])


class Restoration:
    """A chain that has been verified, and can fill a new database.

    All methods block. They raise Corrupt or WrongKey, with the name of the file.
    """

    def __init__(
        self, order: RestoreOrder, files: list[BackupFile], check: Check = go_on, is_part: bool = False
    ) -> None:
        """Run the first pass. `is_part` says that the files are one shard's, and that the caller restores the others
        too.
        """
        self._backups = order.backups
        self._files = files
        self._name = order.backups.address_of(files[-1].path)
        self.summary = summary = read_summary(order.backups, files[-1].path)
        if summary.shard is not None and not is_part:
            raise only_one_shard(self._name)
        self._backup_key = backup_key_of(order, summary)
        # The key of the new database. An encrypted database stays encrypted, unless the order says otherwise.
        self.key = order.key or (self._backup_key if summary.database_key_mark and not order.in_the_clear else None)
        # The files of indexes (`index_images.py`) are used only if the snapshot is the last file of the chain. They
        # would miss the deletions whose tombstones were purged after it.
        self.takes_images = (
            summary.kind == "snapshot" and summary.database_key_mark == mark_of(self.key) and not order.skip_indexes
        )
        self._file_number = 0  # of the file that is being read, from 1 on
        self.rows = Rows(summary, list(self._listed_blocks(check)), self._name)
        self.counts = {piece: sum(map(len, self.entries(piece))) for piece in (Piece.IDENTITIES, Piece.VALUES)}
        definition = msgspec.json.decode(next(self.rows.plain(Piece.RECORD), b"{}"), type=Definition)
        self.cluster_commands = definition.cluster_commands
        self.origin = definition.origin or Origin()
        skipped = ("Indexes", "AutoIndexes", "IndexesHistory") if order.skip_indexes else ()
        self.record = {field: value for field, value in definition.record.items() if field not in skipped}
        # Whether numbers of ids may have been given out that the backup does not know, now or at an earlier restore.
        self.needs_own_id_tag = not order.is_copy or any(
            key == _RESTORED_KEY for records in self.entries(Piece.DATABASE) for key, _ in records
        )

    def _listed_blocks(self, check: Check) -> Iterator[tuple[Piece, bytes]]:
        """Read the whole chain, and yield each block that the last file's summary lists once, still compressed."""
        missing = digests_in(self.summary.blocks)
        for piece, packed, name in self.pieces(check):
            if piece in (Piece.ROWS, Piece.INDEX):
                continue
            if (digest := digest_of(piece, unpack(packed, name), self._backup_key)) in missing:
                missing.remove(digest)
                yield piece, packed
        if missing:
            raise Corrupt(f"the backup chain is incomplete: {len(missing)} blocks that {self._name} needs are missing")

    def pieces(self, check: Check) -> Iterator[tuple[Piece, bytes, str]]:
        """Yield the packed pieces of the chain, each with the name of its file."""
        for number, backup in enumerate(self._files, 1):
            self._file_number = number
            name = self._backups.address_of(backup.path)
            with self._backups.read(backup.path) as file:
                for piece, packed in FileReader(file, name).pieces(self._backup_key):
                    check()
                    yield piece, packed, name

    def entries(self, piece: Piece) -> Iterator[Entries]:
        """Yield the keys and values in the blocks of one type, as one list for each block."""
        return map(read_entries, self.rows.plain(piece))

    def progress(self) -> dict[str, Any]:
        """Return the progress in the form of RavenDB's RestoreProgress."""
        name, count = self._files[self._file_number - 1].name, len(self._files)
        files = {"CurrentFileName": name, "CurrentFile": self._file_number, "FileCount": count}
        return {"Message": f"Restored {self.rows.count:,} items", "Files": files}

    def result(self) -> dict[str, Any]:
        """Return the final counts in the form of RavenDB's RestoreResult."""
        counts = {
            "Documents": self.summary.documents, "Identities": self.counts[Piece.IDENTITIES],
            "Indexes": sum(len(self.record.get(field, ())) for field in ("Indexes", "AutoIndexes")),
            "CompareExchange": self.counts[Piece.VALUES], "SnapshotRestore": int(self.takes_images),
        }  # fmt: skip
        return self.progress() | {name: {"Processed": True, "ReadCount": count} for name, count in counts.items()}

    def fill(self, store: DocumentStore, indexes: Path | None, check: Check = go_on) -> None:
        """Fill a new store, which has the key `self.key` and no writer yet. The files of indexes go into `indexes`."""
        self.rows.fill(store, self.pieces(check), indexes if self.takes_images else None, self.key)


class Rows:
    """Runs the second pass: fills a store from a stream of pieces. It needs no access to the backup files."""

    def __init__(self, summary: Summary, blocks: list[tuple[Piece, bytes]], name: str) -> None:
        """`blocks` are those that the summary lists, still compressed. `name` is the last file's, for error
        messages.
        """
        self.summary = summary
        self.blocks = blocks
        self.count = 0  # of the rows that are restored so far
        self._name = name

    def plain(self, wanted: Piece) -> Iterator[bytes]:
        """Yield the decompressed blocks of one type."""
        return (unpack(packed, self._name) for piece, packed in self.blocks if piece == wanted)

    @with_our_errors
    def fill(
        self, store: DocumentStore, pieces: Iterable[tuple[Piece, bytes, str]], indexes: Path | None, key: Key | None
    ) -> None:
        """Fill a new store, which has this key and no writer yet. The files of indexes go into `indexes`, if it is
        given.
        """
        source_id = base64.b64decode(self.summary.database_id + "==")
        # The records come first, because they say which rows to compress.
        for records in map(read_entries, self.plain(Piece.COLLECTIONS)):
            restore_records(store, True, records)
        for records in map(read_entries, self.plain(Piece.DATABASE)):
            restore_records(store, False, [record for record in records if not record[0].startswith(_LEFT_BEHIND)])
        if not self.summary.change_vector:
            _set_position(store, EMPTY_ANCESTOR_POSITION + identity_of(self.summary))
        for step in self._steps(pieces, indexes):
            self.count += restore_rows(store, source_id, step)
        restore_state(store, self.summary.change_vector.encode(), self.count)
        if indexes is not None:
            adopt_images(indexes, format_database_id(store.database_id), key)

    def _steps(
        self, pieces: Iterable[tuple[Piece, bytes, str]], indexes: Path | None
    ) -> Iterator[list[tuple[bytes, bytes]]]:
        """Yield the work of one write transaction at a time, as a list of (piece of rows, bitmap of the live ones).

        The files of indexes are written as their pieces go by.
        """
        bitmaps = {NUMBER.unpack_from(plain)[0]: plain[NUMBER.size :] for plain in self.plain(Piece.BITMAP)}
        step, size_bytes = [], 0
        for piece, packed, name in pieces:
            if piece == Piece.INDEX and indexes is not None:
                write_piece(indexes, unpack(packed, name))
            elif piece == Piece.ROWS:
                rows = unpack(packed, name)
                if live_bitmap := bitmaps.get(NUMBER.unpack_from(rows)[0] // ETAGS_PER_BITMAP):
                    step.append((rows, live_bitmap))
                    size_bytes += len(rows)
            if size_bytes >= limits.RESTORE_STEP_SIZE_BYTES:
                yield step
                step, size_bytes = [], 0
        yield step
