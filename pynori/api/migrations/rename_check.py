"""Refuses a `Rename` that contradicts the history which the collection's class declares, or its catalog entry.

A class that says `Formerly("tier")` has told where that value belongs. A rename of `tier` to another name, or one that
also takes the `tier` of a related class, would leave the value where no field reads it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pynori.api.backend import Backend
from pynori.api.hidden_values import holders_in
from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.api.migrations.definitions import Migration
from pynori.api.migrations.rename import Rename, has_path
from pynori.api.names import folded
from pynori.documents.classes import FormerName
from pynori.errors import InvalidArgument


def check_rename(backend: Backend, migration: Migration, later: Sequence[Migration]) -> None:
    """Raise InvalidArgument if a class would lose a value that a migration renames. `later` follow it in its list."""
    rename = migration.change
    if not isinstance(rename, Rename) or rename.old[:-1] != rename.new[:-1]:
        return
    old_name = rename.old[-1]
    if not _classes_at(migration._kind, ()):
        _check_recorded(backend, migration, rename, later)
    readers = _readers_of(old_name, _classes_at(migration._kind, rename.old[:-1]))
    if not any(old_name in field.former_names for _, field in readers):
        return
    final_name = _final_name(rename, migration.collection, later)
    losers = [(shape, field) for shape, field in readers if final_name not in (field.name, *field.other_names)]
    if final_name is None or not losers or not is_stored(backend, migration.collection, rename.old):
        return
    shape, field = losers[0]
    advice = f"Rename it to '{field.name}'."
    if old_name not in field.former_names:
        advice = "Use a function that tests '@class' instead."
    raise InvalidArgument(
        f"{rename} of the migration '{migration.name}' would hide the value of {shape.of.__name__}."
        f"{field.attribute}, which does not read '{final_name}'. {advice}"
    )


def _check_recorded(backend: Backend, migration: Migration, rename: Rename, later: Sequence[Migration]) -> None:
    """Do the same without a class, by the former names that the catalog has."""
    collection = migration.collection
    record = backend.catalog(collection).entry(collection).classes
    recorded = [former for former in record.exclusive_names if former.path_before == rename.old]
    if not recorded or (final_name := _final_name(rename, collection, later)) is None:
        return
    following = [former for former in recorded if former.path[-1] in (final_name, rename.new[-1])]
    with backend.scan(None, collection, "", 0, None, False) as documents:
        for document in documents:
            for holder in holders_in(document, FormerName(rename.new, rename.old[-1])):
                if rename.old[-1] in holder and not any(former.is_about(holder) for former in following):
                    raise InvalidArgument(
                        f"{rename} of the migration '{migration.name}' may hide a value of '{document.id}', since no "
                        f"class is known to read it from '{final_name}'. A class has renamed the field to "
                        f"'{recorded[0].path[-1]}'. Pass the collection with its class, or use a function."
                    )


def _final_name(rename: Rename, collection: str, later: Sequence[Migration]) -> str | None:
    """Return the name that the value has after the later migrations, or None if that cannot be told."""
    path = rename.new
    for migration in later:
        if folded(migration.collection) != folded(collection):
            continue
        change = migration.change
        if not isinstance(change, Rename) or change.new == rename.old:
            return None
        if change.old == path:
            path = change.new
        elif path[: len(change.old)] == change.old:  # It moves an object around the value.
            return None
    return path[-1] if path[:-1] == rename.new[:-1] else None


def is_stored(backend: Backend, collection: str, path: tuple[str, ...]) -> bool:
    """Return whether any document has a field. A new database replays its migrations beside much later classes."""
    with backend.scan(None, collection, "", 0, None, False) as documents:
        return any(has_path(document, path) for document in documents)


def _readers_of(name: str, classes: list[Shape]) -> list[tuple[Shape, FieldShape]]:
    return [(shape, field) for shape in classes for field in shape.fields if name in (field.name, *field.other_names)]


def _classes_at(kind: Any, path: Sequence[str]) -> list[Shape]:
    """Return the classes, with their subclasses, of the objects at a path. Like a `Rename`, it passes through lists."""
    classes: list[Shape] = []
    for option in shapes.options_of(kind):
        if shapes.is_sequence(option):
            classes += _classes_at(shapes.item_of(option), path)
        elif (base := shapes.shape_of(option)) is not None and not path:
            classes += _newest(base)
        elif base is not None:
            for _, field in _readers_of(path[0], _newest(base)):
                classes += _classes_at(field.kind, path[1:])
    return classes


def _newest(base: Shape) -> list[Shape]:
    """Return a class and its subclasses, without the earlier definitions that a notebook leaves behind."""
    by_title: dict[tuple[str, str], Shape] = {}
    for shape in base.family():
        by_title.setdefault((shape.of.__module__, shape.of.__qualname__), shape)
    return list(by_title.values())
