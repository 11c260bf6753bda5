"""Tests quickly whether a document has each field just as its class writes it, so that a table needs no object.

The test is a msgspec decoder for the description of the class in `edit_types.py`, with all fields required.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache, partial
from types import GenericAlias
from typing import Annotated, Any, Final, Literal, cast
from uuid import UUID

import msgspec

from pynori.api.edit_types import NeedsClient, type_of
from pynori.api.mapping.shapes import CLASSES_CACHED
from pynori.api.models import Model
from pynori.runtime.time.builtin import Builtin

_SIMPLE_TYPES: Final = {
    kind.__name__.lower(): kind for kind in (str, bool, int, Builtin.DATE, Builtin.DATETIME, UUID)
} | {"number": float}
_NO_VALUE: Final[Any] = Annotated[int, msgspec.Meta(ge=1, le=0)]


@lru_cache(CLASSES_CACHED)
def written_form_test(model: Model[Any]) -> Callable[[bytes], bool] | None:
    """Return the test for the documents of a class, or None if only its objects can tell."""
    try:
        kind = _annotation_of(msgspec.json.decode(type_of(model)))
    except (NeedsClient, ValueError):  # A struct does not allow every name.
        return None
    return partial(_passes, msgspec.json.Decoder(kind).decode)


def _passes(decode: Callable[[bytes], object], text: bytes) -> bool:
    try:
        decode(text)
    except msgspec.DecodeError:
        return False
    return text.find(b'@class"') < 0


def _annotation_of(tree: Any) -> Any:
    match tree:
        case ["optional", inner]:
            return _annotation_of(inner) | None
        case ["choice", values]:
            return cast("Any", Literal)[tuple(values)] if values else _NO_VALUE
        case ["list", item]:
            return GenericAlias(list, _annotation_of(item))
        case ["dict", item]:
            return GenericAlias(dict, (str, _annotation_of(item)))
        case ["class", properties]:
            fields = []
            for position, (name, inner, _) in enumerate(properties):
                kind = _annotation_of(inner)
                default = None if kind is _NO_VALUE else msgspec.NODEFAULT
                fields.append((f"field{position}", kind, msgspec.field(name=name, default=default)))
            return msgspec.defstruct("Written", fields, kw_only=True, gc=False)
    return _SIMPLE_TYPES.get(tree, Any)
