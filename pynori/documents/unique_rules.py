"""Unique rules, which the catalog of a database declares (`catalog.py`).

The host of a database gives them to the writer, which enforces them (`ext/pynori_core/writer/unique_rules.pyx`). The
client uses this module too, so it does not import the engine.
"""

from __future__ import annotations

import hashlib
import re
import zlib
from collections.abc import Iterable
from enum import Enum, auto
from functools import lru_cache
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.letters import to_lower

Path = tuple[str, ...]  # the names that lead to a field in a document
UNIQUE_PREFIX: Final = "Unique/"  # begins the name of a rule
UPSERT_SIZE_BYTES_MAX: Final = 256 * limits.KIB  # of a request to a server, whose event loop parses it
_NAME_LENGTH_MAX: Final = 100  # of the part of a name that spells the collection and the fields
_RULES_CACHED: Final = 16_384  # Each change of a catalog gives all its rules to the writer again.
_IGNORE_CASE: Final = ".ignore-case"  # ends the name of such a rule


class UniqueRule(msgspec.Struct, frozen=True, rename="pascal", cache_hash=True):
    """Fields whose values are unique together in a collection."""

    collection: str
    paths: tuple[Path, ...]
    ignores_case: bool = False
    # The fields in which timestamps with a zone are equal if they name the same instant.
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
        """The name by which errors and `Database.delete_index` refer to it."""
        spelt = "/".join([self.collection, *self.fields])
        unusable = r"[^A-Za-z0-9_/-]" if self.is_plain else r"[^A-Za-z0-9_/.-]|\.(?![A-Za-z0-9_])"
        name = re.sub(unusable, "_", spelt)[:_NAME_LENGTH_MAX]
        if name != spelt:
            name += f"-{zlib.crc32(to_lower(spelt).encode()):08x}"
        return UNIQUE_PREFIX + name + (_IGNORE_CASE if self.ignores_case else "")

    def is_form_of(self, other: UniqueRule) -> bool:
        """Return whether two rules of a collection have the same fields, and treat case alike."""
        return (self.paths, self.ignores_case) == (other.paths, other.ignores_case)

    def widened_by(self, declared: UniqueRule) -> UniqueRule:
        """Return this rule with what another form of it knows. It forgets nothing, so programs undo nothing."""
        return msgspec.structs.replace(self, time_paths=self.time_paths | declared.time_paths)

    def compares_times(self, path: Path) -> bool:
        return self.ignores_case or path in self.time_paths

    def for_writer(self) -> dict[str, Any]:
        """Return the rule as the writer reads and stores it. Its `Id` changes with its meaning. Do not change it."""
        return _for_writer(self)


@lru_cache(_RULES_CACHED)
def _for_writer(rule: UniqueRule) -> dict[str, Any]:
    meaning = {
        "Name": rule.name,
        "Paths": rule.paths,
        "IgnoresCase": rule.ignores_case,
        "AreTimes": [rule.compares_times(path) for path in rule.paths],
    }
    digest = hashlib.blake2b(msgspec.json.encode([rule.collection, meaning]), digest_size=7).digest()
    return {"Id": int.from_bytes(digest, "little"), **meaning}


class Suspension(Enum):
    """Why the rules of a database refuse every new value: another instance may be taking it."""

    MULTI_MASTER = auto()
    CONVERTING = auto()  # It is about to be strong, so the refusal asks for another attempt.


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
