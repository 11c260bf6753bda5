"""Says which requests have to wait until their database has deleted its expired documents (`documents/expiry.py`)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Final, Protocol

import msgspec
from pynori_core.documents import StoredDocument

from pynori.documents.database import Database
from pynori.documents.edits import Edit
from pynori.documents.expiry import Meets
from pynori.errors import PynoriError
from pynori.http.core.read_fields import GUARDED_READ, READ_CONSISTENCY, SETTLED
from pynori.text.filters import lower

# These find parts of a transaction's commit, as `pynori.open` writes it.
GUARDED_START: Final = b'{"Commands":[{"Type":"Guards"'
PRECEDENCE: Final = re.compile(rb'"Precedence":"([\w-]{1,100})"')
_COMMANDS_BY_ID: Final = ("PUT", "DELETE")
_CHECK_COMMAND: Final = "BatchTrackChanges"


class _Command(msgspec.Struct, rename="pascal"):
    type: str
    id: str = ""
    id_prefixed: bool = False
    tracked_entities: dict[str, str | None] = {}  # the change vectors that a check expects, by id


class _Save(msgspec.Struct, rename="pascal"):
    commands: list[_Command]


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


def documents_met_by(request: Asking, database: Database) -> Meets:
    """Return a test for the documents that a request may find or change. It is used only if one cannot be deleted."""
    named_ids = cache(lambda: _named_ids(request, database))

    def meets(head: StoredDocument) -> bool:
        ids = named_ids()
        return ids is None or lower(head.id) in ids

    return meets


def _named_ids(request: Asking, database: Database) -> set[str] | None:
    """Return the lower-case ids of a load, put, update or deletion by id, or None if it may meet any document."""
    if request.method != "GET" and database.unique_rules:
        return None
    if request.method in ("GET", "PUT", "DELETE") and request.path.endswith("/docs") and request.query.keys() == {"id"}:
        return set(map(lower, request.texts("id")))
    with suppress(msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        if request.path.endswith("/bulk_docs"):
            return _ids_of_commands(msgspec.json.decode(request.body, type=_Save).commands)
        if request.path.endswith("/bulk_docs/edit"):
            edit = msgspec.json.decode(request.body, type=Edit)
            return None if edit.find or edit.is_claim else set(map(lower, edit.ids))
    return None


def _ids_of_commands(commands: list[_Command]) -> set[str] | None:
    """Return the lower-case ids that a batch puts, deletes or checks, or None if it does anything else."""
    ids: set[str] = set()
    for command in commands:
        if command.type == _CHECK_COMMAND:
            ids.update(map(lower, command.tracked_entities))
        elif command.type in _COMMANDS_BY_ID and not command.id_prefixed:
            ids.add(lower(command.id))
        else:
            return None
    return ids


def _may_expire(database: Database, id: str) -> bool:
    try:
        stored = database.get(id, metadata_only=True)
    except PynoriError:  # The handler reports it.
        return False
    return stored is not None and b'"@expires"' in stored.json
