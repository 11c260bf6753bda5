"""Derives the names of collections from classes and ids, and compares, validates and quotes names."""

from __future__ import annotations

import re
from functools import lru_cache

from pynori import limits
from pynori.documents.prefixes import folded as folded
from pynori.errors import InvalidArgument
from pynori.letters import has_newer_character, to_upper

NAMES_CACHED = 256
_ID = re.compile(r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff]+")
# A prefix of ids that can name a collection. One with a digit is unlikely to be meant as such.
_NAME = re.compile(r"[^\W\d_](?:[^\W\d]|-){0,63}")


def collection_of_id(id: str) -> str | None:
    """Return `Users` for `users/1`, or None for an id that does not begin with a word and a slash."""
    if not isinstance(id, str):
        raise InvalidArgument(f"an id must be a string such as 'users/1', got {id!r:.60}")
    prefix, slash, _ = str.__str__(id).partition("/")
    return _collection_of_prefix(prefix) if slash else None


@lru_cache(NAMES_CACHED)
def _collection_of_prefix(prefix: str) -> str | None:
    is_word = _NAME.fullmatch(prefix) and not has_newer_character(prefix)
    return to_upper(prefix[0]) + prefix[1:] if is_word else None


def is_possible_id(id: str) -> bool:
    """Whether a document can have this id."""
    return bool(_ID.fullmatch(id)) and not id.endswith("|") and len(id.encode()) <= limits.ID_SIZE_BYTES_MAX


def quoted(name: str) -> str:
    """Return a name as an RQL string literal."""
    return "'" + name.replace("\\", "\\\\").replace("'", "\\'") + "'"
