"""Documents as an Arrow table, and the rows of an Arrow stream as documents.

Objects become structs, arrays become lists, and texts that are all dates or all moments become such. Where the values
of a property have no common type that holds each of them exactly, they become JSON text.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence
from itertools import accumulate, chain
from types import NoneType
from typing import Any, BinaryIO

import msgspec

from pynori import limits
from pynori.api.columns import columns_of, json_text, with_ids
from pynori.api.document import METADATA, decode
from pynori.errors import InvalidArgument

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
DATE = re.compile(r"\d{4}-\d\d-\d\d(T\d\d:\d\d:\d\d[.\d]*(Z|[+-]\d\d:\d\d)?)?")


def table_of(documents: Sequence[msgspec.Raw], names: Sequence[str]) -> Any:
    """names: the columns of a table without rows."""
    if len(documents) > SAMPLE_ROWS:
        with contextlib.suppress(pa.ArrowException, TypeError):
            return _like_a_sample(documents)
    return pa.table({name: _array(values, 0) for name, values in columns_of(documents, names).items()})


def _like_a_sample(documents: Sequence[msgspec.Raw]) -> Any:
    """The same table by Arrow's own parser. Raises, unless all documents have the types of a sample of them."""
    from pyarrow import json

    step = len(documents) // SAMPLE_ROWS | 1
    row = _array([decode(bytes(each)) for each in chain(documents[:SAMPLE_ROWS], documents[::step])], -1).type
    strictly = json.ParseOptions(pa.schema(_as_in_json(row)), unexpected_field_behavior="error")
    read = json.read_json(pa.BufferReader(b"\n".join(documents)), parse_options=strictly)
    columns = {each.name: read[each.name].cast(each.type) for each in row if each.name != METADATA}
    for chunk in (chunk for column in columns.values() for chunk in column.chunks):
        _check_exact(chunk)
    known = read.select([name for name in read.column_names if name == METADATA]).flatten()
    id_name = f"{METADATA}.@id"
    return pa.table(with_ids(known[id_name], columns) if id_name in known.column_names else columns)


def _as_in_json(kind: Any, is_item: bool = False) -> Any:
    """A type with texts in the place of dates. Raises: TypeError for lists of nulls, which the parser miscounts."""
    if pa.types.is_struct(kind):
        return pa.struct([(each.name, _as_in_json(each.type)) for each in kind])
    if pa.types.is_list(kind):
        return pa.list_(_as_in_json(kind.value_type, True))
    if is_item and pa.types.is_null(kind):
        raise TypeError("the sample does not tell the type of a list")
    return pa.large_string() if pa.types.is_temporal(kind) else kind


def _check_exact(array: Any) -> None:
    """Raises: TypeError, when a whole number may have been rounded to a float."""
    from pyarrow import compute

    if pa.types.is_nested(array.type):
        for child in array.flatten() if pa.types.is_struct(array.type) else [array.values]:
            _check_exact(child)
    elif pa.types.is_floating(array.type) and (compute.max(compute.abs(array)).as_py() or 0) >= 2**53:
        raise TypeError("a float may not hold this number")


def write_parquet(table: Any, file: BinaryIO) -> None:
    from pyarrow import parquet

    parquet.write_table(table, file)


def _array(values: list[Any], depth: int) -> Any:
    kinds = set(map(type, values))
    has_nulls = NoneType in kinds
    kinds.discard(NoneType)
    if not kinds:
        return pa.nulls(len(values))
    if kinds == {str}:
        return _texts(values)
    if frozenset(kinds) in PLAIN_TYPES:
        try:
            return pa.array(values, PLAIN_TYPES[frozenset(kinds)])
        except (OverflowError, pa.ArrowException):
            return _json_texts(values)
    if depth == NESTING_MAX or kinds not in ({list}, {dict}):
        return _json_texts(values)
    mask = pa.array([each is None for each in values], pa.bool_()) if has_nulls else None
    filled = [each or {} for each in values] if has_nulls else values
    if kinds == {list}:
        offsets = pa.array(list(accumulate(map(len, filled), initial=0)), pa.int32())
        return pa.ListArray.from_arrays(offsets, _array(list(chain.from_iterable(filled)), depth + 1), mask=mask)
    names = list(dict.fromkeys(chain.from_iterable(filled)))
    if not 0 < len(names) <= limits.TABLE_COLUMNS_MAX:
        return _json_texts(values)
    children = [_array([each.get(name) for each in filled], depth + 1) for name in names]
    return pa.StructArray.from_arrays(children, names, mask=mask)


def _texts(values: list[Any]) -> Any:
    texts = pa.array(values, pa.large_string())
    date = DATE.fullmatch(next(each for each in values if each is not None))
    if date is None:
        return texts
    zone = "UTC" if date[2] else None
    for kind in (pa.timestamp("us", zone), pa.timestamp("ns", zone)) if date[1] else (pa.date32(),):
        try:
            return texts.cast(kind)
        except pa.ArrowInvalid:
            continue
    return texts


def _json_texts(values: list[Any]) -> Any:
    return pa.array([None if each is None else json_text(each) for each in values], pa.large_string())


def rows_of(table: Any) -> Iterator[dict[str, Any]]:
    """The rows of anything with `__arrow_c_stream__`. Raises: InvalidArgument."""
    try:
        reader = pa.RecordBatchReader.from_stream(table)
        # What pandas adds for the positions of a filtered frame is no data.
        names = [name for name in reader.schema.names if not re.fullmatch(r"__index_level_\d+__", name)]
        if len(set(names)) < len(names):
            raise InvalidArgument(f"column names must be unique, got '{max(names, key=names.count)}' twice")
        for batch in reader:
            for start in range(0, len(batch), limits.PUT_MANY_DOCUMENTS):
                yield from batch.select(names).slice(start, limits.PUT_MANY_DOCUMENTS).to_pylist()
    except (pa.ArrowException, ValueError) as error:
        raise InvalidArgument(f"the table cannot be read: {error}") from error
