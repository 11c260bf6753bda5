"""Reads vectors as documents and queries spell them.

A vector is an array of numbers, `{"@vector": [...]}`, or its bytes in Base64. An array of vectors stands for all of
them. Where the source is Text, strings are texts that an embedder turns into vectors.
"""

from __future__ import annotations

import base64
from array import array
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from pynori.limits import VECTOR_DIMENSIONS_MAX

SINGLE, INT8, BINARY, TEXT = "Single", "Int8", "Binary", "Text"
BITS: Final = {SINGLE: 32, INT8: 8, BINARY: 1}
# The functions of RQL around a path: what documents hold there, and what the index stores.
EMBEDDINGS: Final = {
    "embedding.f32": (SINGLE, SINGLE), "embedding.f32_i8": (SINGLE, INT8), "embedding.f32_i1": (SINGLE, BINARY),
    "embedding.text": (TEXT, SINGLE), "embedding.text_i8": (TEXT, INT8), "embedding.text_i1": (TEXT, BINARY),
    "embedding.i8": (INT8, INT8), "embedding.i1": (BINARY, BINARY),
}  # fmt: skip
CREATED: Final = "$vector"  # CreateVector gives an object with this one property
_WRAPPERS: Final = ({CREATED}, {"@vector"})
_SPELLINGS: Final = (list, str, bytes)  # of one vector
_MAGNITUDE_SIZE: Final = 4  # the float with which the clients' quantizers end a vector of Int8
_NUMBERS: Final = {
    SINGLE: ("f", "numbers"), INT8: ("b", "integers from -128 to 127"), BINARY: ("B", "bytes from 0 to 255"),
}  # fmt: skip


class Vector(msgspec.Struct, frozen=True, gc=False):
    """type: Single, Int8 or Binary."""

    type: str
    data: bytes

    @property
    def dimensions(self) -> int:
        return len(self.data) * 8 // BITS[self.type]


def is_created(value: Any) -> bool:
    """Whether a map has marked a value, or an item of it, with CreateVector."""
    if isinstance(value, list):
        return any(map(is_created, value))
    return isinstance(value, dict) and len(value) == 1 and CREATED in value


def items_of(value: Any) -> Iterator[Any]:
    """Yield each part of a value that stands for one vector. Null, blank strings and empty arrays yield nothing."""
    if isinstance(value, list) and value and isinstance(value[0], float):  # the usual form
        yield value
    elif isinstance(value, dict) and isinstance(value.get("@vector"), str):
        yield value["@vector"].encode()  # Base64, which nobody takes for a text
    elif isinstance(value, dict) and value.keys() in _WRAPPERS:
        yield from items_of(*value.values())
    elif isinstance(value, list) and not any(isinstance(each, int | float) for each in value):
        for each in value:
            yield from items_of(each)
    elif value is not None and not (isinstance(value, str) and not value.strip()):
        yield value


def read_vector(item: Any, source: str) -> Vector:
    """Convert an array of numbers, or its Base64, to a vector of the type `source`.

    Raises: ValueError, which says what was expected.
    """
    type = SINGLE if source == TEXT else source
    code, numbers = _NUMBERS[type]
    try:
        if not isinstance(item, _SPELLINGS):
            raise TypeError
        data = array(code, item if isinstance(item, list) else base64.b64decode(item, validate=True)).tobytes()
    except TypeError, ValueError, OverflowError:
        hint = ". For text, use embedding.text() or the source type Text." if isinstance(item, str) else ""
        raise ValueError(
            f"a vector of {type} must be an array of {numbers} or their Base64, got {repr(item)[:60]}{hint}"
        ) from None
    if type == INT8 and len(data) <= _MAGNITUDE_SIZE:
        raise ValueError("a vector of Int8 must have its numbers followed by the four bytes of its magnitude")
    vector = Vector(type, data[:-_MAGNITUDE_SIZE] if type == INT8 else data)
    if not 1 <= vector.dimensions <= VECTOR_DIMENSIONS_MAX:
        raise ValueError(
            f"a vector must have 1 to {VECTOR_DIMENSIONS_MAX} dimensions (VECTOR_DIMENSIONS_MAX), "
            f"got {vector.dimensions}"
        )
    return vector
