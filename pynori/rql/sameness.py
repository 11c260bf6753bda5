"""Tells whether two texts are the same query."""

from __future__ import annotations

from pynori.errors import InvalidQuery
from pynori.rql.format import format_query
from pynori.rql.parser import parse


def is_same_query(first: str, second: str) -> bool:
    """Return whether two queries differ at most in how they are written, as `from Mails` and `from 'Mails'` do."""
    if first == second:
        return True
    try:
        return format_query(parse(first)) == format_query(parse(second))
    except InvalidQuery:
        return False
