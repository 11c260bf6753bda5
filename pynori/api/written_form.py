"""Tests quickly whether a document has each field just as its class writes it, so that a table needs no object.

The test is a msgspec decoder for the description of the class in `edit_types.py`, with all fields required.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import cached_property, lru_cache, partial
from types import GenericAlias
from typing import Annotated, Any, Final, Literal, cast
from uuid import UUID

import msgspec

from pynori.api.document import METADATA
from pynori.api.edit_types import NeedsClient, type_of, type_of_value
from pynori.api.mapping import dumpers, shapes
from pynori.api.mapping.marks import sole_shape_marked
from pynori.api.mapping.shapes import CLASSES_CACHED
from pynori.api.models import Model, model_of
from pynori.letters import to_lower
from pynori.runtime.time.builtin import Builtin

_SIMPLE_TYPES: Final = {
    to_lower(kind.__name__): kind for kind in (str, bool, int, Builtin.DATE, Builtin.DATETIME, UUID)
} | {"number": float}
_LEADING_MARK: Final = re.compile(rb'\{"@class":"([^"\\]*)",')
_NO_VALUE: Final[Any] = Annotated[int, msgspec.Meta(ge=1, le=0)]


@lru_cache(CLASSES_CACHED)
def written_form_test(model: Model[Any]) -> Callable[[bytes], bool] | None:
    """Return the test for the documents of a class, or None if only its objects can tell."""
    try:
        kind = _annotation_of(msgspec.json.decode(type_of(model)))
    except NeedsClient, ValueError:  # A struct does not allow every name.
        return None
    return partial(_passes, msgspec.json.Decoder(kind).decode)


def columns_test(columns: Sequence[tuple[str, Any, bool]]) -> Callable[[bytes], bool] | None:
    """Return the test for projections, or None. Each column has a name, an annotation and whether it may be null."""
    try:
        return _columns_test(tuple(columns))
    except TypeError:  # An annotation may have no hash.
        return None


@lru_cache(CLASSES_CACHED)
def _columns_test(columns: tuple[tuple[str, Any, bool], ...]) -> Callable[[bytes], bool] | None:
    properties = []
    try:
        for name, kind, may_be_null in columns:
            tree = type_of_value(kind)
            tree = tree[1] if tree[0] == "optional" else tree
            if tree == "any" and not may_be_null:
                return None
            properties.append((name, ("optional", tree) if may_be_null else tree, False))
        return partial(_passes, msgspec.json.Decoder(_annotation_of(("class", properties))).decode)
    except NeedsClient, ValueError:
        return None


class WrittenForms:
    """Gives documents their written form where that needs no object.

    It serves one table, since a program may define further subclasses, and a default may change.
    """

    def __init__(self, model: Model[Any]) -> None:
        self._model = model
        self._test = written_form_test(model)
        self._by_mark: dict[bytes, WrittenForms | None] = {}

    def of(self, text: bytes) -> bytes | None:
        """Return a document with the defaults that it lacks, or None if only its object can tell its values."""
        if (mark := _LEADING_MARK.match(text)) is None:
            return self._of_unmarked(text)
        if mark[1] not in self._by_mark:
            shape = sole_shape_marked(self._model.shapes, mark[1].decode())
            if shape is not None and shapes.shape_as_declared(self._model.shapes, shape) is not shape:
                shape = None  # A model cannot take type arguments.
            self._by_mark[mark[1]] = None if shape is None else WrittenForms(model_of(shape.of))
        forms = self._by_mark[mark[1]]
        written = None if forms is None else forms._of_unmarked(b"{" + text[mark.end() :])
        return None if written is None else mark[0] + written[1:]

    def _of_unmarked(self, text: bytes) -> bytes | None:
        if self._test is None:
            writes_defaults = self._model.shapes[0].library == "pydantic"
            return text if writes_defaults and self._model.shows_as_stored(text) else None
        if self._test(text):
            return text
        try:
            completed = msgspec.json.encode(self._decode_with_defaults(text))
        except msgspec.DecodeError:
            return None
        return completed if self._test(completed) else None

    @cached_property
    def _decode_with_defaults(self) -> Callable[[bytes], Any]:
        return msgspec.json.Decoder(_with_defaults(self._model.kind)).decode


def _with_defaults(kind: Any) -> Any:
    """Return an annotation that keeps the text of each value, adds constant defaults and refuses unknown names."""
    if not any(map(shapes.shape_of, shapes.types_within(kind))):
        return msgspec.Raw
    kind = shapes.sole(kind)
    if (shape := shapes.shape_of(kind)) is None:
        item = _with_defaults(shapes.item_of(kind))
        return (GenericAlias(list, item) if shapes.is_sequence(kind) else GenericAlias(dict, (str, item))) | None
    fields: list[Any] = []
    for position, field in enumerate(shape.fields):
        default: Any = msgspec.UNSET
        if field.default is not None and dumpers.default_of(shape, field) is not msgspec.UNSET:
            default = msgspec.Raw(dumpers.field_text(shape, field, field.default()))
        fields.append((f"field{position}", _with_defaults(field.kind), msgspec.field(name=field.name, default=default)))
    fields.append(("metadata", msgspec.Raw, msgspec.field(name=METADATA, default=msgspec.UNSET)))
    return msgspec.defstruct("Completed", fields, forbid_unknown_fields=True, gc=False) | None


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
        case ["where", *_]:
            raise NeedsClient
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
