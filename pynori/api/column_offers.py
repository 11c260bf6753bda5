"""Offers the database a columnar response to the queries that may get one (`documents/column_batches.py`)."""

from __future__ import annotations

import re
from typing import Final

from pynori.api.backend import Query
from pynori.documents.wire import OFFERS_COLUMNS

_SELECT_OF_ALL: Final = re.compile(r"""\s*from\s+(?:\w+|'[^']*'|"[^"]*")(?:\s+as)?(?:\s+\w+)?\s+select\b""", re.I)


def body_with_offer(query: Query) -> bytes:
    """Return the body of a request whose response goes to `read_answer`. A query that came as JSON gets JSON."""
    if query.members is None or not _SELECT_OF_ALL.match(query.members.query):
        return query.body
    return query.body[:-1] + OFFERS_COLUMNS
