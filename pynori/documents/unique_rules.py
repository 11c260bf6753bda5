"""Unique rules, and the indexes that declare them.

A rule is declared by an index of a fixed form, so it is replicated, backed up and copied like any other index. The host
of a database reads the rules from its index definitions, and gives them to the writer, which enforces them
(`ext/pynori_core/writer/unique_rules.pyx`). The client uses this module too, so it does not import the engine.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.documents.wire import UNIQUE_PREFIX, unique_mark

Path = tuple[str, ...]  # the names that lead to a field in a document
UPSERT_SIZE_BYTES_MAX: Final = 256 * limits.KIB  # of a request to a server, whose event loop parses it
_NAME_LENGTH_MAX: Final = 100  # of the part of an index name that spells the collection and the fields
_IGNORE_CASE: Final = ".ignore-case"  # ends the name of such an index
_IDENTIFIER: Final = r"[A-Za-z_][A-Za-z0-9_]*"
_STEP: Final = rf'\["(?:\\.|[^"\\])*"\]|\.@{_IDENTIFIER}'  # of a path in the map of an index


class UniqueRule(msgspec.Struct, frozen=True, rename="pascal"):
    """Fields whose values are unique together in a collection."""

    collection: str
    paths: tuple[Path, ...]
    ignores_case: bool = False
    # The fields in which timestamps with a zone are equal if they name the same instant. Their index is not `Exact`.
    time_paths: frozenset[Path] = frozenset()

    @property
    def fields(self) -> tuple[str, ...]:
        return tuple(".".join(path) for path in self.paths)

    @property
    def is_plain(self) -> bool:
        """Whether it is case-sensitive and has no nested field. Stored names of such rules have a simpler form."""
        return not self.ignores_case and all(len(path) == 1 for path in self.paths)

    @property
    def name(self) -> str:
        """The name of its index."""
        spelt = "/".join([self.collection, *self.fields])
        unusable = r"[^A-Za-z0-9_/-]" if self.is_plain else r"[^A-Za-z0-9_/.-]|\.(?![A-Za-z0-9_])"
        name = re.sub(unusable, "_", spelt)[:_NAME_LENGTH_MAX]
        if name != spelt:
            name += f"-{unique_mark(spelt)}"
        return UNIQUE_PREFIX + name + (_IGNORE_CASE if self.ignores_case else "")

    def compares_times(self, path: Path) -> bool:
        return self.ignores_case or path in self.time_paths

    def definition(self) -> dict[str, Any]:
        """Return the definition of its index, which calls the fields v0, v1 and so on."""
        values = ", ".join(f"v{position} = d{csharp_access(path)}" for position, path in enumerate(self.paths))
        return {
            "Name": self.name,
            "Maps": [f"from d in docs{csharp_access((self.collection,))} select new {{ {values} }}"],
            "Fields": {
                f"v{position}": {"Indexing": "Default" if self.compares_times(path) else "Exact"}
                for position, path in enumerate(self.paths)
            },
        }

    def for_writer(self) -> dict[str, Any]:
        """Return the rule as the writer reads and stores it. Its `Id` changes with its meaning."""
        meaning = {
            "Name": self.name,
            "Paths": self.paths,
            "IgnoresCase": self.ignores_case,
            "AreTimes": [self.compares_times(path) for path in self.paths],
        }
        digest = hashlib.blake2b(msgspec.json.encode([self.collection, meaning]), digest_size=7).digest()
        return {"Id": int.from_bytes(digest, "little"), **meaning}


class Suspension(Enum):
    """Why the rules of a database refuse every new value: another instance may be taking it."""

    MULTI_MASTER = auto()
    CONVERTING = auto()  # It is about to be strong, so the refusal asks for another attempt.


class UniqueState(msgspec.Struct, frozen=True, rename="pascal"):
    """The response of `GET /unique`."""

    rules: list[UniqueRule]


class UpsertRequest(msgspec.Struct, rename="pascal", omit_defaults=True):
    """The body of `POST /bulk_docs/upsert`. The *owner* is the document that has the same value in the `paths`."""

    collection: str
    paths: tuple[Path, ...]  # those of a rule
    document: msgspec.Raw
    id: str  # under which the document is stored if there is no owner
    free_id: str = ""  # No document may have this id then: a generated `id`, or the bare id of its key.
    id_field: str = ""  # receives the id of the owner
    kept_field: str = ""  # keeps the value that it has in the owner


class Upserted(msgspec.Struct, rename="pascal"):
    """The result of an `UpsertRequest`."""

    id: str = ""  # "": it is declined, and nothing was written
    change_vector: str = ""
    kept_json: str = ""  # of the `kept_field`, if an owner was replaced


def csharp_access(path: Path) -> str:
    """Return the C# that follows a path. Unlike a subscript, `.@name` is no error after a string or a number."""
    return "".join(
        f".@{name}" if depth and re.fullmatch(_IDENTIFIER, name) else f"[{msgspec.json.encode(name).decode()}]"
        for depth, name in enumerate(path)
    )


def _path_in(access: str) -> Path:
    steps = re.findall(_STEP, access)
    return tuple(step[2:] if step.startswith(".@") else msgspec.json.decode(step[1:-1]) for step in steps)


def rules_of(definitions: Iterable[Mapping[str, Any]]) -> list[UniqueRule]:
    """Return the rules that some indexes declare. An index must have exactly the name and map of a declaration."""
    rules = (_rule_of(index) for index in definitions if index.get("Name", "").startswith(UNIQUE_PREFIX))
    return [rule for rule in rules if rule is not None]


def _rule_of(index: Mapping[str, Any]) -> UniqueRule | None:
    try:
        (collection,), *paths = map(_path_in, re.findall(rf"(?:{_STEP})+", "".join(index["Maps"])))
    except msgspec.DecodeError, ValueError:
        return None
    if not paths or not 0 < len(collection.encode()) <= limits.ID_SIZE_BYTES_MAX:
        return None
    options = index.get("Fields") or {}
    indexings = [(options.get(f"v{position}") or {}).get("Indexing") for position in range(len(paths))]
    time_paths = frozenset(path for path, indexing in zip(paths, indexings, strict=True) if indexing != "Exact")
    for ignores_case in (False, True):
        rule = UniqueRule(collection, tuple(paths), ignores_case, time_paths)
        if (rule.name, rule.definition()["Maps"]) == (index["Name"], list(index["Maps"])):
            return rule
    return None


def encode_rules(rules: Iterable[UniqueRule], suspension: Suspension | None = None, is_shard: bool = False) -> bytes:
    """Return the argument of `DocumentWriter.enforce_unique`."""
    from pynori_core.documents import key_of

    flags = {"IsSuspended": True, "IsConverting": suspension is Suspension.CONVERTING} if suspension else {}
    if is_shard:
        flags["IsSharded"] = True
    by_collection: dict[str, list[dict[str, Any]]] = {}
    for rule in rules:
        by_collection.setdefault(key_of(rule.collection).decode(), []).append(rule.for_writer() | flags)
    return msgspec.json.encode(by_collection) if by_collection else b""
