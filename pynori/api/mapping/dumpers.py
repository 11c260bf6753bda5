"""Builds the *dumpers*, which prepare a value for `to_json` by its annotation. `codec.py` explains the terms.

A dumper returns its very argument if `to_json` can write that as it is. A kind whose values never need preparing has no
dumper.
"""

from __future__ import annotations

import base64
from collections import OrderedDict
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache, lru_cache, partial
from typing import Any, Literal, get_args, get_origin

import msgspec

from pynori.api.mapping import shapes
from pynori.api.mapping.codec import (
    CONCRETE_SEQUENCES,
    MISFITS,
    converted_fields,
    fields_by_any_name,
    has_private_fields,
    is_loose_array,
    is_tuple_of_records,
    record_shapes,
    split_object,
)
from pynori.api.mapping.contents import content_of, is_named_tuple, shapes_within
from pynori.api.mapping.equality import let_vectors_compare
from pynori.api.mapping.given_names import (
    Matched,
    has_matched,
    match_keys,
    match_names,
    omissible_values,
    reads_given_value,
    rename,
    warn_of_given_names,
)
from pynori.api.mapping.history import has_declared_mark, marks_of
from pynori.api.mapping.layouts import layout_of
from pynori.api.mapping.loaders import loader_of
from pynori.api.mapping.marks import CLASS, CLASS_SUFFIX, mark_to_store, sole_shape_marked
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import FieldShape, Shape, item_of, options_of, origin_of, shape_of, types_within
from pynori.api.mapping.unions import count_known
from pynori.api.mapping.vector import vector_text
from pynori.api.values import plain, pydantic_members, registered, to_json
from pynori.runtime.reporting.callers import warn_caller

Dumper = Callable[[Any], Any]


def dumper_of(kind: Any, parent: Shape | None = None) -> Dumper | None:
    """Return the dumper for an annotation, or None if its values need none.

    `parent` is the pydantic model that contains the value, and would otherwise write it.
    """
    options = options_of(kind)
    records = record_shapes(options)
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
    dumper_for = _record_dumpers_for(options)

    # The dumpers of the classes that need no `@class`. They are created at their first use, since a class may contain
    # itself.
    untagged_dumpers: dict[type, RecordDumper] = {}
    takes_dicts = any(shapes.is_mapping(option) or shapes.bare(option) in (Any, object) for option in options)
    rivals = _rival_containers(options)

    def dump_data(shape: Shape, value: Any) -> Any:
        matched = value if takes_dicts else match_keys(records, shape, value)
        dumped = dumper_for(shape).dump_data(matched)
        return dumped if matched is value else Matched(dumped)

    def dump(value: Any) -> Any:
        if (record := untagged_dumpers.get(type(value))) is not None:
            return record.dump(value)
        if isinstance(value, classes):
            shape = shape_of(type(value))
            assert shape is not None
            if type(value) in untagged:
                return untagged_dumpers.setdefault(type(value), dumper_for(shape)).dump(value)
            return {CLASS: mark_to_store(records, shape), **dumper_for(shape).members(value)}
        if len(typed_dicts) == 1 and isinstance(value, dict):
            return dumper_for(typed_dicts[0]).dump(value)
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
    return value if dumped is not value and has_matched(dumped) and CLASS_SUFFIX not in to_json(dumped) else dumped


def _record_dumpers_for(options: list[Any]) -> Callable[[Shape], RecordDumper]:
    """Return a function that finds the dumper of a class, with the type arguments that a union gives it."""
    records = record_shapes(options)
    return cache(lambda shape: _record_dumper(shapes.shape_as_declared(records, shape)))


def _shape_of_object(value: Any) -> Shape | None:
    """Return the shape of a record with named fields, or None for any other value."""
    with suppress(NameError):  # `to_json` needs no annotations.
        if not registered(type(value)) and content_of(type(value)) is None:
            return shape_of(type(value))
    return None


def stored_values(value: Any) -> dict[str, Any]:
    """Return the values of a record by their stored names, except those that have a serializer."""
    own = _shape_of_object(value)
    if own is None:
        return {}
    return {field.name: own.value_of(value, field) for field in own.fields if field.is_stored and not field.is_custom}


def _dump_foreign(records: list[Shape], own: Shape, value: Any) -> Any:
    """Prepare an object of another class for being read as one of `records`, so that the objects in it keep theirs.

    The marks are those that the reader needs. Its own class may need none for the same object, or have unknown ones.
    """
    fields = stored_values(value)
    mark = marks_of(own.of)[0]
    namesake = sole_shape_marked(records, mark)
    target = namesake or _shape_meant(records, fields)
    if target is None:  # It has a field that is stored as "@class".
        return value
    dumper = _record_dumper(shapes.shape_as_declared(records, target))
    if target.root is not None:
        return dumper.dump_data(value)
    prepared: dict[str, Any] = {CLASS: mark} if namesake and [shape.of for shape in records] != [target.of] else {}
    new_names = match_names(records, target, {field.name: field.attribute for field in own.fields if field.is_stored})
    omissible = omissible_values(own, target, rename(fields, new_names))
    for own_name, part in fields.items():
        name = new_names.get(own_name, own_name)
        with suppress(TypeError, NameError):  # Only its own library can write this field.
            if layout_of(part) is None:
                continue
            dumped = dumper.dump_data({name: part})[name]
            text = to_json(dumped)
            is_needed = CLASS_SUFFIX in text or has_matched(dumped)
            if is_needed or CLASS_SUFFIX in to_json(_record_dumper(own).dump_data({own_name: part})):
                prepared[name] = msgspec.Raw(text)
    if not (prepared or new_names or omissible):
        return value
    own_text = to_json(value)
    if not own_text.startswith(b"{"):  # Its serializer writes no properties.
        return value
    written = split_object(own_text)
    new_names = {old: new for old, new in new_names.items() if new not in written}  # It may have extra properties.
    return Matched(dumper.dump_data(omissible) | rename(written, new_names) | prepared)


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
    return dumped if dumped is not value and (has_matched(dumped) or CLASS_SUFFIX in to_json(dumped)) else value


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
    return not registered(shape.of) and not has_declared_mark(shape.of) and _record_dumper(shape).changes_nothing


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
    if is_tuple_of_records(kind):
        content_dumper = cache(lambda: dumper_of(content_of(kind), parent))  # A class may contain itself.
        return lambda value: _if_needed(value, dumper(value)) if (dumper := content_dumper()) else value
    if not (shapes.is_sequence(kind) or shapes.is_mapping(kind)):
        return None
    is_fixed = origin is tuple and get_args(shapes.bare(kind))[-1:] != (...,)
    item_dumpers = [dumper_of(part, parent) for part in (get_args(shapes.bare(kind)) if is_fixed else [item_of(kind)])]
    if not any(item_dumpers):
        return None

    def dump(value: Any) -> Any:
        if not isinstance(value, (Mapping, *CONCRETE_SEQUENCES)) or (is_fixed and len(value) != len(item_dumpers)):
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
    if reads_given_value(shape, field):
        dumper = partial(_dump_with_given_names, f"{shape.of.__name__}.{field.attribute}", dumper)
    kinds = list(types_within(field.kind))
    if not (shape.root or any(is_named_tuple(kind) or (shape_of(kind) and get_args(kind)) for kind in kinds)):
        return dumper
    has_bytes = bytes in kinds or any(bytes in types_within(content_of(kind)) for kind in kinds)
    loader = cache(lambda: loader_of(field.kind))

    def dump(value: Any) -> Any:
        with suppress(*MISFITS):
            dumped = dumper(value)
            if dumped is value or CLASS_SUFFIX not in (text := to_json(dumped)):
                return dumped
            loaded = loader()(text)
            keeps_bytes = not has_bytes or to_json(dumper(loaded)) == text  # The libraries encode them differently.
            if keeps_bytes and (shape.root is None or (_keeps_scalars(value, loaded) and _accepts(shape, loaded))):
                return dumped
        if any(inner.of.__subclasses__() for inner in shapes_within(field.kind)):  # No reader can notice this loss.
            warn_caller(f"`{field.attribute}` is stored without marks, so a subclass in it is read as its base class")
        return value

    return dump


def _dump_with_given_names(title: str, dumper: Dumper, value: Any) -> Any:
    dumped = dumper(value)
    if dumped is not value and has_matched(dumped):
        warn_of_given_names(title)
    return _if_unmatched(value, dumped)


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


class RecordDumper:
    """Writes the objects of exactly one class, field by field."""

    def __init__(self, shape: Shape) -> None:
        self._shape = shape
        self._fields = fields_by_any_name(shape)
        fields = converted_fields(shape)
        self._dumpers = [(field, dumper) for field in fields if (dumper := _field_dumper(shape, field)) is not None]
        self._loose_arrays = list(filter(is_loose_array, fields))
        self._is_native = not has_private_fields(shape)  # `to_json` would not leave out any of its fields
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


def dtype_member(field: FieldShape, value: Any) -> dict[str, str]:
    """Return the property that records the dtype of an array, or {} if its annotation or its numbers already
    imply it.
    """
    dtype = getattr(value, "dtype", None)
    if dtype is None or dtype.kind not in "fiu" or dtype.name in ("float64", "int64") or not is_loose_array(field):
        return {}
    return {field.name + CLASS: dtype.name}


_record_dumper = lru_cache(shapes.CLASSES_CACHED)(RecordDumper)


def forget_dumpers() -> None:
    _record_dumper.cache_clear()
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
