"""What the catalog records about the classes of one collection. `pynori/api/classes.py` writes and interprets it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import product
from typing import Annotated

import msgspec

from pynori.documents.collection_names import plural
from pynori.documents.unique_rules import Path, UniqueRule
from pynori.errors import InvalidArgument
from pynori.letters import to_lower


class BaseClass(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """A class whose objects a collection stores without a mark."""

    name: str
    module: str
    fields: tuple[str, ...]  # the stored names, sorted
    ancestors: tuple[str, ...] = ()  # the names of the classes with fields from which it derives


class FormerName(msgspec.Struct, frozen=True, rename="pascal"):
    """Says that a class reads the field at `path` from `name` in an object that lacks it."""

    # A list on the way stands for its items, and "*" for the keys of a mapping.
    path: Annotated[Path, msgspec.Meta(min_length=1)]
    name: str


class ClassRecord(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """The classes of a collection. It has several `bases` after a class was renamed or moved."""

    bases: tuple[BaseClass, ...] = ()
    former_bases: tuple[str, ...] = ()  # the names of those that a declaration has replaced
    marks: tuple[str, ...] = ()  # of the other classes that may be stored
    former_names: tuple[FormerName, ...] = ()

    @property
    def base_names(self) -> tuple[str, ...]:
        return distinct(base.name for base in self.bases)

    @property
    def ancestors(self) -> set[str]:
        return {name for base in self.bases for name in base.ancestors}

    def merged(self, other: ClassRecord, collection: str) -> ClassRecord:
        """Return what holds after the documents of `other` have joined the collection.

        Raises InvalidArgument if that would turn their objects into those of a related class.
        """
        if (present := self._relative_in_place_of(other, collection)) is not None:
            raise InvalidArgument(
                f"the documents without a mark are objects of {other.bases[0].name}, but in '{collection}' they would "
                f"be read as {present}. Put them through the class instead or, if it was renamed, pass the same base= "
                "to db.collection() on both sides."
            )
        places = {(base.name, base.module) for base in self.bases}
        is_replaced = set(other.base_names) <= set(self.former_bases)
        added = () if is_replaced else (base for base in other.bases if (base.name, base.module) not in places)
        return ClassRecord(
            (*self.bases, *added),
            distinct((*self.former_bases, *other.former_bases)),
            distinct((*self.marks, *other.marks)),
            distinct((*self.former_names, *other.former_names)),
        )

    def _relative_in_place_of(self, other: ClassRecord, collection: str) -> str | None:
        """Return the base class of the collection, if that is a relative of the other record's."""
        other_names = {*other.base_names, *other.former_bases}
        if not other.bases or not other_names.isdisjoint((*self.base_names, *self.former_bases)):
            return None
        if not self.bases:  # It belongs to the class whose default collection it is.
            relatives = sorted({*other.ancestors, *other.marks, *self.marks} - other_names)
            return next((name for name in relatives if to_lower(plural(name)) == to_lower(collection)), None)
        family = {*self.base_names, *self.former_bases, *self.ancestors, *self.marks}
        return None if family.isdisjoint((*other_names, *other.ancestors)) else self.bases[0].name

    def successors_of(self, rule: UniqueRule) -> Iterator[UniqueRule]:
        """Yield a rule under the names that the classes write, if those differ."""
        for paths in product(*map(self._later_paths, rule.paths)):
            if paths != rule.paths and len(set(paths)) == len(paths):
                yield rule.renamed(dict(zip(rule.paths, paths, strict=True)))

    def _later_paths(self, path: Path) -> set[Path]:
        paths = {path}
        for former in self.former_names:  # Those of outer fields come first.
            old = (*former.path[:-1], former.name)
            paths |= {former.path + known[len(old) :] for known in paths if known[: len(old)] == old}
        return paths - {path} or paths


def distinct[T](items: Iterable[T]) -> tuple[T, ...]:
    return tuple(dict.fromkeys(items))
