"""A fast path of `put_many`, which encodes many objects of a flat class with `Vector` fields at once.

Normally each object is encoded and then read back, to check that it survives. Here the work is done by column instead.
The vectors are validated as one matrix, and the other fields are read back together in one call.

If anything is unusual, the result is None. The caller then encodes the objects one by one, and so finds the faulty row
and the reason.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat
from operator import attrgetter, itemgetter
from types import NoneType
from typing import Any
from uuid import UUID

import msgspec

from pynori.api.document import METADATA
from pynori.api.mapping import shapes
from pynori.api.mapping.codec import MISFITS
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.api.values import registered, to_json
from pynori.runtime.time.builtin import Builtin

_SCALARS = (str, int, float, bool, NoneType, Builtin.DATE, Builtin.DATETIME, UUID)
_ROWS_AT_ONCE = 256  # their matrix stays in the CPU's cache, and in memory that the allocator has already


class VectorBatch:
    """The encoder for one class. Create it with `of`, which checks that the class is suitable."""

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._vectors = [field for field in shape.fields if shapes.is_vector(field.kind)]
        self._others = [field for field in shape.fields if field not in self._vectors]
        kinds: Any = tuple(list[field.kind] for field in self._others)  # type: ignore[name-defined]
        self._read_others = msgspec.json.Decoder(tuple[kinds]).decode
        names = {f"field{index}": field.name for index, field in enumerate(shape.fields)}
        self._row = msgspec.defstruct("Row", [*names, "metadata"], rename=names | {"metadata": METADATA}, gc=False)

    @classmethod
    def of(cls, shape: Shape) -> VectorBatch | None:
        """Return an encoder, or None if the class has no vector, or if its annotations alone do not decide its JSON."""
        if not shape.is_passive or not any(shapes.is_vector(field.kind) for field in shape.fields):
            return None
        options = getattr(shape.of, "model_config", None) or getattr(shape.of, "__private_attributes__", None)
        is_tagged = shape.library == "msgspec" and shape.of.__struct_config__.tag is not None
        is_plain = not options and not is_tagged and not registered(shape.of) and shape.library != "typed dict"
        return cls(shape) if is_plain and all(map(_is_plain, shape.fields)) else None

    def texts(self, values: Sequence[Any], metadata: object = msgspec.UNSET) -> list[bytes] | None:
        """Return the JSON of each object, or of each dict with the same fields, or None if the general path is needed.

        `metadata`, if given, becomes the `@metadata` of each.
        """
        texts: list[bytes] = []
        for start in range(0, len(values), _ROWS_AT_ONCE):
            if (part := self._texts_of(values[start : start + _ROWS_AT_ONCE], metadata)) is None:
                return None
            texts += part
        return texts

    def _texts_of(self, values: Sequence[Any], metadata: object) -> list[bytes] | None:
        kinds = set(map(type, values))
        fields = self._shape.fields
        if kinds != {self._shape.of} and kinds != {dict}:
            return None
        getter = itemgetter if kinds == {dict} else attrgetter
        try:
            columns = {field.name: list(map(getter(field.attribute), values)) for field in fields}
            others = tuple(columns[field.name] for field in self._others)
            are_read_back_equal = self._read_others(to_json(others)) == others
            if not are_read_back_equal or (getter is itemgetter and _has_more(values, fields)):
                return None
            for field in self._vectors:
                columns[field.name] = _rows_of(columns[field.name], shapes.origin_of(field.kind).dimensions)
        except (*MISFITS, KeyError, AttributeError, OverflowError):
            return None
        return list(map(to_json, map(self._row, *columns.values(), repeat(metadata))))


def _is_plain(field: FieldShape) -> bool:
    """Return whether a field is a vector, a scalar or a list of scalars, with no alias, constraint or serializer."""
    if field.name != field.attribute or field.name[0] == "_" or field.other_names:
        return False
    if field.is_custom or field.is_constrained or not field.is_stored:
        return False
    options = shapes.options_of(field.kind)
    items = [shapes.item_of(option) if shapes.origin_of(option) is list else option for option in options]
    return shapes.is_vector(field.kind) or (len(items) == 1 and items[0] in _SCALARS and not registered(items[0]))


def _has_more(rows: Sequence[dict[str, Any]], fields: Sequence[FieldShape]) -> bool:
    """Whether a dict has another key, such as the metadata."""
    return max(map(len, rows)) > len(fields)


def _rows_of(vectors: list[Any], dimensions: int | None) -> list[memoryview]:
    """Validate vectors as one matrix, and return the bytes of each, which `to_json` writes as Base64. Raises
    ValueError.
    """
    import numpy

    matrix = numpy.asarray(vectors)
    if (
        matrix.dtype.kind not in "fiu"
        or matrix.ndim != 2
        or not matrix.size
        or dimensions not in (None, len(matrix[0]))
    ):
        raise ValueError("not a matrix of these vectors")
    with numpy.errstate(over="ignore"):
        matrix = numpy.ascontiguousarray(matrix, "<f4")
    if not (numpy.isfinite(matrix.min()) and numpy.isfinite(matrix.max())):  # NaN shows in both
        raise ValueError("not finite")
    data, size_bytes = matrix.data.cast("B"), matrix[0].nbytes
    return [data[start : start + size_bytes] for start in range(0, len(data), size_bytes)]
