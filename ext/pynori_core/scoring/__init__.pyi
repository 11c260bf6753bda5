from collections.abc import Callable
from typing import Any, TypeAlias, final

from pynori_core.index import IndexSnapshot, IndexWriter, Matches, Ordered

# ---- columns

_Column: TypeAlias = memoryview[Any]  # format "d", one number for each entry; ValueError for any other

def add_column(total: _Column, part: _Column, factors: _Column | None = None) -> None:
    """Add each number of `part`, times its factor."""

def add_where(
    total: _Column, ids: Matches | Ordered, found: Matches, weight: float, factors: _Column | None = None
) -> None:
    """Add the weight, times its factor, for each of `ids` that is in `found`."""

def scale_column(column: _Column, factor: float, missing: float, step: float = 0) -> None:
    """Multiply each number, and round it down to a multiple of `step`. One that is not finite becomes `missing`."""

def fill_randomly(column: _Column, seed: int) -> None: ...
def order_by_columns(
    matches: Matches, columns: tuple[_Column, ...], skip: int, take: int, scores: _Column | None = None
) -> Ordered:
    """A page of the entries, ascending by the first column, then by the others. Equal ones keep their order.

    With `scores`, the page has those of its entries.
    """

# ---- vectors

@final
class VectorSpace:
    """Vectors of one length whose numbers have 32 bits, 8 bits or 1 bit. ValueError for one of another length."""

    vector_size: int
    sketch_size: int
    def __init__(self, bits: int, dimensions: int) -> None: ...
    def pack(self, floats: bytes) -> bytes:
        """Floats of 32 bits as a vector of this space. ValueError when one is not finite."""

    def sketch(self, vector: bytes, entry: int, serial: int, position: int) -> bytes: ...
    def assign(self, sketches: bytes, centres: bytes) -> memoryview:
        """For each sketch the index of the centre that is most like it."""

    def centre(self, sketches: bytes) -> bytes:
        """The sketch of their mean."""

# ---- nearest

def nearest(
    snapshot: IndexSnapshot, field: int, space: VectorSpace, centres: bytes, vector: bytes, count: int,
    likeness_min: float, within: Matches | None, sketches_max: int,
) -> list[tuple[int, float]]:  # fmt: skip
    """Up to `count` terms of the field with their likeness, the best first.

    No further list is begun once `sketches_max` sketches were compared.
    """

def count_with_field(writer: IndexWriter, field: int) -> int:
    """How many entries have the field, with all that was put so far."""

def has_field(writer: IndexWriter, field: int, entry: int) -> bool: ...

# ---- telling

def texts_by_name(document: dict[str, Any], fold: Callable[[str], str], depth_max: int) -> dict[str, list[str]]:
    """Return the strings of a document, without its metadata, by the folded names of their properties and paths."""

def count_tokens(frequencies: dict[str, int], tokens: list[str]) -> None:
    """Add 1 to the frequency of each token."""

@final
class TellingWords:
    """Rates words. The spread of a word is the number of its entries, and must be within the limits for it to count."""

    def __init__(self, document_count: int, spread_min: int, spread_max: int) -> None: ...
    def add(self, field: int, tokens: list[str], spreads: list[int], frequencies: dict[str, int]) -> None:
        """Rate some tokens of a field, each by its spread and by its frequency in the source."""

    def best(self, count_max: int) -> list[tuple[int, str, float]]:
        """Return the field, the token and the score of the best words. Ties are ordered by token, then by field."""
