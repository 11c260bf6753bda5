"""Says which requests have to wait until their database has deleted its expired documents (`documents/expiry.py`)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final, Protocol

from pynori.documents.database import Database
from pynori.errors import PynoriError
from pynori.http.core.read_fields import GUARDED_READ, READ_CONSISTENCY, SETTLED

# These find parts of a transaction's commit, as `pynori.open` writes it.
GUARDED_START: Final = b'{"Commands":[{"Type":"Guards"'
PRECEDENCE: Final = re.compile(rb'"Precedence":"([\w-]{1,100})"')


class Asking(Protocol):
    """The parts of a request that decide."""

    method: str
    path: str
    body: bytes
    fields: dict[bytes, bytes]

    @property
    def query(self) -> Mapping[str, object]: ...
    def texts(self, key: str, /) -> Sequence[str]: ...


def must_settle(request: Asking, database: Database) -> bool:
    """Return whether a request has to wait, given that some document has expired."""
    if request.fields.get(READ_CONSISTENCY, b"").lower() == b"stale":  # It must not need the other members.
        return False
    if GUARDED_READ in request.fields or SETTLED in request.fields:  # A deletion would outdate what it is part of.
        return False
    if request.body.startswith(GUARDED_START) and PRECEDENCE.search(request.body):
        return False  # Its reads have settled. Otherwise steady expiries would outdate each of its attempts.
    if request.method == "GET" and request.path.endswith("/docs") and request.query.keys() == {"id"}:
        return any(_may_expire(database, id) for id in request.texts("id"))
    return True


def _may_expire(database: Database, id: str) -> bool:
    try:
        stored = database.get(id, metadata_only=True)
    except PynoriError:  # The handler reports it.
        return False
    return stored is not None and b'"@expires"' in stored.json
