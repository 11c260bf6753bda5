"""Caches the bounds (`bounds.py`) of equalities and ranges, which programs repeat with other values.

The bounds of a field are derived once, with sample values. That *pattern* is then filled with the values of each test.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

import msgspec

from pynori.api.names import NAMES_CACHED
from pynori.api.querying.bounds import (
    EXACT_TEXT_LENGTH,
    LOOKS_LIKE_OTHER,
    LOOKS_LIKE_TIME,
    Bounds,
    derive_bounds,
    is_exact_number,
)
from pynori.api.querying.conditions import Among, FieldTest, OpenRange, Range
from pynori.api.querying.paths import FieldPath, Form, Unforeseen
from pynori.api.querying.rql import Clause

_SAMPLE_TEXT = "an ordinary string"
_SAMPLE_NUMBER = 7_654_321


def cached_bounds(test: FieldTest) -> Bounds:
    """Return what `derive_bounds` would, from a pattern if there is one."""
    if type(test) is Among and len(test.operands) == 1 and _is_short(test.operands[0]):
        return _of_short_value(test.path, test.operands[0])
    if isinstance(test, Range):
        return _of_ordinary_range(test) or derive_bounds(test)
    return derive_bounds(test)


def _is_short(value: object) -> bool:
    return len(value) <= EXACT_TEXT_LENGTH if type(value) is str else type(value) in (int, bool)


class _Pattern(msgspec.Struct, frozen=True):
    """The bounds of a test with sample values, which hold for any *ordinary* value: one that no rule singles out."""

    bounds: Bounds
    special_values: frozenset[Any] = frozenset()

    def filled(self, values: dict[Any, Any]) -> Bounds:
        """Return the bounds with other values, which are given by the samples that they replace."""
        bounds = self.bounds
        upper = _with_values(bounds.upper, values)
        lower = upper if bounds.lower is bounds.upper else _with_values(bounds.lower, values)
        return Bounds(upper, lower, bounds.is_reliable)


def _with_values(clause: Clause, values: dict[Any, Any]) -> Clause:
    text, samples, depth = clause
    return Clause(text, tuple(map(values.get, samples, samples)), depth) if samples else clause


def _of_short_value(path: FieldPath, value: str | int) -> Bounds:
    """Return the bounds of an equality, without deriving them again."""
    sample: str | int
    if isinstance(value, str):
        sample = _SAMPLE_TEXT
        is_ordinary = value.isascii() and not LOOKS_LIKE_OTHER(value) and not LOOKS_LIKE_TIME(value)
    else:
        sample = _SAMPLE_NUMBER
        is_ordinary = is_exact_number(path, value)
    pattern = _equality_pattern(path, sample) if is_ordinary else None
    if pattern is None or value in pattern.special_values:
        return _of_special_value(path, value)
    return pattern.filled({sample: value})


@lru_cache(NAMES_CACHED, typed=True)
def _of_special_value(path: FieldPath, value: str | int) -> Bounds:
    return derive_bounds(Among(path, [value]))


def _known_defaults(path: FieldPath) -> list[Any]:
    """Return the defaults of a field, except None and those that cannot be foreseen."""
    known = (values for values in path.fallbacks if not isinstance(values, Unforeseen))
    return [value for values in known for value in values if value is not None]


@lru_cache(NAMES_CACHED)
def _equality_pattern(path: FieldPath, sample: str | int) -> _Pattern | None:
    """Return the pattern for equality with a value of the sample's type, or None if the field has none."""
    form = Form.TEXT if isinstance(sample, str) else Form.NUMBER
    if path.is_id or path.has_enum_values or path.is_address or path.form not in (form, Form.MIXED):
        return None
    defaults = _known_defaults(path)
    if any(type(default) not in (str, int, float, bool) or default == sample for default in defaults):
        return None
    return _Pattern(derive_bounds(Among(path, [sample])), frozenset((0, 1, *defaults)))


def _of_ordinary_range(test: Range) -> Bounds | None:
    """Return the bounds of a range from a pattern, or None unless its ends are numbers that the index has exactly."""
    low, high = test.operands
    for end in test.operands:
        if end is not None and not (type(end) in (int, float) and is_exact_number(test.path, end)):
            return None
    pattern = _range_pattern(test.path, test.includes_ends, low is not None, high is not None)
    return None if pattern is None else pattern.filled({-_SAMPLE_NUMBER: low, _SAMPLE_NUMBER: high})


@lru_cache(NAMES_CACHED)
def _range_pattern(path: FieldPath, includes_ends: bool, has_low: bool, has_high: bool) -> _Pattern | None:
    if path.is_address or _known_defaults(path):
        return None
    ends = (-_SAMPLE_NUMBER if has_low else None, _SAMPLE_NUMBER if has_high else None)
    return _Pattern(derive_bounds((Range if includes_ends else OpenRange)(path, ends)))
