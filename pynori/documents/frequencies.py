"""Counts how many results of a query have each value, for the Studio's list of the most frequent values.

The query selects one field as `Value`. The documents are read rather than an index, because a facet gives strings in
lower case, does not tell 1 from "1", and needs the field in an index. A document counts once for each different item
of an array.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import UTC
from decimal import Decimal
from typing import Any, Final

import msgspec

from pynori.limits import FREQUENT_VALUES_COUNTED_MAX, FREQUENT_VALUES_LISTED_MAX
from pynori.runtime.time.timestamps import parse_timestamp

VALUE_CHARACTERS_MAX: Final = 500  # A longer string is not listed.
_TIMESTAMP: Final = re.compile(
    r"\d{4}-(?:0[1-9]|1[0-2])-[0-3]\d(?:T\d\d:\d\d:\d\d(?:\.\d{1,7})?(?:Z|(?P<offset>[+-]\d\d:\d\d))?)?", re.ASCII
)
_encode = msgspec.json.Encoder(decimal_format="number").encode

# A string stands for itself. Other values are paired with whether they are booleans, since Python's True equals 1.
Key = str | tuple[bool, Any]


class _Selected(msgspec.Struct, rename="pascal", gc=False):
    value: Any = []  # A missing field has no values, like an empty array.


class _Line(msgspec.Struct, rename="pascal", gc=False):
    item: _Selected | None = None


class _Response(msgspec.Struct, rename="pascal"):
    results: list[_Selected]
    is_stale: bool


_decode_lines = msgspec.json.Decoder(_Line, float_hook=Decimal).decode_lines
_decode_response = msgspec.json.Decoder(_Response, float_hook=Decimal).decode


class Frequencies:
    """The counts so far. Once FREQUENT_VALUES_COUNTED_MAX values are known, new ones are no longer counted."""

    def __init__(self) -> None:
        self.document_count = 0
        self.is_stale = False
        self._values: dict[Key, int] = {}
        self._months: Counter[str] = Counter()
        self._missing_count = 0
        self._unlisted_count = 0  # of the documents with an object or a long string
        self._has_all_values = True

    def add_lines(self, pieces: Iterable[bytes]) -> None:
        """Count a stream of results in JSON Lines."""
        rest = b""
        for piece in pieces:
            lines, _, rest = (rest + piece).rpartition(b"\n")
            self._add(line.item.value for line in _decode_lines(lines) if line.item is not None)

    def add_response(self, response: bytes) -> int:
        """Count the results in the response to a query, and return their number."""
        page = _decode_response(response)
        self.is_stale |= page.is_stale
        self._add(result.value for result in page.results)
        return len(page.results)

    def to_json(self) -> bytes:
        """Return the response. `Values` has pairs of a value and its count, the most frequent first."""
        listed = Counter(self._values).most_common(FREQUENT_VALUES_LISTED_MAX)
        return _encode(
            {
                "Documents": self.document_count,
                "Values": [(key if isinstance(key, str) else key[1], count) for key, count in listed],
                "DistinctValues": len(self._values),
                "HasAllValues": self._has_all_values,
                "Months": sorted(self._months.items(), reverse=True),
                "Missing": self._missing_count,
                "Unlisted": self._unlisted_count,
                "IsStale": self.is_stale,
            }
        )

    def _add(self, values: Iterable[Any]) -> None:
        for value in values:
            self.document_count += 1
            if type(value) is str and len(value) <= VALUE_CHARACTERS_MAX:  # the usual cases need no sets
                self._count(value)
                if month := _month_of(value):
                    self._months[month] += 1
            elif type(value) in (int, bool, Decimal):
                self._count((type(value) is bool, value))
            else:
                self._add_items(list(_items_of(value)))

    def _add_items(self, items: list[Any]) -> None:
        listed = [item for item in items if _is_listed(item)]
        self._missing_count += not items
        self._unlisted_count += len(listed) < len(items)
        for key in {item if isinstance(item, str) else (isinstance(item, bool), item) for item in listed}:
            self._count(key)
        for month in {_month_of(item) for item in listed if isinstance(item, str)}:
            if month:
                self._months[month] += 1

    def _count(self, key: Key) -> None:
        if key in self._values:
            self._values[key] += 1
        elif len(self._values) < FREQUENT_VALUES_COUNTED_MAX:
            self._values[key] = 1
        else:
            self._has_all_values = False


def _items_of(value: Any) -> Iterator[Any]:
    if not isinstance(value, list):
        yield value
        return
    for item in value:
        yield from _items_of(item)


def _is_listed(item: Any) -> bool:
    return len(item) <= VALUE_CHARACTERS_MAX if isinstance(item, str) else not isinstance(item, dict)


def _month_of(text: str) -> str | None:
    """Return the month of a timestamp in UTC, such as 2024-03, or None if the string is not a timestamp."""
    match = _TIMESTAMP.fullmatch(text)
    if match is None:
        return None
    if match["offset"] is None:
        return text[:7]
    try:
        return parse_timestamp(text).astimezone(UTC).isoformat()[:7]
    except ValueError, OverflowError:
        return None
