"""Keeps `@class` in the objects that a migration's function builds again.

**Invariant:** a rebuilt object gets the mark of the one that it replaces, or the loss is reported. Items of a list may
have changed places, so they inherit nothing. Deleting a mark in place, or setting it to None, removes it on purpose.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from pynori.api.document import Document, encode
from pynori.api.mapping.history import has_declared_mark, marks_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.shapes import shape_of
from pynori.api.migrations.freezing import containers_in
from pynori.api.migrations.numbers import decode_with_texts


def fields_with_mark(value: Any, replaced: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a mapping, an instance or JSON, with the mark that it needs in place of another object."""
    fields = dict(value) if isinstance(value, Mapping) else decode_with_texts(encode(value, None))
    if shape_of(type(value)) is not None and (CLASS in replaced or has_declared_mark(type(value))):
        return {CLASS: marks_of(type(value))[0], **fields}
    return {CLASS: replaced[CLASS], **fields} if CLASS in replaced and CLASS not in fields else fields


class ClassMarks:
    """The structure that a document with marks had before the function was called."""

    def __init__(self, document: Document) -> None:
        self.document = document
        self._originals = containers_in(document)  # This keeps each `id()` in use.
        self._children: dict[int, Any] = {
            key: dict(part) if isinstance(part, dict) else list(part)
            for key, part in self._originals.items()
            if isinstance(part, dict | list)
        }
        self._lost: list[str] = []

    def restore(self) -> list[str]:
        """Give rebuilt objects their marks, and return the names of the lists whose items have lost some."""
        fields = self._restore(self.document, None, "")
        self.document.clear()
        self.document.update(fields)
        return self._lost

    def _restore(self, new: Any, old: Any, name: str) -> Any:
        """Return a copy of a value, since the function may use one object in several places."""
        if id(new) in self._children:
            old = new
        if isinstance(new, list | tuple):
            items = [self._restore(item, None, name) for item in new]
            if isinstance(old, list) and self._has_lost_marks(new, old):
                self._lost.append(name)
            return items
        if not isinstance(new, Mapping) and shape_of(type(new)) is None:
            return new
        before = self._children[id(old)] if isinstance(old, dict) else {}
        fields = fields_with_mark(new, old if before else {})
        if fields.get(CLASS, "") is None and before.get(CLASS, "") is not None:
            del fields[CLASS]
        removed = [value for key, value in before.items() if key not in fields and isinstance(value, list)]
        renamed = removed[0] if len(removed) == 1 else None
        return {key: self._restore(value, before.get(key, renamed), key) for key, value in fields.items()}

    def _has_lost_marks(self, new: Any, old: list[Any]) -> bool:
        """Return whether, among the replaced items, objects without marks have taken the place of some with marks."""
        old_items = self._children[id(old)]
        kept = set(map(id, new)) & set(map(id, old_items))
        before = Counter(_list_objects([item for item in old_items if id(item) not in kept]))
        after = Counter(_list_objects([item for item in new if id(item) not in self._children]))
        return any(
            after[path, False] > (before[path, False] if after[path, True] else 0)
            for path, is_marked in before - after
            if is_marked
        )


def _list_objects(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], bool]]:
    """Yield the path of each object in a value, without positions, and whether it has `@class`."""
    if isinstance(value, list | tuple):
        for item in value:
            yield from _list_objects(item, path)
    elif isinstance(value, Mapping) or shape_of(type(value)) is not None:
        fields = fields_with_mark(value, {})
        yield path, CLASS in fields
        for name, part in fields.items():
            yield from _list_objects(part, (*path, name))
