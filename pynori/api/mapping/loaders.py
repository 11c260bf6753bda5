"""Builds the *loaders*, which parse JSON into a value of an annotation. `codec.py` explains the terms."""

from __future__ import annotations

import base64
import dataclasses
import enum
import sys
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from functools import cache, lru_cache, partial
from pathlib import PurePath
from types import NoneType
from typing import Any, Literal, get_args

import msgspec

from pynori.api.document import decode
from pynori.api.mapping import shapes
from pynori.api.mapping.codec import (
    CONCRETE_SEQUENCES,
    MISFITS,
    converted_fields,
    fields_by_any_name,
    has_private_fields,
    is_loose_array,
    is_plain_root,
    is_tuple_of_records,
    record_shapes,
    split_object,
)
from pynori.api.mapping.containers import CONTAINERS, build_mapping, configure_like_default
from pynori.api.mapping.contents import content_of, is_named_tuple, shapes_within
from pynori.api.mapping.equality import let_vectors_compare
from pynori.api.mapping.former_names import CurrentForm
from pynori.api.mapping.marks import CLASS, CLASS_SUFFIX, marks_in_root, shape_marked
from pynori.api.mapping.microseconds import keep_seconds
from pynori.api.mapping.shapes import FieldShape, Shape, is_a, item_of, options_of, origin_of, shape_of, types_within
from pynori.api.mapping.type_variables import bases_of
from pynori.api.mapping.unions import AmbiguousObject, choose_member, has_untagged_union, is_guessed
from pynori.api.mapping.vector import as_vector
from pynori.api.values import is_pydantic, registered, to_json
from pynori.runtime.reporting.callers import warn_caller
from pynori.runtime.time.builtin import unfrozen

Loader = Callable[[bytes], Any]
_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


def loader_of(kind: Any) -> Loader:
    """Return a function that parses JSON into a value of this kind, and raises one of MISFITS if it does not fit.

    The library's own parser is used unless the kind needs this module or the JSON contains `@class`. Raises NameError
    for an annotation that cannot be resolved.
    """
    kind = unfrozen(kind)
    native = _native_loader(kind)
    by_parts = cache(lambda: _loader_by_parts(kind))  # Built at its first use, since a class may contain itself.
    if native is not None:
        native = keep_seconds(kind, native, lambda text: by_parts()(text))

    def load(text: bytes) -> Any:
        return native(text) if native is not None and text.find(CLASS_SUFFIX) < 0 else by_parts()(text)

    form = current_form_of(kind)
    return (lambda text: load(form.of_text(text))) if form.is_needed_to_read else load


def current_form_of(kind: Any) -> CurrentForm:
    """Return what gives the fields in a kind's JSON their current names. Raises TypeError if those are ambiguous."""
    return CurrentForm(kind, _fits)


_class_loader = lru_cache(shapes.CLASSES_CACHED)(loader_of)


def _fits(kind: Any, text: bytes) -> bool:
    load = _class_loader(kind) if isinstance(kind, type) else loader_of(kind)
    try:
        load(text)
    except MISFITS:
        return False
    return True


def _native_loader(kind: Any) -> Loader | None:
    """Return the parser of msgspec or pydantic for a kind, or None if that cannot read all of it correctly."""
    if isinstance(kind, type) and is_pydantic(kind) and not registered(kind):
        validate = None if _escapes_pydantic(kind) else getattr(kind, "model_validate_json", None)
        return partial(_load_with_unions, kind) if validate and has_untagged_union(kind) else validate
    if any(map(_escapes_msgspec, types_within(kind))):
        return None
    try:
        return msgspec.json.Decoder(kind, dec_hook=_from_plain).decode
    except TypeError, RecursionError:  # a union that msgspec cannot tell apart, an InitVar, or a recursive alias
        return None


def _load_with_unions(model: Any, text: bytes) -> Any:
    value = model.model_validate_json(text)
    shape = shape_of(model)
    assert shape is not None
    if shape.root is not None:
        _record_loader(shape).check_unions({shape.root.name: msgspec.Raw(text)})
    elif text.startswith(b"{"):
        _record_loader(shape).check_unions(split_object(text))
    return value


def _needs_own_loader(kind: Any) -> bool:
    """Return whether only this module can read a type: a registered type, a vector or a NumPy array."""
    return bool(registered(origin_of(kind))) or shapes.is_vector(kind) or shapes.is_array(kind)


def _escapes_msgspec(kind: Any) -> bool:
    """Return whether msgspec cannot read this type itself."""
    if origin_of(kind) in CONTAINERS or _is_enum_literal(kind):
        return True
    if is_named_tuple(kind):
        return any(shape.library == "pydantic" for shape in shapes_within(content_of(kind)))
    shape = shape_of(kind)
    if shape is not None and shape.library == "typed dict" and _has_generic_base(shape.of):
        return True
    return _needs_own_loader(kind) or (shape is not None and (shape.library == "pydantic" or has_private_fields(shape)))


def _has_generic_base(model: type) -> bool:
    """Return whether a class gives type arguments to a base with fields. msgspec ignores those of a TypedDict."""
    return any(get_args(base) or _has_generic_base(base) for base in bases_of(model) if shape_of(base))


def _is_enum_literal(kind: Any) -> bool:
    """Return whether an annotation is a `Literal` that names a member of an enum."""
    return origin_of(kind) is Literal and any(isinstance(choice, enum.Enum) for choice in get_args(shapes.bare(kind)))


def _load_literal(choices: tuple[Any, ...], text: bytes) -> Any:
    """Return the choice of a `Literal` that is stored as this JSON."""
    normalized = to_json(decode(text))
    for choice in choices:
        if to_json(choice) == normalized:
            return choice
    raise ValueError(f"expected one of {to_json(choices).decode()}, got {normalized.decode():.60}")


def _escapes_pydantic(kind: Any) -> bool:
    """Return whether pydantic's JSON parser cannot read this type, or one inside it.

    That parser does not know our own types, reads a Decimal as a float, and validates nothing in a table of SQLModel.
    """
    return any(
        _needs_own_loader(inner_kind) or inner_kind is Decimal or getattr(inner_kind, "model_config", {}).get("table")
        for inner_kind in types_within(kind)
    )


def _from_plain(wanted: Any, value: Any) -> Any:
    """Reverse `values.plain`: build a type that msgspec does not know from the string or number that it was
    stored as.
    """
    if unfrozen(wanted) is not wanted:  # The annotation was evaluated while the time was frozen.
        return msgspec.convert(value, unfrozen(wanted))
    bases = (str, PurePath) if isinstance(value, str) else (int, float) if type(value) in (int, float) else ()
    return origin_of(wanted)(value) if is_a(wanted, bases) else value


def _loader_by_parts(kind: Any) -> Loader:
    """Return a loader that takes the outermost level of the JSON apart itself, and loads each part by its own kind."""
    origin, options = origin_of(kind), options_of(kind)
    if options != [kind]:
        return _union_loader(options, NoneType in get_args(shapes.bare(kind)))
    if custom := registered(origin):
        return lambda text: custom.decode(decode(text))
    if shapes.is_vector(kind):
        return lambda text: as_vector(decode(text), origin.dimensions)
    if shapes.is_array(kind):
        return lambda text: _array_of(decode(text), shapes.dtype_of(kind))
    if (shape := shape_of(kind)) is not None:
        return partial(_load_record, [shape], _record_loaders_for([kind]))
    if is_tuple_of_records(kind):
        load_items = _loader_by_parts(content_of(kind))
        return lambda text: origin(*load_items(text))
    if _is_enum_literal(kind):
        return partial(_load_literal, get_args(shapes.bare(kind)))
    if origin is bytes:
        return lambda text: base64.b64decode(decode(text).get("base64", ""))
    if shapes.is_mapping(kind):
        key_kind = (*get_args(shapes.bare(kind)), str)[0]  # `str`, if the annotation names no types
        load = loader_of(item_of(kind))
        members = msgspec.json.Decoder(dict[key_kind, msgspec.Raw], dec_hook=_from_plain).decode  # type: ignore[valid-type]
        return lambda text: build_mapping(kind, {key: load(bytes(raw)) for key, raw in members(text).items()})
    if shapes.is_sequence(kind):
        container_type = origin if origin in CONCRETE_SEQUENCES else list
        loader_at = cache(lambda position: loader_of(item_of(kind, position)))
        # Only a tuple of fixed length has a type for each position. Other sequences share one loader.
        is_fixed = origin is tuple and get_args(shapes.bare(kind))[-1:] != (...,)
        return lambda text: container_type(
            loader_at(index if is_fixed else 0)(bytes(raw)) for index, raw in enumerate(_items(text))
        )
    return msgspec.json.Decoder(Any if origin is Any else kind, dec_hook=_from_plain).decode


def _array_of(values: Any, dtype: Any) -> Any:
    """Build a NumPy array from a decoded JSON list, in which null stands for NaN."""
    numpy = sys.modules["numpy"]
    array = numpy.array(values, dtype)
    if dtype is None and array.dtype == object and all(item is None or type(item) is float for item in array.flat):
        return array.astype(float)
    return array


def _union_loader(options: list[Any], takes_none: bool) -> Loader:
    """Return a loader that follows `@class` if there is one, and otherwise takes a member that fits (`unions.py`)."""
    records = record_shapes(options)
    loader_for = _record_loaders_for(options)
    # Try `str` last, because a string may be the stored form of another member, such as a date.
    loaders = [
        (shape_of(option), loader_of(option)) for option in sorted(options, key=lambda option: origin_of(option) is str)
    ]

    def choose(first: Shape, value: Any, text: bytes) -> Any:
        fitting = [first]
        values = [value]
        for shape, loader in loaders:
            if shape is not None and shape in records[records.index(first) + 1 :]:
                with suppress(Exception):  # The code of a class may refuse the object of another in any way.
                    values.append(loader(text))
                    fitting.append(shape)
        return values[fitting.index(choose_member(fitting, split_object(text)))]

    def load(text: bytes) -> Any:
        if takes_none and text == b"null":
            return None
        if records and text.startswith(b"{") and CLASS in split_object(text):
            return _load_record(records, loader_for, text)
        reasons = []
        for shape, loader in loaders:
            try:
                value = loader(text)
            except AmbiguousObject:
                raise
            except MISFITS as error:
                reasons.append(str(error))
            else:
                if shape is not None and shape in records[:-1] and text.startswith(b"{"):
                    return choose(shape, value, text)
                return value
        raise ValueError("; or ".join(reasons))

    return load


def _load_record(declared: list[Shape], loader_for: Callable[[Shape], RecordLoader], text: bytes) -> Any:
    """Build an object of a declared class, or of the subclass that `@class` names."""
    shape = declared[0]
    if shape.root is not None and not text.startswith(b"{"):
        return loader_for(shape).load_root(text)
    members = split_object(text)
    if CLASS in members and CLASS not in shape.by_name:
        mark: Any = decode(members.pop(CLASS))
        if mark in marks_in_root(declared):
            return loader_for(shape).load_root(text)
        shape = shape_marked(declared, mark, members)
    return loader_for(shape).load(members) if shape.root is None else loader_for(shape).load_root(to_json(members))


def _record_loaders_for(options: list[Any]) -> Callable[[Shape], RecordLoader]:
    """Return a function that finds the loader of a class, with the type arguments that a union gives it."""
    records = record_shapes(options)
    return cache(lambda shape: _record_loader(shapes.shape_as_declared(records, shape)))


class RecordLoader:
    """Reads the objects of exactly one class, field by field."""

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._fields = fields_by_any_name(shape)
        self._form = current_form_of(shape.kind)
        parent = shape if shape.library == "pydantic" else None
        fields = {field.name: field for field in ([shape.root] if shape.root else shape.fields)}
        codec_fields = converted_fields(shape)
        self._is_plain_root = is_plain_root(shape)
        self._loose_arrays = list(filter(is_loose_array, codec_fields))
        # The names of the fields of a pydantic model that pydantic's own parser cannot read.
        self._escaping = {field.name for field in codec_fields if parent and _escapes_pydantic(field.kind)}
        self._unions = {field.name for field in codec_fields if parent and is_guessed(parent, field)}
        self._loader_of = cache(lambda name: loader_of(fields[name].kind))
        self._has_init_var = any(map(_is_init_var, getattr(shape.of, "__dataclass_fields__", {}).values()))
        let_vectors_compare(shape)

    def check_unions(self, members: dict[str, msgspec.Raw]) -> None:
        """Raise AmbiguousObject where pydantic would guess the class of an object."""
        for name in self._unions & members.keys():
            text = bytes(members[name])
            if b"{" not in text or CLASS_SUFFIX in text:  # `load` reads a value with marks itself.
                continue
            try:
                self._loader_of(name)(text)
            except AmbiguousObject, Warning:  # The program may treat warnings as errors.
                raise
            except Exception:
                continue  # A member may refuse, in any way, a form that a validator of the model converts.

    def load(self, members: dict[str, msgspec.Raw]) -> Any:
        """Build an object from its undecoded properties. Raises one of MISFITS."""
        shape = self._shape
        if self._form.is_needed_to_read:
            members = self._form.of_members(members)
        values = {}
        doubts: list[str] = []
        for name, raw in members.items():
            field = self._fields.get(name)
            if shape.library == "pydantic":
                if not name.endswith(CLASS):
                    values[name] = self._for_pydantic(field, bytes(raw), doubts)
            elif field is not None:
                try:
                    values[name] = configure_like_default(field, self._loader_of(name)(bytes(raw)))
                except MISFITS as error:
                    refusal = AmbiguousObject if isinstance(error, AmbiguousObject) else ValueError
                    raise refusal(f"{error} - in `{name}`") from error
        for field in self._loose_arrays:
            if (dtype := members.get(field.name + CLASS)) and hasattr(values.get(field.name), "astype"):
                values[field.name] = values[field.name].astype(decode(bytes(dtype)))
        if shape.library == "pydantic":
            self.check_unions(members)
            return self._validate_fields(values, doubts)
        return self._build_object(values)

    def _validate_fields(self, values: dict[str, Any], doubts: list[str]) -> Any:
        """Build a pydantic model. If it refuses the instances in fields with wrappers, it gets their plain data."""
        try:
            return self._validate(values, doubts)
        except Exception:  # A validator that expects plain data may fail in any way.
            names = [name for name in values if name in self._fields and _has_wrapper(self._fields[name].kind)]
            plain_parts = {name: data for name in names if (data := decode(to_json(values[name]))) != values[name]}
            if not plain_parts:
                raise
        value = self._validate(values | plain_parts, doubts)
        for name in plain_parts:
            if self._shape.value_of(value, self._fields[name]) != values[name]:
                warn_caller(f"the classes in `{name}` are guessed, since a validator refuses their instances")
        return value

    def load_root(self, text: bytes) -> Any:
        """Build a root model from its JSON. Raises one of MISFITS."""
        root = self._shape.root
        assert root is not None
        doubts: list[str] = []
        if self._is_plain_root:
            return self._validate(decode(text), doubts)
        self.check_unions({root.name: msgspec.Raw(text)})
        return self._validate(self._for_pydantic(root, text, doubts), doubts)

    def _validate(self, data: Any, doubts: list[str]) -> Any:
        value = self._shape.of.model_validate(data, strict=False)
        for doubt in doubts:
            warn_caller(doubt)
        return value

    def _for_pydantic(self, field: FieldShape | None, text: bytes, doubts: list[str]) -> Any:
        """Return the value to pass to `model_validate` for one property: loaded here if need be, or plain data.

        pydantic ignores the marks in plain data. A warning of that is added to `doubts`.
        """
        if field is not None and not field.is_custom and (field.name in self._escaping or CLASS_SUFFIX in text):
            try:
                return self._loader_of(field.name)(text)
            except AmbiguousObject:
                raise
            except MISFITS as error:  # A validator of the model may know this form, and pydantic words the error.
                if field.name in self._unions and CLASS_SUFFIX in text:
                    doubts.append(f"the classes in `{field.name}` are guessed, since its marks do not fit: {error}")
        return decode(text)

    def _build_object(self, values: dict[str, Any]) -> Any:
        """Build an object from the values of its fields. Like msgspec, bypass `__init__`, which may take other
        arguments.
        """
        shape, model = self._shape, self._shape.of
        if shape.library == "msgspec":
            return model(**{shape.by_name[name].attribute: value for name, value in values.items()})
        for field in shape.fields:
            if field.name in values:
                continue
            if field.default is not None:
                values[field.name] = field.default()
            elif field.name in getattr(model, "__required_keys__", [field.name]):
                raise ValueError(f"Object missing required field `{field.name}`")
        if shape.library == "typed dict":
            return values
        instance = model.__new__(model)
        for name, value in values.items():
            object.__setattr__(instance, name, value)
        if shape.library == "attrs":
            sys.modules["attr"].validate(instance)
            getattr(instance, "__attrs_post_init__", NoneType)()
        elif not self._has_init_var:
            # With an InitVar it cannot be called, and its results are among the stored fields anyway.
            getattr(instance, "__post_init__", NoneType)()
        return instance


def _has_wrapper(kind: Any) -> bool:
    """Return whether an annotation has a root model, a named tuple or a generic class at any depth."""
    return any(content_of(inner) is not None or (shape_of(inner) and get_args(inner)) for inner in types_within(kind))


def _is_init_var(field: dataclasses.Field[Any]) -> bool:
    return isinstance(field.type, dataclasses.InitVar) or "InitVar" in str(field.type)


_record_loader = lru_cache(shapes.CLASSES_CACHED)(RecordLoader)


def forget_loaders() -> None:
    _record_loader.cache_clear()
    _class_loader.cache_clear()
