"""Warns of the parts of a table that no field of the class reads, since their names may be misspelled."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from pynori.api.cells import Row
from pynori.api.column_kinds import classes_of, family_of, kinds_within
from pynori.api.document import ID_COLUMNS
from pynori.api.mapping import shapes
from pynori.api.mapping.marks import CLASS, sole_shape_marked
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import Shape
from pynori.runtime.reporting.callers import warn_caller


class _Readers(NamedTuple):
    """What the classes that may read an object know of its properties."""

    title: str
    names: frozenset[str] | None  # None: they lose no property
    nested_kinds: dict[str, Any]  # the annotations of the properties that can hold objects of classes


class UnknownColumns:
    """Gives one warning for each such part of one table. `id_column` has the ids, and so needs no field."""

    def __init__(self, kind: Any, id_column: str | None) -> None:
        self._kind = kind
        self._family = _readers_of(family_of(kind))
        self._quiet_paths = {*ID_COLUMNS, id_column or ""}  # A path joins them when its warning has been given.
        # By the identity of an annotation, which may have no hash, and a mark. The value keeps the annotation alive.
        self._readers: dict[tuple[int, str | None], tuple[Any, _Readers]] = {}

    def needs_all_rows(self, first: Row) -> bool:
        """Return whether a table with this first row may have something that new documents would not get."""
        unmarked = self._readers_for(self._kind, None)
        return bool(self._family.nested_kinds or CLASS in first or self._unknown(first, unmarked, ""))

    def note_new_row(self, row: Row) -> None:
        """Warn of the values that the class drops from a new document, at any depth."""
        self._note_value(row, self._kind, "")

    def note_added(self, columns: Iterable[str]) -> None:
        """Warn of the columns that add a top-level property to an existing document."""
        roots = (column.partition(".")[0] for column in columns)
        for name in self._unknown(roots, self._family, ""):
            self._warn(name, f"is not a field of {self._family.title}, but is stored anyway")

    def _note_value(self, value: Any, kind: Any, prefix: str) -> None:
        if isinstance(value, list) and shapes.is_sequence(sole := shapes.sole(kind)):
            for index, item in enumerate(value):
                self._note_value(item, shapes.item_of(sole, index), prefix)
        elif isinstance(value, dict) and shapes.is_mapping(sole := shapes.sole(kind)):
            for item in value.values():
                self._note_value(item, shapes.item_of(sole), f"{prefix}*.")
        elif isinstance(value, dict):
            self._note_object(value, self._readers_for(kind, value.get(CLASS)), prefix)

    def _note_object(self, value: Row, readers: _Readers, prefix: str) -> None:
        for name in self._unknown(value, readers, prefix):
            if value[name] is not None:
                advice = f"Rename or drop it, or name its class in '{prefix}{CLASS}'."
                self._warn(
                    prefix + name, f"is not a field of {readers.title}, so new documents do not get it. {advice}"
                )
        for name, kind in readers.nested_kinds.items():
            self._note_value(value.get(name), kind, f"{prefix}{name}.")

    def _readers_for(self, kind: Any, mark: object) -> _Readers:
        mark = msgspec.json.decode(mark) if isinstance(mark, msgspec.Raw) else mark
        key = (id(kind), mark if isinstance(mark, str) else None)
        if key not in self._readers:
            self._readers[key] = kind, _readers_of(_classes_for(kind, key[1]))
        return self._readers[key][1]

    def _unknown(self, names: Iterable[str], readers: _Readers, prefix: str) -> list[str]:
        """Return those of some names that the classes lack, and that have had no warning."""
        if readers.names is None:
            return []
        unknown = (name for name in names if name not in readers.names)
        return [name for name in unknown if "@" not in str(name) and f"{prefix}{name}" not in self._quiet_paths]

    def _warn(self, path: str, problem: str) -> None:
        self._quiet_paths.add(path)
        warn_caller(f"the column '{path}' {problem}")


def _classes_for(kind: Any, mark: str | None) -> list[Shape]:
    """Return the classes that may read an object with a mark or without one, or none if a mapping may read it."""
    if any(option is Any or shapes.is_mapping(option) for option in shapes.options_of(kind)):
        return []
    if mark is None:
        return [shape for base in classes_of(kind) for shape in (base.family() if tag_of(base) else [base])]
    marked = sole_shape_marked(classes_of(kind), mark)
    return family_of(kind) if marked is None else [marked]


def _readers_of(classes: list[Shape]) -> _Readers:
    if not classes or any(map(_takes_any_name, classes)):
        return _Readers("", None, {})
    kinds: dict[str, list[Any]] = {}
    for shape in classes:
        for field in shape.fields:
            for name in {field.name, field.attribute, *field.other_names}:
                kinds.setdefault(name, []).append(Any if field.is_custom or field.converter else field.kind)
    derived_names = [name for shape in classes for name in getattr(shape.of, "model_computed_fields", ())]
    tag_names = [tag[0] for tag in map(tag_of, classes) if tag]
    nested_kinds = {
        name: first
        for name, (first, *others) in kinds.items()
        if all(other == first for other in others) and any(map(classes_of, kinds_within(first)))
    }
    return _Readers(classes[0].of.__name__, frozenset([*kinds, *derived_names, *tag_names]), nested_kinds)


def _takes_any_name(shape: Shape) -> bool:
    """Return whether a class keeps or refuses other names, or has code or paths that may read them."""
    if shape.library != "pydantic":
        return shape.library == "typed dict"
    validators = shape.of.__pydantic_decorators__.model_validators.values()
    return (
        shape.of.model_config.get("extra") in ("allow", "forbid")
        or shape.root is not None
        or not all(field.read_names for field in shape.fields if field.is_stored)
        or any(validator.info.mode != "after" for validator in validators)
    )
