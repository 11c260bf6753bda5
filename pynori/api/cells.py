"""Compares the cells of tables with each other and with stored JSON, and merges an edited cell into that JSON.

A table shows values less exactly than documents hold them: a number as a float, a string as a timestamp, a missing
property as null, and a value in a column of mixed types as JSON text. Each library then converts them once more. For
example, pandas has an integer for a timestamp with nanoseconds inside an object.

A *path* leads from a row to a part of a cell. It consists of names, and of None for the items of a list.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Hashable, Iterable
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from functools import cached_property
from typing import Any, Protocol

import msgspec

from pynori.api.document import METADATA, decode, members_of, unwritable
from pynori.api.spellings import pair_items, with_stored_numbers
from pynori.api.untyped import encode_untyped
from pynori.api.values import moment_of, to_json
from pynori.documents.precise_times import PreciseTime
from pynori.runtime.reporting.callers import warn_caller
from pynori.runtime.time.timestamps import parse_timestamp

Path = tuple[str | None, ...]
Row = dict[str, Any]
_items = msgspec.json.Decoder(list[msgspec.Raw]).decode
_decode_spellings = msgspec.json.Decoder(float_hook=msgspec.Raw).decode
_BELOW_MICROSECONDS = re.compile(r"\.\d{6}(\d{1,3})")
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d.*)?")  # Python also parses codes such as 2026-01-02-10.
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_EXACT_INTEGERS_END = 2**53  # of floats


class ColumnTypes(Protocol):
    """What a single cell does not tell about the table that was read."""

    has_original: bool

    def has_json_text(self, path: Path) -> bool:
        """Return whether the table or its original says that it has JSON text at a path."""

    def may_have_json_text(self, path: Path) -> bool:
        """Return whether a table could show stored values as JSON text at a path."""

    def has_integers(self, path: Path) -> bool: ...

    def find_copied(self, id: str, column: str, cell: Any) -> msgspec.Raw | None:
        """Return the stored JSON behind the cell of the original that a document's new cell is a copy of, or None."""


def is_same_cell(cell: Any, read: Any, is_in_list: bool = False) -> bool:
    """Return whether a cell is the one that was read, or what a data frame library has made of it."""
    if _is_null(cell) or _is_null(read):
        return _is_null(cell) and _is_null(read)
    if isinstance(cell, dict) and isinstance(read, dict):
        return all(is_same_cell(cell.get(name), read.get(name), is_in_list) for name in cell.keys() | read.keys())
    if isinstance(cell, list) and isinstance(read, list):
        pairs = zip(cell, read, strict=True)
        return len(cell) == len(read) and all(is_same_cell(item, read_item, True) for item, read_item in pairs)
    if type(cell) is str and isinstance(read, date | PreciseTime):
        return _spells(cell, read)
    if isinstance(cell, date | PreciseTime) and isinstance(read, date | PreciseTime):
        is_comparable = is_in_list or _has_zone(cell) == _has_zone(read)  # A list in pandas loses its time zone.
        return is_comparable and _is_same_instant(cell, read)
    if type(cell) is int and isinstance(read, date | PreciseTime):
        return cell == _instant(read)
    if type(cell) is float and type(read) in (int, Decimal):
        return cell == float(str(read))
    return isinstance(cell, bool) == isinstance(read, bool) and bool(cell == read)


def merge_cell(text: msgspec.Raw | None, cell: Any, path: Path, types: ColumnTypes, is_in_place: bool = True) -> Any:
    """Return the very object `text` if a table shows it as this cell, and otherwise the value to store.

    `text` is None for a missing property. In a changed object or list, the unchanged parts keep their JSON.
    `is_in_place` is false within a new object, and within a list whose length has changed.
    """
    value: Any = None if text is None else decode(bytes(text))
    if _is_null(cell):
        return text if value is None else None
    if is_json(cell):
        return _merge_string(text, value, cell, path, types, is_in_place)
    if isinstance(cell, dict):
        return _merge_object(text if isinstance(value, dict) else None, cell, path, types, is_in_place)
    if isinstance(cell, list):
        return _merge_list(text if isinstance(value, list) else None, cell, path, types, is_in_place)
    if text is not None and _shows(cell, value, text):
        return text
    if type(value) is int and type(cell) is float and min(abs(value), abs(cell)) >= _EXACT_INTEGERS_END:
        warn_caller(
            f"the column '{path[0]}' has floats in the place of integers that are too large for them, so its edited "
            "cells may be rounded. Keep it as integers, as to_pandas() of the results does.",
            UserWarning,
        )
    return int(cell) if is_exact_integer(cell) and (type(value) is int or types.has_integers(path)) else cell


def is_exact_integer(cell: Any) -> bool:
    """Return whether a cell is a float that stands for exactly one integer, as in a pandas column with nulls."""
    return type(cell) is float and cell.is_integer() and abs(cell) < _EXACT_INTEGERS_END


class StoredLeaves:
    """The numbers and timestamps of a document, by what a table shows of them."""

    def __init__(self, source: bytes, *, crosses_columns: bool) -> None:
        self._crosses_columns = crosses_columns
        self._source = source

    def restore(self, value: Any, path: Path) -> Any:
        """Return a result of `merge_cell` with the stored text of each value that has come from another place.

        If several texts are shown alike, those in the same column count, and then those at the same path in a cell.
        """
        if isinstance(value, dict):
            return {name: self.restore(member, (*path, name)) for name, member in value.items()}
        if isinstance(value, list):
            return [self.restore(item, (*path, None)) for item in value]
        leaves = self._find(value, path)
        in_column = {(place, text) for place, text in leaves if place[0] == path[0]}
        if not in_column and not self._crosses_columns:
            if any(is_shown_inexactly(text) for _, text in leaves):
                warn_caller(
                    f"the column '{path[0]}' is stored as the table shows it. If it is a copy of another column, "
                    "pass original= to keep the digits and offsets of that one.",
                    UserWarning,
                )
            return value
        leaves = in_column or leaves
        leaves = {(place, text) for place, text in leaves if place[1:] == path[1:]} or leaves
        texts = {text for _, text in leaves}
        return msgspec.Raw(texts.pop()) if len(texts) == 1 else value

    def _find(self, cell: Any, path: Path) -> set[tuple[Path, bytes]]:
        if type(cell) is float:
            return self._leaves[cell.hex()]
        if type(cell) is int and len(path) > 1 and abs(cell) >= _EXACT_INTEGERS_END:
            return {leaf for leaf in self._leaves[cell, True] | self._leaves[cell, False] if leaf[0] == path}
        coarse = cell.coarse if isinstance(cell, PreciseTime) else cell
        if not isinstance(coarse, datetime) or coarse.utcoffset():  # A table shows UTC, so an offset was chosen.
            return set()
        leaves = self._leaves[_instant(cell), _has_zone(cell)]
        return self._leaves[_instant(cell), True] if not leaves and None in path else leaves

    @cached_property
    def _leaves(self) -> defaultdict[Hashable, set[tuple[Path, bytes]]]:
        leaves: defaultdict[Hashable, set[tuple[Path, bytes]]] = defaultdict(set)
        pending: list[tuple[Path, Any]] = [((), _decode_spellings(self._source))]
        while pending:
            path, value = pending.pop()
            if isinstance(value, dict):
                pending += [((*path, name), member) for name, member in value.items() if name != METADATA]
            elif isinstance(value, list):
                pending += [((*path, None), item) for item in value]
            elif isinstance(value, msgspec.Raw) or (type(value) is int and abs(value) >= _EXACT_INTEGERS_END):
                text = to_json(value)
                leaves[float(text).hex()].add((path, text))
            elif moment_of(value) and ":" in value:
                leaves[_instant(value), _has_zone(value)].add((path, to_json(value)))
        return leaves


def is_shown_inexactly(text: bytes) -> bool:
    """Return whether a table loses the offset of a stored timestamp, or a float the digits of a number."""
    if text.startswith(b'"'):
        return bool(parse_timestamp(msgspec.json.decode(text)).utcoffset())
    return Decimal(text.decode()) != Decimal(repr(float(text)))


def _merge_string(
    text: msgspec.Raw | None, value: Any, cell: str, path: Path, types: ColumnTypes, is_in_place: bool
) -> Any:
    """Merge a string that is valid JSON. `value` is the decoded `text`."""
    if types.has_json_text(path):
        if cell != value:
            return _merge_json_text(text, cell)
        warn_caller(
            f"the column '{path[0]}' has JSON text, but a cell has its stored string without quotes. That string is "
            "kept. Put quotes around all cells that are meant as strings."
        )
    elif cell != value and types.may_have_json_text(path):
        if text is not None and _merge_json_text(text, cell) is text:
            return text
        if is_in_place:
            warn_caller(
                f"the new values in the column '{path[0]}' are decoded as JSON text, since its stored values have "
                "mixed types. Pass original= to confirm that, and put quotes around cells that are meant as strings.",
                UserWarning,
            )
            return _merge_json_text(text, cell)
        warn_caller(
            f"the new values in the column '{path[0]}' are stored as strings. If they are JSON text, pass original=.",
            UserWarning,
        )
    return text if cell == value else cell


def _merge_json_text(text: msgspec.Raw | None, cell: str) -> Any:
    if text is None:
        return decode_edited(cell)
    if cell.encode() == bytes(text):
        return text
    [value] = with_stored_numbers([decode_edited(cell)], b"[%b]" % text)
    [stored_value] = with_stored_numbers([decode(text)], b"[%b]" % text)
    merged = json_of(value)
    return text if merged == json_of(stored_value) else merged


def _edited_number(text: str) -> float | msgspec.Raw:
    """Parse a number of JSON text, unless it is spelled as no float is, and so was typed in."""
    return float(text) if to_json(float(text)) == text.encode() else msgspec.Raw(text.encode())


decode_edited = msgspec.json.Decoder(float_hook=_edited_number).decode


def _merge_object(text: msgspec.Raw | None, cell: Row, path: Path, types: ColumnTypes, is_in_place: bool) -> Any:
    members = {} if text is None else members_of(text)
    merged = {name: member for name, member in members.items() if name in cell}
    for name, inner in cell.items():
        if text is None or name in members or not _is_null(inner):
            merged[name] = merge_cell(members.get(name), inner, (*path, name), types, is_in_place and text is not None)
    is_unchanged = merged.keys() == members.keys() and all(merged[name] is members[name] for name in members)
    return text if text is not None and is_unchanged else merged


def _merge_list(text: msgspec.Raw | None, cell: list[Any], path: Path, types: ColumnTypes, is_in_place: bool) -> Any:
    items = [] if text is None else _items(text)
    item_path = (*path, None)
    is_in_place = is_in_place and len(items) == len(cell)
    are_json = any(map(is_json, cell)) and types.may_have_json_text(item_path)
    outlines = [outline_of(decode(item.encode()) if are_json and is_json(item) else item) for item in cell]
    positions = pair_items([outline_of(decode(item)) for item in items], outlines)
    merged = [
        merge_cell(None if position is None else items[position], inner, item_path, types, is_in_place)
        for position, inner in zip(positions, cell, strict=True)
    ]
    is_unchanged = list(map(id, merged)) == list(map(id, items))
    return text if text is not None and is_unchanged else merged


def outline_of(value: Any) -> Hashable:
    """Return what a decoded value has in common with the cell that shows it."""
    if _is_null(value):
        return None
    if isinstance(value, dict):
        return frozenset((name, outline_of(inner)) for name, inner in value.items() if not _is_null(inner))
    if isinstance(value, list):
        return tuple(map(outline_of, value))
    if type(value) in (int, float, Decimal):
        return float(str(value))
    return _instant(value) if isinstance(value, str | date) else repr(value)


def _shows(cell: Any, value: Any, text: msgspec.Raw) -> bool:
    """Return whether a table would show a stored scalar as this cell. `text` is its JSON, and `value` that decoded."""
    if isinstance(cell, date | PreciseTime):
        return isinstance(value, str) and _is_same_instant(cell, value) and _has_zone(cell) <= _has_zone(value)
    if type(cell) is int and isinstance(value, str):
        return cell == _instant(value)
    if type(value) in (int, float) and type(cell) in (int, float, Decimal):
        number = Decimal(bytes(text).decode())
        return bool(cell == (float(number) if type(cell) is float else number))
    return bool(cell == value) if type(cell) is type(value) else json_of(cell) == text


def _spells(cell: str, read: date | PreciseTime) -> bool:
    """Return whether a string is exactly the date or timestamp of a table, as after a trip through a CSV file."""
    text = read if isinstance(read, str) else read.isoformat()
    if not (_TIMESTAMP.fullmatch(cell) and moment_of(cell) and moment_of(text)):
        return False
    has_same_type = (":" in cell) == (":" in text)
    has_same_offset = parse_timestamp(cell).utcoffset() == parse_timestamp(text).utcoffset()
    return has_same_type and has_same_offset and _instant(cell) == _instant(text)


def _is_same_instant(cell: date | str, read: date | str) -> bool:
    """Return whether a cell has the instant that was read, with its nanoseconds or, as DuckDB has it, without them."""
    instant = _instant(read)
    if not isinstance(instant, int):
        return _instant(cell) == instant
    return _instant(cell) in (instant, instant - instant % 1_000)


def _instant(value: date | str) -> Hashable:
    """Return a timestamp as nanoseconds since 1970. A string that is not one is returned as it is."""
    if isinstance(value, date) and not isinstance(value, datetime):
        value = datetime.combine(value, time())
    text = value if isinstance(value, str) else value.isoformat()
    if (moment := moment_of(text)) is None:
        return text
    digits = _BELOW_MICROSECONDS.search(text)
    nanoseconds = int(digits[1].ljust(3, "0")) if digits else 0
    return (moment - _EPOCH) // timedelta(microseconds=1) * 1_000 + nanoseconds


def _has_zone(value: date | str) -> bool:
    if isinstance(value, str) and moment_of(value):
        value = parse_timestamp(value)
    return getattr(value, "tzinfo", None) is not None


def _is_null(cell: Any) -> bool:
    return cell is None or (isinstance(cell, float | Decimal) and cell != cell)  # Only NaN differs from itself.


def is_json(cell: Any) -> bool:
    """Return whether a cell is a string with the JSON of a value other than null."""
    try:
        return type(cell) is str and cell[:1] in '"{[-0123456789tf' and msgspec.json.decode(cell) is not None
    except msgspec.DecodeError, UnicodeError:
        return False


def json_of(value: Any) -> msgspec.Raw:
    """Return the JSON of a value. Raises InvalidArgument."""
    try:
        return msgspec.Raw(encode_untyped(value))
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(error) from error


def exact_value(text: msgspec.Raw | None) -> bytes:
    """Return JSON in a form that does not depend on the order of properties. A missing value counts as null."""
    return _encode_sorted(None if text is None else _decode_exactly(text))


_decode_exactly = msgspec.json.Decoder(float_hook=Decimal).decode
_encode_sorted = msgspec.json.Encoder(decimal_format="number", order="sorted").encode


def omitted_names(stored: list[Any], edited: list[Any]) -> set[str]:
    """Return the keys, at any depth, that an edited object lacks and that have fewer values than are stored.

    Both lists have the values at one path. A removed item omits nothing, since a table gives the others all keys.
    """
    if not stored or not edited:
        return set()
    names = omitted_names(values_at(stored, (None,)), values_at(edited, (None,)))
    edited_by_name = _group_by_name(edited)
    edited_count = sum(isinstance(value, dict) for value in edited)
    for name, stored_values in _group_by_name(stored).items():
        edited_values = edited_by_name.get(name, [])
        old = values_at(stored_values, ())
        new = values_at(edited_values, ())
        if len(new) < len(old) and len(edited_values) < edited_count:
            names.add(name)
        names |= omitted_names(old, new)
    return names


def _group_by_name(values: list[Any]) -> dict[str, list[Any]]:
    """Return what the objects among some values have under each key, nulls included."""
    groups: dict[str, list[Any]] = {}
    for value in values:
        if isinstance(value, dict):
            for name, part in value.items():
                groups.setdefault(name, []).append(part)
    return groups


def values_at(rows: Iterable[Any], path: Path) -> list[Any]:
    """Return the values that some rows or documents have at a path, without nulls."""
    values = list(rows)
    for step in path:
        if step is None:
            values = [item for value in values if isinstance(value, list) for item in value]
        else:
            values = [value.get(step) for value in values if isinstance(value, dict)]
    return [value for value in values if not _is_null(value)]
