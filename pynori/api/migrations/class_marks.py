"""Notices when a migration's function builds objects again without their `@class`.

**Invariant:** no nested object gets a mark from its position, since its data may come from anywhere. If marks have
vanished while unmarked objects have appeared, that is reported. A mark of None says that an object is to have none.
"""

from __future__ import annotations

from collections.abc import Mapping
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
    """The objects that a document with marks had before the function was called."""

    def __init__(self, document: Document) -> None:
        self.document = document
        self._originals = containers_in(document)  # This keeps each `id()` in use.
        objects = {key: part for key, part in self._originals.items() if isinstance(part, dict)}
        self._stored_nulls = {key for key, part in objects.items() if part.get(CLASS, "") is None}
        self._vanished: list[Mapping[str, Any]] = []  # the marked objects that the document no longer has
        self._new_marked_count = 0
        self._unmarked_names: dict[str, None] = {}  # of the fields with new objects that have no mark

    def settle(self) -> list[str]:
        """Mark new instances and remove marks of None. Return the fields whose objects may have lost their marks."""
        kept = containers_in(self.document)
        gone = (part for key, part in self._originals.items() if key not in kept)
        self._vanished = [part for part in gone if isinstance(part, dict) and part.get(CLASS) is not None]
        fields = self._copy(self.document, "")
        self.document.clear()
        self.document.update(fields)
        return list(self._unmarked_names) if self._new_marked_count < len(self._vanished) else []

    def _copy(self, value: Any, name: str) -> Any:
        """Return a value as it is to be stored. The function may use one object in several places."""
        if isinstance(value, list | tuple):
            return [self._copy(item, name) for item in value]
        is_instance = shape_of(type(value)) is not None
        if not is_instance and not isinstance(value, Mapping):
            return value
        fields = fields_with_mark(value, self._vanished[0] if is_instance and self._vanished else {})
        if id(value) not in self._originals:
            self._note_new(fields, name)
        if fields.get(CLASS, "") is None and id(value) not in self._stored_nulls:
            del fields[CLASS]
        return {key: self._copy(part, key) for key, part in fields.items()}

    def _note_new(self, fields: Mapping[str, Any], name: str) -> None:
        if CLASS in fields:
            self._new_marked_count += 1
        elif fields:
            self._unmarked_names[name] = None
