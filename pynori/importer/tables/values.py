"""Parses the text of a cell as a JSON value of a given type. Numbers keep their digits.

Text counts as a number only in a form in which a program would write one, so 007, +49, 1E5 and 0E8 are taken for codes.
They are accepted as numbers only in a column whose type the user has *declared* with `--type`.
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime

import msgspec

from pynori.documents.export.csv_cells import read_cell
from pynori.letters import to_lower
from pynori.runtime.time.clock import wire_time
from pynori.runtime.time.timestamps import parse_formatted, parse_timestamp

Parser = Callable[[str], str | None]  # JSON, or None when the text is not of the type

EXPORTED = "exported"  # the type of a column whose cells are all as Pynori writes them, each with its own type
# How programs write a missing value. These are null in a column of another type, and text in a column of text.
MISSING = frozenset(("", "NA", "N/A", "n/a", "#N/A", "NaN", "nan", "NULL", "null", "None", "<NA>", "NaT", "\\N"))
_PLAIN = r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?"
_SCIENTIFIC = r"-?(?:[0-9]\.[0-9]+[eE][+-]?|[1-9][eE][+-])[0-9]{1,3}"
_is_number = re.compile(f"{_PLAIN}|{_SCIENTIFIC}").fullmatch
_are_plain = re.compile(f"(?:{_PLAIN}\n|\n)*").fullmatch
_LOOSE = re.compile(r"(?:\+|(-))?(?=\.?[0-9])([0-9]*)(?:(\.[0-9]+)|\.)?([eE][+-]?[0-9]{1,3})?")
_GROUPED = re.compile("-?[1-9][0-9]{0,2}([, '\u2019\xa0\u202f])(?:[0-9]{2,3}\\1)*[0-9]{3}(?:\\.[0-9]+)?")
_SWAP_MARKS = str.maketrans(",.", ".,")
_TRUTHS = {"true": "true", "false": "false"}
# As psql writes them, and Excel in German, French, Spanish, Italian, Portuguese and Dutch.
_SPELLED_TRUTHS = dict.fromkeys(("t", "WAHR", "VRAI", "VERDADERO", "VERO", "VERDADEIRO", "WAAR"), "true")
_SPELLED_TRUTHS |= dict.fromkeys(("f", "FALSCH", "FAUX", "FALSO", "ONWAAR"), "false")
_DECLARED_TRUTHS = (
    _TRUTHS | dict.fromkeys(("1", "t", "y", "yes"), "true") | dict.fromkeys(("0", "f", "n", "no"), "false")
)
_ISO_DATE = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_SEVENTH_DIGIT = re.compile(r":[0-9]{2}\.[0-9]{6}([0-9])")
_OBJECT_ID = re.compile(r"ObjectId\(([0-9a-f]{24})\)")
_DATES_CACHED = 4_096


@dataclass(frozen=True, slots=True)
class Spelling:
    """How a table writes its values, as far as the user has said so."""

    decimal: str | None = None
    date_formats: tuple[str, ...] = ()
    nulls: tuple[str, ...] = ()
    keep_text: bool = False


def parser_of(kind: str, spelling: Spelling, *, is_declared: bool = False) -> Parser:
    """The parser of a type other than text. It takes a value without spaces around it."""
    if kind == "number":
        return functools.partial(_number, spelling.decimal, is_declared)
    if kind == "boolean":
        truths = _DECLARED_TRUTHS if is_declared else _TRUTHS
        return lambda text: truths.get(to_lower(text)) or _SPELLED_TRUTHS.get(text)
    if kind == EXPORTED:
        return read_cell
    if kind == "date":
        return functools.partial(_date, spelling.date_formats or ("iso",))
    return _object_id if kind == "objectid" else functools.partial(_json, is_declared)


def are_plain_numbers(cells: Sequence[str], spelling: Spelling) -> bool:
    """Return whether each cell is empty or already a JSON number. A single regex match checks them all."""
    joined = "\n".join(cells) + "\n"
    if spelling.decimal == "," and "." in joined:
        return False
    return joined.count("\n") == len(cells) and _are_plain(joined) is not None


def iso_moment(moment: datetime) -> str:
    """A moment as RavenDB's clients store it: with seven fraction digits, and in UTC if it has a zone."""
    return wire_time(moment) if moment.tzinfo else moment.isoformat(timespec="microseconds") + "0"


def _number(decimal: str | None, is_declared: bool, text: str) -> str | None:
    """Return a number as JSON, without group separators and with a decimal point, or None if the text is not one."""
    text = text.replace("\u2212", "-")
    if decimal == ",":
        text = text.translate(_SWAP_MARKS)
    if decimal and (grouped := _GROUPED.fullmatch(text)):
        text = text.replace(grouped[1], "")
    if _is_number(text):
        return text
    if is_declared and (loose := _LOOSE.fullmatch(text)):
        sign, whole, fraction, exponent = loose.groups("")
        return sign + (whole.lstrip("0") or "0") + fraction + exponent
    return None


def _date(formats: tuple[str, ...], text: str) -> str | None:
    return _short_date(formats, text) if len(text) < 100 else None


@functools.lru_cache(_DATES_CACHED)
def _short_date(formats: tuple[str, ...], text: str) -> str | None:
    """Return a date or a timestamp as a JSON string, by the first of the formats that fits, or None."""
    for form in formats:
        try:
            if form != "iso":
                moment, has_time = parse_formatted(text, form), bool(re.search("%[HIXc]", form))
            elif _ISO_DATE.match(text):
                moment, has_time = parse_timestamp(text), not _ISO_DATE.fullmatch(text)
            else:
                continue
            written = iso_moment(moment) if has_time else moment.date().isoformat()
        except ValueError, OverflowError:
            continue
        if seventh := _SEVENTH_DIGIT.search(text):  # Python's moments have only six
            written = written[:26] + seventh[1] + written[27:]
        return f'"{written}"'
    return None


def _object_id(text: str) -> str | None:
    match = _OBJECT_ID.fullmatch(text)
    return f'"{match[1]}"' if match else None


def _json(is_declared: bool, text: str) -> str | None:
    """Return text that is valid JSON unchanged, or None. In an undeclared column, only arrays and objects count."""
    try:
        msgspec.json.decode(text, type=msgspec.Raw)
    except msgspec.DecodeError, ValueError, RecursionError:
        return None
    return text if is_declared or text[0] in "[{" else None
