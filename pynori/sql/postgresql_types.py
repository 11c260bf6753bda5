"""Converts PostgreSQL's values from their text form to JSON, in the formats that RavenDB's clients read.

Numbers keep all their digits. A value that has no such format becomes a JSON string of its text, so none is refused.
`column_types` looks up the converter for each type, and `literals_of` converts in the other direction.
"""

from __future__ import annotations

import base64
import functools
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from json.encoder import encode_basestring
from typing import Any, cast

import msgspec

from pynori.sql.postgresql import Cells, Session

ToJson = Callable[[str], str]

_TYPES = """
SELECT t.typname, format_type(t.oid, NULL), t.typnamespace = 'pg_catalog'::regnamespace, t.typbasetype,
       CASE WHEN t.typinput = 'array_in'::regproc THEN t.typelem ELSE 0 END, t.typdelim
FROM pg_type t WHERE t.oid = $1
"""
_INTERVAL = re.compile(r"P(?:(-?\d+)D)?(?:T(?:(-?\d+)H)?(?:(-?\d+)M)?(?:(-?)(\d+)(?:\.(\d+))?S)?)?")
_DURATION = re.compile(r"(-?)(?:(\d+)\.)?(\d\d)(:\d\d:\d\d(?:\.\d+)?)")  # of `duration_json`
_TIME = re.compile(r"(\d\d:\d\d:\d\d)\.?(\d*)(.*)")
_UNESCAPE = functools.partial(re.compile(r"\\(.)", re.DOTALL).sub, r"\1")
_decode_with_digits = msgspec.json.Decoder(float_hook=str).decode
# As Npgsql maps them. They sort where they belong, and typed clients can read them.
_INFINITE = {"infinity": "9999-12-31T23:59:59.9999999", "-infinity": "0001-01-01T00:00:00.0000000"}


@dataclass(frozen=True, slots=True)
class ColumnType:
    """A type, or the base type of a domain."""

    name: str  # as in pg_type: "int4"
    title: str  # as in information_schema, in lower case: "integer", "array", "user-defined"
    to_json: ToJson

    @property
    def is_json(self) -> bool:
        return self.name in ("json", "jsonb")

    @property
    def is_integer(self) -> bool:
        return self.name in ("int2", "int4", "int8")


def column_types(session: Session, oids: Iterable[int]) -> dict[int, ColumnType]:
    return {oid: _column_type(session, oid) for oid in set(oids)}


def json_column(to_json: ToJson, cells: Cells) -> list[str]:
    """Convert the values of one column to JSON. A column whose text is valid JSON already is returned as it is."""
    if None in cells:
        return ["null" if cell is None else to_json(cell) for cell in cells]
    values = cast(list[str], cells)
    # NaN and the infinities are not JSON numbers. All but "-Infinity" begin with a letter, and so sort above the rest.
    is_json = to_json is str or (to_json is _numeric and max(values, default="") < "A" and "-Infinity" not in values)
    return values if is_json else list(map(to_json, values))


def duration_json(microseconds: int) -> str:
    """As .NET writes a TimeSpan: `1.02:03:04.5000000`."""
    seconds, fraction = divmod(abs(microseconds), 1_000_000)
    days, seconds = divmod(seconds, 86_400)
    text = f"{seconds // 3_600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
    if fraction:
        text += f".{fraction:06}0"
    if days:
        text = f"{days}.{text}"
    return f'"-{text}"' if microseconds < 0 else f'"{text}"'


def literals_of(column_type: ColumnType, text: str) -> list[str]:
    """Convert a JSON value back to the PostgreSQL literals that it may have come from. Raises: ValueError.

    `text` is the JSON, without the quotes if it is a string. There can be two results, since an infinite date is
    converted like the first or last date. The bounds of an array, and infinite dates within one, cannot be recovered.
    """
    if column_type.title == "array":
        return [_array_literal(column_type.name.removeprefix("_"), _decode_with_digits(text))]
    if column_type.name in ("date", "timestamp", "timestamptz"):
        return [text, *(name for name in _INFINITE if column_type.to_json(name) == f'"{text}"')]
    return [_literal(column_type.name, text)]


def _literal(type_name: str, text: str) -> str:
    if type_name == "interval" and (duration := _DURATION.fullmatch(text)):
        sign, days, hours, rest = duration.groups("")
        return f"{sign}{int(days or 0) * 24 + int(hours)}{rest}"
    return "\\x" + base64.b64decode(text).hex() if type_name == "bytea" else text


def _array_literal(type_name: str, items: Any) -> str:
    def element(item: Any) -> str:
        if item is None or isinstance(item, list):
            return "NULL" if item is None else _array_literal(type_name, item)
        return '"' + _literal(type_name, str(item)).replace("\\", "\\\\").replace('"', '\\"') + '"'

    if not isinstance(items, list):
        raise ValueError("an array is expected")
    return "{" + ",".join(map(element, items)) + "}"


def _column_type(session: Session, oid: int) -> ColumnType:
    """Look up a type in the catalog, and choose its converter. A domain is treated as its base type."""
    name, title, is_built_in, domain_base_oid, element_oid, delimiter = (
        cell or "" for cell in session.query(_TYPES, str(oid))[0]
    )
    if int(domain_base_oid):
        return _column_type(session, int(domain_base_oid))
    if int(element_oid):
        # A token of an array is a quoted element (group 1), a bare element (group 2), a brace or the delimiter.
        tokens = re.compile(rf'"((?:[^"\\]++|\\.)*+)"|([^{{}}{re.escape(delimiter)}]+)|.', re.DOTALL)
        return ColumnType(
            name, "array", functools.partial(_array, tokens, _column_type(session, int(element_oid)).to_json)
        )
    if is_built_in == "f":  # pgvector prints JSON arrays
        return ColumnType(name, "user-defined", _vector if name in ("vector", "halfvec") else encode_basestring)
    if name == "money":
        return ColumnType(name, title, functools.partial(_money, int(session.value("SELECT scale(0::money::numeric)"))))
    return ColumnType(name, title, _CONVERTERS.get(name, encode_basestring))


def _array(tokens: re.Pattern[str], element: ToJson, text: str) -> str:
    """Convert an array such as `{1,NULL}` to JSON, using `element` for each of its elements."""

    def converted(token: re.Match[str]) -> str:
        if token[1] is not None:
            return element(_UNESCAPE(token[1]))
        if token[2] is not None:
            return "null" if token[2] == "NULL" else element(token[2])
        return {"{": "[", "}": "]"}.get(token[0], ",")

    return tokens.sub(converted, text[text.index("{") :])  # after bounds such as [0:1]=


def _vector(text: str) -> str:
    return text if re.fullmatch(r"\[[-+0-9.e,]*\]", text) else encode_basestring(text)


def _numeric(text: str) -> str:
    return text if text[-1] <= "9" else f'"{text}"'  # NaN and Infinity


def _float(text: str) -> str:
    """Return a float as JSON, with ".0" after a whole number so that it is read as a float again."""
    return _numeric(text) if "." in text or "e" in text or text[-1] > "9" else text + ".0"


def _money(scale: int, text: str) -> str:
    """Convert an amount in any locale's format, such as `($1,234.50)`, to a number with `scale` decimal places."""
    digits = re.sub(r"[^0-9]", "", text).zfill(scale + 1)
    number = f"{int(digits[:-scale])}.{digits[-scale:]}" if scale else digits
    return "-" + number if "-" in text or "(" in text else number


def _date(text: str) -> str:
    return f'"{_INFINITE[text][:10] if text in _INFINITE else text}"'


def _timestamp(text: str) -> str:
    if text[4] != "-" or text[-1] == "C":  # infinite, after 9999, or BC
        return f'"{_INFINITE.get(text, text)}"'
    return f'"{text[:10]}T{text[11:19]}.{text[20:].ljust(7, "0")}"'


def _timestamptz(text: str) -> str:
    if len(text) == 22:  # a whole second, in a year of four digits
        return f'"{text[:10]}T{text[11:19]}.0000000Z"'
    if text[4] != "-" or text[-1] == "C":
        return f'"{_INFINITE[text]}Z"' if text in _INFINITE else f'"{text}"'
    return f'"{text[:10]}T{text[11:19]}.{text[20:-3].ljust(7, "0")}Z"'


def _time(text: str) -> str:
    """Return a time with seven decimal places. A zone of whole hours, such as `+02`, becomes `+02:00`."""
    return _TIME.sub(lambda time: f'"{time[1]}.{time[2]:0<7}{time[3]}{":00" * (len(time[3]) == 3)}"', text)


def _interval(text: str) -> str:
    """Convert an interval from the ISO 8601 form to that of a TimeSpan."""
    match = _INTERVAL.fullmatch(text)
    if match is None:  # months have no fixed length
        return f'"{text}"'
    days, hours, minutes, minus, seconds, fraction = match.groups("")
    whole_seconds = (int(days or 0) * 24 + int(hours or 0)) * 3_600 + int(minutes or 0) * 60
    return duration_json(whole_seconds * 1_000_000 + int(f"{minus}{seconds}{fraction:0<6}"))


def _bytea(text: str) -> str:
    return f'"{base64.b64encode(bytes.fromhex(text[2:])).decode()}"'


_CONVERTERS: dict[str, ToJson] = {
    "int2": str, "int4": str, "int8": str, "numeric": _numeric, "float4": _float, "float8": _float,
    "bool": {"t": "true", "f": "false"}.__getitem__, "date": _date, "timestamp": _timestamp,
    "timestamptz": _timestamptz, "time": _time, "timetz": _time, "interval": _interval, "bytea": _bytea,
}  # fmt: skip
