"""Converts documents to an Arrow table, and the rows of a table to documents.

In a table, JSON objects become structs and arrays become lists. Strings become dates or timestamps if all strings of
their column are such. If the values of a property have no common type that holds each of them exactly, the column has
their JSON as strings. If the collection has a class, called `kind` here, its annotations decide the columns, and the
types that the values leave open.

The general path decodes each document in Python, and builds the columns with `_array`. For many documents,
`_like_a_sample` is tried first, which leaves the parsing to Arrow.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Container, Iterator, Sequence
from datetime import date, datetime
from decimal import Decimal
from itertools import accumulate, chain, repeat
from types import NoneType
from typing import Any, BinaryIO

import msgspec

from pynori import limits
from pynori.api.columns import columns_of, fields_of, json_text, with_ids
from pynori.api.document import METADATA, decode
from pynori.api.mapping import shapes
from pynori.api.mapping.vector import as_vector
from pynori.api.values import plain
from pynori.errors import InvalidArgument
from pynori.runtime.system.imports import loaded

try:
    import pyarrow as pa
except ImportError as error:
    raise ImportError("tables need pyarrow: pip install 'pynori[tables]'", name="pyarrow") from error

SAMPLE_ROWS = 500
NESTING_MAX = 20  # deeper values become JSON text, since readers of Arrow refuse deep schemas
PLAIN_TYPES = {
    frozenset({bool}): pa.bool_(),
    frozenset({int}): pa.int64(),
    frozenset({float}): pa.float64(),
    frozenset({int, float}): pa.float64(),
}
EMPTY_TYPES = {bool: pa.bool_(), int: pa.int64(), float: pa.float64(), date: pa.date32(), datetime: pa.timestamp("us")}
DATE = re.compile(r"\d{4}-\d\d-\d\d(T\d\d:\d\d:\d\d[.\d]*(Z|[+-]\d\d:\d\d)?)?")


def table_of(documents: Sequence[msgspec.Raw], kind: Any) -> Any:
    """Return an Arrow table with a row for each document. `kind` is the class of the documents, or Any."""
    fields = fields_of(kind)
    if len(documents) > SAMPLE_ROWS and not any(
        each is Decimal or shapes.is_vector(each) for each in shapes.types_within(kind)
    ):
        with contextlib.suppress(pa.ArrowException, TypeError):
            return _like_a_sample(documents, kind)
    kinds = {"id": str} | {name: each.kind for name, each in fields.items()}
    return pa.table({name: _array(each, 0, kinds.get(name, Any)) for name, each in columns_of(documents, kind).items()})


def frame_of(table: Any) -> Any:
    """Convert a table to a pandas data frame. Integer columns with nulls stay integers, instead of becoming floats."""
    frame = table.to_pandas(integer_object_nulls=True)
    gaps = [each.name for each in table.schema if pa.types.is_integer(each.type) and table[each.name].null_count]
    return frame.astype(dict.fromkeys(gaps, "Int64")) if gaps else frame


def shows_as_json(values: list[Any]) -> bool:
    """Return whether a column with these values would hold them as JSON strings."""
    return any(not isinstance(each, str | NoneType) for each in values) and _array(values, 0).type == pa.large_string()


def _like_a_sample(documents: Sequence[msgspec.Raw], kind: Any) -> Any:
    """The fast path of `table_of`: infer the schema from a sample, and have Arrow's JSON parser read all documents.

    Raises TypeError or an ArrowException wherever the result could differ from that of the general path, such as for a
    document that does not fit the sample's types. The depth -1 is that of the whole row, whose columns then have the
    depth 0.
    """
    from pyarrow import json

    step = len(documents) // SAMPLE_ROWS | 1
    row = _array([decode(bytes(each)) for each in chain(documents[:SAMPLE_ROWS], documents[::step])], -1, kind).type
    strictly = json.ParseOptions(pa.schema(_as_in_json(row)), unexpected_field_behavior="error")
    read = json.read_json(pa.BufferReader(b"\n".join(documents)), parse_options=strictly)
    columns = {each.name: read[each.name].cast(each.type) for each in row if each.name != METADATA}
    defaulted = [name for name, each in fields_of(kind).items() if each.default and each.default() is not None]
    if any(columns[name].null_count for name in (*defaulted, *{"id"} & fields_of(kind).keys())):
        raise TypeError("a document may lack a field that has a default")
    if any(name[1:].endswith("@class") for name in columns):
        raise TypeError("the dtype of an array is no column")
    for chunk in (chunk for column in columns.values() for chunk in column.chunks):
        _check_exact(chunk)
    known = read.select([name for name in read.column_names if name == METADATA]).flatten()
    id_name = f"{METADATA}.@id"
    return pa.table(with_ids(known[id_name], columns) if id_name in known.column_names else columns)


def _as_in_json(kind: Any, is_item: bool = False) -> Any:
    """Return an Arrow type with strings in place of dates and timestamps, as the JSON has them.

    Raises TypeError for a list of nulls, whose items Arrow's parser miscounts.
    """
    if pa.types.is_struct(kind):
        return pa.struct([(each.name, _as_in_json(each.type)) for each in kind])
    if pa.types.is_list(kind):
        return pa.list_(_as_in_json(kind.value_type, True))
    if is_item and pa.types.is_null(kind):
        raise TypeError("the sample does not tell the type of a list")
    return pa.large_string() if pa.types.is_temporal(kind) else kind


def _check_exact(array: Any) -> None:
    """Raise TypeError if a float in the array is so large that it may be a rounded integer."""
    from pyarrow import compute

    if pa.types.is_nested(array.type):
        for child in array.flatten() if pa.types.is_struct(array.type) else [array.values]:
            _check_exact(child)
    elif pa.types.is_floating(array.type) and (compute.max(compute.abs(array)).as_py() or 0) >= 2**53:
        raise TypeError("a float may not hold this number")


def write_parquet(table: Any, file: BinaryIO) -> None:
    from pyarrow import parquet

    parquet.write_table(table, file)


def _array(values: list[Any], depth: int, kind: Any = Any) -> Any:
    """Return an Arrow array for decoded JSON values. `depth` is their nesting, and `kind` their annotation, if any."""
    kinds = set(map(type, values))
    has_nulls = NoneType in kinds
    kinds.discard(NoneType)
    fields, kind = fields_of(kind), shapes.sole(kind)
    if (declared := _as_declared(values, kinds, kind)) is not None:
        return declared
    if not kinds and depth < NESTING_MAX and (fields or shapes.is_sequence(kind)):
        kinds = {dict if fields else list}
    if not kinds:
        return pa.nulls(len(values))
    if kinds == {str}:
        return _texts(values)
    if Decimal in kinds:  # These were decoded exactly only because a field beside them is a Decimal.
        return _array([float(each) if type(each) is Decimal else each for each in values], depth)
    if frozenset(kinds) in PLAIN_TYPES:
        try:
            return pa.array(
                values, pa.float64() if kind is float and bool not in kinds else PLAIN_TYPES[frozenset(kinds)]
            )
        except (OverflowError, pa.ArrowException):
            return _json_texts(values)
    if depth == NESTING_MAX or kinds not in ({list}, {dict}):
        return _json_texts(values)
    mask = pa.array([each is None for each in values], pa.bool_()) if has_nulls else None
    filled = [each or {} for each in values] if has_nulls else values
    if kinds == {list}:
        offsets = pa.array(list(accumulate(map(len, filled), initial=0)), pa.int32())
        item = shapes.item_of(kind) if shapes.is_sequence(kind) else Any
        items = list(chain.from_iterable(filled))
        return pa.ListArray.from_arrays(offsets, _array(items, depth + 1, _unless_endless(item, items)), mask=mask)
    names = list(dict.fromkeys(chain(fields, *filled)))
    if not 0 < len(names) <= limits.TABLE_COLUMNS_MAX:
        return _json_texts(values)
    children = []
    for name in names:
        column = [each.get(name) for each in filled]
        children.append(
            _array(column, depth + 1, _unless_endless(fields[name].kind, column) if name in fields else Any)
        )
    return pa.StructArray.from_arrays(children, names, mask=mask)


def _unless_endless(kind: Any, values: list[Any]) -> Any:
    """Return `kind`, or Any for a class that contains itself if all its values are None.

    Such a class would otherwise describe an endlessly nested column.
    """
    if any(each is not None for each in values) or (shape := shapes.shape_of(shapes.sole(kind))) is None:
        return kind
    return Any if any(shape.of in shapes.types_within(each.kind) for each in shape.fields) else kind


def _as_declared(values: list[Any], kinds: set[type], kind: Any) -> Any:
    """Return the array for an annotation that says more than the values do, or None if the values must decide."""
    with contextlib.suppress(pa.ArrowException, ValueError):
        if shapes.is_a(kind, str) and kinds <= {str}:
            return pa.array(values, pa.large_string())
        if shapes.is_vector(kind):
            return pa.array(
                [None if each is None else as_vector(each, None) for each in values], pa.list_(pa.float32())
            )
        if shapes.is_array(kind) and (dtype := shapes.dtype_of(kind)) is not None:
            return pa.array(values, pa.list_(pa.from_numpy_dtype(dtype)))
        if kind is Decimal and kinds <= {Decimal, int, float, str}:
            exact = [None if each is None else Decimal(str(each)) for each in values]
            places = max((-int(each.as_tuple().exponent) for each in exact if each is not None), default=0)
            return pa.array(exact, pa.decimal128(38, max(places, 0)))
        if not kinds and isinstance(kind, type) and kind in EMPTY_TYPES:
            return pa.nulls(len(values), EMPTY_TYPES[kind])
    return None


def _texts(values: list[Any]) -> Any:
    """Return an array for strings: of dates or timestamps if all of them are such, and otherwise of strings."""
    texts = pa.array(values, pa.large_string())
    form = DATE.fullmatch(next(each for each in values if each is not None))
    if form is None:
        return texts
    if not form[1]:
        with contextlib.suppress(pa.ArrowInvalid):
            return texts.cast(pa.date32())
        return texts
    from pyarrow import compute

    zone = "UTC" if form[2] else None
    # .NET writes seven decimal places, but the seventh is mostly 0. Drop it, so that microseconds are enough.
    with contextlib.suppress(pa.ArrowInvalid):
        return compute.replace_substring_regex(texts, r"(\.\d{6})0+($|\D)", r"\1\2").cast(pa.timestamp("us", zone))
    years = compute.min_max(texts).as_py()
    # Outside these years, nanoseconds overflow, and older versions of Arrow wrap around.
    if years["min"] >= "1678" and years["max"] < "2262":
        with contextlib.suppress(pa.ArrowInvalid):
            return texts.cast(pa.timestamp("ns", zone))
    return texts


def _json_texts(values: list[Any]) -> Any:
    return pa.array([None if each is None else json_text(each) for each in values], pa.large_string())


def rows_of(table: Any, vectors: Container[str] = ()) -> Iterator[dict[str, Any]]:
    """Yield the rows of a data frame, or of anything with `__arrow_c_stream__`, as dicts. Raises InvalidArgument.

    `vectors` names the columns whose cells may be yielded as NumPy arrays instead of lists.
    """
    try:
        if isinstance(table, loaded("pandas", "DataFrame") or ()):
            yield from _rows_of_pandas(table)
            return
        reader = pa.RecordBatchReader.from_stream(table.collect() if type(table).__name__ == "LazyFrame" else table)
        # pandas gives this name to an index without one. A single index of integers only holds the row numbers of a
        # filtered frame, and is dropped.
        unnamed = [each for each in reader.schema if re.fullmatch(r"__index_level_\d+__", each.name)]
        renamed = {each.name: "index" if len(unnamed) == 1 else each.name[8:-2] for each in unnamed}
        positions = [each.name for each in unnamed if len(unnamed) == 1 and pa.types.is_integer(each.type)]
        kept = [name for name in reader.schema.names if name not in positions]
        names = _unique([renamed.get(name, name) for name in kept])
        if periods := [
            each.name for each in reader.schema if getattr(each.type, "extension_name", "") == "pandas.period"
        ]:
            raise InvalidArgument(f"the column '{periods[0]}' holds periods. Pass the pandas frame itself.")
        for batch in reader:
            for start in range(0, len(batch), limits.PUT_MANY_DOCUMENTS):
                columns = zip(names, batch.select(kept).slice(start, limits.PUT_MANY_DOCUMENTS).columns, strict=True)
                yield from _rows(names, [_vectors_of(c) if name in vectors else c.to_pylist() for name, c in columns])
    except (pa.ArrowException, ValueError, OverflowError) as error:
        raise InvalidArgument(f"the table cannot be read: {error}") from error


def _vectors_of(column: Any) -> list[Any]:
    """Return the cells of a column: as the rows of one NumPy matrix if it is one, and otherwise as Python lists."""
    is_matrix = pa.types.is_fixed_size_list(column.type) and pa.types.is_floating(column.type.value_type)
    if not is_matrix or column.null_count or (numbers := column.flatten()).null_count or not len(numbers):
        return list(column.to_pylist())
    return list(numbers.to_numpy().reshape(len(column), -1))


def _rows_of_pandas(frame: Any) -> Iterator[dict[str, Any]]:
    """Yield the rows of a pandas frame. Each column is converted by itself, since Arrow has no type for mixed
    objects.
    """
    index = frame.index
    if index.nlevels > 1 or index.name is not None or (index.dtype.kind not in "iu" and len(index)):
        is_copy = index.name in frame.columns and index.tolist() == frame[index.name].tolist()
        frame = frame.reset_index(drop=is_copy)
    names = _unique(
        ["_".join(filter(None, map(str, each))) if isinstance(each, tuple) else str(each) for each in frame.columns]
    )
    for start in range(0, len(frame), limits.PUT_MANY_DOCUMENTS):
        part = frame.iloc[start : start + limits.PUT_MANY_DOCUMENTS]
        yield from _rows(names, [_cells_of(part.iloc[:, at]) for at in range(len(names))])


def _cells_of(column: Any) -> list[Any]:
    if not str(column.dtype).startswith(("object", "period", "interval", "category")):
        return list(pa.array(column, from_pandas=True).to_pylist())
    return [
        None if is_missing else _cell(each) for each, is_missing in zip(column.tolist(), column.isna(), strict=True)
    ]


def _cell(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _cell(each) for name, each in value.items()}
    if getattr(value, "ndim", 0) or isinstance(value, list):
        return [_cell(each) for each in value]
    if type(value).__name__ == "Interval":
        return str(value)
    return plain(value) if type(value).__module__ == "numpy" else value


def _rows(names: list[str], columns: list[list[Any]]) -> Iterator[dict[str, Any]]:
    return map(dict, map(zip, repeat(names), zip(*columns, strict=True)))


def _unique(names: list[str]) -> list[str]:
    if len(set(names)) < len(names):
        raise InvalidArgument(f"column names must be unique, got '{max(names, key=names.count)}' twice")
    return names
