"""Writes the `@class` of the objects that a migration's function builds, and notices when one is lost.

**Invariant:** no nested object gets a mark from its position, since its data may come from anywhere. An instance is
written by the codec of its class. If marks have vanished while unmarked mappings have appeared, that is reported.
A mark of None says that an object is to have none.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from pynori.api.document import Document, encode, unwritable
from pynori.api.mapping.codec import dump_record, has_struct_tag
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.shapes import shape_of
from pynori.api.migrations.freezing import children_of, containers_in
from pynori.api.migrations.numbers import decode_with_texts
from pynori.api.values import to_json


def fields_with_mark(value: Any, replaced: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a mapping, an instance or JSON, with the mark that it needs in place of a document."""
    if _is_instance(value):
        return dict(decode_with_texts(encode(_dump_instance(value, CLASS in replaced), None)))
    fields = dict(value) if isinstance(value, Mapping) else decode_with_texts(encode(value, None))
    return {CLASS: replaced[CLASS], **fields} if CLASS in replaced and CLASS not in fields else fields


def has_unsettled_marks(document: Document, body: bytes) -> bool:
    """Return whether a document, whose JSON is `body`, has an instance or a mark of None."""
    is_flat = body.count(b"{") == 2  # the document and its metadata
    return b'"@class":null' in body or (not is_flat and any(map(_is_instance, containers_in(document).values())))


def _is_instance(value: object) -> bool:
    return not isinstance(value, (dict, list, tuple)) and shape_of(type(value)) is not None


def _is_marked(value: object) -> bool:
    return isinstance(value, Mapping) and value.get(CLASS) is not None


def _dump_instance(value: object, needs_mark: bool) -> Any:
    """Return the decoded JSON of an instance, which need not be an object."""
    try:
        dumped = decode_with_texts(to_json(dump_record(value)))
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(error) from error
    if needs_mark and isinstance(dumped, dict) and not has_struct_tag(type(value)):
        return {CLASS: marks_of(type(value))[0], **dumped}
    return dumped


def _walk(value: Any, name: str, seen: set[int]) -> Iterator[tuple[str, Any]]:
    """Yield a value and its parts at any depth, each with the name of the nearest field of a mapping."""
    yield name, value
    if id(value) in seen:  # A field that is not stored may refer to its owner.
        return
    seen.add(id(value))
    parts = value.items() if isinstance(value, Mapping) else [(name, part) for part in children_of(value)]
    for key, part in parts:
        yield from _walk(part, key, seen)


class ClassMarks:
    """The objects that a document had before the function was called. They matter only if it `had_marks`."""

    def __init__(self, document: Document, had_marks: bool = True) -> None:
        self.document = document
        self._originals = containers_in(document) if had_marks else {}  # This keeps each `id()` in use.
        objects = {key: part for key, part in self._originals.items() if isinstance(part, dict)}
        self._stored_nulls = {key for key, part in objects.items() if part.get(CLASS, "") is None}
        self._vanished: list[Any] = []  # the marks of the objects that the document no longer has

    def settle(self) -> list[str]:
        """Mark new instances and remove marks of None. Return the fields whose objects may have lost their marks."""
        kept = containers_in(self.document)
        self._vanished = [part[CLASS] for key, part in self._originals.items() if key not in kept and _is_marked(part)]
        suspects = self._find_suspects() if self._vanished else []
        fields = self._copy(self.document)
        self.document.clear()
        self.document.update(fields)
        return suspects

    def _find_suspects(self) -> list[str]:
        """Return the fields with new unmarked mappings, unless new objects account for all vanished marks."""
        marked_count = 0
        names: dict[str, None] = {}
        vanished_names = set(map(str, self._vanished))
        for name, part in _walk(self.document, "", set()):
            if _is_instance(part):
                marked_count += not vanished_names.isdisjoint(marks_of(type(part)))
            elif isinstance(part, Mapping) and id(part) not in self._originals:
                if CLASS in part:
                    marked_count += 1
                elif part:
                    names[name] = None
        return list(names) if marked_count < len(self._vanished) else []

    def _copy(self, value: Any, has_marked_sibling: bool = False) -> Any:
        """Return a value as it is to be stored. The function may use one object in several places."""
        if isinstance(value, list | tuple):
            has_marked_item = any(map(_is_marked, value))
            return [self._copy(item, has_marked_item) for item in value]
        if _is_instance(value):
            return self._copy(_dump_instance(value, has_marked_sibling or bool(self._vanished)))
        if not isinstance(value, Mapping):
            return value
        fields = dict(value)
        if fields.get(CLASS, "") is None and id(value) not in self._stored_nulls:
            del fields[CLASS]
        return {key: self._copy(part) for key, part in fields.items()}
