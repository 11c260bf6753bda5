"""The rules of a database that resolve conflicts, as a pure function of the versions in conflict.

Every instance that has the same versions must resolve them alike, whatever the order in which they came. So versions
are sorted first, and no rule reads a clock. The outcome has the merged vector and the latest time, which the engine
sets. A version that has changed only extensions counts as the one that wrote its content: the rules read that one's
change vector and time.

The rules apply in this order: the script of the collection, the authoritative node, the latest version. The engine has
merged equal versions, and deletions on all sides, before.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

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


V = TypeVar("V", bound=Version)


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
            lower(collection): str(given["Script"])
            for collection, given in (config.get("ResolveByCollection") or {}).items()
            if given and given.get("Script")
        }
        return cls(scripts, bool(config.get("ResolveToLatest")), str(config.get("AuthoritativeNode") or ""))

    @property
    def is_empty(self) -> bool:
        return not self.scripts and not self.to_latest and not self.authoritative_node


def ordered(versions: Sequence[V]) -> list[V]:
    """The versions in an order that is the same on every node: by the node that made each, then by vector."""
    parsed = {version.content_vector: parse_vector(version.content_vector) for version in versions}
    return sorted(versions, key=lambda version: (_maker(version.content_vector, parsed), version.content_vector))


def _maker(of: str, parsed: Mapping[str, Sequence[tuple[str, int, bytes]]]) -> str:
    """The tag of the node that made a version: its entry is greater there than in all other versions."""
    highest: dict[tuple[str, bytes], int] = {}
    for vector, entries in parsed.items():
        if vector != of:
            for tag, etag, id in entries:
                highest[(tag, id)] = max(etag, highest.get((tag, id), 0))
    return min((tag for tag, etag, id in parsed[of] if etag > highest.get((tag, id), 0)), default="")


def script_of(rules: ConflictRules, versions: Sequence[Version]) -> tuple[str, str] | None:
    """The collection of the versions and its script; None when they have several collections, or there is no script."""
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
    written = {"@change-vector": version.content_vector, "@last-modified": version.content_modified}
    return msgspec.json.encode({**document, "@metadata": {**metadata, **written}})


def winner(rules: ConflictRules, versions: Sequence[V]) -> V | None:
    """The version that wins by the rules without scripts; None: the conflict stays."""
    if rules.authoritative_node:
        parsed = {version.content_vector: parse_vector(version.content_vector) for version in versions}
        for version in versions:
            if _maker(version.content_vector, parsed) == rules.authoritative_node:
                return version
    if rules.to_latest:
        return max(versions, key=lambda version: (version.content_modified, version.content_vector))
    return None
