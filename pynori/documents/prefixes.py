"""Relates an id to the prefix of its collection, for `pynori.open` and for imports.

`pynori/api/keys.py` has the whole mapping between keys and ids, and explains the terms.
"""

from __future__ import annotations

import re

from pynori.documents.numbers import id_prefix

# It contains a slash, so that no key changes its id which earlier releases have put after the prefix.
SUFFIX = "/~"
# A key that looks as if it had the suffix gets it too, or two keys would share an id.
NEEDS_SUFFIX = re.compile(r"[/|](?:/~)*\Z")


def folded(name: str) -> str:
    """Return an id or a collection name in lower case, as the engine compares it.

    `str.lower` gives other results for some Turkish and Greek letters.
    """
    if name.isascii():
        return name.casefold()  # For ASCII, this is the lower case.
    from pynori.text.filters import lower

    return lower(name)


def has_prefix(prefix: str, id: str) -> bool:
    return id.startswith(prefix) or folded(id[: len(prefix)]) == folded(prefix)


def are_same_ids(collection: str, first: str, second: str) -> bool:
    """Return whether two ids in a collection differ at most in the case of its prefix."""
    if first == second:
        return True
    prefix = id_prefix(collection)
    return first[len(prefix) :] == second[len(prefix) :] and has_prefix(prefix, first) and has_prefix(prefix, second)


def twin_of(prefix: str, id: str) -> str:
    """Return the other id that has the same key as this one, or "" if there is none. It may be too long to exist."""
    if not prefix or id[-1:] in "/|":
        return ""
    if not has_prefix(prefix, id):
        return prefix + id + SUFFIX if NEEDS_SUFFIX.search(id) else prefix + id
    key = id[len(prefix) :]
    if key[-1] == "~" and NEEDS_SUFFIX.search(key):
        key = key.removesuffix(SUFFIX)
    return "" if key[-1] in "/|" or ("/" in key and has_prefix(prefix, key)) else key
