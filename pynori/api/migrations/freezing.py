"""Makes a working copy read-only when its visit has ended.

A function may keep a document, or a part of one, for its later calls. Nothing stores a change to it any more, so such a
change must raise. Only an instance of a subclass can be given another class, so the parts are of subclasses too.
A plain container that the function has added cannot be frozen. It is compared with a copy before each commit.
"""

from __future__ import annotations

import sys
from collections import deque
from typing import Any, NoReturn

from pynori.api.document import Document
from pynori.api.mapping.instances import find_shape
from pynori.errors import InvalidArgument


def _refuse(*arguments: Any, **keywords: Any) -> NoReturn:
    raise InvalidArgument(
        "a document is read-only once it is replaced, or once that call of the migration's function has returned. "
        "Keep its id, and call step.get(). Store a copy of a list or dict that changes later."
    )


class _List(list[Any]):
    __slots__ = ()

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return list, (list(self),)


class _Dict(dict[str, Any]):
    __slots__ = ()

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        return dict, (dict(self),)


def _make_frozen_class(base: type, copied_as: type[_List | _Dict], mutators: str) -> type:
    """Return a subclass whose mutating methods raise. A copy of its instances is a plain list or dict."""
    members = dict.fromkeys(["__setitem__", "__delitem__", "clear", "pop", *mutators.split()], _refuse)
    return type(base.__name__, (base,), {"__slots__": (), "__reduce_ex__": copied_as.__reduce_ex__, **members})


_DICT_MUTATORS = "__ior__ popitem setdefault update"
_FROZEN_CLASSES: dict[type, type] = {
    _List: _make_frozen_class(_List, _List, "__iadd__ __imul__ append extend insert remove reverse sort"),
    _Dict: _make_frozen_class(_Dict, _Dict, _DICT_MUTATORS),
    Document: _make_frozen_class(Document, _Dict, _DICT_MUTATORS),
}
PLAIN_CLASSES: dict[type, type] = {_List: list, _Dict: dict, _FROZEN_CLASSES[_List]: list, _FROZEN_CLASSES[_Dict]: dict}
_MUTABLE = (list, dict, set, deque)
_LEAVES = frozenset((str, int, float, bool, type(None)))


def children_of(value: Any) -> list[Any]:
    """Return the items of a container, the keys and values of a dict, or the fields of an object."""
    if isinstance(value, dict):
        return [*value, *value.values()]
    if isinstance(value, (*_MUTABLE, tuple)):
        return list(value)
    shape = find_shape(value)
    return [] if shape is None else [shape.value_of(value, field) for field in shape.fields]


def containers_in(value: object) -> dict[int, Any]:
    """Return a value and its parts at any depth by their `id()`, except for the scalars of JSON."""
    containers = {}
    parts = [value]
    for part in parts:
        if type(part) not in _LEAVES and id(part) not in containers:
            containers[id(part)] = part
            parts += children_of(part)
    return containers


def make_freezable(container: Any) -> tuple[list[Any], list[Any]]:
    """Replace the plain lists and dicts inside a container by copies that can be frozen.

    Return all parts that can be frozen, and the containers that were replaced or are of other types.
    """
    parts = [container]
    others = []
    for part in parts:
        for key, value in part.items() if isinstance(part, dict) else enumerate(part):
            if type(value) in (list, dict):
                others.append(value)
                part[key] = _List(value) if type(value) is list else _Dict(value)
            if type(part[key]) in (_List, _Dict):
                parts.append(part[key])
            elif isinstance(value, (*_MUTABLE, tuple)):
                others.append(value)
    return parts, others


class Freezer:
    """Keeps the documents of one migration from being changed after their visits."""

    def __init__(self) -> None:
        self._added: dict[int, tuple[Any, Any]] = {}  # by `id()`, each part that cannot be frozen, and a shallow copy

    def freeze(self, document: Document) -> None:
        """Make a document and its parts read-only. It must have no cycle."""
        parts, others = make_freezable(document)
        for part in parts:
            part.__class__ = _FROZEN_CLASSES.get(type(part), type(part))
        for part in others:
            self.watch(part)

    def watch(self, value: object) -> None:
        """Have `check_unchanged` refuse any change to the containers in a value."""
        for key, part in containers_in(value).items():
            if isinstance(part, _MUTABLE) and not self.is_read_only(part):
                self._added[key] = (part, part.copy())

    def forget(self, part: object) -> None:
        """Allow changes to a watched container again, because its document was not stored."""
        self._added.pop(id(part), None)

    def is_read_only(self, part: object) -> bool:
        return id(part) in self._added or type(part) in _FROZEN_CLASSES.values()

    def check_unchanged(self) -> None:
        """Raise InvalidArgument if a part has changed since it was stored. Forget those that nothing else refers to."""
        unshared = [object()]
        for key in list(self._added):
            part_and_copy = self._added[key]
            if part_and_copy[0] != part_and_copy[1]:
                del self._added[key]
                _refuse()
            if sys.getrefcount(part_and_copy[0]) == sys.getrefcount(unshared[0]):
                del self._added[key]
