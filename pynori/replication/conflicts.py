"""The rules by which a database resolves conflicts, as pure functions of the conflicting versions.

Every instance that has the same versions must resolve them in the same way, in whatever order they arrived. So versions
are sorted first, and no rule reads a clock. The engine gives the result the merged change vector and the latest time.

A version that has changed only a document's extensions (attachments, counters or time series) is not an edit. The rules
therefore read `content_vector` and `content_modified`, which are those of the version that last wrote the content.

The rules are tried in this order: the collection's script, the authoritative node, the latest version. Before that, the
engine has already merged versions that are equal, and conflicts in which every version is a deletion.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

import msgspec
from pynori_core.documents import parse_vector

from pynori.text.filters import lower


class Version(Protocol):
    """One side of a conflict."""

    @property
    def change_vector(self) -> str: ...
    @property
    def last_modified(self) -> str: ...
    @property
    def content_vector(self) -> str: ...
    @property
    def content_modified(self) -> str: ...
    @property
    def collection(self) -> str: ...
    @property
    def json(self) -> bytes | None: ...  # None: it was deleted


@dataclass(frozen=True, slots=True)
class ConflictRules:
    """The rules of one database, from its record."""

    scripts: Mapping[str, str] = field(default_factory=dict)  # by lower-case collection
    to_latest: bool = False
    authoritative_node: str = ""  # its tag; "": none

    @classmethod
    def of_record(cls, record: Mapping[str, Any]) -> ConflictRules:
        config = record.get("ConflictSolverConfig") or {}
        scripts = {
            lower(collection): str(resolution["Script"])
            for collection, resolution in (config.get("ResolveByCollection") or {}).items()
            if resolution and resolution.get("Script")
        }
        return cls(scripts, bool(config.get("ResolveToLatest")), str(config.get("AuthoritativeNode") or ""))

    @property
    def is_empty(self) -> bool:
        return not self.scripts and not self.to_latest and not self.authoritative_node


def ordered[V: Version](versions: Sequence[V]) -> list[V]:
    """Sort versions into an order that is the same on every node: by the node that made each, then by vector."""
    parsed = {version.content_vector: parse_vector(version.content_vector) for version in versions}
    return sorted(versions, key=lambda version: (_maker(version.content_vector, parsed), version.content_vector))


def _maker(of: str, parsed: Mapping[str, Sequence[tuple[str, int, bytes]]]) -> str:
    """Return the tag of the node that made the version with the vector `of`, or "" if that cannot be told.

    That node's entry is higher in this vector than in all the others of `parsed`.
    """
    highest: dict[tuple[str, bytes], int] = {}
    for vector, entries in parsed.items():
        if vector != of:
            for tag, etag, id in entries:
                highest[(tag, id)] = max(etag, highest.get((tag, id), 0))
    return min((tag for tag, etag, id in parsed[of] if etag > highest.get((tag, id), 0)), default="")


def script_of(rules: ConflictRules, versions: Sequence[Version]) -> tuple[str, str] | None:
    """Return the versions' collection and its script, or None if they have several collections or it has no script."""
    collections = {lower(version.collection) for version in versions if version.json is not None}
    if len(collections) != 1:
        return None
    (collection,) = collections
    script = rules.scripts.get(collection)
    return None if script is None else (collection, script)


def script_input(version: Version) -> bytes:
    """The document of a version as a script sees it: with the change vector and the time of its content."""
    assert version.json is not None
    if version.content_vector == version.change_vector:
        return version.json
    document = msgspec.json.decode(version.json, type=dict[str, msgspec.Raw])
    metadata = msgspec.json.decode(document["@metadata"], type=dict[str, msgspec.Raw])
    content_metadata = {"@change-vector": version.content_vector, "@last-modified": version.content_modified}
    return msgspec.json.encode({**document, "@metadata": {**metadata, **content_metadata}})


def winner[V: Version](rules: ConflictRules, versions: Sequence[V]) -> V | None:
    """Return the version that wins by the authoritative node or by being the latest, or None if no rule decides."""
    if rules.authoritative_node:
        parsed = {version.content_vector: parse_vector(version.content_vector) for version in versions}
        for version in versions:
            if _maker(version.content_vector, parsed) == rules.authoritative_node:
                return version
    if rules.to_latest:
        return max(versions, key=lambda version: (version.content_modified, version.content_vector))
    return None
