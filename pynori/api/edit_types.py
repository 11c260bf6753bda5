"""Describes a class to the writer, so that it can edit documents without it (`documents/edits.py`).

That is possible if reading an object only converts the stored values to the declared types. A class with validators,
constraints, aliases or other options has no description, and the client edits its documents.
"""

from __future__ import annotations

import types
from decimal import Decimal
from enum import Enum, Flag
from functools import lru_cache
from typing import Any, Final, Literal, get_args, get_origin
from uuid import UUID

import msgspec

from pynori.api.mapping import shapes
from pynori.api.mapping.id_fields import find_id_field, is_numbered
from pynori.api.mapping.shapes import FieldShape, Shape, shape_of
from pynori.api.models import Model
from pynori.api.values import registered
from pynori.documents.edits import Tree
from pynori.runtime.time.builtin import Builtin

_SIMPLE_TYPES: Final[dict[Any, str]] = {
    Any: "any",
    str: "str",
    bool: "bool",
    int: "int",
    float: "number",
    Decimal: "number",
    Builtin.DATE: "date",
    Builtin.DATETIME: "datetime",
    UUID: "uuid",
}
_HARMLESS_OPTIONS: Final = {"frozen", "from_attributes", "title", "validate_assignment"}  # of a pydantic model
_CONSTANT_FACTORIES: Final = (None, list, dict, set, frozenset, tuple)


class NeedsClient(Exception):
    """The writer cannot do a part of an edit as the client would."""


def type_of(model: Model[Any]) -> Tree:
    """Return the type of a model's documents, which is None for dicts. Raises NeedsClient."""
    if not model.shapes:
        return None
    if (encoded := _encoded_type(model)) is None or not model.owns_unmarked:
        raise NeedsClient
    return encoded


def type_of_value(kind: Any) -> Tree:
    """Return the type for an annotation. Raises NeedsClient."""
    return _type(kind, ())


@lru_cache(shapes.CLASSES_CACHED)
def _encoded_type(model: Model[Any]) -> msgspec.Raw | None:
    if len(model.shapes) > 1 or model.kind is not model.shapes[0].of or registered(model.kind):
        return None
    try:
        return msgspec.Raw(msgspec.json.encode(_class_type(model.shapes[0], (), model.id_attribute)))
    except NeedsClient:
        return None


def _class_type(shape: Shape, outer: tuple[Shape, ...], id_attribute: str | None = None) -> Tree:
    """`outer` has the classes that contain this one. The field `id_attribute` gets the id, whatever is stored."""
    is_foreign = bool(outer) and (shape.library == "pydantic") != (outer[0].library == "pydantic")
    if shape in outer or is_foreign or not _only_converts(shape):
        raise NeedsClient
    fields = (field for field in shape.fields if field.attribute != id_attribute)
    # A document without an integer id is read with the number in its id, which only the client does.
    numbered = None if outer or (id_field := find_id_field(shape)) is None or not is_numbered(id_field) else id_field
    properties = [
        (field.name, _type(int, outer), False)
        if field is numbered
        else (field.name, _type(field.kind, (*outer, shape)), _may_be_missing(shape, field))
        for field in fields
    ]
    # No value fits an empty choice, so the writer leaves a document that has a former name to the client.
    properties += [(name, ("choice", ()), True) for field in shape.fields for name in field.other_names]
    return "class", properties


def _only_converts(shape: Shape) -> bool:
    if not shape.is_passive or not all(_is_ordinary(shape, field) for field in shape.fields):
        return False
    if shape.library == "pydantic":
        has_hook = any("__get_pydantic_core_schema__" in vars(base) for base in shape.of.__mro__[:-2])
        return shape.of.model_config.keys() <= _HARMLESS_OPTIONS and not (has_hook or shape.of.model_computed_fields)
    if shape.library == "msgspec":
        config = shape.of.__struct_config__
        return not (config.array_like or config.tag_field or config.forbid_unknown_fields or config.omit_defaults)
    return not hasattr(shape.of, "__pydantic_fields__")


def _is_ordinary(shape: Shape, field: FieldShape) -> bool:
    if field.is_constrained or field.is_custom or not field.is_stored:
        return False
    if shape.library == "pydantic":
        declared = shape.of.model_fields[field.attribute]
        return field.name == field.attribute and not (declared.validation_alias or declared.validate_default)
    in_class = next((vars(base)[field.attribute] for base in shape.of.__mro__ if field.attribute in vars(base)), None)
    has_descriptor = hasattr(in_class, "__set__") and not isinstance(in_class, types.MemberDescriptorType)
    return not has_descriptor and not field.name.startswith(("_", "@"))


def _may_be_missing(shape: Shape, field: FieldShape) -> bool:
    """A default that may differ at each read does not count, because an update stores it."""
    if shape.library == "typed dict":
        return field.attribute not in shape.of.__required_keys__
    return field.default is not None and shape.factory_of(field) in _CONSTANT_FACTORIES


def _type(kind: Any, outer: tuple[Shape, ...]) -> Tree:
    """Annotations are not unwrapped, because an alias or a `NewType` may hide a constraint."""
    arguments = get_args(kind)
    origin = get_origin(kind) or kind
    if (options := shapes.options_of(kind)) != [kind]:
        if len(options) > 1 or types.NoneType not in arguments:
            raise NeedsClient
        return "optional", _type(options[0], outer)
    if origin is Literal:
        return _choice(arguments)
    if not isinstance(origin, type) or registered(origin):
        raise NeedsClient
    if origin in _SIMPLE_TYPES:
        return _SIMPLE_TYPES[origin]
    if issubclass(origin, Enum) and not issubclass(origin, Flag):
        return _choice(tuple(member.value for member in origin))
    if origin is list:
        return "list", _type(arguments[0] if arguments else Any, outer)
    if origin is dict and arguments[:1] in ((), (str,)):
        return "dict", _type(arguments[-1] if arguments else Any, outer)
    if arguments or (shape := shape_of(origin)) is None:
        raise NeedsClient
    return _class_type(shape, outer)


def _choice(values: tuple[Any, ...]) -> Tree:
    if {type(value) for value in values} not in ({str}, {int}):
        raise NeedsClient
    return "choice", values
