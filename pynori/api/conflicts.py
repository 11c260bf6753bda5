"""Reads the versions of a document in conflict, and resolves the conflict.

A resolution must overwrite only the versions that its caller has seen. It is therefore an ordinary conditional write,
which expects the union of their change vectors. The engine accepts that only while no other version has arrived.
"""

from __future__ import annotations

from functools import reduce
from typing import TYPE_CHECKING, Any, NamedTuple

from pynori.api.backend import Command, Transaction
from pynori.api.batch import plain_id, put_command
from pynori.api.connected import Connected
from pynori.api.document import Document
from pynori.api.models import DICTS
from pynori.api.records import ReceivedDocument
from pynori.errors import ConcurrencyError, DocumentConflict, InvalidArgument

if TYPE_CHECKING:
    from pynori.api.records import Written


class ConflictVersion(NamedTuple):
    """One of the concurrent versions of a document.

    Attributes:
        value: The document, or `None` if this version is a deletion.
        change_vector: The version.
        last_modified: The time of the write, in ISO 8601 format.
        collection: The document's collection.
    """

    value: Document | None
    change_vector: str
    last_modified: str
    collection: str


class ConflictedDocument(NamedTuple):
    """A document that was changed on several nodes at once, as returned by `Database.conflict`.

    Attributes:
        id: The document id.
        versions: Its versions, oldest first.
    """

    id: str
    versions: list[ConflictVersion]


def list_ids(database: Connected, skip: int, limit: int) -> list[str]:
    if skip < 0 or limit < 0:
        raise InvalidArgument(f"skip and limit must not be negative, got {skip} and {limit}")
    return database.backend.operations.conflicted_ids(skip, limit)


def read(database: Connected, id: str) -> ConflictedDocument | None:
    if not plain_id(id):
        return None
    versions = []
    for text, change_vector, last_modified, collection in database.backend.operations.conflict_versions(id):
        stored = None if text is None else ReceivedDocument(id, change_vector, collection, last_modified, "", text)
        value = None if stored is None else DICTS.read(stored)
        versions.append(ConflictVersion(value, change_vector, last_modified, collection))
    versions.sort(key=lambda version: (version.last_modified, version.change_vector))
    return ConflictedDocument(id, versions) if versions else None


def resolve(database: Connected, conflict: ConflictedDocument, value: Any) -> Written:
    """Replace the versions of a conflict with a value, or with a deletion. Raises: ConcurrencyError."""
    if not isinstance(conflict, ConflictedDocument) or not conflict.versions:
        raise InvalidArgument(f"conflict must be a result of Database.conflict(), got {conflict!r:.60}")
    command = _command_for(conflict, value, database.backend.is_local)
    # The write alone would not notice that a rule has resolved the conflict, since the result has the same union.
    _require_versions(database, conflict)
    try:
        return database.write(Transaction([command]))[0]
    except DocumentConflict:
        _require_versions(database, conflict)
        raise


def _command_for(conflict: ConflictedDocument, value: Any, is_local: bool) -> Command:
    from pynori_core.documents import merge_vectors

    union = reduce(merge_vectors, (version.change_vector for version in conflict.versions))
    if value is None:
        return Command(conflict.id, None, union)
    command = put_command(conflict.id, value, None, union, is_local)
    if not command.keeps_collection:
        return command
    latest = max(conflict.versions, key=lambda version: (version.value is not None, version.last_modified))
    return put_command(conflict.id, value, latest.collection or None, union, is_local)


def _require_versions(database: Connected, conflict: ConflictedDocument) -> None:
    """Raise ConcurrencyError unless the document is still in conflict with exactly these versions."""
    present = {vector for _, vector, _, _ in database.backend.operations.conflict_versions(conflict.id)}
    if present != {version.change_vector for version in conflict.versions}:
        raise ConcurrencyError(
            f"the document '{conflict.id}' has other versions by now, or is resolved. Read its conflict again.",
            document_id=conflict.id,
        )
