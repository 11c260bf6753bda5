"""Writes the `@class` of the objects that a migration's function builds, and notices when one is lost.

**Invariant:** no nested object gets a mark from its position, since its data may come from anywhere. An instance is
written by the codec of its class. If marks have vanished while unmarked mappings have appeared, that is reported.
A mark of None says that an object is to have none.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, ValuesView
from typing import Any

from pynori.api.document import Document, encode, unwritable
from pynori.api.mapping.codec import dump_record, has_struct_tag
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.shapes import is_mapping, options_of
from pynori.api.migrations.freezing import containers_in, find_shape
from pynori.api.migrations.numbers import decode_with_texts
from pynori.api.values import registered, to_json

_SEQUENCES = (list, tuple, set, frozenset, deque, ValuesView)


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
    return not isinstance(value, (dict, list, tuple)) and find_shape(value) is not None


def _is_marked(value: object) -> bool:
    return isinstance(value, Mapping) and value.get(CLASS) is not None


def _dump_instance(value: object, needs_mark: bool) -> Any:
    """Return the decoded JSON of an instance, which need not be an object."""
    try:
        dumped = decode_with_texts(to_json(dump_record(value)))
    except (TypeError, ValueError, RecursionError) as error:
        raise unwritable(error) from error
    if needs_mark and isinstance(dumped, dict) and not (has_struct_tag(type(value)) or registered(type(value))):
        return {CLASS: marks_of(type(value))[0], **dumped}
    return dumped


def _walk(value: Any, name: str) -> Iterator[tuple[str, Any]]:
    """Yield a value and its parts outside of instances, each with the name of the nearest field."""
    yield name, value
    if isinstance(value, Mapping):
        for key, part in value.items():
            yield from _walk(part, key)
    elif isinstance(value, _SEQUENCES):
        for item in value:
            yield from _walk(item, name)


def _has_unmarked_member(instance: object) -> bool:
    """Return whether a mapping without a mark stands for a member of a union in a field of an instance."""
    shape = find_shape(instance)
    assert shape is not None
    for field in shape.fields:
        value = shape.value_of(instance, field)
        if field.is_stored and isinstance(value, Mapping) and CLASS not in value:
            options = options_of(field.kind)
            if len(options) > 1 and not any(map(is_mapping, options)):
                return True
    return False


class ClassMarks:
    """The objects that a document had before the function was called. They matter only if it `had_marks`."""

    def __init__(self, document: Document, had_marks: bool = True) -> None:
        self.document = document
        self._originals = containers_in(document) if had_marks else {}  # This keeps each `id()` in use.
        objects = {key: part for key, part in self._originals.items() if isinstance(part, dict)}
        self._stored_nulls = {key for key, part in objects.items() if part.get(CLASS, "") is None}
        self._vanished_count = 0  # of the marked objects that the document no longer has

    def settle(self) -> list[str]:
        """Mark new instances and remove marks of None. Return the fields whose objects may have lost their marks."""
        kept = containers_in(self.document)
        self._vanished_count = sum(key not in kept and _is_marked(part) for key, part in self._originals.items())
        suspects = self._find_suspects() if self._vanished_count else []
        fields = self._copy(self.document)
        self.document.clear()
        self.document.update(fields)
        return suspects

    def _find_suspects(self) -> list[str]:
        """Return the fields with new unmarked mappings, unless new objects account for all vanished marks."""
        marked_count = 0
        names: dict[str, None] = {}
        for name, part in _walk(self.document, ""):
            if _is_instance(part) and _has_unmarked_member(part):
                names[name] = None
            elif _is_instance(part):  # Its class decides which marks it needs.
                marked_count += sum(map(_is_instance, containers_in(part).values()))
            elif isinstance(part, Mapping) and id(part) not in self._originals:
                if CLASS in part:
                    marked_count += 1
                elif part:
                    names[name] = None
        return list(names) if marked_count < self._vanished_count else []

    def _copy(self, value: Any, has_marked_sibling: bool = False) -> Any:
        """Return a value as it is to be stored. The function may use one object in several places."""
        if isinstance(value, _SEQUENCES) and not registered(type(value)):
            has_marked_item = any(map(_is_marked, value))
            return [self._copy(item, has_marked_item) for item in value]
        if _is_instance(value):
            return self._copy(_dump_instance(value, has_marked_sibling or self._vanished_count > 0))
        if not isinstance(value, Mapping):
            return value
        fields = dict(value)
        if fields.get(CLASS, "") is None and id(value) not in self._stored_nulls:
            del fields[CLASS]
        return {key: self._copy(part) for key, part in fields.items()}
