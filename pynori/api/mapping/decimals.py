"""Reads the rows of a projection as dicts in which the values of `Decimal` fields are exact."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from decimal import Decimal
from typing import Any

import msgspec

from pynori.api.document import Document, decode, members_of
from pynori.api.mapping import shapes
from pynori.api.mapping.origins import is_list, is_object, texts_of_items
from pynori.api.records import Stored


def has_decimals(kind: Any) -> bool:
    return any(inner is Decimal for inner in shapes.types_within(kind))


def read_exactly(kinds: Mapping[str, Any], stored: Stored) -> Document:
    """Decode a row whose properties have these annotations."""
    document = Document.of(stored)
    members = members_of(stored.json)
    for name in kinds.keys() & document.keys():
        document[name] = _decode_as(kinds[name], members[name])
    return document


def _decode_as(kind: Any, text: msgspec.Raw) -> Any:
    options = list(map(shapes.bare, shapes.options_of(kind)))
    if Decimal in options and not (str in options and bytes(text).startswith(b'"')):
        with suppress(ArithmeticError):  # It is null, or a serializer has written it.
            return Decimal(bytes(text).decode().strip('"'))
    for option in options:
        if is_list(text) and shapes.is_sequence(option):
            return [_decode_as(shapes.item_of(option, index), item) for index, item in enumerate(texts_of_items(text))]
        if is_object(text) and shapes.is_mapping(option):
            return {key: _decode_as(shapes.item_of(option), item) for key, item in members_of(text).items()}
    if is_object(text):
        family = (shape for base in filter(None, map(shapes.shape_of, options)) for shape in base.family())
        kinds = {field.name: field.kind for shape in family for field in shape.fields}
        return {name: _decode_as(kinds.get(name, Any), item) for name, item in members_of(text).items()}
    return decode(text)
