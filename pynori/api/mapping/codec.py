"""Converts values to and from JSON, guided by their type annotations.

An annotation is called a `kind`. For each kind, `dumper_of` builds a *dumper*, which prepares a value for `to_json`,
and `loader_of` builds a *loader*, which parses JSON into a value. A *record* is an object of a class with fields, and a
`Shape` describes such a class (`shapes.py`).

msgspec and pydantic do the work wherever they preserve a value. This module takes a value apart only around what they
would lose:

- the class of a subclass, of a union's member or of a `marked` class, which is stored in the property `@class`;
- the dtype of an array whose annotation names none, which is stored in `NAME@class`;
- private fields, the decimal places of a Decimal in pydantic, and types that the user has registered.

A dumper returns its very argument if `to_json` can write that as it is. A kind whose values never need preparing has no
dumper.
"""

from __future__ import annotations

import base64
import dataclasses
import enum
import sys
from collections import OrderedDict
from collections.abc import Callable, Mapping
from contextlib import suppress
from decimal import Decimal
from functools import cache, lru_cache, partial
from pathlib import PurePath
from types import NoneType
from typing import Any, Literal, get_args, get_origin

import msgspec

from pynori.api.document import decode
from pynori.api.mapping import shapes
from pynori.api.mapping.containers import CONTAINERS, build_mapping, configure_like_default
from pynori.api.mapping.contents import content_of, is_named_tuple, shapes_within
from pynori.api.mapping.equality import let_vectors_compare
from pynori.api.mapping.former_names import CurrentForm
from pynori.api.mapping.given_names import Matched, has_matched, match_keys, match_names, omissible_values, rename
from pynori.api.mapping.history import has_declared_mark, marks_of
from pynori.api.mapping.layouts import layout_of
from pynori.api.mapping.marks import CLASS as CLASS
from pynori.api.mapping.marks import mark_to_store, marks_in_root, shape_marked, sole_shape_marked
from pynori.api.mapping.microseconds import keep_seconds
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import FieldShape, Shape, is_a, item_of, options_of, origin_of, shape_of, types_within
from pynori.api.mapping.type_variables import bases_of
from pynori.api.mapping.unions import AmbiguousObject, choose_member, count_known, has_untagged_union, is_guessed
from pynori.api.mapping.vector import as_vector, vector_text
from pynori.api.values import is_pydantic, plain, pydantic_members, registered, to_json
from pynori.runtime.reporting.callers import warn_caller
from pynori.runtime.time.builtin import unfrozen

# The errors that mean that a value or a document does not fit its type.
MISFITS = (ValueError, TypeError, msgspec.DecodeError)
Dumper = Callable[[Any], Any]
Loader = Callable[[bytes], Any]
_CLASS_SUFFIX = b'@class"'  # Searching JSON for this finds both `@class` and `NAME@class`.
_CONCRETE_SEQUENCES = shapes.SEQUENCES[:5]  # list, set, frozenset, tuple and deque, without the abstract classes
_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


# ---------------------------------------------------------------- writing


def dumper_of(kind: Any, parent: Shape | None = None) -> Dumper | None:
    """Return the dumper for an annotation, or None if its values need none.

    `parent` is the pydantic model that contains the value, and would otherwise write it.
    """
    options = options_of(kind)
    records = _record_shapes(options)
    other_dumpers = [
        (member, dumper)
        for member in options
        if shape_of(member) not in records and (dumper := _dumper(member, parent)) is not None
    ]
    if not records and not other_dumpers:
        return None
    classes = tuple(shape.of for shape in records if shape.library != "typed dict")
    typed_dicts = [shape for shape in records if shape.library == "typed dict"]
    untagged = {shape.of for shape in records if not _needs_mark(shape, parent, len(records) > 1)}
    codec_of = _codecs_for(options)

    # The codecs of the classes that need no `@class`. They are created at their first use, since a class may contain
    # itself.
    untagged_codecs: dict[type, RecordCodec] = {}
    takes_dicts = any(shapes.is_mapping(option) or shapes.bare(option) in (Any, object) for option in options)
    rivals = _rival_containers(options)

    def dump_data(shape: Shape, value: Any) -> Any:
        matched = value if takes_dicts else match_keys(records, shape, value)
        dumped = codec_of(shape).dump_data(matched)
        return dumped if matched is value else Matched(dumped)

    def dump(value: Any) -> Any:
        if (record := untagged_codecs.get(type(value))) is not None:
            return record.dump(value)
        if isinstance(value, classes):
            shape = shape_of(type(value))
            assert shape is not None
            if type(value) in untagged:
                return untagged_codecs.setdefault(type(value), codec_of(shape)).dump(value)
            return {CLASS: mark_to_store(records, shape), **codec_of(shape).members(value)}
        if len(typed_dicts) == 1 and isinstance(value, dict):
            return codec_of(typed_dicts[0]).dump(value)
        if len(records) == 1 and records[0].library == "pydantic" and isinstance(value, Mapping):
            return dump_data(_shape_meant(records, value) or records[0], value)
        if value is None:
            return None
        for option, dumper in other_dumpers:
            if len(options) == 1 or shapes.is_vector(option) or isinstance(value, origin_of(option)):
                return _if_unmatched(value, dumper(value)) if option in rivals else dumper(value)
        if records and (own := _shape_of_object(value)) is not None:
            return _dump_foreign(records, own, value)
        if not records or (shape := _shape_meant(records, value)) is None:
            return value
        return _if_needed(value, dump_data(shape, value))

    return dump


def _rival_containers(options: list[Any]) -> list[Any]:
    """Return the containers in a union whose values may belong to another member, as in `list[A] | list[B]`."""
    takes_anything = any(shapes.bare(option) in (Any, object) for option in options)
    groups = (list(filter(is_container, options)) for is_container in (shapes.is_sequence, shapes.is_mapping))
    return [option for group in groups if takes_anything or len(group) > 1 for option in group]


def _if_unmatched(value: Any, dumped: Any) -> Any:
    """Return the dumped form of a value, unless that has matched names and no marks."""
    return value if dumped is not value and has_matched(dumped) and _CLASS_SUFFIX not in to_json(dumped) else dumped


def _codecs_for(options: list[Any]) -> Callable[[Shape], RecordCodec]:
    """Return a function that finds the codec of a class, with the type arguments that a union gives it."""
    records = _record_shapes(options)
    return cache(lambda shape: _record_codec(shapes.shape_as_declared(records, shape)))


def _shape_of_object(value: Any) -> Shape | None:
    """Return the shape of a record with named fields, or None for any other value."""
    with suppress(NameError):  # `to_json` needs no annotations.
        if not registered(type(value)) and content_of(type(value)) is None:
            return shape_of(type(value))
    return None


def _dump_foreign(records: list[Shape], own: Shape, value: Any) -> Any:
    """Prepare an object of another class for being read as one of `records`, so that the objects in it keep theirs.

    The marks are those that the reader needs. Its own class may need none for the same object, or have unknown ones.
    """
    fields = {field.name: own.value_of(value, field) for field in own.fields if field.is_stored and not field.is_custom}
    mark = marks_of(own.of)[0]
    namesake = sole_shape_marked(records, mark)
    target = namesake or _shape_meant(records, fields)
    if target is None:  # It has a field that is stored as "@class".
        return value
    codec = _record_codec(shapes.shape_as_declared(records, target))
    if target.root is not None:
        return codec.dump_data(value)
    prepared: dict[str, Any] = {CLASS: mark} if namesake and [shape.of for shape in records] != [target.of] else {}
    new_names = match_names(records, target, {field.name: field.attribute for field in own.fields if field.is_stored})
    omissible = omissible_values(own, target, rename(fields, new_names))
    for own_name, part in fields.items():
        name = new_names.get(own_name, own_name)
        with suppress(TypeError, NameError):  # Only its own library can write this field.
            if layout_of(part) is None:
                continue
            dumped = codec.dump_data({name: part})[name]
            text = to_json(dumped)
            is_needed = _CLASS_SUFFIX in text or has_matched(dumped)
            if is_needed or _CLASS_SUFFIX in to_json(_record_codec(own).dump_data({own_name: part})):
                prepared[name] = msgspec.Raw(text)
    if not (prepared or new_names or omissible):
        return value
    own_text = to_json(value)
    if not own_text.startswith(b"{"):  # Its serializer writes no properties.
        return value
    written = _members(own_text)
    new_names = {old: new for old, new in new_names.items() if new not in written}  # It may have extra properties.
    return Matched(codec.dump_data(omissible) | rename(written, new_names) | prepared)


def _shape_meant(records: list[Shape], value: Any) -> Shape | None:
    """Return the class for which a mapping, or the bare value of a root model, stands."""
    if not isinstance(value, Mapping):
        return next((shape for shape in records if shape.root), None)
    if isinstance(mark := value.get(CLASS), str):
        return sole_shape_marked(records, mark)
    tagged = [shape for shape in records if tag_of(shape) in list(value.items())] if len(records) > 1 else []
    return max(tagged or records, key=lambda shape: count_known(shape, match_keys(records, shape, value)))


def _if_needed(value: Any, dumped: Any) -> Any:
    """Return the dumped form of a value if that has marks or matched names. Otherwise its library writes the value."""
    return dumped if dumped is not value and (has_matched(dumped) or _CLASS_SUFFIX in to_json(dumped)) else value


_class_dumper = lru_cache(shapes.CLASSES_CACHED)(dumper_of)


def dump_record(value: object) -> Any:
    """Prepare a record that has no annotation for `to_json`, as in a field of its own class."""
    kind: Any = type(value)
    try:
        dumper = _class_dumper(kind)
        return dumper(value) if dumper else value
    except NameError:  # An annotation inside cannot be resolved, but `to_json` needs none.
        return value


def has_struct_tag(kind: type) -> bool:
    """Return whether a class is a msgspec struct that stores a tag."""
    return issubclass(kind, msgspec.Struct) and kind.__struct_config__.tag is not None


def needs_no_dumper(shape: Shape) -> bool:
    """Return whether `to_json` can take every object of exactly this class as it is."""
    return not registered(shape.of) and not has_declared_mark(shape.of) and _record_codec(shape).changes_nothing


def _record_shapes(options: list[Any]) -> list[Shape]:
    """Return the shapes of the members of a union that are records. A registered type is not one."""
    return [shape for option in options if not registered(origin_of(option)) and (shape := shape_of(option))]


def _needs_mark(shape: Shape, parent: Shape | None, is_in_union: bool) -> bool:
    if has_declared_mark(shape.of):
        return not _names_itself(shape, None)
    return is_in_union and not _names_itself(shape, parent)


def _names_itself(shape: Shape, parent: Shape | None) -> bool:
    """Return whether a member of a union has a tag field by which its library recognizes it, and so needs no
    `@class`.
    """
    if shape.library == "msgspec":
        return has_struct_tag(shape.of)
    return parent is not None and any(get_origin(field.kind) is Literal for field in shape.fields)


def _dumper(kind: Any, parent: Shape | None) -> Dumper | None:
    """Return the dumper for one member of a union that is not a record, or None if it needs none."""
    origin = origin_of(kind)
    if custom := registered(origin):
        return lambda value: custom.encode(value) if isinstance(value, origin) else value
    if shapes.is_vector(kind):
        return lambda value: vector_text(value, origin.dimensions)
    if shapes.is_array(kind):
        return lambda value: plain(value) if isinstance(value, origin) else value
    if origin is bytes and parent is not None:
        return partial(_dump_bytes, parent.of.model_config.get("ser_json_bytes", "utf8"))
    if origin is OrderedDict and parent is None:
        return partial(_dump_ordered, dumper_of(item_of(kind)))
    if _is_tuple_of_records(kind):
        content_dumper = cache(lambda: dumper_of(content_of(kind), parent))  # A class may contain itself.
        return lambda value: _if_needed(value, dumper(value)) if (dumper := content_dumper()) else value
    if not (shapes.is_sequence(kind) or shapes.is_mapping(kind)):
        return None
    is_fixed = origin is tuple and get_args(shapes.bare(kind))[-1:] != (...,)
    item_dumpers = [dumper_of(part, parent) for part in (get_args(shapes.bare(kind)) if is_fixed else [item_of(kind)])]
    if not any(item_dumpers):
        return None

    def dump(value: Any) -> Any:
        if not isinstance(value, (Mapping, *_CONCRETE_SEQUENCES)) or (is_fixed and len(value) != len(item_dumpers)):
            return value
        items = list(value.values() if isinstance(value, Mapping) else value)
        dumpers = item_dumpers if is_fixed else item_dumpers * len(items)
        dumped = [dumper(part) if dumper else part for dumper, part in zip(dumpers, items, strict=True)]
        if all(part is item for part, item in zip(dumped, items, strict=True)):
            return value
        return dict(zip(value, dumped, strict=True)) if isinstance(value, Mapping) else dumped

    return dump


def _field_dumper(shape: Shape, field: FieldShape) -> Dumper | None:
    """Return the dumper for a field of a class.

    A root model, a named tuple or a generic class in a pydantic model may hold values that only pydantic can write or
    read, such as a URL. pydantic then writes the field, without marks.
    """
    if shape.library != "pydantic":
        return dumper_of(field.kind)
    dumper = dumper_of(field.kind, shape)
    if dumper is None:
        return None
    kinds = list(types_within(field.kind))
    if not (shape.root or any(is_named_tuple(kind) or (shape_of(kind) and get_args(kind)) for kind in kinds)):
        return dumper
    has_bytes = bytes in kinds or any(bytes in types_within(content_of(kind)) for kind in kinds)
    loader = cache(lambda: loader_of(field.kind))

    def dump(value: Any) -> Any:
        with suppress(*MISFITS):
            dumped = dumper(value)
            if dumped is value or _CLASS_SUFFIX not in (text := to_json(dumped)):
                return dumped
            loaded = loader()(text)
            keeps_bytes = not has_bytes or to_json(dumper(loaded)) == text  # The libraries encode them differently.
            if keeps_bytes and (shape.root is None or (_keeps_scalars(value, loaded) and _accepts(shape, loaded))):
                return dumped
        if any(inner.of.__subclasses__() for inner in shapes_within(field.kind)):  # No reader can notice this loss.
            warn_caller(f"`{field.attribute}` is stored without marks, so a subclass in it is read as its base class")
        return value

    return dump


def _keeps_scalars(value: Any, loaded: Any) -> bool:
    """Return whether no string or integer in a container was read as another member of its union."""
    if isinstance(value, dict) and isinstance(loaded, dict):
        return all(map(_keeps_scalars, value.values(), loaded.values()))
    if isinstance(value, list | tuple) and isinstance(loaded, list | tuple):
        return all(map(_keeps_scalars, value, loaded))
    return type(value) not in (str, int) or isinstance(loaded, type(value))


def _accepts(root_model: Shape, loaded: Any) -> bool:
    """Return whether a root model takes a value whose objects are already instances."""
    try:
        root_model.of.model_validate(loaded, strict=False)
    except Exception:  # A validator that expects dicts may fail in any way.
        return False
    return True


def _has_wrapper(kind: Any) -> bool:
    """Return whether an annotation has a root model, a named tuple or a generic class at any depth."""
    return any(content_of(inner) is not None or (shape_of(inner) and get_args(inner)) for inner in types_within(kind))


def _is_tuple_of_records(kind: Any) -> bool:
    return is_named_tuple(kind) and any(shapes_within(content_of(kind)))


def _dump_ordered(item_dumper: Dumper | None, value: Any) -> Any:
    """Copy an `OrderedDict` into a dict, because msgspec would write its keys in the order of their insertion."""
    if not isinstance(value, Mapping):
        return value
    return {key: item_dumper(item) if item_dumper else item for key, item in value.items()}


def _dump_bytes(form: str, value: Any) -> Any:
    """Encode bytes as pydantic does, which differs from `to_json`. Bytes that are not UTF-8 become a tagged object."""
    if not isinstance(value, bytes):
        return value
    if form != "utf8":
        return value.hex() if form == "hex" else base64.urlsafe_b64encode(value).decode()
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {CLASS: "bytes", "base64": value}


# ---------------------------------------------------------------- reading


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
        return native(text) if native is not None and text.find(_CLASS_SUFFIX) < 0 else by_parts()(text)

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
    except TypeError:  # a union that msgspec cannot tell apart, or an InitVar
        return None


def _load_with_unions(model: Any, text: bytes) -> Any:
    value = model.model_validate_json(text)
    shape = shape_of(model)
    assert shape is not None
    if shape.root is not None:
        _record_codec(shape).check_unions({shape.root.name: msgspec.Raw(text)})
    elif text.startswith(b"{"):
        _record_codec(shape).check_unions(_members(text))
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
    return _needs_own_loader(kind) or (
        shape is not None and (shape.library == "pydantic" or _has_private_fields(shape))
    )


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


def _has_private_fields(shape: Shape) -> bool:
    return shape.library == "attrs" and any(field.name.startswith("_") for field in shape.fields)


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
        return partial(_load_record, [shape], _codecs_for([kind]))
    if _is_tuple_of_records(kind):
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
        container_type = origin if origin in _CONCRETE_SEQUENCES else list
        loader_at = cache(lambda position: loader_of(item_of(kind, position)))
        # Only a tuple of fixed length has a type for each position. Other sequences share one loader.
        is_fixed = origin is tuple and get_args(shapes.bare(kind))[-1:] != (...,)
        return lambda text: container_type(
            loader_at(index if is_fixed else 0)(bytes(raw)) for index, raw in enumerate(_items(text))
        )
    return msgspec.json.Decoder(kind, dec_hook=_from_plain).decode


def _array_of(values: Any, dtype: Any) -> Any:
    """Build a NumPy array from a decoded JSON list, in which null stands for NaN."""
    numpy = sys.modules["numpy"]
    array = numpy.array(values, dtype)
    if dtype is None and array.dtype == object and all(item is None or type(item) is float for item in array.flat):
        return array.astype(float)
    return array


def _union_loader(options: list[Any], takes_none: bool) -> Loader:
    """Return a loader that follows `@class` if there is one, and otherwise takes a member that fits (`unions.py`)."""
    records = _record_shapes(options)
    codec_of = _codecs_for(options)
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
        return values[fitting.index(choose_member(records, fitting, _members(text)))]

    def load(text: bytes) -> Any:
        if takes_none and text == b"null":
            return None
        if records and text.startswith(b"{") and CLASS in _members(text):
            return _load_record(records, codec_of, text)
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


def _load_record(declared: list[Shape], codec_of: Callable[[Shape], RecordCodec], text: bytes) -> Any:
    """Build an object of a declared class, or of the subclass that `@class` names."""
    shape = declared[0]
    if shape.root is not None and not text.startswith(b"{"):
        return codec_of(shape).load_root(text)
    members = _members(text)
    if CLASS in members and CLASS not in shape.by_name:
        mark: Any = decode(members.pop(CLASS))
        if mark in marks_in_root(declared):
            return codec_of(shape).load_root(text)
        shape = shape_marked(declared, mark, members)
    return codec_of(shape).load(members) if shape.root is None else codec_of(shape).load_root(to_json(members))


# ---------------------------------------------------------------- classes


class RecordCodec:
    """Writes and reads the objects of exactly one class, field by field."""

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._fields = {name: field for field in shape.fields for name in field.other_names} | shape.by_name
        self._form = current_form_of(shape.kind)
        parent = shape if shape.library == "pydantic" else None
        fields = {field.name: field for field in ([shape.root] if shape.root else shape.fields)}
        codec_fields = [field for field in fields.values() if field.is_stored and not field.is_custom]
        # In a root model that holds no class with fields, "@class" is an ordinary key.
        self._is_plain_root = shape.root is not None and all(inner.root for inner in shapes_within(shape.root.kind))
        if self._is_plain_root:
            codec_fields = []
        self._dumpers = [
            (field, dumper) for field in codec_fields if (dumper := _field_dumper(shape, field)) is not None
        ]
        self._loose_arrays = list(filter(_is_loose_array, codec_fields))
        # The names of the fields of a pydantic model that pydantic's own parser cannot read.
        self._escaping = {field.name for field in codec_fields if parent and _escapes_pydantic(field.kind)}
        self._unions = {field.name for field in codec_fields if parent and is_guessed(parent, field)}
        self._is_native = not _has_private_fields(shape)  # `to_json` would not leave out any of its fields
        self._loader_of = cache(lambda name: loader_of(fields[name].kind))
        self._has_init_var = any(map(_is_init_var, getattr(shape.of, "__dataclass_fields__", {}).values()))
        self.changes_nothing = self._is_native and not self._dumpers  # `dump` returns every object as it is
        let_vectors_compare(shape)

    def dump(self, value: Any) -> Any:
        """Prepare an object for `to_json`: return it as it is if that loses nothing, or else a dict."""
        if self._shape.root is not None:
            dumped = self.dump_data(value.root)
            return value if dumped is value.root else dumped
        prepared = self._prepared_members(value) if self._dumpers else {}
        return value if not prepared and self._is_native else self.members(value, prepared)

    def dump_data(self, value: Any) -> Any:
        """Prepare what stands for an object of the class: a mapping, or the value of a root model."""
        if self._shape.root is not None:
            return next((_if_needed(value, dumper(value)) for _, dumper in self._dumpers), value)
        prepared = {
            name: dumper(value[name])
            for field, dumper in self._dumpers
            for name in (field.name, *field.other_names)
            if name in value and self._fields[name] is field
        }
        return value if all(dumped is value[name] for name, dumped in prepared.items()) else {**value, **prepared}

    def _prepared_members(self, value: Any) -> dict[str, Any]:
        """Return the properties that this module has to prepare, because the library of the class would not preserve
        them.
        """
        prepared = {}
        for field, dumper in self._dumpers:
            if (field_value := self._shape.value_of(value, field)) is not msgspec.UNSET:
                try:
                    if (dumped := dumper(field_value)) is not field_value:
                        prepared[field.name] = dumped
                except ValueError as error:
                    raise ValueError(f"{error} - in `{field.attribute}`") from error
        for field in self._loose_arrays:
            prepared |= dtype_member(field, self._shape.value_of(value, field))
        return prepared

    def members(self, value: Any, own: dict[str, Any] | None = None) -> dict[str, Any]:
        """Return all properties of an object as a dict. `own` is the result of `_prepared_members`, if that is already
        known.
        """
        shape = self._shape
        if shape.root is not None:  # An object has room for one mark, which is going to be the model's.
            dumped = self.dump(value)
            return dumped if isinstance(dumped, dict) and CLASS not in dumped else {**pydantic_members(value, set())}
        if own is None:
            own = self._prepared_members(value)
        if shape.library == "pydantic":
            attributes = {each.attribute for each in shape.fields if each.name in own}
            return {**pydantic_members(value, attributes), **own}
        if shape.library == "typed dict":
            return {**value, **own}
        config = getattr(value, "__struct_config__", None)
        members = {config.tag_field: config.tag} if config is not None and config.tag is not None else {}
        members |= {each.name: shape.value_of(value, each) for each in shape.fields}
        return {name: each for name, each in members.items() if each is not msgspec.UNSET} | own

    def check_unions(self, members: dict[str, msgspec.Raw]) -> None:
        """Warn, or raise AmbiguousObject, where pydantic would guess the class of an object."""
        for name in self._unions & members.keys():
            text = bytes(members[name])
            if b"{" not in text or _CLASS_SUFFIX in text:  # `load` reads a value with marks itself.
                continue
            try:
                self._loader_of(name)(text)
            except (AmbiguousObject, Warning):  # The program may treat warnings as errors.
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
        if field is not None and not field.is_custom and (field.name in self._escaping or _CLASS_SUFFIX in text):
            try:
                return self._loader_of(field.name)(text)
            except AmbiguousObject:
                raise
            except MISFITS as error:  # A validator of the model may know this form, and pydantic words the error.
                if field.name in self._unions and _CLASS_SUFFIX in text:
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


def _is_loose_array(field: FieldShape) -> bool:
    """Return whether a field is a NumPy array whose annotation names no dtype."""
    return not field.is_custom and shapes.is_array(kind := shapes.sole(field.kind)) and not shapes.dtype_of(kind)


def dtype_member(field: FieldShape, value: Any) -> dict[str, str]:
    """Return the property that records the dtype of an array, or {} if its annotation or its numbers already
    imply it.
    """
    dtype = getattr(value, "dtype", None)
    if dtype is None or dtype.kind not in "fiu" or dtype.name in ("float64", "int64") or not _is_loose_array(field):
        return {}
    return {field.name + CLASS: dtype.name}


def _is_init_var(field: dataclasses.Field[Any]) -> bool:
    return isinstance(field.type, dataclasses.InitVar) or "InitVar" in str(field.type)


_record_codec = lru_cache(shapes.CLASSES_CACHED)(RecordCodec)


def forget_codecs() -> None:
    _record_codec.cache_clear()
    _class_loader.cache_clear()
    _class_dumper.cache_clear()


def field_text(shape: Shape, field: FieldShape, value: Any) -> bytes:
    """Return the JSON of a value for one field. Raises one of MISFITS."""
    if shape.library == "pydantic" and type(value) is not str and shapes.stands_for(type(value)) is str:
        value = str(value)
    dumper = None if field.is_custom else _field_dumper(shape, field)
    return to_json(dumper(value) if dumper else value)


def default_of(shape: Shape, field: FieldShape) -> Any:
    """Return a field's default as a decoded JSON value, or UNSET if it has none or it differs between objects."""
    try:
        if field.default is None or not field.is_stored:
            return msgspec.UNSET
        first, second = (field_text(shape, field, field.default()) for _ in range(2))
    except MISFITS:
        return msgspec.UNSET
    return msgspec.json.decode(first) if first == second else msgspec.UNSET
