"""Converts documents to an Arrow table, and the rows of a table to documents.

In a table, JSON objects become structs and arrays become lists. Strings become dates or timestamps if all strings of
their column are such. If the values of a property have no common type that holds each of them exactly, the column has
their JSON as strings. If the collection has a class, called `kind` here, its annotations decide the columns, and the
types that the values leave open.

The general path decodes each document in Python, and builds the columns with `_array`. For many documents,
`_table_by_sampled_schema` is tried first, which leaves the parsing to Arrow.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Container, Generator, Iterator, Sequence
from decimal import Decimal
from itertools import accumulate, chain, repeat
from types import NoneType
from typing import Any, BinaryIO

import msgspec

from pynori import limits
from pynori.api.column_kinds import current_mark, item_kind, kinds_within, member_kind
from pynori.api.column_notes import ColumnNotes, copy_labels
from pynori.api.columns import columns_of, fields_of, json_text, with_ids
from pynori.api.document import METADATA, decode
from pynori.api.mapping import shapes
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.vector import as_vector
from pynori.api.values import plain
from pynori.errors import InvalidArgument
from pynori.runtime.system.imports import loaded
from pynori.runtime.time.builtin import Builtin

try:
    import pyarrow as pa
except ImportError as error:
    raise ImportError("tables need pyarrow: pip install 'pynori[tables]'", name="pyarrow") from error

from pynori.api.arrow_cells import cells_of, check_finite  # It needs pyarrow too.

SAMPLE_ROWS = 500
NESTING_MAX = 20  # deeper values become JSON text, since readers of Arrow refuse deep schemas
PLAIN_TYPES = {
    frozenset({bool}): pa.bool_(),
    frozenset({int}): pa.int64(),
    frozenset({float}): pa.float64(),
    frozenset({int, float}): pa.float64(),
}
EMPTY_TYPES = {
    bool: pa.bool_(),
    int: pa.int64(),
    float: pa.float64(),
    Builtin.DATE: pa.date32(),
    Builtin.DATETIME: pa.timestamp("us"),
}
TIME_WITH_OFFSET = "TIME WITH TIME ZONE"  # as DuckDB names the type
LOSSY_TYPE = re.compile(rf"""("[^"]*"|'[^']*')|\b(?:{TIME_WITH_OFFSET}|BIT)\b""")  # The group skips quoted names.
DATE = re.compile(r"\d{4}-\d\d-\d\d(T\d\d:\d\d:\d\d[.\d]*(Z|[+-]\d\d:\d\d)?)?")


def table_of(documents: Sequence[msgspec.Raw], kind: Any) -> Any:
    """Return an Arrow table with a row for each document. `kind` is the class of the documents, or Any."""
    if len(documents) > SAMPLE_ROWS and not _has_decimal_or_vector(kind):
        with contextlib.suppress(pa.ArrowException, TypeError):
            return _table_by_sampled_schema(documents, kind)
    notes = ColumnNotes()
    arrays = {}
    for name, values in columns_of(documents, kind).items():
        is_id = name == "id" and name not in fields_of(kind)
        arrays[name] = _array(values, notes.at(name), str if is_id else member_kind(kind, name))
    return notes.announce(pa.table(arrays))


def _has_decimal_or_vector(kind: Any) -> bool:
    return any(inner is Decimal or shapes.is_vector(inner) for inner in kinds_within(kind))


def frame_of(table: Any) -> Any:
    """Convert a table to a pandas data frame. Integer columns with nulls stay integers, instead of becoming floats."""
    frame = table.to_pandas(integer_object_nulls=True)
    copy_labels(table, frame)
    nullable_integers = [
        field.name for field in table.schema if pa.types.is_integer(field.type) and table[field.name].null_count
    ]
    return frame.astype(dict.fromkeys(nullable_integers, "Int64")) if nullable_integers else frame


def shows_as_json(values: list[Any]) -> bool:
    """Return whether a column with these values would hold them as JSON strings."""
    has_other_types = any(not isinstance(value, str | NoneType) for value in values)
    return has_other_types and array_from(values, ColumnNotes().at("")).type == pa.large_string()


def array_from(values: list[Any], notes: ColumnNotes) -> Any:
    """Return the column for decoded JSON values that have no annotation."""
    return _array(values, notes)


def _table_by_sampled_schema(documents: Sequence[msgspec.Raw], kind: Any) -> Any:
    """The fast path of `table_of`: infer the schema from a sample, and have Arrow's JSON parser read all documents.

    Raises TypeError or an ArrowException wherever the result could differ from that of the general path, such as for a
    document that does not fit the sample's types.
    """
    from pyarrow import json

    step = len(documents) // SAMPLE_ROWS | 1
    sample = [decode(bytes(document)) for document in chain(documents[:SAMPLE_ROWS], documents[::step])]
    row_type = _array(sample, ColumnNotes(), kind).type
    parse_options = json.ParseOptions(pa.schema(_as_in_json(row_type)), unexpected_field_behavior="error")
    parsed = json.read_json(pa.BufferReader(b"\n".join(documents)), parse_options=parse_options)
    columns = {field.name: parsed[field.name].cast(field.type) for field in row_type if field.name != METADATA}
    defaulted = [name for name, field in fields_of(kind).items() if field.default and field.default() is not None]
    if any(columns[name].null_count for name in (*defaulted, *{"id"} & fields_of(kind).keys())):
        raise TypeError("a document may lack a field that has a default")
    if any(name[1:].endswith("@class") for name in columns):
        raise TypeError("the dtype of an array is no column")
    if CLASS in columns and any(current_mark(kind, mark) != mark for mark in columns[CLASS].unique().to_pylist()):
        raise TypeError("a document has a former mark")
    for chunk in (chunk for column in columns.values() for chunk in column.chunks):
        _check_exact(chunk)
    metadata = parsed.select([name for name in parsed.column_names if name == METADATA]).flatten()
    id_name = f"{METADATA}.@id"
    return pa.table(with_ids(metadata[id_name], columns) if id_name in metadata.column_names else columns)


def _as_in_json(kind: Any, is_item: bool = False) -> Any:
    """Return an Arrow type with strings in place of dates and timestamps, as the JSON has them.

    Raises TypeError for a list of nulls, whose items Arrow's parser miscounts.
    """
    if pa.types.is_struct(kind):
        return pa.struct([(field.name, _as_in_json(field.type)) for field in kind])
    if pa.types.is_list(kind):
        return pa.list_(_as_in_json(kind.value_type, is_item=True))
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


def _array(values: list[Any], notes: ColumnNotes, kind: Any = Any) -> Any:
    """Return an Arrow array for decoded JSON values. `notes` has their path, and `kind` their annotation, if any."""
    value_types = set(map(type, values))
    has_nulls = NoneType in value_types
    value_types.discard(NoneType)
    fields = fields_of(kind)
    depth = len(notes.path) - 1
    annotation = kind
    allows_decimals = Decimal in map(shapes.bare, shapes.options_of(kind))
    are_numbers = Decimal in value_types and value_types <= {Decimal, int, float}
    kind = Decimal if allows_decimals and are_numbers else shapes.sole(kind)
    if (declared := _as_declared(values, value_types, kind)) is not None:
        return declared
    if not value_types and depth < NESTING_MAX and (fields or shapes.is_sequence(kind)):
        value_types = {dict if fields else list}
    if not value_types:
        return pa.nulls(len(values))
    if value_types == {str}:
        return with_times(pa.array(values, pa.large_string()))
    if are_numbers:  # They are too long for Arrow, or were decoded exactly only for a Decimal beside them.
        if allows_decimals:
            notes.rounded_paths.append(notes.path)
        return _array([float(value) if type(value) is Decimal else value for value in values], notes)
    if frozenset(value_types) in PLAIN_TYPES:
        try:
            return pa.array(
                values,
                pa.float64() if kind is float and bool not in value_types else PLAIN_TYPES[frozenset(value_types)],
            )
        except OverflowError, pa.ArrowException:
            return _json_texts(values, notes)
    if depth == NESTING_MAX or value_types not in ({list}, {dict}):
        return _json_texts(values, notes)
    mask = pa.array([value is None for value in values], pa.bool_()) if has_nulls else None
    without_nulls = [value or {} for value in values] if has_nulls else values
    if value_types == {list}:
        offsets = pa.array(list(accumulate(map(len, without_nulls), initial=0)), pa.int32())
        item = item_kind(annotation)
        items = list(chain.from_iterable(without_nulls))
        return pa.ListArray.from_arrays(offsets, _array(items, notes.at(None), _unless_endless(item, items)), mask=mask)
    names = list(dict.fromkeys(chain(fields, *without_nulls)))
    if not 0 < len(names) <= limits.TABLE_COLUMNS_MAX:
        return _json_texts(values, notes)
    children = []
    for name in names:
        column = [value.get(name) for value in without_nulls]
        children.append(_array(column, notes.at(name), _unless_endless(member_kind(annotation, name), column)))
    return pa.StructArray.from_arrays(children, names, mask=mask)


def _unless_endless(kind: Any, values: list[Any]) -> Any:
    """Return `kind`, or Any for a class that contains itself if all its values are None.

    Such a class would otherwise describe an endlessly nested column.
    """
    if any(value is not None for value in values) or (shape := shapes.shape_of(shapes.sole(kind))) is None:
        return kind
    return Any if any(shape.kind in shapes.types_within(field.kind) for field in shape.fields) else kind


def _as_declared(values: list[Any], kinds: set[type], kind: Any) -> Any:
    """Return the array for an annotation that says more than the values do, or None if the values must decide."""
    with contextlib.suppress(pa.ArrowException, ValueError):
        if shapes.is_a(kind, str) and kinds <= {str}:
            return pa.array(values, pa.large_string())
        if shapes.is_vector(kind):
            return pa.array(
                [None if value is None else as_vector(value, None) for value in values], pa.list_(pa.float32())
            )
        if shapes.is_array(kind) and (dtype := shapes.dtype_of(kind)) is not None:
            return pa.array(values, pa.list_(pa.from_numpy_dtype(dtype)))
        if kind is Decimal and kinds <= {Decimal, int, float, str}:
            exact = [None if value is None else Decimal(str(value)) for value in values]
            places = max((-int(value.as_tuple().exponent) for value in exact if value is not None), default=0)
            return pa.array(exact, pa.decimal128(38, max(places, 0)))
        if not kinds and isinstance(kind, type) and kind in EMPTY_TYPES:
            return pa.nulls(len(values), EMPTY_TYPES[kind])
    return None


def with_times(texts: Any) -> Any:
    """Convert an array with at least one string to dates or timestamps, if all its strings are such."""
    from pyarrow import compute

    first = texts[compute.index(texts.is_valid(), True).as_py()]
    first_match = DATE.fullmatch(first.as_py())
    if first_match is None:
        return texts
    if not first_match[1]:  # The first string has no time of day.
        with contextlib.suppress(pa.ArrowInvalid):
            return texts.cast(pa.date32())
        return texts
    zone = "UTC" if first_match[2] else None
    with contextlib.suppress(pa.ArrowInvalid):
        first.cast(pa.timestamp("us", zone))  # A cast of all takes long to fail.
        return texts.cast(pa.timestamp("us", zone))
    # .NET writes seven decimal places, but the seventh is mostly 0. Drop it, so that microseconds are enough.
    with contextlib.suppress(pa.ArrowInvalid):
        return compute.replace_substring_regex(texts, r"(\.\d{6})0+($|\D)", r"\1\2").cast(pa.timestamp("us", zone))
    years = compute.min_max(texts).as_py()
    # Outside these years, nanoseconds overflow, and older versions of Arrow wrap around.
    if years["min"] >= "1678" and years["max"] < "2262":
        with contextlib.suppress(pa.ArrowInvalid):
            return texts.cast(pa.timestamp("ns", zone))
    return texts


def _json_texts(values: list[Any], notes: ColumnNotes) -> Any:
    notes.json_paths.append(notes.path)
    return pa.array([None if value is None else json_text(value) for value in values], pa.large_string())


def rows_of(
    table: Any, vectors: Container[str] = (), written: Container[str] | None = None
) -> Generator[dict[str, Any]]:
    """Yield the rows of a data frame, or of anything with `__arrow_c_stream__`, as dicts. Raises InvalidArgument.

    `vectors` names the columns whose cells may be yielded as NumPy arrays instead of lists. `written` names those
    that are checked for infinite numbers, by default all.
    """
    try:
        if isinstance(table, loaded("pandas", "DataFrame") or ()):
            yield from _rows_of_pandas(table, written)
            return
        if type(table).__name__ == "LazyFrame":
            table = table.collect()
        if isinstance(table, loaded("polars", "DataFrame") or ()) and loaded("polars", "Object") in table.dtypes:
            yield from _rows_with_objects(table, written)
            return
        if type(table).__name__ == "DuckDBPyRelation":
            yield from _rows_of_relation(table, vectors, written)
            return
        yield from _rows_of_stream(table, vectors, written)
    except (pa.ArrowException, ValueError, OverflowError) as error:
        raise InvalidArgument(f"the table cannot be read: {error}") from error


def _rows_of_stream(table: Any, vectors: Container[str], written: Container[str] | None) -> Generator[dict[str, Any]]:
    with pa.RecordBatchReader.from_stream(table) as reader:
        # pandas gives this name to an index without one. A single index of integers only holds the row numbers of a
        # filtered frame, and is dropped.
        unnamed = [field for field in reader.schema if re.fullmatch(r"__index_level_\d+__", field.name)]
        renamed = {field.name: "index" if len(unnamed) == 1 else field.name[8:-2] for field in unnamed}
        row_number_columns = [field.name for field in unnamed if len(unnamed) == 1 and pa.types.is_integer(field.type)]
        column_names = [name for name in reader.schema.names if name not in row_number_columns]
        names = _unique([renamed.get(name, name) for name in column_names])
        periods = [
            field.name for field in reader.schema if getattr(field.type, "extension_name", "") == "pandas.period"
        ]
        if periods:
            raise InvalidArgument(f"the column '{periods[0]}' holds periods. Pass the pandas frame itself.")
        for batch in reader:
            for start in range(0, len(batch), limits.PUT_MANY_DOCUMENTS):
                columns = zip(
                    names, batch.select(column_names).slice(start, limits.PUT_MANY_DOCUMENTS).columns, strict=True
                )
                yield from _rows(
                    names,
                    [
                        _vectors_of(column) if name in vectors else cells_of(name, column, written)
                        for name, column in columns
                    ],
                )


def _rows_with_objects(frame: Any, written: Container[str] | None) -> Iterator[dict[str, Any]]:
    """Yield the rows of a Polars frame with Python objects, of which its Arrow export has only the addresses."""
    for part in frame.iter_slices(limits.PUT_MANY_DOCUMENTS):
        columns = [
            check_finite(column.name, list(map(_cell, column.to_list())), written)
            if column.dtype == loaded("polars", "Object")
            else cells_of(column.name, column.to_arrow(), written)
            for column in part.get_columns()
        ]
        yield from _rows(frame.columns, columns)


def _rows_of_relation(
    relation: Any, vectors: Container[str], written: Container[str] | None
) -> Iterator[dict[str, Any]]:
    """Yield the rows of a DuckDB relation, with the values that its Arrow export would change."""
    columns = zip(relation.columns, relation.types, strict=True)
    unsigned = [(name, kind) for name, kind in columns if "UHUGEINT" in str(kind)]
    with contextlib.closing(_rows_of_stream(_with_strings(relation), vectors, written)) as rows:
        for row in rows:
            for name, kind in unsigned:
                row[name] = _as_unsigned(row[name], kind)
            yield row


def _as_unsigned(cell: Any, kind: Any) -> Any:
    """Restore the UHUGEINT values in a cell of a DuckDB type, which are exported as signed numbers."""
    if cell is None or "UHUGEINT" not in str(kind):
        return cell
    if kind.id == "uhugeint":
        return Decimal(int(cell) % 2**128)
    parts = [part for _, part in kind.children]
    if kind.id == "struct":
        return dict(zip(cell, map(_as_unsigned, cell.values(), parts), strict=True))
    if kind.id == "map":
        return [tuple(map(_as_unsigned, entry, parts)) for entry in cell]
    return [_as_unsigned(item, parts[0]) for item in cell] if kind.id in ("list", "array") else cell


def _exportable_type(kind: str) -> str:
    return LOSSY_TYPE.sub(lambda match: match[1] or "VARCHAR", kind)


def _with_strings(relation: Any) -> Any:
    """Return a DuckDB relation with strings in the place of TIMETZ and BIT values, which Arrow has no types for."""
    types = list(map(str, relation.types))
    if list(map(_exportable_type, types)) == types:
        return relation
    columns = []
    for name, kind in zip(_unique(relation.columns), types, strict=True):
        column = value = '"' + name.replace('"', '""') + '"'
        if kind == TIME_WITH_OFFSET:  # A field of the type `time` needs the minutes of the offset too.
            value = rf"regexp_replace({column}::VARCHAR, '([+-]\d\d)$', '\1:00')"
        elif _exportable_type(kind) != kind:
            value = f"CAST({column} AS {_exportable_type(kind)})"
        columns.append(f"{value} AS {column}")
    return relation.project(", ".join(columns))


def _vectors_of(column: Any) -> list[Any]:
    """Return the cells of a column: as the rows of one NumPy matrix if it is one, and otherwise as Python lists."""
    is_matrix = pa.types.is_fixed_size_list(column.type) and pa.types.is_floating(column.type.value_type)
    if not is_matrix or column.null_count or (numbers := column.flatten()).null_count or not len(numbers):
        return list(column.to_pylist())
    return list(numbers.to_numpy().reshape(len(column), -1))


def _rows_of_pandas(frame: Any, written: Container[str] | None) -> Iterator[dict[str, Any]]:
    """Yield the rows of a pandas frame. Each column is converted by itself, since Arrow has no type for mixed
    objects.
    """
    index = frame.index
    if index.nlevels > 1 or index.name is not None or (index.dtype.kind not in "iu" and len(index)):
        is_copy = index.name in frame.columns and index.tolist() == frame[index.name].tolist()
        frame = frame.reset_index(drop=is_copy)
    names = _unique(
        ["_".join(filter(None, map(str, label))) if isinstance(label, tuple) else str(label) for label in frame.columns]
    )
    for start in range(0, len(frame), limits.PUT_MANY_DOCUMENTS):
        part = frame.iloc[start : start + limits.PUT_MANY_DOCUMENTS]
        yield from _rows(
            names, [_pandas_cells(name, part.iloc[:, position], written) for position, name in enumerate(names)]
        )


def _pandas_cells(name: str, column: Any, written: Container[str] | None) -> list[Any]:
    """Return the cells of a pandas column as Python values, with None for the missing ones."""
    if not str(column.dtype).startswith(("object", "period", "interval", "category")):
        return cells_of(name, pa.array(column, from_pandas=True), written)
    pairs = zip(column.tolist(), column.isna(), strict=True)
    return check_finite(name, [None if is_missing else _cell(cell) for cell, is_missing in pairs], written)


def _cell(value: Any) -> Any:
    """Convert the values of NumPy and pandas within a cell to plain Python values."""
    if isinstance(value, dict):
        return {name: _cell(inner) for name, inner in value.items()}
    if getattr(value, "ndim", 0) or isinstance(value, list):
        return [_cell(inner) for inner in value]
    if type(value).__name__ == "Interval":
        return str(value)
    is_time = type(value).__name__ in ("Timestamp", "Timedelta", "NaTType", "NAType")
    return plain(value) if is_time or type(value).__module__ == "numpy" else value


def _rows(names: list[str], columns: list[list[Any]]) -> Iterator[dict[str, Any]]:
    return map(dict, map(zip, repeat(names), zip(*columns, strict=True)))


def _unique(names: list[str]) -> list[str]:
    """Return the column names, or raise InvalidArgument if one occurs twice."""
    if len(set(names)) < len(names):
        raise InvalidArgument(f"column names must be unique, got '{max(names, key=names.count)}' twice")
    return names
