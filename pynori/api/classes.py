"""Keeps the catalog's record of each collection's classes up to date with the classes that one handle uses.

Opening a collection sends no request. Its `CollectionModel` calls this module at its first read, at its first write and
at the first object of each subclass. `base_classes.py` interprets the record.

A program that cannot change the record goes on without that, since no class becomes a base by what the record says.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from msgspec.structs import replace

from pynori import limits
from pynori.api.backend import Backend
from pynori.api.base_classes import OWN, base_class_of, find_unmarked, is_among, refuse_namesake
from pynori.api.class_paths import ClassField, fields_within
from pynori.api.collection_model import CollectionModel, Use
from pynori.api.hidden_values import UnreadName, find_dropped_names, find_unread_names, with_former_names
from pynori.api.homes import Homes
from pynori.api.inline import require_thread
from pynori.api.mapping.history import has_declared_mark, marks_of
from pynori.api.mapping.marks import CLASS, can_be_marked
from pynori.api.mapping.relatives import ancestors_of, tag_of
from pynori.api.mapping.shapes import Shape, shape_of
from pynori.api.models import ClassModel, Model, model_of
from pynori.api.names import NAMES_CACHED, folded
from pynori.api.rule_readings import rule_as_read
from pynori.api.unmarked_model import UnmarkedModel
from pynori.documents.catalog import CatalogChange
from pynori.documents.classes import ClassRecord, FieldRename, FormerName, distinct
from pynori.errors import DatabaseClosed, InvalidArgument, OperationCanceled, PynoriError
from pynori.runtime.threadsafe.cache import LruCache


class Searches(Protocol):
    """The module `stored_forms.py`, which is built on this one."""

    def has_mark(self, database: Any, collection: str, marks: tuple[str, ...] | None) -> bool: ...
    def find_unread(self, database: Any, collection: str, unread: UnreadName) -> str | None: ...


class Handle(Protocol):
    """The part of `Connected` that this module needs."""

    backend: Backend


class Classes:
    """The classes that one handle uses. It does not keep the database open."""

    def __init__(self, database: Handle, searches: Searches) -> None:
        self._connected = weakref.ref(database)
        self._searches = searches
        self._models: LruCache[tuple[str, Model[Any]], CollectionModel[Any]] = LruCache(NAMES_CACHED)
        self._unmarked_models: LruCache[tuple[str, Model[Any]], UnmarkedModel[Any]] = LruCache(NAMES_CACHED)
        self._stored_bases: dict[str, type] = {}  # by collection, the `base=` that the catalog has had since its call
        self.homes = Homes(self._has_documents)

    @property
    def _database(self) -> Handle:
        if (database := self._connected()) is None:
            raise DatabaseClosed("the database is closed")
        return database

    def model_in(
        self, model: Model[Any], name: str | None, base: type | None, subclasses: Iterable[type]
    ) -> Model[Any]:
        """Return the model of a class in a collection, which is its default one for None."""
        collection = name or model.collection or ""
        if not isinstance(model, ClassModel) or not all(map(can_be_marked, model.shapes)):
            if base is not None or subclasses:
                raise InvalidArgument(
                    f"base= and subclasses= need a class that can have a mark, got {model.kind!r:.60}"
                )
            return self._unmarked_model_in(model, collection) if isinstance(model, ClassModel) else model
        if base is not None and not _is_related(model, base):
            raise InvalidArgument(f"base must be the class or a relative of it, got {base!r:.60}")
        declared = _validate_subclasses(model, subclasses) if subclasses else ()
        if (placed := self._models.get((folded(collection), model))) is None:
            placed = CollectionModel(model, collection, self)
            for other in self._models_of(collection):  # It may be a new relative of theirs.
                other.reset(other.declared_base)
            self._models.put((folded(collection), model), placed)
        placed.declare(is_named=bool(name), subclasses=declared)
        if base is not None:
            self._stored_bases.pop(folded(collection), None)
        if base is not None and base is not placed.declared_base:
            for other in self._models_of(collection):
                other.reset(base if _is_related(other, base) else None)
        return placed

    def _unmarked_model_in(self, model: ClassModel[Any], collection: str) -> UnmarkedModel[Any]:
        if (placed := self._unmarked_models.get((folded(collection), model))) is None:
            placed = UnmarkedModel(model, partial(self._admit_unmarked, model, collection))
            self._unmarked_models.put((folded(collection), model), placed)
        return placed

    def _admit_unmarked(self, model: Model[Any], collection: str) -> None:
        """Do what `record_use` does for the former names of a class."""
        require_thread()
        record = self._look_up(collection)
        self._refuse_unread_names(model, collection, record)
        self._update(collection, record, partial(self._with_own_names, model, collection, only_reused=True))

    def record_former_names(self, model: Model[Any], collection: str, record: ClassRecord) -> ClassRecord:
        """Record those of a class that the program has opened, before it writes the collection in any way."""
        return self._update(collection, record, lambda stored: with_former_names(stored, _fields_of(model, stored)))

    def opened_for(self, value: object, collection: str) -> Any:
        """Return the class or union with which the program has opened a collection for an object, or else its class."""
        opened = [model for model in self._models_of(collection) if model.takes(value)]
        exact = (model for model in opened if model.kind is type(value))
        return next((model.kind for model in (*exact, *opened)), type(value))

    def forget(self, *collections: str) -> None:
        """Have the next calls ask the catalog again, since the records of these collections may have moved."""
        for model in (model for collection in collections for model in self._models_of(collection)):
            model.reset(model.declared_base)

    def _models_of(self, collection: str) -> list[CollectionModel[Any]]:
        return [model for (name, _), model in self._models.items() if folded(collection) in (name, "")]

    def record_use(self, model: CollectionModel[Any], use: Use) -> ClassRecord:
        """Record what a use of a class declares, and return the record that holds for this program.

        Raises UnfitRule for a write of a class that gives a unique field another type or default than its rule has.
        Raises InvalidArgument for a class that would miss the values of a renamed field.
        """
        require_thread()
        entry = self._database.backend.catalog(model.name).entry(model.name)
        if use > Use.READ:
            for rule in entry.rules:
                rule_as_read(model.kind, rule, entry.classes)
        record = entry.classes
        self._drop_replaced_base(model, record)
        if not model.is_named and model.declared_base is None and len(model.shapes) == 1:
            refuse_namesake(model.shapes[0], model.name, record, writes=use > Use.READ)
        if not model.is_migrating:
            self._refuse_unread_names(model, model.name, record)
        record = self._update(model.name, record, lambda stored: self._wanted(model, use, stored))
        if model.declared_base is not None and _has_base(record, model.declared_base):
            self._stored_bases[folded(model.name)] = model.declared_base
        for other in self._models_of(model.name):
            record = _with_marks(record, other.companions)
        return record if model.declared_base is None else _with_declared_base(record, model.declared_base)

    def _drop_replaced_base(self, model: CollectionModel[Any], record: ClassRecord) -> None:
        """A `base=` is stored once. If a rename or another program has replaced it since, the documents are theirs."""
        base = self._stored_bases.get(folded(model.name))
        if base is not None and record.bases and not _has_base(record, base):
            for other in (model, *self._models_of(model.name)):
                if other.declared_base is base:
                    other.reset(None)

    def _refuse_unread_names(self, model: Model[Any], collection: str, record: ClassRecord) -> None:
        for unread in find_unread_names(_fields_of(model, record), record):
            if (id := self._searches.find_unread(self._database, collection, unread)) is not None:
                raise unread.refusal(id)

    def _with_own_names(
        self, model: Model[Any], collection: str, record: ClassRecord, only_reused: bool
    ) -> ClassRecord:
        """Add the former names of a class, and remove those that it has dropped if no document depends on them."""
        fields = _fields_of(model, record)
        dropped = find_dropped_names(fields, record, only_reused)
        kept = (
            former for former in record.former_names if former not in dropped or self._is_needed(collection, former)
        )
        return with_former_names(replace(record, former_names=tuple(kept)), fields)

    def _is_needed(self, collection: str, former: FormerName) -> bool:
        return self._searches.find_unread(self._database, collection, UnreadName(former)) is not None

    def _wanted(self, model: CollectionModel[Any], use: Use, record: ClassRecord) -> ClassRecord:
        if model.declared_base is not None:
            self._refuse_other_base(model.name, model.declared_base, record)
            record = _with_declared_base(record, model.declared_base)
        if not model.is_migrating:
            record = self._with_own_names(model, model.name, record, only_reused=use is not Use.STORE)
        if use is not Use.STORE:
            return record
        if len(model.shapes) > 1 or find_unmarked(model, model.name, record, is_declared=False) != OWN:
            return _with_marks(record, (*(shape.of for shape in model.shapes), *model.subclasses))
        own = base_class_of(model.shapes[0])
        others = (base for base in record.bases if (base.name, base.module) != (own.name, own.module))
        if own not in record.bases and not is_among(model.shapes[0], set(record.former_bases) - {*record.base_names}):
            record = replace(record, bases=(*others, own))
        return _with_marks(record, model.subclasses)

    def _refuse_other_base(self, collection: str, base: type, record: ClassRecord) -> None:
        """Raise InvalidArgument if a declaration would relabel the objects of a subclass or a sibling."""
        model = model_of(base)
        if is_among(model.shapes[0], record.base_names):
            return
        ancestors = {mark for shape in ancestors_of(model.shapes) for mark in (shape.of.__name__, *marks_of(shape.of))}
        relabelled = set(record.base_names) & (model.own_names() | model.relatives()) - ancestors
        if relabelled and self._searches.has_mark(self._database, collection, None):
            name = min(relabelled)
            raise InvalidArgument(
                f"the documents without a mark in '{collection}' are objects of {name}, so base cannot be "
                f"{base.__name__}. Pass base={name}, or first set their '{CLASS}' with a migration."
            )

    def admit(self, model: CollectionModel[Any], kind: type) -> None:
        """Record a subclass, before its first object is stored. Raises InvalidArgument if nothing declares it."""
        if (shape := shape_of(kind)) is None or not can_be_marked(shape):
            return
        record = self._look_up(model.name)
        if is_among(shape, (*record.marks, *record.base_names)):
            return
        is_declared = self._is_declared(model, shape)
        if not is_declared and not self._searches.has_mark(self._database, model.name, marks_of(kind)):
            raise InvalidArgument(
                f"'{model.name}' does not have the subclass {kind.__name__}, whose further fields would be stored too. "
                f"Convert the object or, to keep them, pass subclasses=[{kind.__name__}] to db.collection()."
            )
        self._update(model.name, record, lambda stored: _with_marks(stored, [kind]))

    def _is_declared(self, model: CollectionModel[Any], subclass: Shape) -> bool:
        """A subclass needs no declaration if it has no further field, or if it implements an abstract class."""
        if has_declared_mark(subclass.of) or tag_of(subclass) is not None:
            return True
        for base in (shape for shape in model.shapes if issubclass(subclass.of, shape.of)):
            if subclass.by_attribute.keys() <= base.by_attribute.keys() or getattr(
                base.of, "__abstractmethods__", None
            ):
                return True
        opened = self._models_of(model.name)
        return any(subclass.of in (*other.subclasses, *(shape.of for shape in other.shapes)) for other in opened)

    def follow_rename(self, rename: FieldRename) -> None:
        """Move the former names that a migration concerns, and forget those on which no document depends any more."""

        def change(record: ClassRecord) -> ClassRecord:
            names = [former for former in record.former_names if not rename.concerns(former)]
            for former in filter(rename.concerns, record.former_names):
                names += filter(partial(self._is_needed, rename.collection), rename.names_after(former))
            return replace(record, former_names=distinct(names))

        self._update(rename.collection, self._look_up(rename.collection), change)

    def _look_up(self, collection: str) -> ClassRecord:
        return self._database.backend.catalog(collection).entry(collection).classes

    def _update(
        self, collection: str, record: ClassRecord, change: Callable[[ClassRecord], ClassRecord]
    ) -> ClassRecord:
        """Change the record if that is possible, and return it as it is stored."""
        for _ in range(limits.UPDATE_TRIES_MAX):  # Another program may change it first.
            if (wanted := change(record)) == record:
                break
            try:
                self._database.backend.change_catalog(
                    CatalogChange(collection, classes=wanted, replaced_classes=record)
                )
            except OperationCanceled:
                raise
            except PynoriError:  # as for a reader, in the folder of a stopped server, or without a majority
                break
            if (stored := self._look_up(collection)) == record:  # The node that was asked has not applied it yet.
                return record
            record = stored
        return record

    def _has_documents(self, collection: str) -> bool:
        counts = self._database.backend.collections()
        return any(count for name, count in counts.items() if folded(name) == folded(collection))


def _fields_of(model: Model[Any], record: ClassRecord) -> list[ClassField]:
    owns_unmarked = True
    if isinstance(model, CollectionModel):
        if model.declared_base is not None:
            record = _with_declared_base(record, model.declared_base)
        owns_unmarked = find_unmarked(model, model.name, record, model.declared_base is not None).is_readable
    return fields_within(model.kind, owns_unmarked, frozenset(former.path for former in record.former_names))


def _has_base(record: ClassRecord, base: type) -> bool:
    return is_among(model_of(base).shapes[0], record.base_names)


def _with_declared_base(record: ClassRecord, base: type) -> ClassRecord:
    shape = model_of(base).shapes[0]
    if record.base_names == (base.__name__,):
        return record
    former_bases = (name for name in (*record.base_names, *record.former_bases) if name != base.__name__)
    return replace(record, bases=(base_class_of(shape),), former_bases=distinct(former_bases))


def _with_marks(record: ClassRecord, classes: Iterable[type]) -> ClassRecord:
    return replace(record, marks=distinct((*record.marks, *(mark for kind in classes for mark in marks_of(kind)))))


def _is_related(model: Model[Any], base: object) -> bool:
    with suppress(NameError, TypeError):
        shape = shape_of(base) if isinstance(base, type) else None
        return shape is not None and is_among(shape, model.own_names() | model.relatives())
    return False


def _validate_subclasses(model: Model[Any], given: object) -> tuple[type, ...]:
    subclasses = tuple(given) if isinstance(given, Iterable) else (given,)
    bases = tuple(shape.of for shape in model.shapes)
    for subclass in subclasses:
        if not (isinstance(subclass, type) and issubclass(subclass, bases)):
            raise InvalidArgument(f"subclasses must derive from the class of the collection, got {subclass!r:.60}")
        model_of(subclass)  # It refuses a class that cannot be stored.
    return subclasses
