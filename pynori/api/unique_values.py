"""Compares the unique values of documents outside the writer, for upserts and lists of duplicates.

Values are equal here exactly if they are in `ext/pynori_core/writer/unique_values.pyx`, which a test checks.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from datetime import UTC
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec

from pynori.api.document import members_of
from pynori.api.names import folded
from pynori.api.values import moment_of, to_json
from pynori.documents.unique_rules import Path, UniqueRule
from pynori.runtime.time.timestamps import parse_timestamp

_EXPONENT_MAX = 400  # keeps the fraction of a number small
_decode = msgspec.json.Decoder(float_hook=Decimal).decode


class Value(NamedTuple):
    """The value of one rule in a document, in a canonical form."""

    rule: UniqueRule
    parts: tuple[str, ...]  # The canonical form of each field's value. A time is converted to UTC.
    spellings: tuple[str, ...] = ()  # The original strings of the times that are equal only if they are spelt alike.


def texts_of(rule: UniqueRule, members: Mapping[str, Any]) -> list[bytes]:
    """Return the JSON of each field of a rule in a document."""
    return [_text_at(members, path) for path in rule.paths]


def _text_at(members: Mapping[str, Any], path: Path) -> bytes:
    """Return the JSON of a field, of a list on the way to it, or else null."""
    text = to_json(members.get(path[0]))
    if len(path) == 1 or text.startswith(b"["):
        return text
    return _text_at(members_of(text), path[1:]) if text.startswith(b"{") else b"null"


def value_of(rule: UniqueRule, members: Mapping[str, Any]) -> Value | None:
    """Return the value of a document, or None if a field is missing or null, or holds a list or an object."""
    parts = []
    spellings = []
    for path in rule.paths:
        value = _decode(_text_at(members, path))
        if value is None or isinstance(value, dict | list):
            return None
        if (moment := moment_of(value)) is not None and 1 < moment.year < 9999:
            if parse_timestamp(value).tzinfo is None or not rule.compares_times(path):
                spellings.append(value)
            value = moment.astimezone(UTC).isoformat()
        elif rule.ignores_case and isinstance(value, str):
            value = folded(value)
        is_number = type(value) in (int, Decimal) and abs(Decimal(value).adjusted()) < _EXPONENT_MAX
        parts.append(str(value.as_integer_ratio()) if is_number else repr(value))  # As fractions, 1 equals 1.0.
    return Value(rule, tuple(parts), tuple(spellings))


def quick_value_of(rule: UniqueRule, members: Mapping[str, Any]) -> Hashable:
    """As `value_of`, for the undecoded members of many documents. Results can be compared only under one rule.

    Python compares numbers and most strings as a rule does, so they need no canonical form.
    """
    parts = []
    for path in rule.paths:
        value = _decode(members.get(path[0], b"null") if len(path) == 1 else _text_at(members, path))
        kind = type(value)
        if kind is str and (value[4:5] != "-" or moment_of(value) is None):
            parts.append(folded(value) if rule.ignores_case else value)
        elif kind is int or kind is Decimal:
            parts.append(value)
        else:
            return None if value is None else value_of(rule, members)
    return parts[0] if len(parts) == 1 else tuple(parts)


def are_alike(rule: UniqueRule, first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    """Return whether two documents have the same value. Missing values are never the same."""
    value = value_of(rule, first)
    return value is not None and value == value_of(rule, second)
