"""Names the documents and indexes that belong to a collection's name, for both the Python API and the database."""

from __future__ import annotations

import re
from hashlib import blake2b
from typing import Final

MIGRATIONS: Final = "@migrations"  # the collection of the records in `pynori/api/migrations/FORMAT.md`
FORMER_COLLECTIONS: Final = "@former-collections"  # in the metadata of a document that has moved
_NAME_LENGTH_MAX: Final = 60  # of each readable part of an index's name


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
