"""Names the collection of a class, and what belongs to a collection's name, for the Python API and the database."""

from __future__ import annotations

import re
from functools import lru_cache
from hashlib import blake2b
from typing import Final

MIGRATIONS: Final = "@migrations"  # the collection of the records in `pynori/api/migrations/FORMAT.md`
FORMER_COLLECTIONS: Final = "@former-collections"  # in the metadata of a document that has moved
_NAME_LENGTH_MAX: Final = 60  # of each readable part of an index's name
_PLURALS_CACHED: Final = 256
_IRREGULAR = {"Child": "Children", "Man": "Men", "Person": "People", "Woman": "Women"}
_LAST_WORD = re.compile(r"[A-Z]?[^A-Z]*$")


@lru_cache(_PLURALS_CACHED)
def plural(class_name: str) -> str:
    """Return the collection for a class name, such as Products, Companies or SalesPeople. A plural like
    Settings stays.
    """
    name = class_name.partition("[")[0]
    start = _LAST_WORD.sub("", name)
    if (irregular := _IRREGULAR.get(name[len(start) :])) is not None:
        return start + irregular
    if name.endswith("sis"):
        return name[:-2] + "es"
    if name.endswith(("ss", "us", "as", "x", "z", "ch", "sh")):
        return name + "es"
    if name.endswith("y") and name[-2:-1] not in "aeiou":
        return name[:-1] + "ies"
    return name if name.endswith("s") else name + "s"


def record_id(collection: str, name: str) -> str:
    """Return the id of the record of a migration."""
    return f"{MIGRATIONS}/{collection}/{name}"


def forwarding_id(collection: str) -> str:
    """Return the id of the record that says to which name a collection was renamed."""
    return record_id("@renamed", f"{collection}/@to")


def stems_prefix(folded_collection: str) -> str:
    """Return how the names of the indexes begin that `Collection.search` creates for a language."""
    return f"Stems/{index_name_part(folded_collection)}/"


def index_name_part(text: str) -> str:
    """Return a readable part of an index's name, with a hash that tells apart what such a name cannot spell."""
    words = "_".join(re.findall("[A-Za-z0-9]+", text))
    return f"{words[:_NAME_LENGTH_MAX]}-{blake2b(text.encode(), digest_size=4).hexdigest()}"
