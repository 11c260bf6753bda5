"""Translates a field expression into two RQL conditions, between which its true matches lie.

A field expression means what it means in Python (`conditions.py`), and an index cannot always evaluate that exactly. So
`bounds_of` returns an *upper bound*, which every match satisfies, and a *lower bound*, which only matches satisfy. The
upper bound selects the candidates to read. Documents in the lower bound can be counted without being read. For those in
between, only their objects can tell.

ALWAYS is always a valid upper bound, and NEVER a valid lower one. If both bounds are the same object, the index is
exact. Most private functions return a pair (upper, lower).

For example, the index keeps only the beginning of a long string, so it cannot decide `name.endswith("x")`. The upper
bound is "ends with x, or is long", and the lower bound is NEVER. The properties of a field that decide such things,
such as its `form` and its `reading`, are explained in `paths.py`.

An index differs from Python in these ways, which the bounds allow for:

- It does not tell a list from its items, nor an object from its JSON text.
- It keeps numbers as doubles, only the first 512 bytes of a string, and a string that looks like a time as that time.
- A string in a condition also finds the number or the boolean that it spells, and a number finds a duration.
- It knows nothing of a class's defaults and aliases, nor of the other forms from which the class reads a value.
"""

from __future__ import annotations

import math
import re
import sys
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from itertools import repeat
from typing import Any
from uuid import UUID

import msgspec

from pynori.api.mapping.codec import MISFITS
from pynori.api.querying.comparisons import Comparison
from pynori.api.querying.conditions import (
    AllOf,
    Among,
    AnyItem,
    AnyOf,
    Condition,
    Contains,
    EndsWith,
    FieldTest,
    IdAmong,
    Not,
    Range,
    Rql,
    StartsWith,
    comparable,
)
from pynori.api.querying.paths import FieldPath, Form, Reading, Unforeseen, stored_form
from pynori.api.querying.rql import ALWAYS, NEVER, Clause, all_of, any_of, escaped, name_of_items, negated
from pynori.runtime.time.builtin import Builtin
from pynori.runtime.time.timestamps import parse_timestamp

EXACT_TEXT_LENGTH = 120  # characters that surely fit into the 512 bytes of a term
EXACT_NUMBER_MAX = 2**53  # below it, doubles tell all integers apart
_DEPTH_MAX = 48  # RQL allows 64 levels, and a query adds some
_TEXT_SIZE_MAX = 24_000  # a query of 64 KiB may have both bounds
_SPELLINGS_MAX = 8  # of one field, each of which repeats its test in the query
_ZONE_MARGIN = timedelta(days=2)  # more than the date of a timestamp differs from its date in UTC
_LAST_TIMESTAMP = "9999-12-31T23:59:59.9999999"
LOOKS_LIKE_TIME = re.compile(r"\d{4}-\d\d-\d\d|-?(\d+\.)?\d\d:\d\d:\d\d").match
_MAY_BE_PART_OF_TIME = re.compile(r"[\d:.+TZtz-]*").fullmatch
LOOKS_LIKE_OTHER = re.compile(r"(?is)-?\d[\d.e+-]*|true|false|[{\[].*").fullmatch


class Bounds(msgspec.Struct, frozen=True):
    upper: Clause
    lower: Clause
    # False if code of the class may overrule the lower bound. Its documents must then be read before they are counted.
    is_reliable: bool = True


UNKNOWN = Bounds(ALWAYS, NEVER)
_OfTest = Callable[[FieldTest], Bounds]  # `derive_bounds`, or its cache in `bound_patterns.py`
_UpperAndLower = tuple[Clause, Clause]


def bounds_of(condition: Condition, of_test: _OfTest) -> Bounds:
    """Return the bounds of a condition. A negation swaps the bounds of its operand, and negates them."""
    if isinstance(condition, FieldTest):
        return of_test(condition)
    if isinstance(condition, Rql):
        return Bounds(condition.clause, condition.clause)
    if isinstance(condition, Not):
        inner = bounds_of(condition.operand, of_test)
        upper = negated(inner.lower)
        lower = upper if inner.upper is inner.lower else negated(inner.upper)
        return _within_limits(upper, lower, inner.is_reliable)
    if isinstance(condition, AnyItem):
        return Bounds(_upper_for_one_item(condition.condition, of_test), NEVER)
    if isinstance(condition, Comparison):
        return UNKNOWN
    assert isinstance(condition, AllOf | AnyOf)
    is_all = isinstance(condition, AllOf)
    operands = condition.operands if is_all else _merge_equality_tests(condition.operands)
    uppers = []
    lowers = []
    is_exact = is_reliable = True
    for part in map(bounds_of, operands, repeat(of_test)):
        uppers.append(part.upper)
        lowers.append(part.lower)
        is_exact &= part.upper is part.lower
        is_reliable &= part.is_reliable
    join = all_of if is_all else any_of
    upper = join(*uppers)
    return _within_limits(upper, upper if is_exact else join(*lowers), is_reliable)


def _within_limits(upper: Clause, lower: Clause, is_reliable: bool) -> Bounds:
    """Return the bounds, with ALWAYS or NEVER in place of one that is too long or too deeply nested for RQL."""
    if upper.depth > _DEPTH_MAX or len(upper.text) + 4 * len(upper.values) > _TEXT_SIZE_MAX:
        upper = ALWAYS
    if lower.depth > _DEPTH_MAX or len(lower.text) + 4 * len(lower.values) > _TEXT_SIZE_MAX:
        lower = NEVER
    return Bounds(upper, lower, is_reliable)


def _merge_equality_tests(alternatives: Sequence[Condition]) -> list[Condition]:
    """Return equivalent alternatives in which all equality tests of one field are combined into one test."""
    others: list[Condition] = []
    tests: dict[str, list[Among]] = {}
    for condition in alternatives:
        if isinstance(condition, Among) and not isinstance(condition, Contains):
            tests.setdefault(condition.path.rql, []).append(condition)
        else:
            others.append(condition)
    for tests_of_field in tests.values():
        others.append(
            type(tests_of_field[0])(
                tests_of_field[0].path, [operand for test in tests_of_field for operand in test.operands]
            )
        )
    return others


def _upper_for_one_item(condition: Condition, of_test: _OfTest) -> Clause:
    """Return the upper bound for a condition that one item of a list has to fulfil.

    An index has the values of all items together. It cannot tell that one item lacks a value, so a negation rules
    nothing out.
    """
    if isinstance(condition, AllOf | AnyOf):
        uppers = map(_upper_for_one_item, condition.operands, repeat(of_test))
        return all_of(*uppers) if isinstance(condition, AllOf) else any_of(*uppers)
    return ALWAYS if isinstance(condition, Not) else bounds_of(condition, of_test).upper


# ---------------------------------------------------------------- one field


def derive_bounds(test: FieldTest) -> Bounds:
    """Return the bounds for a test of one field: those of its stored values, adjusted for defaults and aliases."""
    path = test.path
    if path.is_id:
        return _of_id(test)
    if path.reading is Reading.UNKNOWN:
        return UNKNOWN
    upper, lower = _of_stored_values(test)
    if path.is_ambiguous:
        lower = NEVER
    if path.fallbacks:
        upper, lower = _with_missing(test, upper, lower)
    if path.other_names:
        renamed = under_other_names(path)
        upper = any_of(upper, all_of(renamed, _upper_under_other_names(test)))
        lower = all_of(lower, negated(renamed))
    return Bounds(upper, lower, path.reading is Reading.PLAIN)


def _upper_under_other_names(test: FieldTest) -> Clause:
    """Return the upper bound of a test for the documents that have its field under an alias or a former name."""
    path = test.path
    may_be_size = any(name.lower() in ("count", "length") for step in path.steps[1:] for name in step.read_names)
    if path.is_ambiguous or may_be_size or len(path.spellings) > _SPELLINGS_MAX:
        return ALWAYS
    others = (spelling for spelling in path.spellings if spelling.rql != path.rql)
    return any_of(*(derive_bounds(type(test)(spelling, test.operands)).upper for spelling in others))


def _of_id(test: FieldTest) -> Bounds:
    """Return the bounds for a test of the id. The index helps only with whole ids and with an ASCII prefix."""
    if isinstance(test, IdAmong):
        by_id = Clause("id() in ({})", (sorted(test.ids),)) if test.ids and _is_utf8(*test.ids) else NEVER
    elif isinstance(test, StartsWith) and test.operands[0].isascii():
        starts = [test.operands[0]]
        if test.path.root is not Any and test.path.prefix.isascii():  # The field may have the key.
            starts.append(test.path.prefix + test.operands[0])
        elif test.path.root is not Any:
            return UNKNOWN
        by_id = any_of(*(Clause("startsWith(id(), {})", (start[:EXACT_TEXT_LENGTH],)) for start in starts))
    else:
        return UNKNOWN
    if test.path.root is not Any:
        return Bounds(by_id, NEVER)  # RQL ignores the case of ids.
    # Without a class, a document may also have a property of that name.
    upper_by_property, _ = _of_stored_values(test)
    return Bounds(any_of(by_id, upper_by_property), NEVER)


def _with_missing(test: FieldTest, upper: Clause, lower: Clause) -> _UpperAndLower:
    """Adjust the bounds of a test for the documents that lack the field, whose objects have a default instead.

    Each of `verdicts` says whether the test holds for one possible default, or is None if that is unknown.
    """
    path = test.path
    verdicts: set[bool | None] = set()
    for values in path.fallbacks:
        if not isinstance(values, Unforeseen):
            verdicts.add(any(map(test.accepts, values)))
        elif values is Unforeseen.RENEWED and isinstance(test, Among):
            verdicts.add(False)  # A default that is new at each read equals no given value.
        else:
            verdicts.add(None)
    if verdicts == {False}:  # No default matches, so the upper bound needs no widening.
        is_none_test = any(operand is None for operand in test.operands) and isinstance(test, Among)
        return upper, NEVER if is_none_test and len(path.steps) > 1 else lower
    if path.is_fanned_out or (path.is_ambiguous and len(path.steps) > 1):  # one item may lack what another has
        return ALWAYS, lower
    absent = missing(path)
    widened = any_of(upper, absent)
    if path.receives_key:
        return widened, all_of(lower, negated(absent))
    if verdicts != {True} or path.is_list or path.is_ambiguous:
        return widened, lower
    # Every default matches, so the documents without the field belong to the lower bound too.
    if path.form is Form.MIXED:  # an empty list has no value in the index either
        return widened, any_of(lower, all_of(absent, negated(has_length(path))))
    return widened, widened if upper is lower else any_of(lower, absent)


def _of_stored_values(test: FieldTest) -> _UpperAndLower:
    """Return the bounds of a test for the documents that have the field under its own name."""
    path = test.path
    if isinstance(test, Among):
        upper, lower = _of_equality(path, test.operands)
    elif isinstance(test, Range):
        upper, lower = _of_range(test) if path.is_ordered_as_stored else (ALWAYS, NEVER)
    else:
        upper, lower = _of_text_test(test) if path.form in (Form.TEXT, Form.MIXED) else (ALWAYS, NEVER)
    if path.form is Form.MIXED:
        # The field may hold a list, which the index would match by its items. Keep those out of the lower bound.
        is_plain = not isinstance(test, Contains) and not path.is_list and not path.is_fanned_out
        has_strings = any(isinstance(operand, str | date) for operand in test.operands)
        has_numbers = any(isinstance(operand, int | float) for operand in test.operands)
        misleading = containers(path) if has_strings and not has_numbers else has_length(path)
        lower = all_of(lower, negated(misleading)) if is_plain else NEVER
    if path.is_lax or path.form is Form.TIME:
        upper = any_of(upper, other_forms(path))
    return upper, lower


def _of_equality(path: FieldPath, operands: Sequence[Any]) -> _UpperAndLower:
    """Return the bounds for "the field equals one of these operands". Each type of operand has its own rules."""
    if not operands:
        return NEVER, NEVER
    if len(operands) == 1 and type(operands[0]) is str and path.form is Form.TEXT:
        return _of_texts(path, operands)
    if path.form is Form.OTHER:
        return _of_other_values(path, operands)
    # The values by their key in `_EQUALITIES`. None is filed under None, and a value of any other type under `object`.
    values_by_type: dict[Any, list[Any]] = {}
    for operand in operands:
        value = operand
        if isinstance(operand, Enum):
            value = operand.value
        elif path.is_address:
            value = str(operand)
        kinds = (kind for kind in _EQUALITIES if isinstance(value, kind))
        values_by_type.setdefault(None if operand is None else next(kinds, object), []).append(value)
    if object in values_by_type:
        return ALWAYS, NEVER
    parts = [
        _of_none(path) if kind is None else _EQUALITIES[kind](path, values) for kind, values in values_by_type.items()
    ]
    upper = any_of(*(part_upper for part_upper, _ in parts))
    if all(part_upper is part_lower for part_upper, part_lower in parts):
        return upper, upper
    return upper, any_of(*(part_lower for _, part_lower in parts))


def _of_none(path: FieldPath) -> _UpperAndLower:
    clause = Clause(f"{path.text} = null")
    if path.reading is Reading.NORMALIZING:  # validators often take an empty string for None
        return any_of(clause, _equal_to(path, [""])), NEVER if path.is_list else clause
    return clause, NEVER if path.is_list or path.is_fanned_out else clause


def _of_other_values(path: FieldPath, operands: Sequence[Any]) -> _UpperAndLower:
    """Return the bounds for equality with values of a type that the index does not know.

    Equal values are assumed to be stored alike, unless the class has its own serializer or the type has several
    spellings.
    """
    if all(operand is None for operand in operands):
        _, lower = _of_none(path)
        return Clause(f"{path.text} = null"), lower
    if not path.has_one_spelling:
        return ALWAYS, NEVER
    try:
        forms = [stored_form(path, operand) for operand in operands]
    except MISFITS:
        return ALWAYS, NEVER
    is_scalar = all(form is None or isinstance(form, str | int | float) for form in forms)
    upper = _equal_to(path, forms) if is_scalar and _is_utf8(*map(str, forms)) else ALWAYS
    return upper, NEVER


def _equal_to(path: FieldPath, values: Sequence[Any], is_exact: bool = False) -> Clause:
    """Match the documents in which the field is one of the values. `is_exact` makes that case-sensitive."""
    if not values:
        return NEVER
    text = f"{path.text} = {{}}" if len(values) == 1 else f"{path.text} in ({{}})"
    value = values[0] if len(values) == 1 else list(values)
    return Clause(f"exact({text})" if is_exact else text, (value,))


def _is_utf8(*texts: str) -> bool:
    """Return False if a string has a lone surrogate, which no document contains and no request can carry."""
    return all(text.isascii() or not re.search("[\ud800-\udfff]", text) for text in texts)


# ---------------------------------------------------------------- clauses for documents that an index misjudges


def missing(path: FieldPath) -> Clause:
    """Match the documents in which the index has no value for the field, or a null that stands for the key."""
    absent = Clause(f"(true and not exists({path.text}))", (), 3)
    return any_of(absent, Clause(f"{path.text} = null")) if path.receives_key else absent


def lacking_required(path: FieldPath) -> Clause:
    """Match the documents that have a field without a default under none of its names."""
    if path.fallbacks or path.is_id or path.reading is Reading.UNKNOWN:
        return NEVER
    return all_of(*map(missing, path.spellings))


def under_other_names(path: FieldPath) -> Clause:
    """Match the documents that have the field under one of its aliases. The test of `Count` also finds an empty
    list.
    """
    names = map(escaped, path.other_names)
    return any_of(*(Clause(f"(exists({name}) or exists({name}.Count))") for name in names))


def containers(path: FieldPath) -> Clause:
    """Match the documents in which the field is a list or an object that is not empty."""
    return Clause(f"exists({name_of_items(path.text)})")


def empty_containers(path: FieldPath) -> Clause:
    """Match the lists and objects that `containers` misses, because they hold nothing or only empty lists."""
    without_values = Clause(f"(exists({path.text}.Count) and not exists({path.text}))", (), 3)
    # If the path leads through a list, another item may have a value.
    beside_values = Clause(f"({path.text}.Count = 0 and exact({path.text} != ''))") if path.is_ambiguous else NEVER
    return any_of(without_values, beside_values, objects(path))


def objects(path: FieldPath) -> Clause:
    """Match the documents in which the field is an object, or a string that begins like one."""
    return Clause(f"exact(startsWith({path.text}, {{}}))", ("{",))


def has_length(path: FieldPath) -> Clause:
    """Match the documents in which the field is a string, a list or an object."""
    return Clause(f"exists({path.text}.Count)")


def booleans(path: FieldPath) -> Clause:
    """Match the documents in which the field is true or false."""
    return Clause(f"{path.text} >= false")


def timestamps(path: FieldPath, first: str = "0001-01-01", last: str = _LAST_TIMESTAMP) -> Clause:
    """Match the documents in which the field is a string that the index holds as a timestamp, from `first` to `last`.

    If the field has no timestamps at all, the index takes the range for one of plain strings. The test of `Year`
    excludes those. But a timestamp with a lower-case t or z has no `Year` either, so it is recognized by its century
    and its length.
    """
    values = name_of_items(path.text) if path.is_list else path.text
    alike = f"exact({path.text} between '1900-01-01' and '2100-01-01') and {values}.Length between 19 and 31"
    return Clause(
        f"(exact({path.text} between {{}} and {{}}) and (exists({values}.Year) or {alike}))", (first, last), 4
    )


def durations(path: FieldPath) -> Clause:
    """Match the documents in which the field is a string that the index holds as a duration.

    Compared as plain strings, the ends of each range are in the wrong order, so the ranges find nothing else.
    """
    ranges = (
        ("-10675199.02:48:05", "-00:00:00"),
        ("00:00:00", "00999999.00:00:00"),
        ("999999.00:00:00", "10675199.02:48:05"),
    )
    return Clause("exact(" + " or ".join(f"{path.text} between '{low}' and '{high}'" for low, high in ranges) + ")")


def other_forms(path: FieldPath) -> Clause:
    """Match the documents whose value the class accepts, but the index holds as another type, such as "5" for
    an int.
    """
    form = path.form
    if form is Form.TEXT and path.reading is Reading.PLAIN:
        return NEVER
    if form is Form.TIME:
        return _not_timestamps(path) if path.is_lax or Builtin.DATETIME in path.stored_types else NEVER
    if not path.is_lax and Decimal not in path.stored_types:
        return NEVER
    numbers = _numbers(path)
    if form is Form.TEXT:
        return any_of(numbers, booleans(path))
    if form is Form.NUMBER or (form is Form.MIXED and not path.stored_types & {str, Any}):
        return any_of(_strings(path), booleans(path))
    return any_of(_strings(path), numbers) if form is Form.BOOLEAN else NEVER


def _strings(path: FieldPath) -> Clause:
    """Match the documents in which the field is a string, or is a list with one."""
    return Clause(f"exists({name_of_items(path.text) if path.is_list else path.text}.Length)")


def _not_timestamps(path: FieldPath) -> Clause:
    """Match the documents whose value in a field of times is not held as a timestamp by the index."""
    if path.is_list or path.is_fanned_out:
        return _numbers(path)  # `_of_time_range` finds their strings
    no_year = f"(exists({path.text}) and not exists({path.text}.Year) and {path.text} != null)"
    return Clause(f"({no_year} or {path.text}.Length in (16, 17, 22))", (), 4)  # the lengths of times without seconds


def long_strings(path: FieldPath) -> Clause:
    """Match the documents with a string in the field of which the index may have only the beginning."""
    return Clause(f"{name_of_items(path.text) if path.is_list else path.text}.Length > {EXACT_TEXT_LENGTH}")


def _numbers(path: FieldPath) -> Clause:
    """Match the documents in which the field is a number."""
    return Clause(f"{path.text} >= {{}}", (-sys.float_info.max,))


# ---------------------------------------------------------------- strings


def _of_texts(path: FieldPath, texts: Sequence[str]) -> _UpperAndLower:
    """Return the bounds for equality with one of these strings.

    A string that looks like a time, or in a mixed field like another type, may find other values too. It is left out of
    the lower bound.
    """
    is_usual = len(texts) == 1 and texts[0].isascii() and not LOOKS_LIKE_OTHER(texts[0])
    if is_usual and path.form is Form.TEXT and path.reading is Reading.PLAIN:
        clause = Clause(f"exact({path.text} = {{}})", (texts[0],))
        return clause, NEVER if LOOKS_LIKE_TIME(texts[0]) else clause
    if not _is_utf8(*texts):
        texts = list(filter(_is_utf8, texts))
    clause = _equal_to(path, texts, is_exact=True)
    is_mixed = path.form is Form.MIXED
    certain = [text for text in texts if not LOOKS_LIKE_TIME(text) and not (is_mixed and LOOKS_LIKE_OTHER(text))]
    lower = clause if len(certain) == len(texts) else _equal_to(path, certain, is_exact=True)
    if any(map(LOOKS_LIKE_OTHER, certain)):
        lower = all_of(lower, negated(durations(path)))
    upper = _equal_to(path, texts) if path.reading is Reading.NORMALIZING else clause
    return upper, lower


def _of_text_test(test: FieldTest) -> _UpperAndLower:
    """Return the bounds for a test with one string other than equality, such as `startswith` or `endswith`."""
    path = test.path
    (text,) = test.operands
    if not _is_utf8(text):
        return NEVER, NEVER
    if isinstance(test, EndsWith):
        not_fully_indexed = any_of(long_strings(path), containers(path) if path.form is Form.MIXED else NEVER)
        ends_with = Clause(f"exact(endsWith({path.text}, {{}}))", (text[-EXACT_TEXT_LENGTH:],)) if text else ALWAYS
        may_end_time = _MAY_BE_PART_OF_TIME(text)
        return any_of(
            ends_with, not_fully_indexed, *([timestamps(path), durations(path)] if may_end_time else [])
        ), NEVER
    if not isinstance(test, StartsWith):
        clause = _equal_to(path, [text])
        return clause, NEVER if LOOKS_LIKE_TIME(text) or LOOKS_LIKE_OTHER(text) or path.form is Form.MIXED else clause
    prefix = text[:EXACT_TEXT_LENGTH]
    clause = Clause(f"exact(startsWith({path.text}, {{}}))", (prefix,))
    times = _times_near(path, prefix, prefix + "~") if _MAY_BE_PART_OF_TIME(prefix) else NEVER
    is_certain = times is NEVER and prefix == text and path.form is Form.TEXT
    return any_of(clause, times), clause if is_certain else NEVER


def _of_text_range(test: Range, low: str | None, high: str | None) -> _UpperAndLower:
    """Return the bounds for a range of strings. An end that the index cannot compare as a string is moved outwards."""
    path = test.path
    if not _is_utf8(low or "", high or ""):
        return ALWAYS, NEVER
    ends = [end for end in (low, high) if end is not None]
    is_usable = all(len(end) <= EXACT_TEXT_LENGTH and not LOOKS_LIKE_TIME(end) for end in ends)
    if not is_usable:
        low, high = low and _text_before(low), high and _text_after(high)
    equal = "=" if test.includes_ends or not is_usable else ""
    clause = all_of(
        ALWAYS if low is None else Clause(f"exact({path.text} >{equal} {{}})", (low,)),
        ALWAYS if high is None else Clause(f"exact({path.text} <{equal} {{}})", (high,)),
    )
    # A timestamp or a duration begins with a digit or a minus sign.
    is_near_times = any("-" <= end[:1] <= "9" for end in ends)
    times = _times_near(path, *test.operands) if is_near_times else NEVER
    if not is_usable or path.form is Form.MIXED or (path.is_fanned_out and len(ends) > 1):
        return any_of(clause, times), NEVER
    if not is_near_times:
        return clause, clause
    return any_of(clause, times), all_of(clause, negated(any_of(timestamps(path), durations(path))))


def _text_before(text: str) -> str:
    """Return a string that is not above `text`, and that the index compares as a plain string."""
    return text[:7] if LOOKS_LIKE_TIME(text) else text[:EXACT_TEXT_LENGTH]


def _text_after(text: str) -> str | None:
    """Return a string above `text` that the index compares as a plain string, or None if there is none."""
    if len(text) <= EXACT_TEXT_LENGTH:
        return text + "~"
    prefix = text[:EXACT_TEXT_LENGTH]
    return prefix[:-1] + "\U0010ffff" if prefix[-1] < "\U0010ffff" else None


def _times_near(path: FieldPath, low: str | None, high: str | None) -> Clause:
    """Match the strings that the index holds as times, and whose spelling may be between `low` and `high`."""
    if (low is not None and low >= ":") or (high is not None and high < "-"):
        return NEVER
    first = shifted(_day_of(low, "-01-01"), -_ZONE_MARGIN) or "0001-01-01"
    last = shifted(_day_of(high, "-12-31"), _ZONE_MARGIN) or _LAST_TIMESTAMP
    return any_of(timestamps(path, first, last), durations(path))


def _day_of(text: str | None, rest_of_year: str) -> datetime | None:
    """Return the day with which a string begins, or else the day `rest_of_year` of its year, or None."""
    if not text:
        return None
    for day in (text[:10], text[:4] + rest_of_year):
        try:
            return parse_timestamp(day).replace(tzinfo=UTC) if LOOKS_LIKE_TIME(day) else None
        except ValueError:
            continue
    return None


# ---------------------------------------------------------------- numbers, times and UUIDs


def _of_range(test: Range) -> _UpperAndLower:
    """Return the bounds for a range, by the type of its ends. An end that is None is open."""
    path = test.path
    ends: list[Any] = [str(end) if path.is_address and end else comparable(end) for end in test.operands]
    low, high = ends
    closed_ends = [end for end in ends if end is not None]
    if all(isinstance(end, str) for end in closed_ends) and path.form in (Form.TEXT, Form.MIXED):
        return _of_text_range(test, low, high)
    if all(isinstance(end, int | float | Decimal) for end in closed_ends) and path.form in (Form.NUMBER, Form.MIXED):
        upper, lower = _of_number_range(test, low, high)
        return any_of(upper, booleans(path) if path.form is Form.MIXED else _decimal_strings(path)), lower
    if all(isinstance(end, datetime) for end in closed_ends) and path.form in (Form.TIME, Form.MIXED):
        return _of_time_range(path, low, high, test.includes_ends)
    if all(isinstance(end, UUID) for end in closed_ends) and not path.is_fanned_out:
        return any_of(_between(path, low and str(low), high and str(high)), other_uuids(path)), NEVER
    return ALWAYS, NEVER


def _between(path: FieldPath, low: Any, high: Any, includes_ends: bool = True) -> Clause:
    """Match the values from `low` to `high`. None is an open end. A range with two ends always includes them."""
    if low is not None and high is not None:
        return Clause(f"{path.text} between {{}} and {{}}", (low, high))
    if low is None and high is None:
        return Clause(f"exists({path.text})")
    sign = (">" if high is None else "<") + ("=" if includes_ends else "")
    return Clause(f"{path.text} {sign} {{}}", (low if high is None else high,))


def _decimal_strings(path: FieldPath) -> Clause:
    """Match a Decimal that is stored as a string, which every library reads.

    For a field of pydantic this is NEVER, because `_of_stored_values` adds all other forms anyway.
    """
    return NEVER if path.is_lax else other_forms(path)


def is_exact_number(path: FieldPath, number: Any) -> bool:
    """Whether the index compares the values of a field with a number as Python does."""
    if Decimal in path.stored_types:
        return False
    if isinstance(number, int) and path.stored_types == {int}:
        return abs(number) < 2**62
    return bool(abs(number) < EXACT_NUMBER_MAX and float(number) == number)


def _double(number: Any, steps: int = 0) -> float:
    """Return the finite double that is nearest to a number, or the one that is `steps` doubles above or below it."""
    double = float(Decimal(number))
    for _ in range(abs(steps)):
        double = math.nextafter(double, math.copysign(math.inf, steps))
    return max(-sys.float_info.max, min(double, sys.float_info.max))


def _of_number_range(test: Range, low: Any, high: Any) -> _UpperAndLower:
    """Return the bounds for a range of numbers.

    If the index cannot compare an end exactly, the upper bound is two doubles wider at each end, and the lower bound
    two doubles narrower.
    """
    path = test.path
    if all(end is None or is_exact_number(path, end) for end in (low, high)):
        low, high = (end if end is None else int(end) if isinstance(end, int) else float(end) for end in (low, high))
        clause = _between(path, low, high, test.includes_ends)
        return clause, clause

    def widened(steps: int) -> Clause:
        return _between(
            path, None if low is None else _double(low, -steps), None if high is None else _double(high, steps)
        )

    is_huge = any(end is not None and abs(_double(end)) > 1e308 for end in (low, high))
    lower = NEVER if is_huge else widened(-2)
    return widened(2), lower


def _of_numbers(path: FieldPath, numbers: Sequence[Any]) -> _UpperAndLower:
    """Return the bounds for equality with one of these numbers. As in Python, 0 and 1 also equal the booleans."""
    if path.form is Form.BOOLEAN:
        clause = _equal_to(path, [bool(number) for number in numbers if number in (0, 1)])
        return clause, clause
    exact: list[Any] = []  # The index compares these as Python does.
    rounded: list[Any] = []  # These are looked up by their nearest double.
    near: list[Clause] = []  # Numbers that are too large for that are looked up by a small range around them.
    for number in numbers:
        if is_exact_number(path, number):
            exact.append(int(number) if isinstance(number, int) else float(number))
        elif abs(double := _double(number)) < EXACT_NUMBER_MAX:
            rounded.append(double)
        else:
            near.append(_between(path, _double(number, -2), _double(number, 2)))
    if len(near) > EXACT_TEXT_LENGTH:
        near = [_between(path, _double(min(numbers), -2), _double(max(numbers), 2))]
    lower = _equal_to(path, exact)
    if path.form is Form.MIXED:
        near.append(_equal_to(path, [bool(number) for number in numbers if number in (0, 1)]))
    return any_of(lower, _equal_to(path, rounded), *near, _decimal_strings(path)), lower


def shifted(moment: datetime | None, by: timedelta) -> str | None:
    """Return a time, moved by `by`, as a UTC string. Return None if `moment` is None or the result is out of range."""
    try:
        return None if moment is None else (moment.astimezone(UTC) + by).isoformat()
    except OverflowError:
        return None


def _of_time_range(path: FieldPath, low: datetime | None, high: datetime | None, includes_ends: bool) -> _UpperAndLower:
    """Return the bounds for a range of times. The upper bound is widened by a margin, and the lower one narrowed.

    The margin is needed because the index keeps tenths of microseconds, which Python drops, and because pydantic reads
    a date from a midnight in any time zone.
    """
    if path.stored_types != {Builtin.DATE}:
        margin = timedelta(microseconds=1)
    else:
        margin = timedelta(days=1) if path.is_lax else timedelta(0)
    if path.stored_types == {Builtin.DATE, Builtin.DATETIME} and path.is_lax:
        margin = timedelta(days=1)
    inner = shifted(low, margin), shifted(high, -margin)
    outer = shifted(low, -margin), shifted(high, margin)
    if any(end is not None and None in (one, other) for end, one, other in zip((low, high), inner, outer, strict=True)):
        return Clause(f"exists({path.text})"), NEVER
    lower = _between(path, *inner, includes_ends)
    upper = _between(path, *outer) if margin else lower
    if margin and (path.is_list or path.is_fanned_out or path.form is Form.MIXED):
        # Also find times in other spellings, which the index holds as strings. The "!" makes the ends plain strings.
        first = shifted(low, -_ZONE_MARGIN) or "0001-01-01"
        last = shifted(high, _ZONE_MARGIN) or "9999-12-32"
        upper = any_of(upper, _between(path, first[:10] + "!", last[:10] + "!"))
    if not margin:
        return upper, lower
    is_one_value = not path.is_list and not path.is_fanned_out
    lower = all_of(lower, negated(_not_timestamps(path))) if is_one_value else NEVER
    return upper, lower


def _of_times(path: FieldPath, times: Sequence[date]) -> _UpperAndLower:
    """Return the bounds for equality with one of these dates or times. Many times are covered by a single range."""
    if path.stored_types == {Builtin.DATE} and not path.is_lax:
        clause = _equal_to(path, [day.isoformat() for day in times if not isinstance(day, datetime)])
        return clause, clause
    points = sorted(map(comparable, times))
    ranges = [(point, point) for point in points] if len(points) < _DEPTH_MAX else [(points[0], points[-1])]
    return any_of(*(_of_time_range(path, low, high, True)[0] for low, high in ranges)), NEVER


def _of_uuids(path: FieldPath, uuids: Sequence[UUID]) -> _UpperAndLower:
    """Return the bounds for equality with one of these UUIDs, in any of four spellings."""
    clause = _equal_to(path, [text for uuid in uuids for text in (str(uuid), uuid.hex, uuid.urn, f"{{{uuid}}}")])
    return clause, clause if path.form is Form.UUID else NEVER


def other_uuids(path: FieldPath) -> Clause:
    """Match the UUIDs that are not spelt with the usual 36 characters."""
    return Clause(f"({path.text}.Length < 36 or {path.text}.Length > 36)")


# For each type of operand, the function that returns the bounds for equality with operands of that type.
_EQUALITIES: dict[Any, Any] = {str: _of_texts, (int, float, Decimal): _of_numbers, date: _of_times, UUID: _of_uuids}
