"""Warns of the parts of a table that no field of the class reads, since their names may be misspelled."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from itertools import chain, repeat
from typing import Any, get_args

import msgspec

from pynori.api.cells import Row
from pynori.api.column_kinds import classes_of, family_of, kinds_within
from pynori.api.document import ID_COLUMNS
from pynori.api.mapping import shapes
from pynori.api.mapping.marks import CLASS, sole_shape_marked
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.runtime.reporting.callers import warn_caller


class UnknownColumns:
    """Gives one warning for each such part of one table. `id_column` has the ids, and so needs no field."""

    def __init__(self, kind: Any, id_column: str | None) -> None:
        self._row = _Place(kind, "")
        self._family = _Readers(family_of(kind), "")
        self._quiet_paths = {*ID_COLUMNS, id_column or ""}  # A path joins them when its warning has been given.

    def needs_all_rows(self, first: Row) -> bool:
        """Return whether a table with this first row may have something that new documents would not get."""
        return bool(self._family.places or CLASS in first or self._unknown(first, self._row.readers_for(None)))

    def note_new_row(self, row: Row) -> None:
        """Warn of the values that the class drops from a new document, at any depth."""
        self._note_value(row, self._row)

    def note_added(self, columns: Iterable[str]) -> None:
        """Warn of the columns that add a top-level property to an existing document."""
        roots = (column.partition(".")[0] for column in columns)
        for name in self._unknown(roots, self._family):
            self._warn(name, f"is not a field of {self._family.title}, but is stored anyway")

    def _note_value(self, value: Any, place: _Place) -> None:
        if isinstance(value, list | tuple) and place.items:
            for item, item_place in zip(value, chain(place.items, repeat(place.items[-1])), strict=False):
                self._note_value(item, item_place)
        elif isinstance(value, dict) and place.values is not None:
            for item in value.values():
                self._note_value(item, place.values)
        elif isinstance(value, dict):
            self._note_object(value, place.readers_for(value.get(CLASS)))

    def _note_object(self, value: Row, readers: _Readers) -> None:
        if not (readers.takes_any_name or readers.names.issuperset(value)):
            for name in self._unknown(value, readers):
                if value[name] is not None:
                    self._warn_of_loss(name, readers)
        for name, place in readers.places.items():
            self._note_value(value.get(name), place)

    def _unknown(self, names: Iterable[str], readers: _Readers) -> list[str]:
        """Return those of some names that the classes lack, and that have had no warning."""
        if readers.takes_any_name:
            return []
        unknown = (name for name in names if name not in readers.names and "@" not in str(name))
        return [name for name in unknown if f"{readers.prefix}{name}" not in self._quiet_paths]

    def _warn_of_loss(self, name: str, readers: _Readers) -> None:
        self._warn(
            f"{readers.prefix}{name}",
            f"is not a field of {readers.title}, so new documents do not get it. Rename or drop it, or name its "
            f"class in '{readers.prefix}{CLASS}'.",
        )

    def _warn(self, path: str, problem: str) -> None:
        self._quiet_paths.add(path)
        warn_caller(f"the column '{path}' {problem}")


class _Place:
    """A place in the rows, with its annotation. Its parts are resolved at their first use, as classes may recur.

    `prefix` is its path, with a final dot unless it is the whole row.
    """

    def __init__(self, kind: Any, prefix: str) -> None:
        self._kind = kind
        self._prefix = prefix
        self._readers: dict[str | None, _Readers] = {}  # by mark

    @cached_property
    def items(self) -> list[_Place]:
        """The places of a sequence's items, of which the last stands for all further ones."""
        sole = shapes.sole(self._kind)
        if not shapes.is_sequence(sole):
            return []
        positions = range(len(get_args(shapes.bare(sole))))
        return [_Place(shapes.item_of(sole, position), self._prefix) for position in positions]

    @cached_property
    def values(self) -> _Place | None:
        """The place of a mapping's values."""
        sole = shapes.sole(self._kind)
        return _Place(shapes.item_of(sole), f"{self._prefix}*.") if shapes.is_mapping(sole) else None

    def readers_for(self, mark: object) -> _Readers:
        if isinstance(mark, msgspec.Raw):
            mark = msgspec.json.decode(mark)
        key = mark if isinstance(mark, str) else None
        if key not in self._readers:
            self._readers[key] = _Readers(_classes_for(self._kind, key), self._prefix)
        return self._readers[key]


class _Readers:
    """What the classes that may read an object know of its properties."""

    def __init__(self, classes: list[Shape], prefix: str) -> None:
        self.title = classes[0].of.__name__ if classes else ""
        self.prefix = prefix
        kinds: dict[str, list[Any]] = {}
        for shape in classes:
            for field in shape.fields:
                for name in {field.name, field.attribute, *field.other_names}:
                    kinds.setdefault(name, []).append(Any if _converts(shape, field) else field.kind)
        derived_names = [name for shape in classes for name in getattr(shape.of, "model_computed_fields", ())]
        tag_names = [tag[0] for tag in map(tag_of, classes) if tag]
        self.names = frozenset([*kinds, *derived_names, *tag_names, CLASS])
        is_opaque = not classes or any(map(_reads_by_own_rules, classes))
        self.takes_any_name = is_opaque or any(map(_keeps_or_refuses_extras, classes))
        # The properties that can hold objects of classes.
        self.places = {
            name: _Place(first, f"{prefix}{name}.")
            for name, (first, *others) in kinds.items()
            if not is_opaque and all(other == first for other in others) and any(map(classes_of, kinds_within(first)))
        }


def _classes_for(kind: Any, mark: str | None) -> list[Shape]:
    """Return the classes that may read an object with a mark or without one, or none if a mapping may read it."""
    if any(option is Any or shapes.is_mapping(option) for option in shapes.options_of(kind)):
        return []
    if mark is None:
        return [shape for base in classes_of(kind) for shape in (base.family() if tag_of(base) else [base])]
    marked = sole_shape_marked(classes_of(kind), mark)
    return family_of(kind) if marked is None else [marked]


def _keeps_or_refuses_extras(shape: Shape) -> bool:
    if shape.library == "pydantic":
        return shape.of.model_config.get("extra") in ("allow", "forbid")
    return shape.library == "typed dict"


def _reads_by_own_rules(shape: Shape) -> bool:
    """Return whether a pydantic model has code or paths that may read any property."""
    if shape.library != "pydantic":
        return False
    validators = shape.of.__pydantic_decorators__.model_validators.values()
    return (
        shape.root is not None
        or shape.of.__pydantic_custom_init__
        or not all(field.read_names for field in shape.fields if field.is_stored)
        or any(validator.info.mode != "after" for validator in validators)
    )


def _converts(shape: Shape, field: FieldShape) -> bool:
    """Return whether the program's own code may get a field's value before its class does."""
    if field.is_custom or field.converter is not None:
        return True
    if shape.library != "pydantic":
        return False
    validators = shape.of.__pydantic_decorators__.field_validators.values()
    validated = {name for validator in validators if validator.info.mode != "after" for name in validator.info.fields}
    annotation = repr((field.kind, shape.of.model_fields[field.attribute].metadata))
    return "Validator" in annotation or not validated.isdisjoint((field.attribute, "*"))
