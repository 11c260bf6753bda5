"""What the catalog records about the classes of one collection. `pynori/api/classes.py` writes and interprets it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import msgspec

from pynori.documents.unique_rules import Path
from pynori.errors import InvalidArgument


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
        if self._is_related_but_other(other):
            joining, present = other.bases[0].name, self.bases[0].name
            raise InvalidArgument(
                f"the documents without a mark are objects of {joining}, but in '{collection}' they would be read as "
                f"{present}. Put them through the class instead or, if it was renamed, pass the same base= to "
                "db.collection() on both sides."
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

    def _is_related_but_other(self, other: ClassRecord) -> bool:
        own_names = {*self.base_names, *self.former_bases}
        other_names = {*other.base_names, *other.former_bases}
        if not self.bases or not other.bases or own_names & other_names:
            return False
        return bool({*own_names, *self.ancestors, *self.marks} & {*other_names, *other.ancestors})


def distinct[T](items: Iterable[T]) -> tuple[T, ...]:
    return tuple(dict.fromkeys(items))
