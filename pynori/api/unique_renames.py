"""Warns of a unique rule that a class has left behind, by renaming its field with `Formerly`.

A stored rule names a property. A class that has renamed the field writes another one, which that rule does not see.
Opening a collection sends no request, so the rules are read once before the next write (`Connected.note_review`).
Nothing is declared for the program, which may lack the right to do so, or may have deleted the rule on purpose.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from itertools import product
from typing import Any

from pynori.api.documents import Documents
from pynori.api.mapping import shapes
from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.shapes import FieldShape
from pynori.api.models import Model
from pynori.api.names import NAMES_CACHED
from pynori.documents.unique_rules import Path, UniqueRule
from pynori.runtime.reporting.callers import warn_caller


def note_renames(documents: Documents[Any]) -> None:
    """Arrange for the stored rules of a collection to be compared with the former names of its class."""
    if (review := _review_for(documents.model)) is not None:
        documents.database.note_review(documents.name, review)


@lru_cache(NAMES_CACHED)
def _review_for(model: Model[Any]) -> partial[None] | None:
    """Return the review for a class that has former names at any depth. It is cached to be recognized again."""
    if not model.shapes:
        return None
    inner_kinds = [shape.kind for field in _fields_of(model.kind) for shape in shapes_within(field.kind)]
    if not any(field.former_names for kind in (model.kind, *inner_kinds) for field in _fields_of(kind)):
        return None
    return partial(_warn_of_lapsed_rules, model)


def _warn_of_lapsed_rules(model: Model[Any], rules: Sequence[UniqueRule]) -> None:
    unique_paths = [set(rule.paths) for rule in rules]
    for rule in rules:
        for paths in product(*(set(_current_paths(model.kind, path)) or {path} for path in rule.paths)):
            if set(paths) not in unique_paths:
                names = tuple(".".join(path) for path in paths)
                warn_caller(
                    f"the rule '{rule.name}' does not apply to {names if names[1:] else names[0]!r}, which the class "
                    "writes in place of a former name. Pass the new name to unique= of db.collection(), or delete "
                    "that index if duplicates are allowed."
                )


def _fields_of(kind: Any) -> list[FieldShape]:
    """Return the fields of the classes of an annotation, and of their subclasses."""
    fields: list[FieldShape] = []
    with suppress(NameError):  # No object of a class whose annotations cannot be resolved is ever written.
        for base in filter(None, map(shapes.shape_of, shapes.options_of(kind))):
            for shape in base.family():
                fields += shape.fields
    return fields


def _current_paths(kind: Any, path: Path) -> Iterator[Path]:
    """Yield the current names of each field that reads a path."""
    for field in _fields_of(kind):
        if path[0] not in (field.name, *field.former_names):
            continue
        inner_paths = list(_current_paths(field.kind, path[1:])) if path[1:] else []
        for inner_path in inner_paths or [path[1:]]:
            yield (field.name, *inner_path)
