"""Writes the `@class` of the instances that a migration's function builds.

**Invariant:** an instance that no annotation describes carries its mark, and the codec of its class writes what is
inside it. No nested dict gets a mark from its position. A mark of None says that an object is to have none.

A document is described by its collection, so it needs a mark only if it replaces a marked one or is of a subclass.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, ValuesView
from contextlib import suppress
from operator import is_
from typing import Any, Final

from pynori.api.document import METADATA, Document, as_stored, encode, unwritable
from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.dumpers import dump_record, has_struct_tag
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.relatives import has_base
from pynori.api.migrations.freezing import containers_in, find_shape
from pynori.api.migrations.numbers import decode_with_texts
from pynori.api.values import StoredFloat, registered, to_json

SEQUENCES: Final = (list, tuple, set, frozenset, deque, ValuesView)
_SCALARS: Final = frozenset((str, int, float, StoredFloat, bool, type(None)))


def is_instance(value: object) -> bool:
    return not isinstance(value, (dict, list, tuple)) and find_shape(value) is not None


def mark_member(instance: object, is_needed: bool) -> dict[str, str]:
    """Return the property that names the class of an instance, or {}. A subclass always needs it."""
    kind = type(instance)
    shape = find_shape(instance)
    if shape is None or shape.root is not None or has_struct_tag(kind) or registered(kind):
        return {}
    return {CLASS: marks_of(kind)[0]} if is_needed or has_base(kind) else {}


class MarkWriter:
    """Turns the instances of one visit into dicts.

    `Collection.migrate` does not set `marks_all`, so that documents without marks keep the form of version 0.3.0.
    """

    def __init__(self, marks_all: bool) -> None:
        self._marks_all = marks_all
        self._stored_nulls: list[object] = []  # the objects that were stored with a mark of None, which they keep

    def note_marked(self, document: Document) -> None:
        """Record that the visit has opened a document with marks."""
        self._marks_all = True
        parts = containers_in(document).values()
        self._stored_nulls += [part for part in parts if isinstance(part, dict) and part.get(CLASS, "") is None]

    def fields_of(self, value: Any, replaced: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields of a mapping, an instance or JSON, with the mark that it needs in place of a document."""
        if is_instance(value):
            value = encode(self.prepare(value, replaced.get(CLASS) is not None), None)
            return dict(decode_with_texts(value))
        fields = dict(value) if isinstance(value, Mapping) else decode_with_texts(encode(value, None))
        inherits = CLASS in replaced and CLASS not in fields and not _wraps(fields, replaced)
        return {CLASS: replaced[CLASS], **fields} if inherits else fields

    def prepare_mapping(self, value: Mapping[str, Any]) -> Any:
        """As `prepare`, but a `Document` keeps its metadata and the digits of its numbers."""
        fields = self.prepare(as_stored(value))
        return {**fields, METADATA: value.metadata} if isinstance(value, Document) else fields

    def prepare(self, value: Any, needs_mark: bool = False) -> Any:
        """Return a value as it is to be stored, or itself if nothing changes. Raises InvalidArgument."""
        try:
            return self._dump(value, needs_mark) if is_instance(value) else self._convert(value)
        except (TypeError, ValueError, RecursionError) as error:
            raise unwritable(error) from error

    def _convert(self, value: Any) -> Any:
        if isinstance(value, list) and _SCALARS.issuperset(map(type, value)):
            return value
        if isinstance(value, (dict, Mapping)):
            changes = {
                key: converted
                for key, part in value.items()
                if type(part) not in _SCALARS and (converted := self._convert(part)) is not part
            }
            if value.get(CLASS, "") is None and value not in self._stored_nulls:
                return {key: part for key, part in {**value, **changes}.items() if key != CLASS}
            return {**value, **changes} if changes and not registered(type(value)) else value
        if isinstance(value, SEQUENCES) and not registered(type(value)):
            items = [item if type(item) in _SCALARS else self._convert(item) for item in value]
            return value if all(map(is_, items, value)) else items
        return self._dump(value, self._marks_all) if is_instance(value) else value

    def _dump(self, instance: object, needs_mark: bool) -> Any:
        """Return the decoded JSON of an instance, which need not be an object."""
        dumped = self._convert(decode_with_texts(to_json(dump_record(instance))))
        shape = find_shape(instance)
        if shape is None or not isinstance(dumped, dict) or registered(shape.of):
            return dumped
        for field in shape.fields:
            if field.is_custom or not isinstance(dumped.get(field.name), dict | list):
                continue
            with suppress(NameError):
                part = shape.value_of(instance, field)
                # An annotation such as Any does not describe the instances in its field.
                if any(shapes_within(field.kind)):
                    continue
                if shape.library == "pydantic":
                    dumped[field.name] = self._add_marks(part, dumped[field.name])
                elif (converted := self._convert(part)) is not part:
                    dumped[field.name] = converted
        return mark_member(instance, needs_mark) | dumped

    def _add_marks(self, value: Any, written: Any) -> Any:
        """Return what pydantic has written for a value, in which only the instances that need marks are replaced."""
        if isinstance(value, Mapping) and isinstance(written, dict) and len(value) == len(written):
            return dict(zip(written, map(self._add_marks, value.values(), written.values()), strict=True))
        if isinstance(value, SEQUENCES) and isinstance(written, list) and len(value) == len(written):
            return list(map(self._add_marks, value, written))
        if not is_instance(value):
            return written
        try:
            dumped = self._dump(value, self._marks_all)
        except TypeError:  # It has a value that only pydantic can write.
            return mark_member(value, self._marks_all) | written
        return dumped if CLASS.encode() in to_json(dumped) else written


def _wraps(fields: dict[str, Any], document: Mapping[str, Any]) -> bool:
    """Return whether a whole document, with its mark, has moved into one of some new fields."""
    if not fields.keys().isdisjoint(document):
        return False
    return any(isinstance(part, dict) and document.items() <= part.items() for part in containers_in(fields).values())
