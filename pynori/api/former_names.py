"""Lets the stored unique rules follow the fields that a class has renamed, with `Formerly` or an alias.

Such a class writes a property that the rule of the former name does not see. Opening a collection sends no request, so
`FormerNames` waits among the program's declarations, and is compared with the catalog before the next write.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from itertools import product
from typing import Any, NamedTuple

from msgspec.structs import replace

from pynori.api.mapping import shapes
from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.shapes import FieldShape
from pynori.api.models import Model
from pynori.api.names import NAMES_CACHED
from pynori.api.rule_readings import readings_of
from pynori.documents.classes import distinct
from pynori.documents.unique_rules import Path, UniqueRule


class _Reader(NamedTuple):
    """A field of a class, at any depth."""

    written: Path = ()
    read_names: tuple[tuple[str, ...], ...] = ()  # for each step, those that documents may have, by their precedence


@dataclass(frozen=True)
class FormerNames:
    """Says that a program writes a collection through a class with former names."""

    collection: str
    model: Model[Any]

    def successors_of(self, rule: UniqueRule) -> Iterator[UniqueRule]:
        """Yield the rule under the names that the class writes, if those differ, with all the names that it reads."""
        for readers in product(*(_readers_of(self.model.kind, path) for path in rule.paths)):
            new_paths = {path: reader.written for path, reader in zip(rule.paths, readers, strict=True)}
            if tuple(new_paths.values()) == rule.paths or len(set(new_paths.values())) < len(new_paths):
                continue
            other_paths = {reader.written: product(*reader.read_names) for reader in readers}
            successor = rule.renamed(new_paths).with_other_paths(other_paths)
            own = replace(successor, readings=readings_of(self.model.kind, successor.paths))
            yield successor.with_defaults_of(own)


@lru_cache(NAMES_CACHED)
def has_former_names(model: Model[Any]) -> bool:
    """Return whether a class has former names or aliases at any depth."""
    if not model.shapes:
        return False
    inner_kinds = [shape.kind for field in _fields_of(model.kind) for shape in shapes_within(field.kind)]
    return any(field.other_names for kind in (model.kind, *inner_kinds) for field in _fields_of(kind))


def _fields_of(kind: Any) -> list[FieldShape]:
    """Return the fields of the classes of an annotation, and of their subclasses."""
    fields: list[FieldShape] = []
    with suppress(NameError):  # No object of a class whose annotations cannot be resolved is ever written.
        for base in filter(None, map(shapes.shape_of, shapes.options_of(kind))):
            for shape in base.family():
                fields += shape.fields
    return fields


def _readers_of(kind: Any, path: Path) -> list[_Reader]:
    """Return each field that reads a path. From a name that no field reads, the path stands for itself."""
    if not path:
        return [_Reader()]
    readers = []
    fields = _fields_of(kind)
    is_written = any(field.name == path[0] for field in fields)  # An alias then only supplies a default.
    for field in fields:
        if path[0] not in (field.name, *(field.former_names if is_written else field.other_names)):
            continue
        known_names = (*field.read_names, field.name, *field.other_names) if field.has_history else (field.name,)
        names = distinct((*known_names, path[0]))
        for inner in _readers_of(field.kind, path[1:]):
            readers.append(_Reader((field.name, *inner.written), (names, *inner.read_names)))
    return list(distinct(readers)) or [_Reader(path, tuple((name,) for name in path))]
