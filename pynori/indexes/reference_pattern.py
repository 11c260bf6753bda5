"""Patterns of ids, such as `sales/{Company}/{At:yyyy-MM}`, which give the reference document of a reduced result.

Braces hold a field of the result. A colon may follow, with a format for a date or a number as in .NET: `yyyy
yy MMMM MMM MM M dd d HH H mm m ss s` for dates, `D4` or `0000` for whole numbers.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final, NamedTuple

from pynori.errors import CompilationError
from pynori.runtime.time.timestamps import parse_timestamp

PROPERTY: Final = "PatternForOutputReduceToCollectionReferences"
_BRACE: Final = re.compile(r"\{([^{}:]+)(?::([^{}]+))?\}")
_DATE_PART: Final = re.compile(r"yyyy|yy|MMMM|MMM|MM|M|dd|d|HH|H|mm|m|ss|s")
_NUMBER: Final = re.compile(r"[Dd](\d{1,2})|(0+)")
_STRFTIME: Final = {
    "yyyy": "%Y", "yy": "%y", "MMMM": "%B", "MMM": "%b", "MM": "%m", "dd": "%d", "HH": "%H", "mm": "%M", "ss": "%S",
}  # fmt: skip


class _Placeholder(NamedTuple):
    """A `{path:format}` of a pattern. The format may be empty."""

    path: str
    form: str


class ReferencePattern:
    """A parsed pattern. The constructor raises CompilationError if its text is malformed."""

    def __init__(self, text: str) -> None:
        self.text = text
        self._parts: list[str | _Placeholder] = []
        end = 0
        for match in _BRACE.finditer(text):
            placeholder = _Placeholder(match.group(1).strip(), (match.group(2) or "").strip())
            self._parts += [text[end : match.start()], placeholder]
            end = match.end()
        self._parts.append(text[end:])
        if any("{" in part or "}" in part for part in self._parts if isinstance(part, str)):
            raise CompilationError(f"the pattern '{text}' has an unmatched brace", PROPERTY, text)
        if not any(isinstance(part, _Placeholder) for part in self._parts):
            raise CompilationError(f"the pattern '{text}' must name a field in braces", PROPERTY, text)
        for part in self._parts:
            form = part.form if isinstance(part, _Placeholder) else ""
            rest = _DATE_PART.sub("", form)
            if form and not _NUMBER.fullmatch(form) and (rest == form or re.search("[A-Za-z]", rest)):
                message = f"the pattern '{text}' has the unknown format '{form}'"
                raise CompilationError(message, PROPERTY, text)

    def id_of(self, result: Mapping[str, Any]) -> str | None:
        """The id for a reduced result; None when a field has no value, or none that its format can write."""
        id = ""
        for part in self._parts:
            if isinstance(part, str):
                id += part
                continue
            value: Any = result
            for name in part.path.split("."):
                value = value.get(name) if isinstance(value, Mapping) else None
            text = _format_value(value, part.form)
            if text is None:
                return None
            id += text
        return id


def _format_value(value: Any, form: str) -> str | None:
    """A value as a part of an id; None when the format cannot write it."""
    if isinstance(value, bool):
        return ("true" if value else "false") if not form else None
    number = _NUMBER.fullmatch(form)
    if number is not None:
        width = int(number.group(1) or 0) or len(number.group(2) or "")
        return f"{value:0{width}d}" if isinstance(value, int) else None
    if form:
        timestamp = _parse_timestamp(value)
        return None if timestamp is None else _DATE_PART.sub(lambda match: _date_part(timestamp, match.group()), form)
    return str(value) if isinstance(value, str | int | float) and value != "" else None


def _date_part(timestamp: datetime, part: str) -> str:
    pattern = _STRFTIME.get(part)
    if pattern is not None:
        return timestamp.strftime(pattern) if part != "yyyy" else f"{timestamp.year:04d}"
    numbers = {
        "M": timestamp.month,
        "d": timestamp.day,
        "H": timestamp.hour,
        "m": timestamp.minute,
        "s": timestamp.second,
    }
    return str(numbers[part])


def _parse_timestamp(value: Any) -> datetime | None:
    try:
        # Seven digits of fractions are one more than a datetime has.
        return parse_timestamp(re.sub(r"(\.\d{6})\d+", r"\1", value)) if isinstance(value, str) else None
    except ValueError:
        return None
