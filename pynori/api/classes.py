"""Finds out from the catalog whose the *unmarked* documents of a collection are, and records that at a first put.

**Invariant:** only a *base class* of a collection stores objects without a mark. A relative of it marks all that it
stores, and takes no unmarked document for its own. A class that is unrelated to the recorded ones is the base under a
new name, or a view of it, and is recorded too when it stores an object.

Opening a collection sends no request. `CollectionModel` asks this module at its first use, and keeps the result.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Literal, Protocol

from pynori.api import queries
from pynori.api.backend import Backend
from pynori.api.collection_model import OWN, UNKNOWN, CollectionModel, Unmarked
from pynori.api.homes import Homes
from pynori.api.inline import require_thread
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.relatives import ancestors_of, is_view_of
from pynori.api.mapping.shapes import Shape, shape_of
from pynori.api.models import ClassModel, Model
from pynori.api.names import NAMES_CACHED, folded, plural
from pynori.api.options import Options
from pynori.api.results import fresh_answer
from pynori.api.values import registered
from pynori.documents.catalog import BaseClass, Bases, CatalogChange
from pynori.errors import DatabaseClosed, InvalidArgument, OperationCanceled, PynoriError
from pynori.runtime.threadsafe.cache import LruCache


class Handle(Protocol):
    """The part of `Connected` that this module needs."""

    backend: Backend
    options: Options


class Classes:
    """The classes that one handle uses. It does not keep the database open."""

    def __init__(self, database: Handle) -> None:
        self._connected = weakref.ref(database)
        self._models: LruCache[tuple[str, Model[Any]], CollectionModel[Any]] = LruCache(NAMES_CACHED)
        self._recorded: LruCache[str, Bases] = LruCache(NAMES_CACHED)  # by the folded name; none is empty
        self.homes = Homes(self._has_documents)

    @property
    def _database(self) -> Handle:
        if (database := self._connected()) is None:
            raise DatabaseClosed("the database is closed")
        return database

    def model_in(self, model: Model[Any], name: str | None, base: type | None) -> Model[Any]:
        """Return the model of a class in a collection, which is its default one for None."""
        if not isinstance(model, ClassModel) or not all(map(_can_be_marked, model.shapes)):
            if base is not None:
                raise InvalidArgument(f"base= needs a class that can store a mark, got {model.kind!r:.60}")
            return model
        collection = name or model.collection or ""
        if (placed := self._models.get((folded(collection), model))) is None:
            placed = CollectionModel(model, collection, self.find_unmarked)
            self._models.put((folded(collection), model), placed)
        if name:
            placed.note_named()
        if base is not None and base is not placed.declared_base:
            if not isinstance(base, type) or not _is_related(model, base):
                raise InvalidArgument(f"base must be the class or a relative of it, got {base!r:.60}")
            for other in self._models_of(collection):
                other.reset(base if _is_related(other, base) else None)
        return placed

    def _models_of(self, collection: str) -> list[CollectionModel[Any]]:
        return [model for (name, _), model in self._models.items() if name == folded(collection)]

    def find_unmarked(self, model: CollectionModel[Any], writes: bool, stores: bool) -> Unmarked:
        """Return what a class makes of unmarked documents. With `stores`, record it first if they are its own.

        With `writes`, raise InvalidArgument if the collection belongs to another class of the same name.
        """
        if not writes and model.declared_base is None and not _has_relatives(model):
            return OWN
        require_thread()
        bases = self._look_up(model.name)
        if model.declared_base is not None:
            return _unmarked_under(model, self._declare(model.name, model.declared_base, bases)) or UNKNOWN
        if writes:
            _refuse_namesake(model, bases)
        unmarked = _unmarked_under(model, bases) or self._unrecorded(model, stores)
        if not stores or not unmarked.is_own or len(model.shapes) > 1:
            return unmarked
        if (own := _base_class(model.shapes[0])) in bases.classes:
            return OWN
        if not bases.classes:
            return self._record_first(model, own)
        others = tuple(base for base in bases.classes if (base.name, base.module) != (own.name, own.module))
        with _best_effort():
            self._record(model.name, Bases((*others, own), bases.source), bases)
        return OWN

    def _record_first(self, model: CollectionModel[Any], own: BaseClass) -> Unmarked:
        with _best_effort():
            source: Literal["assumed", "written"] = "assumed" if self._has_documents(model.name) else "written"
            self._record(model.name, Bases((own,), source), Bases())
            for other in self._models_of(model.name):
                other.reset(other.declared_base)
        if not _has_relatives(model):
            return OWN
        return _unmarked_under(model, self._look_up(model.name)) or OWN  # A relative may have been faster.

    def _declare(self, collection: str, base: type, stored: Bases) -> Bases:
        """Record the argument `base`, and return what holds. A base that is declared already keeps its other names."""
        shape = shape_of(base)
        assert shape is not None
        declared = Bases((_base_class(shape),), "declared")
        if stored.source != "declared" or not _is_among(shape, (other.name for other in stored.classes)):
            with _best_effort():
                self._record(collection, declared, stored)
        return declared

    def _unrecorded(self, model: CollectionModel[Any], stores: bool) -> Unmarked:
        """Decide for a class of which the catalog has no relative, as in a collection of an earlier release."""
        if folded(model.name) == folded(model.collection or ""):
            return OWN
        if not (ancestors := ancestors_of(model.shapes)):
            is_member = stores and len(model.shapes) == 1 and bool(model.relatives())  # of a union
            is_shared = is_member and self._has_documents(model.name) and self._has_marks(model.name)
            return Unmarked() if is_shared else OWN
        classes = {shape.of for shape in ancestors}
        opened = [other for other in self._models_of(model.name) if other.kind in classes]
        if not self._has_documents(model.name):
            if not stores:
                return OWN._replace(is_final=False)
            if not opened:
                return OWN
            opened[0].prepare_to_store()
            return _unmarked_under(model, self._look_up(model.name)) or UNKNOWN
        has_name_of_ancestor = any(folded(plural(kind.__name__)) == folded(model.name) for kind in classes)
        is_shared = bool(opened) or has_name_of_ancestor or (len(model.shapes) == 1 and self._has_marks(model.name))
        return UNKNOWN if is_shared else OWN

    def _look_up(self, collection: str) -> Bases:
        if (bases := self._recorded.get(folded(collection))) is None:
            bases = self._database.backend.catalog(collection).entry(collection).bases
            if bases.classes:
                self._recorded.put(folded(collection), bases)
        return bases

    def _record(self, collection: str, bases: Bases, replaced: Bases) -> None:
        self._database.backend.change_catalog(CatalogChange(collection, bases=bases, replaced_bases=replaced))
        self._recorded.pop(folded(collection))

    def _has_documents(self, collection: str) -> bool:
        counts = self._database.backend.collections()
        return any(count for name, count in counts.items() if folded(name) == folded(collection))

    def _has_marks(self, collection: str) -> bool:
        """Return False only if no document of a collection has a mark."""
        database = self._database
        request = queries.request(queries.over(collection, f"exists('{CLASS}')"), {}, database.options, 1)
        return bool(fresh_answer(database.backend.ask([request])[0], database.options).results)


@contextmanager
def _best_effort() -> Iterator[None]:
    """A reader, the folder of a stopped server and a cluster without a majority go on without the record."""
    try:
        yield
    except OperationCanceled:
        raise
    except PynoriError:
        return


def _unmarked_under(model: CollectionModel[Any], bases: Bases) -> Unmarked | None:
    """Return what a class makes of unmarked documents, or None if it is related to none of the base classes."""
    names = {base.name for base in bases.classes}
    is_certain = bases.source != "assumed"
    family = [shape for declared in model.shapes for shape in declared.family() if _is_among(shape, names)]
    marks = {marks_of(shape.of)[0] for shape in family}
    own_names = {shape.of.__name__ for shape in family}
    if ancestors := [shape for shape in ancestors_of(model.shapes) if _is_among(shape, names - own_names)]:
        return Unmarked(marks_of(ancestors[0].of)[0], is_readable=False) if is_certain and not family else UNKNOWN
    if len(model.shapes) == 1 and model.shapes[0] in family:
        return OWN
    if family:  # It is a subclass, or a member of the union.
        return Unmarked(marks.pop() if is_certain and len(marks) == 1 else "")
    if not (siblings := sorted(names & model.relatives())):
        return None
    if len(model.shapes) == 1 and all(is_view_of(model.shapes[0], sibling) for sibling in siblings):
        return Unmarked(siblings[0])
    # The class may also be the successor of its sibling.
    return Unmarked(siblings[0], is_readable=False) if bases.source == "declared" else UNKNOWN


def _refuse_namesake(model: CollectionModel[Any], bases: Bases) -> None:
    """Raise InvalidArgument if a class has come to the collection of another only because their names are equal."""
    if model.is_named or len(model.shapes) > 1:
        return
    own = _base_class(model.shapes[0])
    namesakes = [base for base in bases.classes if base.name == own.name]
    if namesakes and not any(base.module == own.module or base.fields == own.fields for base in namesakes):
        raise InvalidArgument(
            f"the collection '{model.name}' belongs to {namesakes[0].module}.{own.name}, which has other fields than "
            f"{own.module}.{own.name}. Give this class a collection of its own or, if both describe the same "
            f"documents, name that one: db.collection({own.name}, {model.name!r})."
        )


def _base_class(shape: Shape) -> BaseClass:
    return BaseClass(shape.of.__name__, shape.of.__module__, tuple(sorted(shape.by_name)))


def _is_among(shape: Shape, names: Iterable[str]) -> bool:
    return not {shape.of.__name__, *marks_of(shape.of)}.isdisjoint(names)


def _can_be_marked(shape: Shape) -> bool:
    is_tagged_struct = shape.library == "msgspec" and shape.of.__struct_config__.tag is not None
    has_own_form = shape.root is not None or CLASS in shape.by_name or registered(shape.of)
    return not (shape.library == "typed dict" or is_tagged_struct or has_own_form)


def _has_relatives(model: Model[Any]) -> bool:
    return len(model.shapes) > 1 or bool(model.shapes[0].of.__subclasses__() or model.relatives())


def _is_related(model: Model[Any], base: type) -> bool:
    with suppress(NameError, TypeError):
        return (shape := shape_of(base)) is not None and _is_among(shape, model.own_names() | model.relatives())
    return False
