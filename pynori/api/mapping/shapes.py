"""Describes users' classes in one form, whichever library they come from, and inspects type annotations.

A `Shape` describes a dataclass, a TypedDict, or an attrs, msgspec or pydantic model, and a `FieldShape` one of its
fields. The rest of the API works with these, so that it rarely has to know the library.

A `kind` is a type annotation, such as `list[int] | None`. The functions in the second half of this module take
annotations apart.

**Invariant:** the kind of a field has no type variable. `Box[int]` and `Box[str]` have a shape each, in which the
variables are resolved through the arguments, the bases and the bounds. No user of a shape resolves any.
"""

from __future__ import annotations

import dataclasses
import sys
import typing
from collections import Counter, abc, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from types import NoneType, UnionType
from typing import Any, Literal, NamedTuple, get_args, get_origin

import msgspec

from pynori.api.mapping.core_schemas import aliases_within
from pynori.api.mapping.forward_references import complete_inner_models, is_complete, try_to_complete
from pynori.api.mapping.hidden_types import reveal_hidden_types
from pynori.api.mapping.history import refuse_as_default, split_annotation, split_notes
from pynori.api.mapping.inspection import annotations_of
from pynori.api.mapping.naming_rules import with_derived_names
from pynori.api.mapping.type_variables import bind, bind_field, bind_subclass, expand, is_alias, refuse_endless_alias
from pynori.api.mapping.vector import Vector
from pynori.api.values import is_pydantic
from pynori.runtime.system.imports import loaded
from pynori.runtime.time.builtin import Builtin, unfrozen

CLASSES_CACHED = 1_024
has_renamed_fields = False  # of any class so far. It is only ever set, and until then no value can be hidden.
generation = object()  # It is replaced for each new shape, so that a finding about subclasses can be cached until then.
SEQUENCES = (list, set, frozenset, tuple, deque, abc.Sequence, abc.MutableSequence, abc.Set, abc.Collection)
Library = Literal["dataclass", "attrs", "msgspec", "pydantic", "typed dict"]
_WRAPPERS = (typing.Annotated, typing.Required, typing.NotRequired, typing.Final)


class FieldShape(NamedTuple):
    """One field of a class. `attribute` is its name in Python, and `default` a function that returns its default."""

    attribute: str
    name: str  # Its name in documents.
    kind: Any
    default: Callable[[], Any] | None = None
    is_stored: bool = True
    is_custom: bool = False  # the class serializes it in its own way
    is_constrained: bool = False  # its type alone does not say which values are valid
    other_names: tuple[str, ...] = ()  # The aliases and former names under which it is also read.
    converter: Callable[[Any], Any] | None = None  # Its converter, in an attrs class.
    former_names: tuple[str, ...] = ()  # Those of `other_names` that `Formerly` declares.
    # `name` and `other_names`, of which the first that a document has counts. It is empty if only pydantic can tell.
    read_names: tuple[str, ...] = ()

    @property
    def has_history(self) -> bool:
        """Whether an earlier class may have stored it under another name. `populate_by_name` does not imply that."""
        return bool(self.former_names) or any(name != self.attribute for name in self.other_names)


class Shape:
    """The fields of the class `of`. `kind` is that class with its type arguments, if it has any.

    The class is *passive* if creating an object runs none of its own code that could check, change or derive a field,
    such as a validator or `__post_init__`.
    """

    def __init__(self, kind: Any, library: Library, fields: list[FieldShape], is_passive: bool) -> None:
        self.kind = kind
        self.of: Any = get_origin(kind) or kind
        self.library = library
        self.fields = fields
        self.is_passive = is_passive
        self.is_provisional = not is_complete(self.of)  # Forward references hide what its fields hold.
        self.root: FieldShape | None = None  # The value of a pydantic root model, which is stored in place of fields.
        self.by_attribute = {field.attribute: field for field in fields}
        self.by_name = {field.name: field for field in fields}
        uses = Counter(name for field in fields for name in (field.name, *field.other_names))
        self.unread_attributes = self.by_attribute.keys() - uses.keys()  # They mean nothing in a document.
        self.shared_names = {name for name, count in uses.items() if count > 1}
        self.with_several_names = [field for field in fields if field.read_names[1:]]
        # The fields whose value can move to their current name, because no other field reads its property.
        self.renamed = [field for field in self.with_several_names if self.shared_names.isdisjoint(field.other_names)]
        global generation, has_renamed_fields
        generation = object()
        if self.with_several_names:
            has_renamed_fields = True

    def family(self) -> Iterator[Shape]:
        """Yield this shape and those of all subclasses, the newest definitions first."""
        yield self
        if self.library == "typed dict":
            return
        for subclass in reversed(self.of.__subclasses__()):
            if shape := shape_of(bind_subclass(subclass, self.kind)):
                yield from shape.family()

    def own_names(self, field: FieldShape) -> tuple[str, ...]:
        """Return the current name of a field, and those of its other names that no other field reads."""
        return tuple(name for name in field.read_names if name == field.name or name not in self.shared_names)

    def factory_of(self, field: FieldShape) -> Any:
        """Return the function that makes a field's default for each object, or None if the default is constant or
        missing.
        """
        if self.library == "pydantic":
            return self.of.model_fields[field.attribute].default_factory
        return None if getattr(field.default, "func", None) is _constant else field.default

    def value_of(self, record: Any, field: FieldShape) -> Any:
        """Return the value of a field in an object, or UNSET if it has none."""
        if self.library == "typed dict":
            return record.get(field.name, msgspec.UNSET)
        return getattr(record, field.attribute, msgspec.UNSET)


def shape_of(kind: Any) -> Shape | None:
    """Return the shape of a class, or None for a type without fields. Raises NameError for an unresolvable
    annotation.
    """
    origin: Any = origin_of(kind)
    if not isinstance(origin, type):
        return None
    shape = _shape_of(origin)
    if shape is not None and shape.is_provisional and try_to_complete(origin):
        shape = _completed_shape(origin)
    if shape is None or kind is origin or not hasattr(origin, "__parameters__"):
        return shape
    kind = bare(kind)
    return _generic_shape(_Generic(kind)) if get_origin(kind) is origin else shape


def shape_as_declared(declared: Sequence[Shape], shape: Shape) -> Shape:
    """Return the shape of a class with the type arguments that the members of a union give it, if they agree."""
    bases = [base for base in declared if base.kind is not base.of and base.of in shape.of.__mro__]
    versions = {base for base in bases if base.of is shape.of}
    versions = versions or {member for base in bases for member in base.family() if member.of is shape.of}
    return versions.pop() if len(versions) == 1 else shape


@dataclasses.dataclass(frozen=True)
class _Generic:
    """A class with type arguments as the key of a cache. The arguments may have no hash."""

    kind: Any

    def __hash__(self) -> int:
        return hash(get_origin(self.kind))


@lru_cache(CLASSES_CACHED)
def _generic_shape(generic: _Generic) -> Shape | None:
    return _shape_of.__wrapped__(generic.kind)


@lru_cache(CLASSES_CACHED)
def _completed_shape(model: type) -> Shape:
    return _of_pydantic(model)


@lru_cache(CLASSES_CACHED)
def _shape_of(owner: Any) -> Shape | None:
    model: Any = get_origin(owner) or owner
    if is_pydantic(model):
        return _of_pydantic(model)
    is_passive = not hasattr(model, "__post_init__") and not hasattr(model, "__attrs_post_init__")
    if issubclass(model, msgspec.Struct):
        reveal_hidden_types(model)
        fields = [
            _field(
                model,
                declared.name,
                declared.encode_name,
                bind(declared.type, {}),  # msgspec has applied the arguments.
                _default(declared.default, declared.default_factory),
            )
            for declared in msgspec.structs.fields(owner)
        ]
        return Shape(owner, "msgspec", fields, is_passive)
    is_typed_dict = issubclass(model, dict) and hasattr(model, "__required_keys__")
    if not (is_typed_dict or hasattr(model, "__attrs_attrs__") or dataclasses.is_dataclass(model)):
        return None
    reveal_hidden_types(model)
    hints = typing.get_type_hints(model, localns={model.__name__: model}, include_extras=True)
    hints = {name: bind_field(owner, name, kind) for name, kind in hints.items()}
    if is_typed_dict:
        return Shape(owner, "typed dict", [_field(model, name, name, kind, None) for name, kind in hints.items()], True)
    if dataclasses.is_dataclass(model):
        fields = [
            _field(
                model,
                declared.name,
                declared.name,
                hints[declared.name],
                _default(declared.default, declared.default_factory),
            )
            for declared in dataclasses.fields(model)
        ]
        return Shape(owner, "dataclass", _with_own_aliases(model, fields), is_passive)
    fields = []
    for declared in model.__attrs_attrs__:
        factory = getattr(declared.default, "factory", None)
        default = _default(declared.default, factory) if not getattr(declared.default, "takes_self", False) else None
        field = _field(model, declared.name, declared.name, hints.get(declared.name, declared.type or Any), default)
        if declared.converter is not None:
            field = field._replace(is_constrained=True, converter=_converter_of(declared))
        fields.append(field)
    return Shape(
        owner, "attrs", fields, is_passive and not any(declared.validator for declared in model.__attrs_attrs__)
    )


def _with_own_aliases(model: Any, fields: list[FieldShape]) -> list[FieldShape]:
    """Give the fields of a pydantic dataclass their aliases as other names. They are stored under their attributes.

    An alias that names another field too is left out, because a property can move to only one field.
    """
    aliases = aliases_within(model).get(model)
    if not aliases:
        return fields
    choices = {field.name: [field.name] for field in fields}
    for attribute in choices.keys() & aliases.keys():
        choices[attribute] += [name for name in aliases[attribute].choices if isinstance(name, str)]
        choices[attribute].append(aliases[attribute].written)
    uses = Counter(name for field in fields for name in {*choices[field.name], *field.former_names})
    return [
        _with_names(field, [field.name, *(name for name in choices[field.name] if uses[name] == 1)], field.former_names)
        for field in fields
    ]


def _converter_of(attribute: Any) -> Callable[[Any], Any] | None:
    """Return the converter of an attrs field as a function of the value alone, or None if it needs the object too."""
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


def _field(model: Any, attribute: str, name: str, kind: Any, default: Callable[[], Any] | None) -> FieldShape:
    kind, former_names = split_annotation(kind)
    field = FieldShape(attribute, name, kind, default, is_constrained="Annotated" in repr(kind))
    return _with_names(field, [name], with_derived_names(model, former_names) + _inherited_names(model, attribute))


def _inherited_names(model: Any, attribute: str) -> tuple[str, ...]:
    """Return the former names of a field that a subclass annotates again, as it must to change the default."""
    annotating = [base for base in model.__mro__ if attribute in annotations_of(base)]
    for base in annotating[1:]:
        with suppress(NameError):
            if (shape := shape_of(base)) is not None and attribute in shape.by_attribute:
                return shape.by_attribute[attribute].former_names
    return ()


def _with_names(field: FieldShape, choices: list[Any], former_names: tuple[str, ...]) -> FieldShape:
    """Return a field with all its names. `choices` has the names and alias paths that its library tries, in order."""
    names = tuple(dict.fromkeys(name for name in (*choices, *former_names) if isinstance(name, str)))
    is_known = field.is_stored and field.name in choices and all(isinstance(choice, str) for choice in choices)
    return field._replace(
        other_names=tuple(name for name in names if name != field.name),
        former_names=tuple(name for name in dict.fromkeys(former_names) if name != field.name),
        read_names=names if is_known else (),
    )


def _choices_of(model: Any, attribute: str) -> list[Any]:
    """Return the names and alias paths from which pydantic reads a field, in the order in which it tries them."""
    config = model.model_config
    alias = model.model_fields[attribute].validation_alias
    if alias is None or config.get("validate_by_alias") is False:
        return [attribute]
    by_name = [attribute] if config.get("populate_by_name") or config.get("validate_by_name") else []
    return [*getattr(alias, "choices", [alias]), *by_name]


def _default(value: Any, factory: Any) -> Callable[[], Any] | None:
    """Return a function that makes a field's default, or None if `value` is a library's marker for "no default"."""
    refuse_as_default(value)
    if callable(factory):
        return typing.cast("Callable[[], Any]", factory)
    is_missing = value is dataclasses.MISSING or value is msgspec.NODEFAULT or type(value).__name__ == "_Nothing"
    return None if is_missing or value is msgspec.UNSET else partial(_constant, value)


def _constant(value: Any) -> Any:
    return value


def _of_pydantic(model: Any) -> Shape:
    if try_to_complete(model):
        complete_inner_models(model)
    decorators = model.__pydantic_decorators__
    fields_with_serializer = {
        name for serializer in decorators.field_serializers.values() for name in serializer.info.fields
    }
    fields = []
    for attribute, info in model.model_fields.items():
        refuse_as_default(info.default)
        name = info.serialization_alias or attribute
        kind, inner_names = split_annotation(bind(info.annotation, {}, is_pydantic=True))
        notes, former_names = split_notes(info.metadata)
        has_default = not info.is_required() and not getattr(info, "default_factory_takes_validated_data", False)
        is_custom = any("Serializer" in type(part).__name__ for part in info.metadata)
        field = FieldShape(
            attribute,
            name,
            kind,
            default=partial(info.get_default, call_default_factory=True) if has_default else None,
            is_stored=not info.exclude,
            is_custom=is_custom or bool(decorators.model_serializers or fields_with_serializer & {attribute, "*"}),
            is_constrained=bool(notes) or "Annotated" in repr(kind),
        )
        former_names = with_derived_names(model, former_names + inner_names) + _inherited_names(model, attribute)
        fields.append(_with_names(field, _choices_of(model, attribute), former_names))
    if getattr(model, "__pydantic_root_model__", False):
        shape = Shape(model, "pydantic", [], is_passive=False)
        shape.root = fields[0]
        return shape
    has_code = (
        decorators.validators
        or decorators.field_validators
        or decorators.root_validators
        or decorators.model_validators
    )
    return Shape(model, "pydantic", fields, not (has_code or model.__pydantic_post_init__))


def stands_for(kind: Any) -> Any:
    """Return the plain type behind a validated one, such as `str` for `EmailStr` or a URL. Other types are
    unchanged.
    """
    module, name = getattr(kind, "__module__", ""), getattr(kind, "__name__", "")
    if module in ("pydantic.networks", "ipaddress"):
        return str
    return Builtin.DATETIME if module == "pydantic.types" and name.endswith(("Date", "Datetime")) else kind


def bare(kind: Any) -> Any:
    """Strip `Annotated`, `Required`, `Final`, `NewType` and aliases from an annotation. A type variable becomes Any."""
    if kind is Any:
        return kind
    while True:
        origin: Any = get_origin(kind)
        if origin in _WRAPPERS:
            kind = get_args(kind)[0]
        elif (definition := expand(kind)) is not kind:
            kind = definition
        else:
            return Any if isinstance(kind, typing.TypeVar) or kind is object else unfrozen(kind)


def origin_of(kind: Any) -> Any:
    """Return the class of an annotation without its arguments, such as `list` for `list[int]`."""
    if type(kind) is type or kind is Any:
        return kind
    kind = bare(kind)
    origin = get_origin(kind)
    if origin is None:
        return kind
    return origin_of(origin) if is_alias(origin) else origin


def options_of(kind: Any) -> list[Any]:
    """Return the members of a union other than None. For any other annotation, return a list with only that."""
    if origin_of(kind) not in (typing.Union, UnionType):
        return [kind]
    return [option for member in get_args(bare(kind)) for option in options_of(member) if option is not NoneType]


def sole(kind: Any) -> Any:
    """Return `X` for both `X` and `X | None`, and Any for a union of several types."""
    if kind is Any or (type(kind) is type and kind is not object):
        return kind
    options = options_of(kind)
    return bare(options[0]) if len(options) == 1 else Any


def is_a(kind: Any, base: type | tuple[type, ...]) -> bool:
    """Return whether the class of an annotation is a subclass of `base`."""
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
    """Return the type of a sequence's items or of a mapping's values. For a fixed tuple, `position` selects the
    item.
    """
    arguments = get_args(bare(kind))
    if origin_of(kind) is tuple and arguments[-1:] != (...,):
        return arguments[position] if position is not None and position < len(arguments) else Any
    if not arguments:
        return Any
    if not is_mapping(kind):
        return arguments[0]
    if is_a(kind, Counter):
        return int
    return arguments[1] if len(arguments) == 2 else Any


def dtype_of(kind: Any) -> Any:
    """Return the scalar type in the annotation of a NumPy array, or None if it names none."""
    numpy = sys.modules["numpy"]
    for argument in get_args(bare(kind)):
        if argument in numpy.sctypeDict.values():
            return argument
        if get_origin(argument) is numpy.dtype:
            return dtype_of(argument)
    return None


def types_within(kind: Any, seen: set[Shape] | None = None) -> Iterator[Any]:
    """Yield a type, and recursively the types of everything that its values may contain."""
    seen = set() if seen is None else seen
    refuse_endless_alias(get_args(kind)[0] if get_origin(kind) in _WRAPPERS else kind)
    kind = bare(kind)
    yield kind
    inner = [] if get_origin(kind) is Literal or is_array(kind) else list(get_args(kind))
    if (shape := shape_of(kind)) is not None and shape not in seen:
        seen.add(shape)
        inner += [field.kind for field in shape.fields if field.is_stored]
    for inner_kind in inner:
        yield from types_within(inner_kind, seen)
