"""Reads a server's response about one document in conflict, without rounding the numbers of its versions."""

from __future__ import annotations

import msgspec


class _Version(msgspec.Struct, rename="pascal"):
    doc: msgspec.Raw
    change_vector: str
    last_modified: str
    collection: str | None = None


class _Conflict(msgspec.Struct, rename="pascal"):
    results: list[_Version]


def versions_of(body: bytes) -> list[tuple[bytes | None, str, str, str]]:
    """Return the versions in the form of `Operations.conflict_versions`."""
    versions: list[tuple[bytes | None, str, str, str]] = []
    for version in msgspec.json.decode(body, type=_Conflict).results:
        text = None if bytes(version.doc) == b"null" else bytes(version.doc)
        versions.append((text, version.change_vector, version.last_modified, version.collection or ""))
    return versions
