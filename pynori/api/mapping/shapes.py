"""The fields of dataclasses, TypedDicts, and attrs, msgspec and pydantic models in one form, and their annotations."""

from __future__ import annotations

import dataclasses
import sys
import typing
from collections import abc, deque
from collections.abc import Callable, Iterator
from datetime import datetime
from functools import lru_cache, partial
from types import NoneType, UnionType
from typing import Any, Literal, NamedTuple, get_args, get_origin

import msgspec

from pynori.api.mapping.vector import Vector
from pynori.api.values import is_pydantic
from pynori.runtime.system.imports import loaded

CLASSES_CACHED = 1_024
SEQUENCES = (list, set, frozenset, tuple, deque, abc.Sequence, abc.MutableSequence, abc.Set, abc.Collection)
Library = Literal["dataclass", "attrs", "msgspec", "pydantic", "typed dict"]
_WRAPPERS = (typing.Annotated, typing.Required, typing.NotRequired, typing.Final)


class FieldShape(NamedTuple):
    attribute: str
    name: str  # in documents
    kind: Any
    default: Callable[[], Any] | None = None
    is_stored: bool = True
    is_custom: bool = False  # the class serializes it in its own way
    is_constrained: bool = False  # its type alone does not say which values are valid
    other_names: tuple[str, ...] = ()  # under which it is read too
    converter: Callable[[Any], Any] | None = None  # of attrs


class Shape:
    """is_passive: making an object runs no code of the class that could check, change or derive a field."""

    def __init__(self, of: Any, library: Library, fields: list[FieldShape], is_passive: bool) -> None:
        self.of = of
        self.library = library
        self.fields = fields
        self.is_passive = is_passive
        self.by_attribute = {each.attribute: each for each in fields}
        self.by_name = {each.name: each for each in fields}

    def family(self) -> Iterator[Shape]:
        """This shape and those of all subclasses, the newest definitions first."""
        yield self
        for each in reversed(self.of.__subclasses__()) if self.library != "typed dict" else ():
            if shape := shape_of(each):
                yield from shape.family()

    def factory_of(self, field: FieldShape) -> Any:
        """The function that makes the default of a field for each object, or None."""
        if self.library == "pydantic":
            return self.of.model_fields[field.attribute].default_factory
        return None if getattr(field.default, "func", None) is _constant else field.default

    def value_of(self, record: Any, field: FieldShape) -> Any:
        """UNSET for a field without a value."""
        if self.library == "typed dict":
            return record.get(field.name, msgspec.UNSET)
        return getattr(record, field.attribute, msgspec.UNSET)


def shape_of(kind: Any) -> Shape | None:
    """None for a type without fields. Raises: NameError for an annotation that cannot be resolved."""
    origin: Any = origin_of(kind)
    return _shape_of(origin) if isinstance(origin, type) else None


@lru_cache(CLASSES_CACHED)
def _shape_of(model: Any) -> Shape | None:
    if is_pydantic(model):
        return _of_pydantic(model)
    is_passive = not hasattr(model, "__post_init__") and not hasattr(model, "__attrs_post_init__")
    if issubclass(model, msgspec.Struct):
        fields = [
            _field(each.name, each.encode_name, each.type, _default(each.default, each.default_factory))
            for each in msgspec.structs.fields(model)
        ]
        return Shape(model, "msgspec", fields, is_passive)
    is_typed_dict = issubclass(model, dict) and hasattr(model, "__required_keys__")
    if not (is_typed_dict or hasattr(model, "__attrs_attrs__") or dataclasses.is_dataclass(model)):
        return None
    hints = typing.get_type_hints(model, localns={model.__name__: model}, include_extras=True)
    if is_typed_dict:
        return Shape(model, "typed dict", [_field(name, name, kind, None) for name, kind in hints.items()], True)
    if dataclasses.is_dataclass(model):
        fields = [
            _field(each.name, each.name, hints[each.name], _default(each.default, each.default_factory))
            for each in dataclasses.fields(model)
        ]
        return Shape(model, "dataclass", fields, is_passive)
    fields = []
    for each in model.__attrs_attrs__:
        factory = getattr(each.default, "factory", None)
        default = _default(each.default, factory) if not getattr(each.default, "takes_self", False) else None
        field = _field(each.name, each.name, hints.get(each.name, each.type or Any), default)
        if each.converter is not None:
            field = field._replace(is_constrained=True, converter=_converter_of(each))
        fields.append(field)
    return Shape(model, "attrs", fields, is_passive and not any(each.validator for each in model.__attrs_attrs__))


def _converter_of(attribute: Any) -> Callable[[Any], Any] | None:
    """None for a converter of attrs that needs the object."""
    converter = attribute.converter
    if not hasattr(converter, "takes_self"):
        return typing.cast("Callable[[Any], Any]", converter)
    more = [attribute] if converter.takes_field else []
    return None if converter.takes_self else lambda value: converter.converter(value, *more)


def set_field(record: Any, attribute: str, value: Any) -> None:
    """Set a field without the checks of the class, also in a frozen object."""
    if isinstance(record, msgspec.Struct):
        msgspec.structs.force_setattr(record, attribute, value)
    else:
        object.__setattr__(record, attribute, value)


def _field(attribute: str, name: str, kind: Any, default: Callable[[], Any] | None) -> FieldShape:
    return FieldShape(attribute, name, kind, default, is_constrained="Annotated" in repr(kind))


def _default(value: Any, factory: Any) -> Callable[[], Any] | None:
    if callable(factory):
        return typing.cast("Callable[[], Any]", factory)
    is_missing = value is dataclasses.MISSING or value is msgspec.NODEFAULT or type(value).__name__ == "_Nothing"
    return None if is_missing or value is msgspec.UNSET else partial(_constant, value)


def _constant(value: Any) -> Any:
    return value


def _of_pydantic(model: Any) -> Shape:
    if getattr(model, "__pydantic_root_model__", False):
        return Shape(model, "pydantic", [], False)
    if not getattr(model, "__pydantic_complete__", True):
        model.model_rebuild(raise_errors=False)
    code = model.__pydantic_decorators__
    serialized = {name for each in code.field_serializers.values() for name in each.info.fields}
    fields = []
    for attribute, each in model.model_fields.items():
        name, alias = each.serialization_alias or attribute, each.validation_alias or attribute
        has_default = not each.is_required() and not getattr(each, "default_factory_takes_validated_data", False)
        is_custom = any("Serializer" in type(part).__name__ for part in each.metadata)
        fields.append(
            FieldShape(
                attribute, name, each.annotation,
                partial(each.get_default, call_default_factory=True) if has_default else None, not each.exclude,
                is_custom or bool(code.model_serializers or serialized & {attribute, "*"}),
                bool(each.metadata) or "Annotated" in repr(each.annotation),
                tuple(one for one in getattr(alias, "choices", [alias]) if isinstance(one, str) and one != name),
            )
        )  # fmt: skip
    has_code = code.validators or code.field_validators or code.root_validators or code.model_validators
    return Shape(model, "pydantic", fields, not (has_code or model.__pydantic_post_init__))


def stands_for(kind: Any) -> Any:
    """The plain type of one that pydantic validates, such as `EmailStr`, a URL or `AwareDatetime`, else the type."""
    module, name = getattr(kind, "__module__", ""), getattr(kind, "__name__", "")
    if module in ("pydantic.networks", "ipaddress"):
        return str
    return datetime if module == "pydantic.types" and name.endswith(("Date", "Datetime")) else kind


def bare(kind: Any) -> Any:
    """An annotation without what only decorates it. A type variable is Any."""
    while True:
        if get_origin(kind) in _WRAPPERS:
            kind = get_args(kind)[0]
        elif hasattr(kind, "__supertype__"):
            kind = kind.__supertype__
        elif type(kind).__name__ == "TypeAliasType":
            kind = kind.__value__
        else:
            return Any if isinstance(kind, typing.TypeVar) or kind is object else kind


def origin_of(kind: Any) -> Any:
    """`list` for `list[int]`."""
    if type(kind) is type:
        return kind
    kind = bare(kind)
    origin = get_origin(kind)
    return kind if origin is None else origin_of(origin) if type(origin).__name__ == "TypeAliasType" else origin


def options_of(kind: Any) -> list[Any]:
    """The members of a union but None, or the one type."""
    if origin_of(kind) not in (typing.Union, UnionType):
        return [kind]
    return [each for member in get_args(bare(kind)) for each in options_of(member) if each is not NoneType]


def sole(kind: Any) -> Any:
    """`X` for `X | None`, and Any for a union of more."""
    options = options_of(kind)
    return bare(options[0]) if len(options) == 1 else Any


def is_a(kind: Any, base: type | tuple[type, ...]) -> bool:
    origin = origin_of(kind)
    return isinstance(origin, type) and issubclass(origin, base)


def is_sequence(kind: Any) -> bool:
    return origin_of(kind) in SEQUENCES


def is_mapping(kind: Any) -> bool:
    return is_a(kind, abc.Mapping) and shape_of(kind) is None


def is_array(kind: Any) -> bool:
    return is_a(kind, loaded("numpy", "ndarray") or ())


def is_vector(kind: Any) -> bool:
    return is_a(kind, Vector)


def item_of(kind: Any, position: int | None = None) -> Any:
    """The type of a sequence's items, or of a mapping's values."""
    arguments = get_args(bare(kind))
    if origin_of(kind) is tuple and arguments[-1:] != (...,):
        return arguments[position] if position is not None and position < len(arguments) else Any
    return Any if not arguments else arguments[-1] if is_mapping(kind) else arguments[0]


def dtype_of(kind: Any) -> Any:
    """The scalar type in the annotation of an array; None: it names none."""
    numpy = sys.modules["numpy"]
    for each in get_args(bare(kind)):
        if each in numpy.sctypeDict.values():
            return each
        if get_origin(each) is numpy.dtype:
            return dtype_of(each)
    return None


def types_within(kind: Any, seen: set[type] | None = None) -> Iterator[Any]:
    """A type, and all that its values may contain."""
    seen = set() if seen is None else seen
    yield (kind := bare(kind))
    inner = [] if get_origin(kind) is Literal or is_array(kind) else list(get_args(kind))
    if (shape := shape_of(kind)) is not None and shape.of not in seen:
        seen.add(shape.of)
        inner += [each.kind for each in shape.fields if each.is_stored]
    for each in inner:
        yield from types_within(each, seen)
