"""The one mapping between the keys of a collection and the ids of its documents.

A *key* is a string, an integer or a UUID. Its id is the collection's *prefix*, such as `links/`, followed by the key.
A string that begins with that prefix is an id already, and stands for itself. The store gives a final `/` or `|` a
meaning, so such a key gets a suffix, which `key_of` removes again.

Older releases and other clients may have stored a document under a *bare id*, which is its key without the prefix. So a
key may name several ids (`ids_for`), but a new document only ever gets that of `id_of`.

A bare id and the prefixed id of the same key are each other's *twin*. A collection's write does not create a
document whose twin is in the collection (`twins.py`), except by a whole id on shards. Another client may too. Each of
such a *pair* is still named by its id as a string. An integer or a UUID cannot tell them apart, so a write by such a
key is refused.

A bare id with a slash is a *foreign id*, such as `orders/5` after a move to `Archive`. It is its document's only key,
and `5` does not name it. So a move that takes a key away needs `full_ids=True`, and no read returns an object whose id
field has the former key. No string tells whether it is a foreign id or a key, so the id of a document that was read is
an `OwnId`.

Keys are case-sensitive, whereas the store has one place for all *spellings* of an id. A read therefore compares the id
that it has found (`is_same_id`), and the writer does the same for a write (`ext/pynori_core/writer/spellings.pyx`).
The case of the prefix does not count, as that of the collection's name does not.

The prefix "" stands for the whole database, whose only keys are ids.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING
from uuid import UUID

from pynori.api.names import folded
from pynori.documents.prefixes import NEEDS_SUFFIX, SUFFIX
from pynori.documents.prefixes import are_same_ids as are_same_ids
from pynori.documents.prefixes import has_prefix as has_prefix
from pynori.errors import AlreadyExists, InvalidArgument, KeyCollision

if TYPE_CHECKING:
    from pynori.api.records import Stored

Key = str | int | UUID

_INTEGER = re.compile(r"0|-?[1-9][0-9]*")
_SHARD_ANCHOR = re.compile(r"\$[^$]+\$/")
# A UUID finds an id in lower case or in capitals, but not one in mixed case.
_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9A-F]{8}(?:-[0-9A-F]{4}){3}-[0-9A-F]{12}")


class OwnId(str):
    """The bare id with which a document was read. It names what the same key does, but a new document keeps it."""

    __slots__ = ()


def id_of(prefix: str, key: Key) -> str:
    """Return the id that a new document with this key gets. Raises InvalidArgument for a key of another type.

    The result ends with `/` or `|` only for a string with the prefix. That is not an id, so a write refuses it unless
    it `asks_for_number`.
    """
    if type(key) is not str:
        if not isinstance(key, str):
            return prefix + _text_of_number(prefix, key)
        if type(key) is OwnId:
            return str.__str__(key)
        key = str.__str__(key)
    if key.startswith(prefix) or not key:
        return key
    if "/" in key and has_prefix(prefix, key):
        return prefix + key[len(prefix) :]
    if key[-1] not in "/|~" or not NEEDS_SUFFIX.search(key):
        return prefix + key
    return key if folded(key) == folded(prefix[:-1] + "|") else prefix + key + SUFFIX


def asks_for_number(prefix: str, key: str) -> bool:
    """Return whether a string that ends with `/` or `|` stands for a generated id, and cannot be meant as a key.

    Those are `links/`, `links|` and, for the shard of another document, `links/$users/7$/`.
    """
    if not prefix or folded(key[:-1]) == folded(prefix[:-1]):
        return True
    return has_prefix(prefix, key) and _SHARD_ANCHOR.fullmatch(key, len(prefix)) is not None


def key_of(prefix: str, id: str) -> str:
    """Return the key for which `id_of` gives an id. An id that has no shorter key is its own."""
    if not has_prefix(prefix, id):
        return id
    rest = id[len(prefix) :]
    key = rest.removesuffix(SUFFIX) if NEEDS_SUFFIX.search(rest) else rest
    return key if id_of(prefix, key) == prefix + rest else id


def number_of(prefix: str, id: str) -> int | None:
    """Return the integer that is the key of an id, or None."""
    key = key_of(prefix, id)
    return int(key) if _INTEGER.fullmatch(key) else None


def typed_key_of(key_type: type | None, prefix: str, id: str) -> int | UUID | None:
    """Return the key of an id as `key_type`, which is `int` or `UUID`, or None if no such value names the id."""
    if key_type is not UUID:
        return number_of(prefix, id) if key_type is int else None
    key = key_of(prefix, id)
    return UUID(key) if _UUID.fullmatch(key) else None


def ids_for(prefix: str, key: Key) -> tuple[str, ...]:
    """Return the ids that a key may name. If several have documents in the collection, it names the first of them."""
    if type(key) is int and prefix:  # The usual cases are spelt out, since each read by key passes here.
        return f"{prefix}{key}", str(key)
    if type(key) is str and prefix and "/" not in key and key[-1:] not in "|":
        return key, prefix + key
    if type(key) is str and key.startswith(prefix):
        return (key,)
    if isinstance(key, OwnId):
        return ids_for(prefix, str.__str__(key))
    id = id_of(prefix, key)
    if not isinstance(key, str):
        bare_id = id[len(prefix) :]
        if isinstance(key, UUID):  # It has no case, and some systems write it in capitals.
            return id, prefix + bare_id.upper(), bare_id, bare_id.upper()
        return id, bare_id
    if len(id) == len(key) or key[-1] in "/|":
        return (id,)
    # The bare id comes first, since no other string names its document.
    return key if type(key) is str else str.__str__(key), id


def other_id_of(prefix: str, key: Key) -> str:
    """Return the id that a key may name besides that of `id_of`, or "". It is the bare one, except for an `OwnId`."""
    ids = ids_for(prefix, key)
    if len(ids) == 1:
        return ""
    if type(key) is OwnId:
        return ids[1]
    return ids[0] if isinstance(key, str) else ids[0][len(prefix) :]


def is_key_of(prefix: str, key: object, id: str) -> bool:
    """Return whether a value is a key that names an id."""
    if key == id or (type(key) is str and id == prefix + key and "/" not in key):
        return True
    if key is None or isinstance(key, bool) or not isinstance(key, str | int | UUID):
        return False
    if not prefix or not has_prefix(prefix, id):
        return str(key) == id
    return id_of(prefix, key) == id_of(prefix, id)


def is_foreign_id(prefix: str, id: str) -> bool:
    """Return whether an id has another prefix than that of its collection."""
    return "/" in id and not has_prefix(prefix, id)


def is_same_id(id: str, stored: Stored) -> bool:
    """Return whether a document that the store has found under an id really has that id, and not another spelling."""
    return id == stored.id or are_same_ids(stored.collection, id, stored.id)


def collision(stored_id: str) -> KeyCollision:
    """Return the error that the writer would raise for a write under another spelling of this id."""
    return KeyCollision(
        f"the id differs only in case from that of document '{stored_id}'. Use that spelling, or another key."
    )


def twin_collision(id: str, twin_id: str) -> KeyCollision:
    """Return the error for a write that would create the second document of a pair."""
    return KeyCollision(
        f"a new document '{id}' would have the same key as document '{twin_id}'. "
        f"Pass id={twin_id!r} to replace that one, or use another key."
    )


def ambiguous_key(key: Key, first_id: str, second_id: str) -> KeyCollision:
    """Return the error for a write by an integer or a UUID that names both documents of a pair."""
    return KeyCollision(
        f"the key {key} names two documents, '{first_id}' and '{second_id}'. Pass one of these ids as a string. "
        "To use the key again, delete one of them, or give it another id with step.move() in a migration."
    )


def number_taken(id: str) -> AlreadyExists:
    """Return the error for a put that would replace another object of its batch or session, whose id is generated."""
    return AlreadyExists(
        f"the id '{id}' was generated for another object, which is not stored yet. "
        "Put the objects that have their own ids first."
    )


def _text_of_number(prefix: str, key: Key) -> str:
    if prefix and isinstance(key, UUID):
        return str(key)
    if not prefix or isinstance(key, bool) or not hasattr(key, "__index__"):
        kinds = "a string, an integer or a UUID" if prefix else "a string"
        raise InvalidArgument(f"an id must be {kinds}, got {key!r:.60}")
    return str(int(key))
