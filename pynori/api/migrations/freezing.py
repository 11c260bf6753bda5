"""Makes a working copy read-only when its visit has ended.

A function may keep a document, or a part of one, for its later calls. Nothing stores a change to it any more, so such a
change must raise. Only an instance of a subclass can be given another class, so the parts are of subclasses too.
"""

from __future__ import annotations

from typing import Any, NoReturn

from pynori.api.document import Document
from pynori.errors import InvalidArgument


def _refuse(*arguments: Any, **keywords: Any) -> NoReturn:
    raise InvalidArgument(
        "a document from an earlier call of the migration's function is read-only. Keep its id, and call step.get()."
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


def make_freezable(container: Any) -> list[Any]:
    """Replace the plain lists and dicts inside a container by copies that can be frozen, and return all such parts."""
    parts = [container]
    for part in parts:
        for key, value in part.items() if isinstance(part, dict) else enumerate(part):
            if type(value) is list:
                part[key] = _List(value)
            elif type(value) is dict:
                part[key] = _Dict(value)
            if type(part[key]) in (_List, _Dict):
                parts.append(part[key])
    return parts


def freeze(document: Document) -> None:
    """Make a document and its parts read-only. It must have no cycle."""
    for part in make_freezable(document):
        part.__class__ = _FROZEN_CLASSES.get(type(part), type(part))
