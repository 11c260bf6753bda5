"""Finds the document ids that an id column which is not a string would take for other ids, as it takes 007 for 7.

Such a column gives each value to one id: its plainest spelling. An id that the column cannot read at all is no concern
here, because it equals no stored value.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from pynori.etl.targets.dialects import Column

_READ_AS_NUMBER: Final = re.compile(r"(?i)\s*[-+]?(?:[\d_.]*\d[\d_.]*(?:e[-+]?\d+)?|0[xob][\da-f_]+)\s*")
_ANYTHING: Final = re.compile(r".*", re.DOTALL)
# For each family of types: its names, the ids that it may read as a value, and the plainest spellings among those.
_FAMILIES: Final = (
    (re.compile(r"(?:tiny|small|medium|big)?int(?:eger|\d)?\b"), _READ_AS_NUMBER, re.compile(r"0|-?[1-9][0-9]*")),
    (
        re.compile(r"(?:numeric|decimal|real|double|float)\b"),
        _READ_AS_NUMBER,
        re.compile(r"0|-?(?:[1-9][0-9]*|(?:0|[1-9][0-9]*)\.[0-9]*[1-9])"),
    ),
    (re.compile(r"uuid$"), _ANYTHING, re.compile(r"(?i)[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")),
    (re.compile(r"date$"), _ANYTHING, re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")),
)


def respelt_ids(column: Column, ids: Sequence[str]) -> list[str]:
    """Return those ids that a column would store as a value which belongs to another id."""
    for type_names, readable, plainest in _FAMILIES:
        if type_names.match(column.type):
            return [id for id in ids if not plainest.fullmatch(id) and readable.fullmatch(id)]
    return []
