"""Makes an Arrow table of a columnar response, with the values and types that `arrow.py` gives its JSON.

A column of strings, of numbers or of booleans needs no object for a cell, and mostly points into the response. Any
other column is decoded, and left to `arrow.py`.
"""

from __future__ import annotations

from typing import Any, Final

import numpy
import pyarrow as pa
from pyarrow import compute

from pynori.api.arrow import array_from, with_times
from pynori.api.column_notes import ColumnNotes
from pynori.api.column_rows import ColumnRows, json_cells
from pynori.api.columns import with_ids
from pynori.api.document import decode
from pynori.documents.column_batches import Column, Tag

_EXACT_INTEGER_MAX: Final = 2**53  # in a float


def table_of_columns(rows: ColumnRows) -> Any:
    """Return the table. As with JSON, its columns are in the order in which the rows first have them."""
    batches = [batch for part in rows.parts for batch in part.batches]
    ids = _chunked([batch.ids for batch in batches], pa.large_string())
    order = _merged_order(ids, rows.part_sizes) if len(rows.parts) > 1 else None
    notes = ColumnNotes()
    arrays = {}
    first_rows = {}
    for position, name in enumerate(rows.head.names):
        chunks = [batch.fields[position] for batch in batches]
        is_present = numpy.concatenate(list(map(_tags_of, chunks))) != Tag.OMITTED.value
        if is_present.any():
            first_rows[name] = _in_order(is_present, order).argmax()
            arrays[name] = _array_of(chunks, order, notes.at(name))
    columns = {name: arrays[name] for name in sorted(arrays, key=first_rows.__getitem__)}
    return notes.announce(pa.table(with_ids(_in_order(ids, order), columns)))


def _merged_order(ids: Any, part_sizes: list[int]) -> Any:
    """Return the positions of the rows in the order of `ColumnRows`.

    A merge takes a row as soon as it has taken the greatest one up to it in the same part.
    """
    keys = pa.table({"length": compute.utf8_length(ids), "id": ids})
    by_key = compute.sort_indices(keys, [("length", "ascending"), ("id", "ascending")]).to_numpy()
    ranks = numpy.empty(len(ids), "i4")
    ranks[by_key] = numpy.arange(len(ids), dtype="i4")
    for part in numpy.split(ranks, numpy.cumsum(part_sizes)):
        numpy.maximum.accumulate(part, out=part)
    return ranks.argsort(axis=0, kind="stable")


def _in_order(array: Any, order: Any) -> Any:
    return array if order is None else array.take(order)


def _array_of(chunks: list[Column], order: Any, notes: ColumnNotes) -> Any:
    kind = _plain_type_of(chunks)
    if kind is None:
        values = [decode(cell or b"null") for chunk in chunks for cell in json_cells(chunk)]
        return pa.chunked_array([array_from(values if order is None else [values[row] for row in order], notes)])
    array = _in_order(_chunked(chunks, kind), order)
    return with_times(array) if kind == pa.large_string() else array


def _plain_type_of(chunks: list[Column]) -> Any:
    """Return the type that holds all cells of a column exactly, or None if they have to be decoded."""
    tags = {tag for chunk in chunks for tag in numpy.bincount(_tags_of(chunk)).nonzero()[0].tolist()}
    tags -= {Tag.OMITTED, Tag.NULL}
    if not tags:
        return pa.null()
    if tags == {Tag.STRING}:
        return pa.large_string()
    if tags == {Tag.INTEGER}:
        return pa.int64()
    if tags <= {Tag.FALSE, Tag.TRUE}:
        return pa.bool_()
    are_numbers = all(tag == Tag.INTEGER or tag >= Tag.SPELLED for tag in tags)
    return pa.float64() if are_numbers and all(map(_fits_floats, chunks)) else None


def _fits_floats(chunk: Column) -> bool:
    if not chunk.numbers:
        return True
    integers = numpy.frombuffer(chunk.numbers, "i8")[_tags_of(chunk) == Tag.INTEGER.value]
    return bool(integers.min(initial=0) >= -_EXACT_INTEGER_MAX and integers.max(initial=0) <= _EXACT_INTEGER_MAX)


def _chunked(chunks: list[Column], kind: Any) -> Any:
    return pa.chunked_array([_chunk_as(chunk, kind) for chunk in chunks], kind)


def _chunk_as(chunk: Column, kind: Any) -> Any:
    tags = _tags_of(chunk)
    is_valid = tags > Tag.NULL.value
    if not is_valid.any():
        return pa.nulls(len(tags), kind)
    buffers: list[Any] = [chunk.numbers]
    if kind == pa.large_string():
        buffers = [chunk.offsets, chunk.texts]
    elif kind == pa.bool_():
        buffers = [_bitmap(tags == Tag.TRUE.value)]
    elif kind == pa.float64() and (is_integer := tags == Tag.INTEGER.value).any():
        buffers = [numpy.where(is_integer, chunk.numbers.cast("q"), chunk.numbers.cast("d"))]
    validity = None if is_valid.all() else pa.py_buffer(_bitmap(is_valid))
    array = pa.Array.from_buffers(kind, len(tags), [validity, *map(pa.py_buffer, buffers)])
    array.validate(full=True)  # The offsets have come from the network.
    return array


def _tags_of(chunk: Column) -> Any:
    return numpy.frombuffer(chunk.tags, "u1")


def _bitmap(flags: Any) -> Any:
    return numpy.packbits(flags, bitorder="little")
