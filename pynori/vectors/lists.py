"""Writes the vectors of one field into an index, organized for approximate nearest neighbour search.

Each entry has a *record*, which holds its vectors. Each vector also has a *sketch*: a quantized copy, labelled with the
entry and the *serial* number of the record. Sketches are clustered into *lists*, each with a centre, so that a search
can read only the lists near its query. A list is stored in blocks. FORMAT.md describes the bytes.

A new sketch joins the list with the nearest centre. A list that grows too long is split by k-means, so the lists follow
the data and need no training in advance. When a vector is replaced or deleted, its sketch stays behind as a dead one. A
*sweep* removes those from a few lists at a time, once there are too many.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from pynori_core.scoring import count_with_field, has_field

from pynori import limits
from pynori.vectors.stored import RECORD_HEAD, SKETCH_HEAD, VectorField, pieces

if TYPE_CHECKING:
    from pynori_core.index import IndexWriter

BLOCK_SIZE: Final = 65_000  # part of the format
_SPLIT_PARTS: Final = 4  # Into about how many parts a list is split when it has just exceeded the limit.
_SPLIT_ROUNDS: Final = 5
_LIVE_PER_DEAD_MIN: Final = 8  # Lists are swept while there are fewer live records than this for each dead one.


class ListWriter:
    """Changes the vectors of one field within one commit. It updates `field`, which the caller must then store."""

    def __init__(self, writer: IndexWriter, field: VectorField) -> None:
        self.field = field
        self._writer = writer
        self._space = field.space
        self._per_block = BLOCK_SIZE // self._space.sketch_size
        self._new: list[bytes] = []

    def holds(self, entry: int, term: int) -> bool:
        """Whether the entry's record was made from the value that has this term."""
        return self._head(entry)[0] == term

    def put(self, entry: int, term: int, vectors: Sequence[bytes]) -> None:
        """Replace the vectors of an entry."""
        field = self.field
        field.serial = (field.serial + 1) % 2**32
        field.records += 1
        self._writer.set_meta(field.record_key(entry), b"".join((RECORD_HEAD.pack(term, field.serial), *vectors)))
        self._new += (self._space.sketch(each, entry, field.serial, index) for index, each in enumerate(vectors))

    def finish(self) -> None:
        """Put the new sketches into their lists, and sweep."""
        field = self.field
        if self._new:
            self._place()
        field.entries = count_with_field(self._writer, field.number)
        left = limits.VECTOR_SWEEP_SKETCHES_MAX
        for _ in field.lists:
            if left <= 0 or (field.records - field.entries) * _LIVE_PER_DEAD_MIN <= field.entries:
                break
            field.swept = (field.swept + 1) % len(field.lists)
            left -= field.lists[field.swept]
            self._sweep(field.swept)

    def drop(self) -> None:
        """Delete the field's records, lists and centres."""
        for number in range(len(self.field.lists)):
            for sketch in self._read(number):
                self._writer.set_meta(self.field.record_key(SKETCH_HEAD.unpack_from(sketch)[0]), None)
            self._write(number, [])
        self._writer.set_meta(self.field.centres_key, None)

    def _place(self) -> None:
        """Append each new sketch to the list with the nearest centre, and split the lists that get too long."""
        lists = self.field.lists
        stored = self._writer.meta(self.field.centres_key)
        centres = pieces(stored or self._space.centre(b"".join(self._new)), self._space.sketch_size)
        if stored is None:
            lists.append(0)
        for number, sketches in self._grouped(self._new, centres).items():
            if lists[number] + len(sketches) <= limits.VECTOR_LIST_SKETCHES_MAX:
                block = lists[number] // self._per_block
                self._write(number, self._read(number, block) + sketches, block)
                continue
            first, *others = self._split(self._read(number) + sketches)
            centres[number] = self._space.centre(b"".join(first))
            self._write(number, first)
            for part in others:
                centres.append(self._space.centre(b"".join(part)))
                lists.append(0)
                self._write(len(lists) - 1, part)
        if (joined := b"".join(centres)) != stored:
            self._writer.set_meta(self.field.centres_key, joined)

    def _grouped(self, sketches: list[bytes], centres: list[bytes]) -> dict[int, list[bytes]]:
        """The sketches by the index of their nearest centre."""
        groups: dict[int, list[bytes]] = {}
        for sketch, label in zip(sketches, self._space.assign(b"".join(sketches), b"".join(centres)), strict=True):
            groups.setdefault(label, []).append(sketch)
        return groups

    def _split(self, sketches: list[bytes]) -> list[list[bytes]]:
        """Cluster sketches by k-means into groups that are well below the limit for a list."""
        most = limits.VECTOR_LIST_SKETCHES_MAX
        groups = [[each] for each in sketches[:: most // _SPLIT_PARTS]]
        for _ in range(_SPLIT_ROUNDS):
            groups = list(self._grouped(sketches, [self._space.centre(b"".join(each)) for each in groups]).values())
        # k-means cannot separate equal vectors, so a group that is still too large is divided round-robin.
        counts = [len(group) // (most * 3 // 4) + 1 for group in groups]
        return [group[start::count] for group, count in zip(groups, counts, strict=True) for start in range(count)]

    def _sweep(self, number: int) -> None:
        """Remove the dead sketches from one list, and the records of its entries that no longer have the field."""
        field, kept = self.field, []
        for sketch in self._read(number):
            entry, serial, position = SKETCH_HEAD.unpack_from(sketch)
            if not has_field(self._writer, field.number, entry):
                self._writer.set_meta(field.record_key(entry), None)
            if self._head(entry)[1] == serial:
                kept.append(sketch)
            elif position == 0:
                field.records -= 1
        if len(kept) < field.lists[number]:
            self._write(number, kept)

    def _head(self, entry: int) -> tuple[int | None, ...]:
        record = self._writer.meta(self.field.record_key(entry))
        return (None, None) if record is None else RECORD_HEAD.unpack_from(record)

    def _blocks(self, number: int, first: int) -> range:
        return range(first, -(-self.field.lists[number] // self._per_block))

    def _read(self, number: int, first_block: int = 0) -> list[bytes]:
        keys = (self.field.block_key(number, block) for block in self._blocks(number, first_block))
        return pieces(b"".join(self._writer.meta(key) or b"" for key in keys), self._space.sketch_size)

    def _write(self, number: int, sketches: list[bytes], first_block: int = 0) -> None:
        """Replace a list from a block on."""
        before = self._blocks(number, first_block)
        self.field.lists[number] = first_block * self._per_block + len(sketches)
        for index, block in enumerate(range(first_block, max(before.stop, self._blocks(number, 0).stop))):
            content = b"".join(sketches[index * self._per_block : (index + 1) * self._per_block])
            self._writer.set_meta(self.field.block_key(number, block), content or None)
