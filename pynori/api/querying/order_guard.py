"""Refuses a delete with `limit` or `offset` if Python and RQL would sort the documents differently.

Selections sort as Python does. That orders timestamps in strings by their spelling, and takes `P.options.Count` for a
key. Version 0.2.0 sorted as RQL does: by time, and by the size of `options`. For a program written for that version,
"delete all but the newest" could now delete the newest.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from pynori.api.querying import ordering
from pynori.api.querying.matching import Matching
from pynori.api.querying.ordering import SortKey
from pynori.api.querying.paths import Form
from pynori.api.values import moment_of
from pynori.errors import InvalidArgument

ROWS_BEYOND_PAGE = 100  # This many rows after the page are checked too, because the other order may put them on it.


def refuse_doubtful_order(matching: Matching[Any], keys: Sequence[SortKey], offset: int, limit: int | None) -> None:
    """Raise InvalidArgument if RQL would sort the documents on or near a page differently from Python."""
    paths = [key.path for key in keys if key.path.form in (Form.TEXT, Form.MIXED) or key.path.may_be_size]
    if not paths:
        return
    rows = ordering.page(matching, keys, 0, None if limit is None else offset + limit + ROWS_BEYOND_PAGE)
    for path in paths:
        if path.may_be_size and any(path.sizes_in_rql(row.record) for row in rows):
            raise InvalidArgument(f"nothing was deleted, because only RQL can sort by '{path.title}'")
        values = (value for row in rows for value in path.values_of(row.record))
        timestamps = sorted((value, moment) for value in values if (moment := moment_of(value)) is not None)
        for (first, first_moment), (second, second_moment) in pairwise(timestamps):
            if second_moment < first_moment:
                raise InvalidArgument(
                    f"nothing was deleted, because '{path.title}' is sorted as text, which puts {first!r} before the "
                    f"earlier {second!r}. To sort by time, declare the field as a datetime in a class."
                )
