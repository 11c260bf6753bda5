"""Keeps an import that may replace nothing from replacing what another client writes after `clashes.py` has compared.

Each write of a document names the version that it expects, and the writer checks that in the same transaction. The
version is none at all, one that equals the dump's, or one that this import has stored. The last case arises because a
dump of RavenDB has a document twice if that was changed during the export.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable

import msgspec
from pynori_core.documents import CommandResult

from pynori.documents.database import Database
from pynori.documents.export.lookups import snapshot_with
from pynori.errors import Conflict

_DIGEST = struct.Struct("<q")


class _Named(msgspec.Struct, gc=False):
    id: str = msgspec.field(name="@id")


class _Document(msgspec.Struct, gc=False):
    metadata: _Named = msgspec.field(name="@metadata")


_decode_documents = msgspec.json.Decoder(list[_Document]).decode


def ids_in(run: bytes) -> list[str]:
    """Return the ids of some documents, each of which a comma follows. Raises ValueError or RecursionError."""
    return [document.metadata.id for document in _decode_documents(b"[%b]" % run[:-1])]


class Guard:
    """The versions that one import may replace. `has_met_stored` says that the database had some of the dump's ids."""

    def __init__(self, database: Database, has_met_stored: bool) -> None:
        self.has_met_stored = has_met_stored
        self._database = database
        # A digest of the id and time of each stored document. They are rarely searched, and a set would take ten times
        # the memory. The import's later writes of extensions change a document's change vector, but not its time.
        self._own = bytearray()

    def note_stored(self, results: Iterable[CommandResult]) -> None:
        for result in results:
            if result.kind == "PUT":
                self.note_own(result.id, result.last_modified)

    def note_own(self, id: str, last_modified: str) -> None:
        self._own += _digest_of(id, last_modified)

    def expected_version(self, id: str, is_replaceable: Callable[[bytes], bool] | None = None) -> str:
        """Return the change vector that a write must find, or "" for no document.

        Raises Conflict unless a stored document is the import's own, or `is_replaceable` accepts its JSON.
        """
        with snapshot_with(self._database, id) as snapshot:
            if (stored := snapshot.get(id)) is None:
                return ""
            is_accepted = is_replaceable is not None and is_replaceable(stored.json)
            if is_accepted or _digest_of(stored.id, stored.last_modified) in self._own:
                return stored.change_vector
        raise Conflict("another client has written the document during the import. Use --replace to let the dump win.")


def _digest_of(id: str, last_modified: str) -> bytes:
    return _DIGEST.pack(hash((id, last_modified)))
