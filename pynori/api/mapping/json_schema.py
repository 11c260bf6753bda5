"""Derives a JSON Schema from a class.

The schema describes the form in which `dumpers.py` stores objects, which differs from what the schemas of msgspec and
pydantic describe. It must accept every object that can be stored, so it is permissive wherever there is doubt. If the
program decides the stored form, as with a serializer or a registered type, the schema is `{}`, which accepts any value.
Additional properties are always allowed, because subclasses and `@class` need them.

A `kind` is a type annotation, and its *notes* are the extra arguments of `Annotated`, such as constraints.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Iterator
from datetime import date, time, timedelta
from decimal import Decimal
from itertools import pairwise
from pathlib import PurePath
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin
from uuid import UUID

import msgspec

from pynori.api.document import METADATA
from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import FieldShape, Shape, is_a, shape_of
from pynori.api.values import registered, to_json

JsonSchema = dict[str, Any]
_TYPES: list[tuple[type | tuple[type, ...], str]] = [
    (NoneType, "null"),
    (bool, "boolean"),
    ((int, enum.Flag), "integer"),
    ((float, Decimal), "number"),
    ((str, bytes, bytearray, date, time, timedelta, UUID, PurePath), "string"),
]
_BOUNDS = {"gt": "exclusiveMinimum", "ge": "minimum", "lt": "exclusiveMaximum", "le": "maximum"}
# Python and JSON Schema give these different meanings, so a pattern with one is left out.
_PYTHON_PATTERN = re.compile(
    r"\\[dDsSwWbBAZzNUa0-9<>]|\\[^ -~]|\{,|(?<!\\)\{(?!\d+(,\d*)?})|\(\?(?!:)|\[\^?]|\[:|&&|--|~~"
)
_PATTERN_TOKEN = re.compile(r"\\.|\[(?:\\.|[^]\\])*]|.", re.DOTALL)  # an escape, a class or a character
# Python's `$` also matches before a final line break, and its `.` excludes no other line terminator.
_PYTHON_TOKENS = {"$": r"\n?$", ".": r"[^\n]"}


def derive_schema(kind: Any, id_attribute: str | None) -> JsonSchema:
    """Return the schema of a class or a union of classes. The field `id_attribute` is not required."""
    deriver = _Deriver()
    classes = [deriver.of_class(shape, id_attribute) for shape in filter(None, map(shape_of, shapes.options_of(kind)))]
    definitions = {"$defs": deriver.definitions} if deriver.definitions else {}
    return {**_any_of(classes), **definitions}


class _Deriver:
    """Derives the schemas of classes and annotations, and collects those of nested classes for `$defs`."""

    def __init__(self) -> None:
        self.definitions: dict[str, JsonSchema] = {}
        self._names: dict[Shape, str] = {}

    def of_class(self, shape: Shape, id_attribute: str | None = None) -> JsonSchema:
        """Return the schema of a class with its subclasses.

        A field accepts whatever any of them stores in it, and is required only if all of them require it.
        """
        if getattr(shape.of, "__pydantic_root_model__", False) or any(map(_serializes_itself, shape.family())):
            return {}
        if getattr(getattr(shape.of, "__struct_config__", None), "array_like", False):
            return {"type": "array"}
        properties: dict[str, JsonSchema] = {}
        required: list[str] = []
        renames: list[JsonSchema] = []
        for field in shape.fields:
            if not field.is_stored or field.name == METADATA:
                continue
            versions = [(member, member.by_name.get(field.name)) for member in shape.family()]
            properties[field.name] = _any_of(
                self._of_field(member, member_field) for member, member_field in versions if member_field
            )
            is_required = field.attribute != id_attribute and all(
                member_field and _is_required(member, member_field) for member, member_field in versions
            )
            if field.read_names[1:]:
                renames.append(_under_first_name(field, properties[field.name], is_required))
            elif is_required:
                required.append(field.name)
        schema = {"type": "object", "properties": properties, **({"required": required} if required else {})}
        return schema | {"allOf": renames} if renames else schema

    def _of_field(self, shape: Shape, field: FieldShape) -> JsonSchema:
        if field.is_custom:
            return {}
        notes = shape.of.model_fields[field.attribute].metadata if shape.library == "pydantic" else ()
        schema = self._of_type(field.kind, shape, notes)
        has_constant_default = field.default is not None and shape.factory_of(field) is None
        defaults_to_none = has_constant_default and field.default is not None and field.default() is None
        return _or_null(schema) if defaults_to_none else schema

    def _of_type(self, kind: Any, owner: Shape, outer_notes: Iterable[Any] = ()) -> JsonSchema:
        """Return the schema of an annotation in the class `owner`, with the constraints of its notes and outer ones."""
        notes = list(_flatten([*outer_notes, *_annotations(kind)]))
        kind = shapes.bare(kind)
        if any(map(_changes_stored_form, notes)):
            return {}
        if get_origin(kind) not in (Union, UnionType):
            schema = self._of_plain_type(kind, owner)
            return schema and schema | _constraints(kind, schema, notes)
        members = [member for member in get_args(kind) if member not in (NoneType, msgspec.UnsetType)]
        schema = _any_of(self._of_type(member, owner, notes) for member in members)
        return _or_null(schema) if NoneType in get_args(kind) else schema

    def _of_plain_type(self, kind: Any, owner: Shape) -> JsonSchema:
        config = getattr(owner.of, "model_config", {})
        if registered(shapes.origin_of(kind)) or shapes.is_vector(kind) or config.get("json_encoders"):
            return {}
        if _is_open_enum(kind):
            return {}
        if get_origin(kind) is Literal or (is_a(kind, enum.Enum) and not is_a(kind, enum.Flag)):
            return {"enum": msgspec.json.decode(to_json(list(get_args(kind) or kind)))}
        if (shape := shape_of(kind)) is not None:
            return self._reference(shape)
        if shapes.is_mapping(kind):
            return {"type": "object", "additionalProperties": self._of_type(shapes.item_of(kind), owner)}
        if shapes.is_sequence(kind):
            return self._of_sequence(kind, owner)
        kind = shapes.stands_for(kind)
        is_temporal = is_a(kind, (date, time, timedelta))
        if is_temporal and (config.get("ser_json_temporal") or config.get("ser_json_timedelta")):
            return {"type": ["string", "number"]}
        if is_a(kind, bytes) and owner.library == "pydantic":
            return {"type": ["string", "object"]}
        return next(({"type": name} for bases, name in _TYPES if is_a(kind, bases)), {})

    def _of_sequence(self, kind: Any, owner: Shape) -> JsonSchema:
        arguments = get_args(kind)
        if shapes.origin_of(kind) is tuple and arguments and arguments[-1] is not ...:
            items = [self._of_type(argument, owner) for argument in arguments]
            return {"type": "array", "prefixItems": items, "minItems": len(items), "maxItems": len(items)}
        return {"type": "array", "items": self._of_type(shapes.item_of(kind), owner)}

    def _reference(self, shape: Shape) -> JsonSchema:
        """Return a `$ref` to a nested class, and add its schema to `$defs` if it is not there yet."""
        if shape not in self._names:
            name = re.sub(r"\W", "_", shape.of.__name__, flags=re.ASCII)
            if name in self.definitions:
                name = f"{name}-{len(self.definitions)}"
            self._names[shape] = name
            self.definitions[name] = {}  # Reserve the name first, since the class may contain itself.
            self.definitions[name] = self.of_class(shape)
        return {"$ref": f"#/$defs/{self._names[shape]}"}


def _under_first_name(field: FieldShape, schema: JsonSchema, is_required: bool) -> JsonSchema:
    """Return the rule that applies the schema of a field to the first of its names that an object has."""
    rule: JsonSchema = {"required": [field.name]} if is_required else {}
    for name in reversed(field.read_names):
        consequence = {} if name == field.name else {"then": {"properties": {name: schema}}}
        rule = {"if": {"required": [name]}, **consequence, "else": rule}
    return rule


def _serializes_itself(shape: Shape) -> bool:
    """Return whether a class has a serializer for whole objects, whose result need not be a JSON object."""
    return shape.library == "pydantic" and bool(shape.of.__pydantic_decorators__.model_serializers)


def _changes_stored_form(note: Any) -> bool:
    """Return whether a note makes pydantic write a value in another form than its type has."""
    name = (note if isinstance(note, type) else type(note)).__name__
    return "Serializer" in name or name == "Json"


def _is_open_enum(kind: Any) -> bool:
    """Return whether an enum has a `_missing_` of its own, by which it may accept values that it does not list."""
    return is_a(kind, enum.Enum) and kind._missing_.__module__ != enum.__name__


def _is_required(shape: Shape, field: FieldShape) -> bool:
    if field.is_custom or not field.is_stored or msgspec.UnsetType in get_args(shapes.bare(field.kind)):
        return False
    if shape.library == "typed dict":
        return field.name in shape.of.__required_keys__ and "NotRequired" not in repr(get_origin(field.kind))
    if shape.library == "pydantic":
        return bool(shape.of.model_fields[field.attribute].is_required())
    return field.default is None


def _any_of(schemas: Iterable[JsonSchema]) -> JsonSchema:
    """Return a schema that accepts what any of these does. If one accepts everything, so does the result."""
    distinct: list[JsonSchema] = []
    for schema in schemas:
        if schema not in distinct:
            distinct.append(schema)
    if not distinct or {} in distinct:
        return {}
    return distinct[0] if len(distinct) == 1 else {"anyOf": distinct}


def _or_null(schema: JsonSchema) -> JsonSchema:
    """Allow null too. This avoids `anyOf`, whose error would not say what is wrong inside the value."""
    if not schema or "else" in schema:
        return schema
    if "type" not in schema:
        return {"if": {"type": "null"}, "else": schema}
    names = schema["type"] if isinstance(schema["type"], list) else [schema["type"]]
    return schema if "null" in names else schema | {"type": [*names, "null"]}


def _annotations(kind: Any) -> Iterator[Any]:
    """Yield what `Annotated` says about a type, also within `Required`, `NotRequired` and `Final`."""
    while kind is not shapes.bare(kind) and get_args(kind):
        if get_origin(kind) is Annotated:
            yield from get_args(kind)[1:]
        kind = get_args(kind)[0]


def _flatten(notes: Iterable[Any]) -> Iterator[Any]:
    """Replace each of pydantic's `Field` by the constraints in it."""
    for note in notes:
        yield from note.metadata if type(note).__name__ == "FieldInfo" else [note]


def _constraints(kind: Any, schema: JsonSchema, notes: list[Any]) -> JsonSchema:
    """Translate the constraints of msgspec and pydantic, whose attributes have the same names."""
    keywords: dict[str, str] = {}
    if schema.get("type") in ("integer", "number"):
        keywords = _BOUNDS if schema["type"] == "number" else _BOUNDS | {"multiple_of": "multipleOf"}
    elif kind is str:
        keywords = {"min_length": "minLength", "max_length": "maxLength", "pattern": "pattern"}
    elif schema.get("type") == "array":
        keywords = {"min_length": "minItems", "max_length": "maxItems"}
    elif schema.get("type") == "object":
        keywords = {"min_length": "minProperties", "max_length": "maxProperties"}
    constraints = {}
    for attribute, keyword in keywords.items():
        for value in (getattr(note, attribute, None) for note in notes):
            is_number = isinstance(value, int | float | Decimal) and abs(value) != float("inf")
            if is_number:
                constraints[keyword] = value
            elif keyword == "pattern" and isinstance(value, str) and (pattern := _translate_pattern(value)):
                constraints[keyword] = pattern
    return constraints


def _translate_pattern(pattern: str) -> str:
    """Return a pattern of JSON Schema that matches all that Python's pattern does, or "" if none is known."""
    tokens = _PATTERN_TOKEN.findall(pattern)
    is_end_followed = any(token == "$" and after not in ("|", ")") for token, after in pairwise(tokens))
    if _PYTHON_PATTERN.search(pattern) or is_end_followed:
        return ""
    return "".join(_PYTHON_TOKENS.get(token, token) for token in tokens)
