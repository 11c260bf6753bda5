"""The values that a program passes to `Database.migrate`, and those that it gets back."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any, Protocol, runtime_checkable

import msgspec

from pynori.api.mapping.inspection import signature_of
from pynori.api.migrations.fingerprints import fingerprint_of
from pynori.api.migrations.rename import Rename
from pynori.api.models import model_of
from pynori.errors import InvalidArgument


@runtime_checkable
class AnyCollection(Protocol):
    """A `Collection` or an `AsyncCollection`. The methods tell them from other objects with a name."""

    @property
    def name(self) -> str: ...

    @property
    def migrate(self) -> object: ...

    @property
    def rename(self) -> object: ...


class Migration:
    """A named change of every document of one collection, for `Database.migrate`.

    Args:
        name: Identifies the migration within its collection.
        collection: The collection object, or its name. A class stands for the collection with its default name.
        change: A `Rename`, or a function that receives a `Document`, and modifies it or returns a new dict. If the
            function has a second parameter without a default, that receives the `MigrationStep`.
    """

    def __init__(self, name: str, collection: AnyCollection | str | type, change: Callable[..., object]) -> None:
        if not isinstance(name, str) or not name or name.endswith(("/", "|")):
            raise InvalidArgument(f"a migration needs a name that does not end with '/' or '|', got {name!r:.60}")
        collection_name = _name_of(collection)
        if not collection_name.strip():
            raise InvalidArgument(f"collection must be a collection, a name or a class, got {collection!r:.60}")
        if not callable(change) or inspect.iscoroutinefunction(change):
            raise InvalidArgument(f"a migration needs a Rename or a function that is not async, got {change!r:.60}")
        self._kind = _kind_of(collection)
        self.name = name
        self.collection = collection_name
        self.change: Callable[..., object] = change

    def __repr__(self) -> str:
        return f"Migration({self.name!r}, {self.collection!r}, {self.change!r})"


def _kind_of(collection: object) -> Any:
    """Return the class or the union with which a program reads a collection, or Any if that is not known."""
    if isinstance(collection, type):
        return collection
    model = getattr(getattr(collection, "sync", collection), "model", None)
    return Any if model is None else model.kind


def _name_of(collection: object) -> str:
    """Return the name of the collection that a value stands for, or "" if there is none."""
    if isinstance(collection, str):
        return collection
    if isinstance(collection, type):
        return model_of(collection).collection or ""
    return collection.name if isinstance(collection, AnyCollection) else ""


class MigrationExample(msgspec.Struct, frozen=True):
    """A change that a dry run would have made.

    Attributes:
        id: The document id.
        before: Its fields, or `None` if it would be created.
        after: Its new fields, or `None` if it would be deleted.
    """

    id: str
    before: dict[str, Any] | None
    after: dict[str, Any] | None


class MigrationReport(msgspec.Struct):
    """What one call has done for one migration or, in a dry run, would do.

    Attributes:
        name: The name of the migration.
        collection: The name of its collection.
        total_count: The number of documents that were left to do.
        done_count: How many of those are done.
        changed_count: The number of changes to existing documents, in any collection.
        created_count: The number of new documents.
        deleted_count: The number of deleted documents. A move to another id creates one and deletes one.
        error_count: In a dry run, the number of documents at which the migration would stop.
        errors: The messages for the first of those, by id.
        examples: In a dry run, the first changes.
    """

    name: str
    collection: str
    total_count: int = 0
    done_count: int = 0
    changed_count: int = 0
    created_count: int = 0
    deleted_count: int = 0
    error_count: int = 0
    errors: dict[str, str] = {}
    examples: list[MigrationExample] = []


class MigrationState(msgspec.Struct, frozen=True):
    """A migration that the database has recorded, as returned by `Database.migrations`.

    Attributes:
        name: The name of the migration.
        collection: The name of its collection.
        changed_count: The number of changes to existing documents so far.
        finished: When it finished, in ISO 8601 format, or `None`.
    """

    name: str
    collection: str
    changed_count: int
    finished: str | None


def takes_step(function: Callable[..., object]) -> bool:
    """Return whether a function requires a second argument."""
    try:
        signature = signature_of(function, follow_wrapped=False)
    except TypeError, ValueError:  # a built-in function without a signature
        return False
    try:
        signature.bind(None)
    except TypeError:
        return True
    # A decorator that passes everything on may also supply an argument itself, so the name decides.
    passes_on = any(parameter.kind is parameter.VAR_POSITIONAL for parameter in signature.parameters.values())
    step = signature_of(function).parameters.get("step")
    return passes_on and step is not None and step.default is step.empty


def identify(change: Callable[..., object]) -> str:
    """Return what a record keeps to recognize a change. That of a `Rename` does not depend on Pynori's own code."""
    return repr(change) if isinstance(change, Rename) else fingerprint_of(change)
