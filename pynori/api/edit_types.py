"""Describes a class to the writer, so that it can edit documents without it (`documents/edits.py`).

That is possible if reading an object only converts the stored values to the declared types, and checks their
bounds and lengths. A class with validators or other options has no description, and the client edits its documents.
A read that needs only some fields may do with a description of those.
"""

from __future__ import annotations

import types
from collections.abc import Container, Sequence
from decimal import Decimal
from enum import Enum, Flag
from functools import lru_cache
from typing import Annotated, Any, Final, Literal, Union, get_args, get_origin
from uuid import UUID

import msgspec

from pynori.api.constraints import UnknownConstraint, constraint_tests
from pynori.api.mapping import shapes
from pynori.api.mapping.history import split_notes
from pynori.api.mapping.id_fields import find_id_field, is_numbered
from pynori.api.mapping.shapes import FieldShape, Shape, shape_of
from pynori.api.mapping.type_variables import expand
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
# The options of a pydantic model that change no value. The fields show what it makes of aliases and of unknown types.
_HARMLESS_OPTIONS: Final = {
    "alias_generator",
    "arbitrary_types_allowed",
    "from_attributes",
    "frozen",
    "json_schema_extra",
    "populate_by_name",
    "serialize_by_alias",
    "title",
    "validate_assignment",
    "validate_by_alias",
    "validate_by_name",
}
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


def type_of_fields(model: Model[Any], attributes: Container[str]) -> Tree:
    """Return a type with only some fields of a class. Raises NeedsClient.

    The caller must know that no code of the class changes these fields. A document of this type may be invalid.
    """
    if not _is_one_plain_class(model) or not model.owns_unmarked or model.is_tagged or model.relatives():
        raise NeedsClient
    (shape,) = model.shapes
    fields = [field for field in shape.fields if field.attribute in attributes]
    if _has_own_layout(shape) or not all(_is_read_by_name(shape, field) for field in fields):
        raise NeedsClient
    properties = [(field.name, _type(field.kind, (shape,)), _may_be_missing(shape, field)) for field in fields]
    return "class", properties + _absent_names(fields)


def type_of_value(kind: Any) -> Tree:
    """Return the type for an annotation. Raises NeedsClient."""
    return _type(kind, ())


@lru_cache(shapes.CLASSES_CACHED)
def _encoded_type(model: Model[Any]) -> msgspec.Raw | None:
    if not _is_one_plain_class(model):
        return None
    try:
        return msgspec.Raw(msgspec.json.encode(_class_type(model.shapes[0], (), model.id_attribute)))
    except NeedsClient:
        return None


def _is_one_plain_class(model: Model[Any]) -> bool:
    return len(model.shapes) == 1 and model.kind is model.shapes[0].of and not registered(model.kind)


def _class_type(shape: Shape, outer: tuple[Shape, ...], id_attribute: str | None = None) -> Tree:
    """`outer` has the classes that contain this one. The field `id_attribute` gets the id, whatever is stored."""
    is_foreign = bool(outer) and (shape.library == "pydantic") != (outer[0].library == "pydantic")
    if shape in outer or is_foreign or not _only_converts(shape):
        raise NeedsClient
    fields = (field for field in shape.fields if field.attribute != id_attribute)
    id_field = None if outer else find_id_field(shape)
    if id_field is not None and (id_field.is_constrained or _has_alias(shape, id_field)):
        raise NeedsClient
    # A document without an integer id is read with the number in its id, which only the client does.
    numbered = id_field if id_field is not None and is_numbered(id_field) else None
    properties = [
        (field.name, _type(int, outer), False)
        if field is numbered
        else (field.name, _type(field.kind, (*outer, shape), _notes_of(shape, field)), _may_be_missing(shape, field))
        for field in fields
    ]
    return "class", properties + _absent_names(shape.fields)


def _absent_names(fields: Sequence[FieldShape]) -> list[Tree]:
    """No value fits an empty choice, so the engine leaves a document that has a former name to the client."""
    return [(name, ("choice", ()), True) for field in fields for name in field.other_names]


def _only_converts(shape: Shape) -> bool:
    if not shape.is_passive or _has_own_layout(shape):
        return False
    if not all(_is_read_by_name(shape, field) for field in shape.fields):
        return False
    if shape.library == "pydantic":
        options = {name for name, value in shape.of.model_config.items() if (name, value) != ("extra", "ignore")}
        return options <= _HARMLESS_OPTIONS and not shape.of.model_computed_fields
    if shape.library == "msgspec":
        config = shape.of.__struct_config__
        return not (config.forbid_unknown_fields or config.omit_defaults)
    return True


def _has_own_layout(shape: Shape) -> bool:
    """Return whether a class may read its documents otherwise than as one property for each field."""
    if shape.library == "pydantic":
        return any("__get_pydantic_core_schema__" in vars(base) for base in shape.of.__mro__[:-2])
    if shape.library == "msgspec":
        config = shape.of.__struct_config__
        return bool(config.array_like or config.tag_field)
    return hasattr(shape.of, "__pydantic_fields__")


def _is_read_by_name(shape: Shape, field: FieldShape) -> bool:
    if field.is_custom or not field.is_stored:
        return False
    if shape.library == "pydantic":
        is_read_as_written = field.read_names[:1] == (field.name,) and not field.name.startswith(("_", "@"))
        return is_read_as_written and not shape.of.model_fields[field.attribute].validate_default
    if shape.library == "attrs" and getattr(shape.of.__attrs_attrs__, field.attribute).converter is not None:
        return False
    in_class = next((vars(base)[field.attribute] for base in shape.of.__mro__ if field.attribute in vars(base)), None)
    has_descriptor = hasattr(in_class, "__set__") and not isinstance(in_class, types.MemberDescriptorType)
    return not has_descriptor and not field.name.startswith(("_", "@"))


def _has_alias(shape: Shape, field: FieldShape) -> bool:
    return shape.library == "pydantic" and field.read_names != (field.attribute,)


def _notes_of(shape: Shape, field: FieldShape) -> Sequence[object]:
    """Return the constraints that pydantic has taken out of the annotation of a field."""
    return split_notes(shape.of.model_fields[field.attribute].metadata)[0] if shape.library == "pydantic" else ()


def _may_be_missing(shape: Shape, field: FieldShape) -> bool:
    """A default that may differ at each read does not count, because an update stores it."""
    if shape.library == "typed dict":
        return field.attribute not in shape.of.__required_keys__
    return field.default is not None and shape.factory_of(field) in _CONSTANT_FACTORIES


def _type(kind: Any, outer: tuple[Shape, ...], notes: Sequence[object] = ()) -> Tree:
    """`notes` are the extra arguments of `Annotated`. Only the class can check an alias that stands for Any."""
    if (definition := expand(kind)) is not kind and definition is not Any:
        return _type(definition, outer, notes)
    arguments = get_args(kind)
    if get_origin(kind) is Annotated:
        return _type(arguments[0], outer, (*arguments[1:], *notes))
    if shapes.options_of(kind) != [kind]:
        if get_origin(kind) is not Union or len(arguments) != 2 or types.NoneType not in arguments:
            raise NeedsClient
        (member,) = (argument for argument in arguments if argument is not types.NoneType)
        return "optional", _type(member, outer, notes)
    try:
        tests = constraint_tests(kind, notes)
    except UnknownConstraint:
        raise NeedsClient from None
    unconstrained = _unconstrained_type(kind, outer)
    return ("where", unconstrained, ("and", *tests)) if tests else unconstrained


def _unconstrained_type(kind: Any, outer: tuple[Shape, ...]) -> Tree:
    arguments = get_args(kind)
    origin = get_origin(kind) or kind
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
