"""Converts the rows of a Parquet file to JSON, and completes an exported table so that they convert back exactly.

A typed column cannot hold all that JSON does: an absent property beside a null one, values of several types, or the
spelling of a timestamp. An export therefore adds up to two columns of JSON strings (see FORMAT.md).
`@metadata` has the id and the collection. `@exact` has the values that their cells do not give back.

This module needs pyarrow, which is optional.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import IO, Any

import msgspec
import pyarrow as pa
from pyarrow import parquet

from pynori import limits
from pynori.documents.arrow_values import types_within, values_of
from pynori.documents.export.versions import ARCHIVED_FLAG, is_archived
from pynori.errors import InvalidArgument
from pynori.importer.contents import ADDED_METADATA
from pynori.importer.rows import BrokenFile, Row, excerpt

Members = dict[str, msgspec.Raw]

ID, METADATA, EXACT = "@id", "@metadata", "@exact"
_KNOWN_EXTENSIONS = ("arrow.json", "arrow.uuid", "arrow.bool8")
_encode = msgspec.json.Encoder(decimal_format="number", enc_hook=str).encode
_decode_members = msgspec.json.Decoder(Members).decode
# For each property, the checksum of its cell and then its value, unless it is absent.
_decode_exact = msgspec.json.Decoder(dict[str, list[msgspec.Raw]]).decode


class ParquetFile:
    """An open file. Everything here raises BrokenFile."""

    def __init__(self, file: IO[bytes]) -> None:
        with _as_broken_file():
            self._file = parquet.ParquetFile(file, arrow_extensions_enabled=True)
            self._schema = self._file.schema_arrow
            self._range_index = _range_index(self._schema)
            _refuse_unknown_types(self._schema, str(self._file.schema))
        self.row_count: int = self._file.metadata.num_rows

    def rows(self) -> Iterator[Row]:
        """Yield the rows, numbered from 1."""
        number = 0
        with _as_broken_file():
            for batch in self._file.iter_batches(limits.IMPORT_SAMPLE_ROWS, use_threads=False):
                for cells, problem in _cells_of(batch):
                    if self._range_index is not None:
                        name, start, step = self._range_index
                        cells = {name: msgspec.Raw(_encode(start + number * step))} | cells
                    number += 1
                    yield _row(number, cells, problem)


@contextmanager
def _as_broken_file() -> Iterator[None]:
    try:
        yield
    except InvalidArgument as error:
        raise BrokenFile(str(error)) from None
    except (pa.ArrowException, OSError, ValueError, KeyError, TypeError) as error:
        if isinstance(error, OSError) and error.errno is not None:
            raise  # The disk has failed, not the data.
        raise BrokenFile(f"the Parquet file is damaged or cannot be read: {error}") from None


def _range_index(schema: Any) -> tuple[str, int, int] | None:
    """Return the name, start and step of a named index that pandas has kept only in the file's metadata."""
    for index in (schema.pandas_metadata or {}).get("index_columns", ()):
        if isinstance(index, dict) and index["name"] is not None and index["name"] not in schema.names:
            return str(index["name"]), int(index["start"]), int(index["step"])
    return None


def _refuse_unknown_types(schema: Any, physical_schema: str) -> None:
    if len(set(schema.names)) < len(schema.names):
        raise BrokenFile(f"the file has two columns {excerpt(max(schema.names, key=schema.names.count))}")
    advice = "which the import cannot read. Cast it to JSON or to strings."
    if "(Variant(" in physical_schema:  # Arrow would give the two binary halves of each value.
        raise BrokenFile(f"a column has the type VARIANT, {advice}")
    for field in schema:
        declared = (field.metadata or {}).get(b"ARROW:extension:name", b"").decode(errors="replace")
        for name in (declared, *(getattr(kind, "extension_name", "") for kind in types_within(field.type))):
            if name and name not in _KNOWN_EXTENSIONS:
                raise BrokenFile(f"the column {excerpt(field.name)} has the type {excerpt(name)}, {advice}")


def _cells_of(batch: Any) -> Iterator[tuple[Members, str]]:
    """Yield the JSON of each row's cells by column, and what is wrong with the row, or ""."""
    rows: list[Members] = [{} for _ in range(batch.num_rows)]
    problems = [""] * batch.num_rows
    for field, column in zip(batch.schema, batch.columns, strict=True):
        name = field.name
        is_plain = not any(map(_needs_care, types_within(field.type)))
        for position, value in enumerate(values_of(name, column)):
            try:
                rows[position][name] = msgspec.Raw(_encode(value if is_plain else _for_json(value, field.type)))
            except (ValueError, msgspec.DecodeError) as error:
                rows[position][name] = msgspec.Raw(_encode(str(value)))
                problems[position] = f"column {excerpt(name)}: {error}"
    return zip(rows, problems, strict=True)


def _needs_care(kind: Any) -> bool:
    return bool(pa.types.is_floating(kind) or pa.types.is_map(kind) or _is_json(kind))


def _is_json(kind: Any) -> bool:
    return getattr(kind, "extension_name", "") == "arrow.json"


def _for_json(value: Any, kind: Any) -> Any:
    """Return a value with objects for its maps and its JSON strings. Raises ValueError if JSON cannot hold it."""
    if value is None:
        return None
    if _is_json(kind):
        return msgspec.json.decode(value, type=msgspec.Raw)
    if pa.types.is_floating(kind):
        if math.isinf(value):
            raise ValueError("JSON has no infinite numbers")
        return float(value)  # NaN, which means a missing value in a table, is written as null.
    if pa.types.is_map(kind):
        members = {
            key if isinstance(key, str) else _key_text(key): _for_json(item, kind.item_type) for key, item in value
        }
        if len(members) < len(value):
            raise ValueError("a map has the same key twice")
        return members
    if pa.types.is_struct(kind):
        return {field.name: _for_json(value[field.name], field.type) for field in kind}
    if pa.types.is_dictionary(kind):
        return _for_json(value, kind.value_type)
    return [_for_json(item, kind.value_type) for item in value] if isinstance(value, list) else value


def _key_text(key: Any) -> str:
    return _encode(key).decode().strip('"')


def _row(number: int, cells: Members, problem: str) -> Row:
    try:
        return Row(number, _encode(_document_of(cells)), problem)
    except msgspec.DecodeError, IndexError, RecursionError:
        return Row(number, _encode(cells), f"its {METADATA} or {EXACT} is not what pynori query writes")


def _document_of(cells: Members) -> Members:
    """Return the members of a row's document."""
    if METADATA not in cells and EXACT not in cells and ID not in cells:
        return cells
    members = dict(cells)
    exact = _json_in(members.pop(EXACT, b"null"))
    metadata = _decode_members(_json_in(members.pop(METADATA, b"null")))
    if bytes(id := members.pop(ID, msgspec.Raw(b"null"))) != b"null":
        metadata.setdefault(ID, id)
    elif ID in metadata and members.get("id") == metadata[ID]:  # The column `id` only shows the id.
        del members["id"]
    for name, (checksum, *value) in _decode_exact(exact).items():
        if name != EXACT and bytes(checksum) != _checksum(cells.get(name)):
            continue  # The cell was edited after the export.
        if value:
            members[name] = value[0]
        else:
            members.pop(name, None)
    return members | {METADATA: msgspec.Raw(_encode(metadata))}


def _json_in(cell: msgspec.Raw | bytes) -> bytes:
    """Return the JSON object that a cell has as a string or as a struct."""
    json = bytes(cell)
    if json == b"null":
        return b"{}"
    return msgspec.json.decode(json, type=str).encode() if json.startswith(b'"') else json


def _checksum(cell: msgspec.Raw | None) -> bytes:
    return b"%d" % zlib.crc32(b"" if cell is None else bytes(cell))


def with_exact_columns(table: Any, documents: Sequence[bytes]) -> Any:
    """Return the table of some documents with the columns that an import needs to restore them exactly."""
    table = table.drop_columns([name for name in table.column_names if name == EXACT])
    metadata_column: list[bytes | None] = []
    exact_column: list[bytes | None] = []
    rows = (cells for batch in table.to_batches(limits.IMPORT_SAMPLE_ROWS) for cells, _ in _cells_of(batch))
    for cells, json in zip(rows, documents, strict=False):
        members = _decode_members(json) if json.startswith(b"{") else {}
        metadata = _decode_members(members.pop(METADATA, b"{}"))
        kept = {name: value for name, value in metadata.items() if name == ID or name not in ADDED_METADATA}
        if is_archived(json):
            kept["@flags"] = msgspec.Raw(ARCHIVED_FLAG)
        metadata_column.append(_encode(kept) if kept else None)
        read_back = _document_of(cells | {METADATA: msgspec.Raw(_encode(kept))})
        exact = {
            name: [msgspec.Raw(_checksum(cells.get(name))), *([members[name]] if name in members else [])]
            for name in read_back | members
            if name != METADATA and read_back.get(name) != members.get(name)
        }
        exact_column.append(_encode(exact) if exact else None)
    for name, column in ((METADATA, metadata_column), (EXACT, exact_column)):
        if any(column):
            table = table.append_column(name, pa.array(column, pa.large_string()))
    return table
