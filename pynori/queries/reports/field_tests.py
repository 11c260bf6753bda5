"""Builds the conditions that compare a stored field with constants as an index does.

An index compares a string with the spelling of any value, and a number with durations too (`spellings.py`). Only Python
has the operators for that, "spelling" and "duration". So each condition here first tells the usual values apart, for
which the engine has an equal test. A document that reaches one of the two operators is left to Python.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any, Final

from pynori.documents.scan_plans import DOCUMENT, Tree
from pynori.limits import QUERY_TEXT_PART_SIZE_BYTES_MAX
from pynori.queries.reports.spellings import ALL_TICKS, DATE_LENGTH, duration_ticks, utc_text
from pynori.queries.reports.values import NUMBERS, to_json
from pynori.text.filters import lower

_UNDECIDED: Final = ("metadata", DOCUMENT)  # The engine gives up a document whose metadata it is asked for.
_DURATION_COLON_OFFSETS: Final = range(2, len("-10675199.02:"))  # The first colon of a timestamp comes later.
_UNCUT_LENGTH_MAX: Final = QUERY_TEXT_PART_SIZE_BYTES_MAX // 4  # A character has up to four bytes.
_UTC_TEXT_LENGTH: Final = len(utc_text(ALL_TICKS[0]))


def constant_tree(value: Any) -> Tree:
    return "constant", to_json(value).decode()


def sign_test(sign: str, left: Tree, *right: Tree) -> Tree:
    """Return the condition for a sign of RQL, or for "starts" or "ends"."""
    if sign[0] == ">":
        return sign.replace(">", "<"), *right, left
    return "in" if sign == "=" else sign, left, *right


def string_test(sign: str, text: str, is_exact: bool, tree: Tree) -> Tree:
    """Return the condition that a value is a string, and passes a test as it is written."""
    return sign_test(sign, tree if is_exact else ("lower", tree), constant_tree(text if is_exact else lower(text)))


def spelling_test(sign: str, text: str, is_exact: bool, field: Tree) -> Tree:
    """Return the condition that the spelling of a field passes a test other than "="."""
    in_python = string_test(sign, text, is_exact, ("spelling", field))
    is_respelled = _may_be_duration(field)
    if sign == "ends":
        is_respelled = "or", is_respelled, _is_longer(field, _UNCUT_LENGTH_MAX)
    of_string = _choice(is_respelled, in_python, string_test(sign, text, is_exact, field))
    needs_zone = sign == "ends" or len(text) > _UTC_TEXT_LENGTH
    of_timestamp = in_python if needs_zone else _time_test(sign, text, is_exact, field)
    has_time = "and", _is_from(field, 0), _is_longer(field, DATE_LENGTH)
    is_string = "starts", field, constant_tree("")
    of_other = "and", ("not", ("in", field, constant_tree(None))), ("exists", field), in_python
    return _choice(is_string, _choice(has_time, of_timestamp, of_string), of_other)


def duration_test(sign: str, constants: Sequence[Any], field: Tree) -> Tree | None:
    """Return the condition that a field is a duration that passes a test, or None if no constant stands for one."""
    ticks = (round(constant) if type(constant) in NUMBERS else duration_ticks(constant) for constant in constants)
    bounds = [constant_tree(count) for count in ticks if count is not None]
    return ("and", _may_be_duration(field), sign_test(sign, ("duration", field), *bounds)) if bounds else None


def for_engine(tree: Tree) -> Tree:
    """Return a tree with which the engine gives up each document that needs an operator of Python."""
    if not isinstance(tree, tuple):
        return tree
    return _UNDECIDED if tree[0] in ("spelling", "duration") else tuple(map(for_engine, tree))


def _time_test(sign: str, text: str, is_exact: bool, field: Tree) -> Tree:
    """Turn a test of a timestamp's spelling into a range of time. Both have the same order."""
    fold: Callable[[str], str] = str if is_exact else lower
    bound = fold(text)
    start = bisect_left(ALL_TICKS, bound, key=lambda ticks: fold(utc_text(ticks)))
    if sign != "starts":
        return _is_from(field, start) if sign[0] == ">" else ("not", _is_from(field, start))
    end = bisect_left(ALL_TICKS, bound + "\x7f", start, key=lambda ticks: fold(utc_text(ticks)))
    return "and", _is_from(field, start), ("not", _is_from(field, end))


def _is_from(field: Tree, position: int) -> Tree:
    """Return the condition that a field is a timestamp, and not before a position in ALL_TICKS."""
    if position == len(ALL_TICKS):
        return ("or",)
    return "<=", ("time", constant_tree(utc_text(ALL_TICKS[position]))), ("time", field)


def _may_be_duration(field: Tree) -> Tree:
    colon = constant_tree(":")  # It also sorts right after the digits.
    characters = (("substring", field, offset, 1) for offset in _DURATION_COLON_OFFSETS)
    return "and", ("<", field, colon), ("in", colon, *characters)


def _is_longer(field: Tree, length: int) -> Tree:
    return "<", constant_tree(length), ("length", field)


def _choice(condition: Tree, then: Tree, otherwise: Tree) -> Tree:
    return "or", ("and", condition, then), ("and", ("not", condition), otherwise)
