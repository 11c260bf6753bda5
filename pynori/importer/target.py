"""The interface that an import needs of its database.

The command line implements it over HTTP, and the server implements it for its own databases.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

from pynori.documents.export.rules import RulesOrder
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import ShardUnavailable, TimeoutExpired

REFUSING_STATUSES = (400, 409, 413, 500)  # of errors that a single document can cause


def blames_document(status: int, wire_name: str) -> bool:
    """Return whether a single document can be the cause of an error."""
    return status in REFUSING_STATUSES and wire_name not in (ShardUnavailable.wire_name, TimeoutExpired.wire_name)


class Refused(Exception):
    """The database does not take one of the documents, or the rules of the file."""


@dataclass(frozen=True, slots=True)
class DatabaseFacts:
    """The identity of a database, with its change vector and number of documents at one time."""

    address: str
    name: str
    id: str
    change_vector: str
    document_count: int

    @property
    def ids(self) -> list[str]:
        """The database's id, then the ids in its change vector. Each node's instance has a different id."""
        return [self.id, *re.findall(r"\b[A-Z]+:\d+-([^,\s]+)", self.change_vector)]


@dataclass(frozen=True, slots=True)
class Stored:
    """A document of the database."""

    id: str  # as it is spelt there
    json: bytes | None = None  # None: it has several versions in conflict
    change_vector: str | None = None
    collection: str = ""


Write = tuple[str, bytes, str | None]  # id, body and the expected change vector: "" for no document, None for any


class Target(Protocol):
    """A database. An error other than Refused ends the import, and reaches its caller."""

    def facts(self) -> DatabaseFacts: ...

    def stored(self, ids: Sequence[str]) -> list[Stored | None]:
        """Return the document of each id, or None where there is none."""

    def new_ids(self, prefix: str, count: int) -> list[str]:
        """Ids that no document has, and that nobody else gets."""

    def skip_numbers(self, tag: str, last: int) -> None:
        """Let the ids that are generated for a tag, such as `users`, have higher numbers than `last`."""

    def store(self, documents: Sequence[Write]) -> None:
        """Store documents in order. Raises: Refused; some of the first ones may be stored then."""

    def differing_extensions(self, lines: list[bytes]) -> list[int]:
        """Return the positions of those lines of an export that would overwrite another value."""

    def store_extensions(self, pieces: Iterator[bytes]) -> dict[int, str]:
        """Store lines of an export that are no documents. Returns why some are refused, by their position."""

    def import_rules(self, order: RulesOrder) -> list[UniqueRule]:
        """Check or store the rules of an export, and return the unique rules that were new. Raises: Refused."""
