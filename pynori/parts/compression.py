"""Validates the setting `DocumentsCompression` of a database's record, and hands it to the writer as a *rule*.

The writer stores the rule in the database's files. A compaction, a restore and the C API follow it from there.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori_core.documents import key_of, zstd_installed

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import InvalidArgument
from pynori.letters import is_printable
from pynori.parts.fields import OBJECT, SWITCH, TEXTS, typed
from pynori.parts.part import Part, Record
from pynori.runtime.reporting.problems import Problem

FIELD = "DocumentsCompression"
_ALL_COLLECTIONS = 1  # the flags of a rule; see "Compression" in pynori/documents/TABLES.md
_REVISIONS = 2
_COLLECTIONS_MAX = 256  # The writer searches the list whenever it turns to another collection.


def checked_compression(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the configuration with all its fields. Raises InvalidArgument."""
    members = typed(given, Collections=TEXTS, CompressRevisions=SWITCH, CompressAllCollections=SWITCH)
    names = members.get("Collections") or []
    if len(names) > _COLLECTIONS_MAX:
        raise InvalidArgument(
            f"'Collections' must have at most {_COLLECTIONS_MAX} names, got {len(names)}. Compress all collections."
        )
    for name in names:
        if not (is_printable(name) and 0 < len(name.encode()) <= limits.ID_SIZE_BYTES_MAX):
            raise InvalidArgument(
                f"each name must be printable and have 1 to {limits.ID_SIZE_BYTES_MAX} bytes, got {name!a:.60}"
            )
    return {
        "Collections": list({key_of(name): name for name in names}.values()),
        "CompressRevisions": bool(members.get("CompressRevisions")),
        "CompressAllCollections": bool(members.get("CompressAllCollections")),
    }


def encode_rule(configuration: Any) -> bytes:
    """Return the writer's rule for a configuration, which is empty if it selects no collection.

    Raises InvalidArgument, since this field of a stored record may be malformed.
    """
    checked = checked_compression(typed({FIELD: configuration}, **{FIELD: OBJECT})[FIELD] or {})
    flags = _REVISIONS if checked["CompressRevisions"] else 0
    if checked["CompressAllCollections"]:
        return bytes([flags | _ALL_COLLECTIONS])
    names = [name.encode() for name in checked["Collections"]]
    if not names:
        return b""
    return bytes([flags]) + b"".join(len(name).to_bytes(2, "little") + name for name in names)


class DatabaseCompression(Part):
    """Keeps the writer's rule equal to the record's setting."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._failure = ""

    def follow(self, record: Record) -> None:
        if FIELD not in record:  # This may be a server's folder, which keeps the rule of its server.
            return
        try:
            rule = encode_rule(record[FIELD])
        except InvalidArgument as error:
            self._failure = error.message
            return
        self._failure = "no Zstandard library was found" if rule and not zstd_installed() else ""
        self._database.compress_by(rule)

    def problems(self) -> list[Problem]:
        return [Problem("compression", f"documents are not compressed: {self._failure}")] if self._failure else []
