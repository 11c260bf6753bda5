"""Decides which of the instances that a migration's function builds get a `@class`.

**Invariant:** an instance that no annotation describes carries its mark, as `mapping/instances.py` writes it.
No nested dict gets a mark from its position. A mark of None says that an object is to have none.

A document is described by its collection, so it needs a mark only if it replaces a marked one or is of a subclass.
"""

from __future__ import annotations

from collections.abc import Mapping
from operator import is_
from typing import Any

from pynori.api.document import METADATA, Document, as_stored, unwritable
from pynori.api.mapping.instances import SCALARS, SEQUENCES, dump_instance, is_instance, is_marked
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.relatives import has_base
from pynori.api.migrations.freezing import containers_in
from pynori.api.untyped import encode
from pynori.api.values import decode_with_texts, registered


class MarkWriter:
    """Turns the instances of one visit into dicts.

    `Collection.migrate` does not set `marks_all`, so that a document without marks gets none.
    """

    def __init__(self, marks_all: bool) -> None:
        self._marks_all = marks_all
        # By `id()`, the objects that were stored with a mark of None. They and their copies keep it.
        self._stored_nulls: dict[int, object] = {}

    def note_marked(self, document: Document) -> None:
        """Record that the visit has opened a document with marks."""
        self._marks_all = True
        for key, part in containers_in(document).items():
            if isinstance(part, dict) and part.get(CLASS, "") is None:
                self._stored_nulls[key] = part

    def _was_stored(self, value: object) -> bool:
        return id(value) in self._stored_nulls or value in self._stored_nulls.values()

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
        if isinstance(value, list) and SCALARS.issuperset(map(type, value)):
            return value
        if isinstance(value, (dict, Mapping)):
            changes = {
                key: converted
                for key, part in value.items()
                if type(part) not in SCALARS and (converted := self._convert(part)) is not part
            }
            if value.get(CLASS, "") is None and not self._was_stored(value):
                return {key: part for key, part in {**value, **changes}.items() if key != CLASS}
            return {**value, **changes} if changes and not registered(type(value)) else value
        if isinstance(value, SEQUENCES) and not registered(type(value)):
            items = [item if type(item) in SCALARS else self._convert(item) for item in value]
            return value if all(map(is_, items, value)) else items
        return self._dump(value, self._marks_all) if is_instance(value) else value

    def _dump(self, instance: object, needs_mark: bool) -> Any:
        dumped = dump_instance(instance, needs_mark or always_needs_mark(type(instance)), self._needs_mark)
        return self._convert(dumped)

    def _needs_mark(self, kind: type) -> bool:
        return self._marks_all or always_needs_mark(kind)


def always_needs_mark(kind: type) -> bool:
    return has_base(kind) or is_marked(kind)


def _wraps(fields: dict[str, Any], document: Mapping[str, Any]) -> bool:
    """Return whether a whole document, with its mark, has moved into one of some new fields."""
    if not fields.keys().isdisjoint(document):
        return False
    return any(isinstance(part, dict) and document.items() <= part.items() for part in containers_in(fields).values())
