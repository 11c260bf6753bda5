"""Infers the types of the columns of Parquet tables from their rows, and encodes rows as Parquet files.

`pynori/etl/FORMAT.md` describes the types.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from datetime import UTC, datetime
from decimal import Context, Decimal
from typing import Any, BinaryIO, Final

from pynori import limits
from pynori.etl.script import TRANSFORMATION
from pynori.etl.targets.base import Refused, encode
from pynori.runtime.time.timestamps import parse_timestamp

Types = dict[str, str]  # Maps the name of a column to RavenDB's name for its type.
Row = dict[str, Any]
STRING, BOOLEAN, TIMESTAMP, INTEGER, DECIMAL, DOUBLE = TYPES = (
    "String",
    "Boolean",
    "DateTime",
    "Int64",
    "Decimal",
    "Double",
)
_NUMBERS: Final = (INTEGER, DECIMAL, DOUBLE)  # From the narrowest to the widest.
_TIMESTAMP: Final = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,7})?(?:Z|[-+]\d\d:\d\d)?")
_DECIMAL_STEP, _DECIMAL_MIN, _DECIMALS = Decimal("1e-18"), Decimal("1e-9"), Context(prec=38)
_NAME_SIZE_MAX: Final = 255


def with_row(
    tables: dict[str, Types], table: str, row: Row, widens: bool, declared: Collection[str]
) -> dict[str, Types]:
    """Return the column types of all tables after a row is added to `table`. Raises: Refused.

    The argument `tables` is not modified.

    widens: a numeric column has the narrowest type that holds its values so far. Otherwise no type ever changes.
    declared: the columns whose types the user has chosen. Only such a DOUBLE column may round a number.
    """
    types = tables.get(table, {})
    for name, value in row.items():
        column_type = types.get(name)
        if value is None or column_type == STRING:
            continue
        value_type = _type_of(value)
        is_double = DOUBLE in (value_type, column_type) and value_type in _NUMBERS
        if is_double and name not in declared and not _is_double(value):
            raise Refused(
                f"the column '{name[:60]}' of '{table}' would round {str(value)[:60]}. Round it in the script, or "
                "declare the column as String or Double.",
                TRANSFORMATION,
            )
        if value_type == column_type:
            continue
        if column_type is None:
            # A type that can never change must allow for later fractions.
            new_type = DECIMAL if value_type == INTEGER and not widens else value_type
        elif column_type not in _NUMBERS or value_type not in _NUMBERS:
            raise Refused(
                f"the column '{name[:60]}' of '{table}' has the type {column_type}, got {value_type}", TRANSFORMATION
            )
        elif widens:
            new_type = max(column_type, value_type, key=_NUMBERS.index)
        elif _holds(column_type, value):
            continue
        else:
            reason = (
                f"the column '{name[:60]}' of '{table}' has the type {column_type}, which cannot hold {str(value)[:40]}"
            )
            raise Refused(reason, TRANSFORMATION)
        if new_type != column_type:
            types = types | {name: new_type}
            tables = tables | {table: types}
            if sum(map(len, tables.values())) > limits.ETL_COLUMNS_MAX or len(name) > _NAME_SIZE_MAX:
                raise Refused(
                    f"a script can load at most ETL_COLUMNS_MAX ({limits.ETL_COLUMNS_MAX}) columns, with names of "
                    f"at most {_NAME_SIZE_MAX} characters"
                )
    return tables


def shown(value: Any, type: str) -> Any:
    """Return a value as a column of this type stores it. In a string column, other values become their JSON."""
    return encode(value).decode() if type == STRING and not isinstance(value, str | None) else value


def file_of(types: Types, rows: list[Row]) -> memoryview:
    """Encode rows as a Parquet file with these columns."""
    import pyarrow

    converters: dict[str, Callable[[Any], Any]] = {
        STRING: lambda value: shown(value, STRING),
        BOOLEAN: bool,
        TIMESTAMP: _time_of,
        INTEGER: int,
        DECIMAL: lambda value: _DECIMALS.quantize(Decimal(value), _DECIMAL_STEP),
        DOUBLE: lambda value: float(Decimal(value)),
    }
    arrow_types = _arrow_types()
    columns = {}
    for name, type in types.items():
        convert = converters[type]
        values = [None if (value := row.get(name)) is None else convert(value) for row in rows]
        columns[name] = pyarrow.array(values, arrow_types[type])
    return _encoded(columns)


def types_in(file: BinaryIO) -> Types:
    """Return the types of a file that a task has written."""
    import pyarrow.parquet

    names = {arrow_type: type for type, arrow_type in _arrow_types().items()}
    return {field.name: names[field.type] for field in pyarrow.parquet.read_schema(file) if field.type in names}


def extended(file: BinaryIO, types: Types) -> memoryview | None:
    """Return a file with nulls in the columns that it lacks, or None if it lacks none."""
    import pyarrow
    import pyarrow.parquet

    reader = pyarrow.parquet.ParquetFile(file)
    if types.keys() <= set(reader.schema_arrow.names):
        return None
    table = reader.read(use_threads=False)
    arrow_types = _arrow_types()
    empty = {name: pyarrow.nulls(table.num_rows, arrow_types[type]) for name, type in types.items()}
    return _encoded(empty | dict(zip(table.column_names, table.columns, strict=True)))


def _encoded(columns: Mapping[str, Any]) -> memoryview:
    import pyarrow
    import pyarrow.parquet

    sink = pyarrow.BufferOutputStream()
    pyarrow.parquet.write_table(pyarrow.table(columns), sink, compression="snappy")
    return memoryview(sink.getvalue())


def _arrow_types() -> dict[str, Any]:
    import pyarrow

    return {
        STRING: pyarrow.string(),
        BOOLEAN: pyarrow.bool_(),
        TIMESTAMP: pyarrow.timestamp("us", "UTC"),
        INTEGER: pyarrow.int64(),
        DECIMAL: pyarrow.decimal128(38, 18),
        DOUBLE: pyarrow.float64(),
    }


def _type_of(value: Any) -> str:
    """Return the narrowest type of column for a value that is not None."""
    if isinstance(value, bool):
        return BOOLEAN
    if isinstance(value, int) and -(2**63) <= value < 2**63:
        return INTEGER
    if isinstance(value, int | Decimal):
        is_tiny = 0 < Decimal(value).copy_abs() < _DECIMAL_MIN and _is_double(value)
        return DECIMAL if _holds(DECIMAL, value) and not is_tiny else DOUBLE
    return TIMESTAMP if isinstance(value, str) and _time_of(value) else STRING


def _is_double(number: int | Decimal) -> bool:
    """Return whether a number reads back from a double, either exactly or by its shortest digits."""
    double = float(Decimal(number))
    return number in (Decimal(repr(double)), Decimal(double))


def _holds(type: str, number: int | Decimal) -> bool:
    """Return whether a numeric column can take a number. A DOUBLE takes any, and the others only exact ones."""
    if type == INTEGER:
        return -(2**63) <= number < 2**63 and number == int(number)
    if type == DOUBLE:
        return True
    return -(2**64) < number < 2**64 and _DECIMALS.quantize(Decimal(number), _DECIMAL_STEP) == number


def _time_of(text: str) -> datetime | None:
    """Parse a timestamp, or return None if the string is not one. Without an offset it is taken to be in UTC."""
    try:
        time = parse_timestamp(text) if _TIMESTAMP.fullmatch(text) else None
        return time and (time.astimezone(UTC) if time.tzinfo else time.replace(tzinfo=UTC))
    except ValueError, OverflowError:
        return None
