"""Takes back what the session of an abandoned attempt has changed in the objects that were put into it.

Such an object may outlive the attempt, and the next one must find it without the increments. Its generated id stays,
since other objects may refer to it.

Top-level fields are enough, because an update replaces a nested object with a changed copy.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from pynori.api.document import Document
from pynori.api.mapping.shapes import set_field, shape_of

_MISSING = object()


class UndoLog:
    """The earlier values of the fields that one session has set."""

    def __init__(self) -> None:
        self._watched: dict[int, object] = {}  # by `id()`
        self._entries: list[tuple[Any, str, Any]] = []  # an object or a dict, one of its fields, and the earlier value

    def watch(self, value: object) -> None:
        self._watched[id(value)] = value

    @contextmanager
    def record(self, value: object) -> Iterator[None]:
        """Note what the block changes in an object, if that is watched."""
        if id(value) not in self._watched:
            yield
            return
        holders = [value, value.metadata] if isinstance(value, Document) else [value]
        states = [(holder, _fields_of(holder)) for holder in holders]
        try:
            yield
        finally:
            for holder, before in states:
                after = _fields_of(holder)
                for name in before | after:
                    if (earlier := before.get(name, _MISSING)) is not after.get(name, _MISSING):
                        self._entries.append((holder, name, earlier))

    def clear(self) -> None:
        self._entries.clear()

    def undo(self) -> None:
        while self._entries:
            holder, name, earlier = self._entries.pop()
            if not isinstance(holder, dict):
                set_field(holder, name, earlier)
            elif earlier is _MISSING:
                holder.pop(name, None)
            else:
                holder[name] = earlier


def _fields_of(holder: Any) -> dict[str, Any]:
    if isinstance(holder, dict):
        return dict(holder)
    shape = shape_of(type(holder))
    return {} if shape is None else {field.attribute: shape.value_of(holder, field) for field in shape.fields}
