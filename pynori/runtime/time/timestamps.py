"""Parses timestamps, in ISO 8601 or by a format, with the same result on every version of Python.

`datetime.fromisoformat` changes between versions in what it makes of unusual text, such as the hour 24 or an offset of
90 minutes. Clients and nodes must agree on what is a timestamp, since that decides what a condition deletes and when a
document expires. So the grammar is here, and Python sees only forms on which its versions agree.
"""

from __future__ import annotations

import re
from datetime import datetime

from pynori.runtime.time.builtin import Builtin

_USUAL = re.compile(
    r"\d{4}-\d\d-\d\d(?:[T ](?!24)\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d(?::?[0-5]\d)?)?)?", re.ASCII
)
_ANY = re.compile(
    r"""
    (?P<day> \d{4}-\d\d-\d\d | \d{8} | \d{4}-W\d\d(?:-\d)? | \d{4}W\d\d\d? )
    (?:
        \D (?!24) (?P<hour> \d\d )
        (?:
            (?P<colon> :? ) (?P<minute> \d\d )
            (?: (?P=colon) (?P<second> \d\d ) (?: (?: [.,] | (?P=colon) (?=\d\d) ) (?P<fraction> \d+ ) )? )?
        )?
        (?: (?P<gap> [.\ ] )? (?P<zone> Z | [+-]\d\d (?: (?::[0-5]\d){1,2} | (?:[0-5]\d){1,2} )? ) )?
    )?
    """,
    re.ASCII | re.VERBOSE,
)
_MICROSECOND_DIGITS = 6
_DIRECTIVE = re.compile(r"%[-:]?.?", re.DOTALL)
_DIRECTIVES = frozenset(f"%{letter}" for letter in "aAbBcdfGHIjmMpSuUVwWxXyYzZ%")
_SHORTHANDS = {
    "%D": "%m/%d/%y",
    "%F": "%Y-%m-%d",
    "%R": "%H:%M",
    "%T": "%H:%M:%S",
    "%e": "%d",
    "%:z": "%z",
    **{f"%-{letter}": f"%{letter}" for letter in "dHIjmMS"},
}
_parse_usual = Builtin.DATETIME.fromisoformat


def parse_timestamp(text: str) -> datetime:
    """Return the moment that a text names, with a time zone only if the text has one. Raises: ValueError."""
    if _USUAL.fullmatch(text):
        return _parse_usual(text)
    match = _ANY.fullmatch(text)
    if match is None or (match["gap"] and 0 < len(match["fraction"] or "") < _MICROSECOND_DIGITS):
        raise ValueError(f"Invalid isoformat string: {text!r}")
    template = "{day}T{hour}:{minute}:{second}.{fraction}"
    return _parse_usual(template.format_map(match.groupdict("00")) + (match["zone"] or ""))


def parse_formatted(text: str, form: str) -> datetime:
    """Parse a text by a format of `strptime` that `expand_format` has returned. Raises: ValueError."""
    moment = Builtin.DATETIME.strptime(text, form)
    if moment.tzinfo is None and "%z" in _DIRECTIVE.findall(form):  # Python 3.15 takes the offset for optional.
        raise ValueError(f"{text!r} lacks the offset of the format {form!r}")
    return moment


def expand_format(form: str) -> str:
    """Return a format of `strptime` without shorthands such as `%F`. Raises: ValueError for an unknown one."""
    expanded = _DIRECTIVE.sub(lambda match: _SHORTHANDS.get(match[0], match[0]), form)
    for directive in _DIRECTIVE.findall(expanded):
        if directive not in _DIRECTIVES:
            raise ValueError(f"the directive {directive} is not supported")
    return expanded
