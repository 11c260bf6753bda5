"""What the catalog records about the classes of one collection. `pynori/api/classes.py` writes and interprets it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations, product
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from pynori.documents.collection_names import plural
from pynori.documents.unique_rules import Path, UniqueRule
from pynori.errors import InvalidArgument
from pynori.letters import to_lower

ANY_KEY: Final = "*"
STATE_COUNT_MAX: Final = 64  # of `FormerName.steps`. The writer keeps a set of them in one word.
CLASS: Final = "@class"  # the property with the mark of an object


class BaseClass(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """A class whose objects a collection stores without a mark."""

    name: str
    module: str
    fields: tuple[str, ...]  # the stored names, sorted
    ancestors: tuple[str, ...] = ()  # the names of the classes with fields from which it derives


class Repeat(msgspec.Struct, frozen=True, rename="pascal"):
    """Says that the object after `depth` names of a path has objects of its own class at `path`, which have more."""

    depth: int
    path: Annotated[Path, msgspec.Meta(min_length=1)]


class FormerName(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """Says that a class reads the field at `path` from `name` in an object that lacks it."""

    # A list on the way stands for its items, and ANY_KEY for the keys of a mapping.
    path: Annotated[Path, msgspec.Meta(min_length=1)]
    name: str
    repeats: tuple[Repeat, ...] = ()
    # It concerns the objects that have one of `tags` in this property, with None for a missing one. Without any, all.
    tag_name: str = CLASS
    tags: tuple[str | int | None, ...] = ()

    @property
    def path_before(self) -> Path:
        return *self.path[:-1], self.name

    @property
    def migration(self) -> str:
        """What renames the field in all documents, for a message."""
        if self.repeats or ANY_KEY in self.path:
            return "a function"
        return f"Rename({'.'.join(self.path_before)!r}, {'.'.join(self.path)!r})"

    @property
    def steps(self) -> list[tuple[int, str, int]]:
        """The steps of an automaton that finds the objects with the field: a state, a name, and the next state.

        It begins in state 0, and the objects are those in state `len(path) - 1`. A repeat is left out if it would
        need more states than the writer has.
        """
        steps = [(depth, name, depth + 1) for depth, name in enumerate(self.path[:-1])]
        state_count = len(self.path)
        for repeat in self.repeats:
            inner_states = range(state_count, state_count + len(repeat.path) - 1)
            if 0 <= repeat.depth < len(self.path) and inner_states.stop <= STATE_COUNT_MAX:
                steps += zip((repeat.depth, *inner_states), repeat.path, (*inner_states, repeat.depth), strict=True)
                state_count = inner_states.stop
        return steps

    def is_about(self, holder: Mapping[str, Any]) -> bool:
        """Return whether an object at its path is of a class that it concerns."""
        return not self.tags or holder.get(self.tag_name) in self.tags

    def shares_objects_with(self, other: FormerName) -> bool:
        is_comparable = self.tags and other.tags and self.tag_name == other.tag_name
        return self.path[:-1] == other.path[:-1] and not (is_comparable and set(self.tags).isdisjoint(other.tags))

    def for_writer(self) -> dict[str, Any]:
        """Return it as the writer reads and stores it (`ext/pynori_core/writer/former_names.pyx`)."""
        refusal = (
            f"would have both '{'.'.join(self.path)}' and its former name '{self.name}', which hides a value. "
            f"Use Formerly, or migrate with {self.migration}."
        )
        objects = {"Steps": self.steps, "Goal": len(self.path) - 1, "TagName": self.tag_name, "Tags": self.tags}
        return {"Field": self.path[-1], "Name": self.name, **objects, "Refusal": refusal}


class FieldRename(msgspec.Struct, frozen=True, rename="pascal"):
    """Says that a migration moves the values at one path of a collection's documents to another."""

    collection: str
    old: Annotated[Path, msgspec.Meta(min_length=1)]
    new: Annotated[Path, msgspec.Meta(min_length=1)]

    def path_after(self, path: Path) -> Path:
        """Return where the value at a path is afterwards."""
        return self.new + path[len(self.old) :] if path[: len(self.old)] == self.old else path

    def names_after(self, former: FormerName) -> list[FormerName]:
        """Return what may be left of a former name that the rename `concerns`, if documents depend on it."""
        if {former.path, former.path_before} == {self.old, self.new}:
            return [replace(former, path=self.new, name=self.old[-1])]
        moved_path = self.path_after(former.path)
        stays_beside = moved_path[:-1] == self.path_after(former.path_before)[:-1]
        if moved_path == former.path or not stays_beside:
            return [former]
        growth = len(self.new) - len(self.old)
        repeats = (
            replace(repeat, depth=repeat.depth + growth) if repeat.depth >= len(self.old) else repeat
            for repeat in former.repeats
        )
        return [former, replace(former, path=moved_path, repeats=tuple(repeats))]

    def concerns(self, former: FormerName) -> bool:
        return self.path_after(former.path) != former.path or former.path_before == self.old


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

    @property
    def exclusive_names(self) -> tuple[FormerName, ...]:
        """The pairs of names of which an object may have only one, which are any two that a field has had."""
        by_holder: dict[Path, list[FormerName]] = {}
        for former in self.former_names:
            by_holder.setdefault(former.path[:-1], []).append(former)
        return distinct(pair for names in by_holder.values() for pair in _pairs_among(names))

    def merged(self, other: ClassRecord, collection: str) -> ClassRecord:
        """Return what holds after the documents of `other` have joined the collection.

        Raises InvalidArgument if that would turn their objects into those of a related class.
        """
        if self._is_related_but_other(other):
            raise _relabelling(other.bases[0].name, self.bases[0].name, collection)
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

    def refuse_default_of_relative(self, collection: str) -> None:
        """Raise InvalidArgument if the documents are to join the default collection of a relative of their class."""
        for name in sorted({*self.ancestors, *self.marks} - {*self.base_names, *self.former_bases}):
            if self.bases and to_lower(plural(name)) == to_lower(collection):
                raise _relabelling(self.bases[0].name, name, collection)

    def successors_of(self, rule: UniqueRule) -> Iterator[UniqueRule]:
        """Yield a rule with the former names that it lacks, and under the names that the classes write."""
        if (widened := self.with_former_paths(rule)) != rule:
            yield widened
        for paths in product(*map(self.later_paths, rule.paths)):
            if paths != rule.paths and len(set(paths)) == len(paths):
                new_paths = dict(zip(rule.paths, paths, strict=True))
                # Each name on a path is read by itself, so a document may mix the old and the new ones.
                mixed = {new: product(*zip(new, old, strict=True)) for old, new in new_paths.items()}
                yield rule.renamed(new_paths).with_other_paths(mixed)

    def with_former_paths(self, rule: UniqueRule) -> UniqueRule:
        """Return a rule that also reads its fields from the paths that they have had."""
        readings = rule.readings_by_path
        outer_first = _outer_first(self.exclusive_names)
        former_names = [*outer_first, *reversed(outer_first)]  # An inner name may be known under any outer one.
        for path in rule.paths:
            paths = [path]
            for former in former_names:
                length = len(former.path)
                earlier = (former.path_before + known[length:] for known in paths if known[:length] == former.path)
                paths += [other for other in earlier if other not in paths]
            readings[path] = readings[path].with_paths(other for other in paths if other not in rule.paths)
        return rule.with_readings(readings)

    def later_paths(self, path: Path) -> set[Path]:
        """Return the paths under which the classes write a field that has or had this one."""
        paths = {path}
        for former in _outer_first(self.former_names):
            old = former.path_before
            paths |= {former.path + known[len(old) :] for known in paths if known[: len(old)] == old}
        return paths - {path} or paths


def _outer_first(former_names: Iterable[FormerName]) -> list[FormerName]:
    return sorted(former_names, key=lambda former: len(former.path))


def _pairs_among(former_names: list[FormerName]) -> Iterator[FormerName]:
    """Yield the former names of the objects at one path, and the pairs that follow from them."""
    pairs = list(former_names)
    for pair in pairs:  # The list grows meanwhile.
        for other in former_names:
            if other.path[-1] == pair.name and other.name != pair.path[-1] and pair.shares_objects_with(other):
                pairs += {replace(pair, name=other.name)}.difference(pairs)
    yield from pairs
    for newer, older in combinations(former_names, 2):
        if newer.name != older.name and replace(newer, name=older.name) == older:
            yield replace(newer, path=newer.path_before, name=older.name)


def _relabelling(joining: str, present: str, collection: str) -> InvalidArgument:
    return InvalidArgument(
        f"the documents without a mark are objects of {joining}, but in '{collection}' they would be read as "
        f"{present}. Put them through the class instead or, if it was renamed, pass the same base= to db.collection() "
        "on both sides."
    )


def distinct[T](items: Iterable[T]) -> tuple[T, ...]:
    return tuple(dict.fromkeys(items))
