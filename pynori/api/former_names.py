"""Lets the stored unique rules follow the fields that a class has renamed with `Formerly`.

Such a class writes a property that the rule of the former name does not see. Opening a collection sends no request, so
`FormerNames` waits among the program's declarations, and is compared with the catalog before the next write.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from itertools import product
from typing import Any

from pynori.api.mapping import shapes
from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.shapes import FieldShape
from pynori.api.models import Model
from pynori.api.names import NAMES_CACHED
from pynori.documents.unique_rules import Path, UniqueRule


@dataclass(frozen=True)
class FormerNames:
    """Says that a program writes a collection through a class with former names."""

    collection: str
    model: Model[Any]

    def successors_of(self, rule: UniqueRule) -> Iterator[UniqueRule]:
        """Yield the rule under the names that the class writes, if those differ."""
        for paths in product(*(set(_current_paths(self.model.kind, path)) or {path} for path in rule.paths)):
            if paths != rule.paths:
                yield rule.renamed(dict(zip(rule.paths, paths, strict=True)))


@lru_cache(NAMES_CACHED)
def has_former_names(model: Model[Any]) -> bool:
    """Return whether a class has former names at any depth."""
    if not model.shapes:
        return False
    inner_kinds = [shape.kind for field in _fields_of(model.kind) for shape in shapes_within(field.kind)]
    return any(field.former_names for kind in (model.kind, *inner_kinds) for field in _fields_of(kind))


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
