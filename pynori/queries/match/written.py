"""Lists the values that a string in a condition matches: `Number = '9'` finds the number 9 as well as the string.

It also recognizes numbers that an index may have rounded, and checks the size of a text for a partial match.
"""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

from pynori.errors import LimitExceeded
from pynori.indexes.entries import INTEGER_MAX, INTEGER_MIN
from pynori.limits import QUERY_TEXT_PART_SIZE_BYTES_MAX
from pynori.queries.values import Scalar
from pynori.text.filters import lower

_DOUBLE_DIGITS: Final = 15  # the significant decimal digits that a double always preserves
_NUMBER: Final = re.compile(r"-?(?:0|[1-9]\d{0,308})(?:\.\d+)?(?:[eE][-+]?\d+)?", re.ASCII)
_TRUTHS: Final[dict[str, bool]] = {"true": True, "false": False}


def written_as(value: Scalar) -> list[Scalar]:
    """Every value that is written like this one, itself first: 9 for '9', true for 'true', and 'true' for true."""
    if isinstance(value, bool):
        return [value, "true" if value else "false"]
    if not isinstance(value, str):
        return [value]
    if _NUMBER.fullmatch(value):
        return [value, float(value) if any(mark in value for mark in ".eE") else int(value)]
    truth = _TRUTHS.get(value.lower())
    return [value] if truth is None else [value, truth]


def long_number(value: object) -> Decimal | None:
    """Return a value as a Decimal if it is a number that an index may have rounded; otherwise return None."""
    if isinstance(value, Decimal):
        return value
    if isinstance(value, str) and len(value) > _DOUBLE_DIGITS and _NUMBER.fullmatch(value) and "e" not in value.lower():
        if "." in value:
            return Decimal(value)
        value = int(value)
    return Decimal(value) if isinstance(value, int) and not INTEGER_MIN <= value <= INTEGER_MAX else None


def fitting_part(text: str) -> str:
    """Return the longest prefix of a string that fits the limit for partial matches, also when lower-cased."""
    if text.isascii():
        return text[:QUERY_TEXT_PART_SIZE_BYTES_MAX]
    texts = (text, lower(text))
    return text[
        : min(len(spelling.encode()[:QUERY_TEXT_PART_SIZE_BYTES_MAX].decode(errors="ignore")) for spelling in texts)
    ]


def checked_part(text: str, what: str) -> str:
    """Return a string if it is short enough for a partial match in an index. Otherwise raise LimitExceeded."""
    if fitting_part(text) != text:
        raise LimitExceeded(
            f"{what} has more bytes than QUERY_TEXT_PART_SIZE_BYTES_MAX ({QUERY_TEXT_PART_SIZE_BYTES_MAX}). "
            "Use a shorter one, or compare it in a filter clause."
        )
    return text
