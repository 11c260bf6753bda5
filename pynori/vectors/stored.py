"""Describes where an index stores the vectors of a field, and searches them in a snapshot.

`lists.py` explains records, sketches and lists, and FORMAT.md describes the bytes. The engine scores vectors by
*likeness*. Except for binary vectors it ranges from -1 to 1, whereas the similarity that users give ranges from 0 to 1.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import TYPE_CHECKING, Final

import msgspec
from pynori_core.scoring import VectorSpace, nearest

from pynori import limits
from pynori.errors import OperationFailed
from pynori.vectors.values import BINARY, BITS, SINGLE, Vector

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot, IndexWriter, Matches

FORMAT: Final = 1
FIELDS_KEY: Final = "vectors"
RECORD_HEAD: Final = struct.Struct("<QI")  # term, serial
SKETCH_HEAD: Final = struct.Struct("<QII")  # entry, serial, position
_ROUNDING: Final = 1e-6  # of a likeness, which has 32 bits
_SHARED_SPACES_MAX: Final = 64  # Each search needs the space of its field, and a space never changes.
_shared_space = lru_cache(_SHARED_SPACES_MAX)(VectorSpace)


class VectorField(msgspec.Struct):
    """The description of one vector field, which the index stores as JSON under FIELDS_KEY."""

    number: int
    source: str
    type: str
    dimensions: int
    model: str = ""
    lists: list[int] = msgspec.field(default_factory=list)  # how many sketches each has
    entries: int = 0  # that have the field
    records: int = 0  # whose first sketch is in a list; those beyond `entries` were replaced or deleted
    serial: int = 0  # of the newest record
    swept: int = 0  # the list that was swept last
    format: int = FORMAT

    @property
    def space(self) -> VectorSpace:
        return _shared_space(BITS[self.type], self.dimensions)

    @property
    def centres_key(self) -> str:
        return f"vectors/{self.number}/centres"

    def block_key(self, list_number: int, block: int) -> str:
        return f"vectors/{self.number}/list/{list_number}/{block}"

    def record_key(self, entry: int) -> str:
        return f"vectors/{self.number}/record/{entry:016x}"

    def packed(self, vector: Vector) -> bytes:
        """A vector with the field's dimensions, as the field stores it. Raises: ValueError."""
        return self.space.pack(vector.data) if vector.type == SINGLE else vector.data

    def vectors_of(self, snapshot: IndexSnapshot, entry: int) -> list[bytes]:
        """The stored vectors of an entry that has the field."""
        return pieces((snapshot.meta(self.record_key(entry)) or b"")[RECORD_HEAD.size :], self.space.vector_size)

    def likeness_for(self, similarity_min: float) -> float:
        """Return the least likeness that the engine accepts for a minimum similarity."""
        return (similarity_min if self.type == BINARY else 2 * similarity_min - 1) - _ROUNDING

    def search(
        self, snapshot: IndexSnapshot, vector: bytes, count: int, similarity_min: float, within: Matches | None,
        exact: bool,
    ) -> dict[int, float]:  # fmt: skip
        """Find the `count` nearest values, and return the likeness of each entry that has one of them.

        similarity_min: from 0 for opposite vectors to 1 for equal ones.
        within: if given, only these entries are considered.
        exact: read all lists. Otherwise a large field is searched only in part.
        """
        entries = self.entries if within is None else min(self.entries, len(within))
        sketches = sum(self.lists)
        if not exact and entries > limits.VECTOR_EXACT_ENTRIES_MAX:
            compared = max(limits.VECTOR_EXACT_ENTRIES_MAX, entries // limits.VECTOR_COMPARED_ONE_IN)
            sketches = sketches * compared // self.entries
        least = self.likeness_for(similarity_min)
        centres = snapshot.meta(self.centres_key) or b""
        found = nearest(snapshot, self.number, self.space, centres, vector, count, least, within, sketches)
        return {entry: score for term, score in found for entry in snapshot.equal(self.number, term, within=within)}


_decode = msgspec.json.Decoder(dict[str, VectorField]).decode


def vector_fields(index: IndexSnapshot | IndexWriter) -> dict[str, VectorField]:
    """The fields that have had a vector, by name. Raises: OperationFailed for a later format."""
    fields = _decode(index.meta(FIELDS_KEY) or b"{}")
    if any(each.format != FORMAT for each in fields.values()):
        raise OperationFailed("the vectors of this index were written by a later version of Pynori. Reset the index.")
    return fields


def pieces(data: bytes, size: int) -> list[bytes]:
    return [data[offset : offset + size] for offset in range(0, len(data), size)]
