"""Writes and compares the instances that no annotation describes, as in a dict, in `db.put` or in a migration.

**Invariant:** an instance of a `marked` class, or of a subclass of one, is stored with its mark by all of these, and
the dumper of its class writes what is inside it. A value without such an instance is written by `to_json` alone.
"""

from __future__ import annotations

import dataclasses
import gc
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator, Mapping, ValuesView
from contextlib import suppress
from functools import lru_cache
from types import NoneType
from typing import Any, Final, NamedTuple, get_args

from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.dumpers import dump_record, has_struct_tag
from pynori.api.mapping.history import has_declared_mark, marks_of
from pynori.api.mapping.marks import CLASS, CLASS_SUFFIX
from pynori.api.mapping.shapes import CLASSES_CACHED, FieldShape, Shape, bare, shape_of
from pynori.api.values import StoredFloat, decode_with_texts, registered, to_json
from pynori.runtime.time.builtin import Builtin

SEQUENCES: Final = (list, tuple, set, frozenset, deque, ValuesView)
SCALARS: Final = frozenset((str, int, float, StoredFloat, bool, NoneType))
_PLAIN_TYPES: Final = frozenset((dict, list, tuple, str, int, float, bool, NoneType, Builtin.DATE, Builtin.DATETIME))
MarkRule = Callable[[type], bool]  # whether the instances of a class need their mark


def find_shape(value: object) -> Shape | None:
    """Return the shape of an object's class, or None if it has none."""
    try:
        return shape_of(type(value))
    except NameError:
        return _shape_without_types(type(value))


def _shape_without_types(kind: Any) -> Shape | None:
    """Return a shape whose fields are Any, for a class whose annotations cannot be resolved."""
    if hasattr(kind, "__struct_fields__"):
        names = zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True)
        return Shape(kind, "msgspec", [FieldShape(attribute, name, Any) for attribute, name in names], False)
    if hasattr(kind, "__attrs_attrs__"):
        return Shape(kind, "attrs", [FieldShape(field.name, field.name, Any) for field in kind.__attrs_attrs__], False)
    if dataclasses.is_dataclass(kind):
        fields = [FieldShape(field.name, field.name, Any) for field in dataclasses.fields(kind)]
        return Shape(kind, "dataclass", fields, False)
    return None


def is_instance(value: object) -> bool:
    return not isinstance(value, (dict, list, tuple)) and find_shape(value) is not None


class _Part(NamedTuple):
    """A value directly inside another. `place` is its key or index in the JSON of that one."""

    place: Any
    value: Any
    field: FieldShape | None = None


def _unwrap(value: Any) -> Any:
    """Return the content of a pydantic root model, and any other value as it is."""
    while getattr(type(value), "__pydantic_root_model__", False):
        value = value.root
    return value


def _parts_of(value: Any, written: Any) -> Iterator[_Part]:
    """Yield those parts of a value whose place in its decoded JSON is known."""
    if not isinstance(written, dict | list) or registered(type(value)):
        return
    value = _unwrap(value)
    if isinstance(written, list):
        if isinstance(value, SEQUENCES) and len(value) == len(written):
            yield from map(_Part, range(len(written)), value)
    elif isinstance(value, Mapping):
        names = [key if isinstance(key, str) else str(key) for key in value]
        if all(name in written for name in names):
            yield from map(_Part, names, value.values())
        elif len(value) == len(written) and type(value) is not OrderedDict:  # The libraries order that differently.
            yield from map(_Part, list(written), value.values())
    elif (shape := find_shape(value)) is not None:
        for field in shape.fields:
            if field.name in written and not _has_serializer(field):
                yield _Part(field.name, shape.value_of(value, field), field)
        yield from (_Part(name, part) for name, part in _extras_of(value).items() if name in written)


def _has_serializer(field: FieldShape) -> bool:
    return field.is_custom or "Serializer(" in repr(field.kind)


def _extras_of(instance: object) -> dict[str, Any]:
    return getattr(instance, "__pydantic_extra__", None) or {}


# ---------------------------------------------------------------- writing


def add_declared_marks(value: object, text: bytes) -> bytes:
    """Return the JSON `text` of a value with the marks of its `marked` classes."""
    if is_plain_data(value) or not _holds_marked(value):
        return text
    return to_json(_add_declared(value, decode_with_texts(text)))


def _add_declared(value: object, written: Any) -> Any:
    if is_instance(value):
        return _add_marks(value, written, is_marked) if _holds_marked(value) else written
    for part in _parts_of(value, written):
        written[part.place] = _add_declared(part.value, written[part.place])
    return written


def is_plain_data(value: object) -> bool:
    """Return True only if a value without cycles has no instance. It runs no Python code for each of the parts."""
    level = [value]
    while level and _PLAIN_TYPES.issuperset(map(type, level)):
        level = gc.get_referents(*level)
    return not level


def is_marked(kind: type) -> bool:
    """Return whether a class or one of its bases declares a mark."""
    return any(map(has_declared_mark, kind.__mro__))


def _holds_marked(value: object) -> bool:
    waiting: list[Any] = [value]
    entered: set[int] = set()  # A field that is not stored as it is may close a cycle.
    for part in waiting:
        if type(part) in SCALARS or id(part) in entered:
            continue
        entered.add(id(part))
        if isinstance(part, (dict, Mapping)):
            waiting += part.values()
        elif isinstance(part, SEQUENCES):
            waiting += part
        elif is_marked(type(part)):
            return True
        elif (shape := find_shape(part)) is not None:
            waiting += (shape.value_of(part, field) for field in ([shape.root] if shape.root else shape.fields))
            waiting += _extras_of(part).values()
    return False


def find_lost_subclass(instance: object) -> type | None:
    """Return the class of a nested instance that would be stored without a mark, and read as one of its bases.

    The instance must have been written as JSON, so that it has no cycle.
    """
    kind: type = type(instance)
    if not any(map(type.__subclasses__, _classes_within(kind))) or registered(kind):
        return None
    for attribute, declared in _fields_with_classes(kind):
        if (lost := _find_lost_in(getattr(instance, attribute, None), declared)) is not None:
            return None if is_marked(kind) else lost
    return None


def _find_lost_in(value: Any, declared: frozenset[type]) -> type | None:
    """Do the same for the value of a field, whose annotation names the classes `declared`."""
    kind: type = type(value)
    if kind in declared:
        return find_lost_subclass(value)
    if kind in SCALARS or registered(kind):
        return None
    if isinstance(value, SEQUENCES):
        kinds = set(map(type, value))
        if kinds <= declared and not any(map(_fields_with_classes, kinds)):
            return None
        return next(filter(None, (_find_lost_in(item, declared) for item in value)), None)
    if isinstance(value, (dict, Mapping)):
        return _find_lost_in(list(value.values()), declared)
    if _generic_origin(kind) in declared or declared.isdisjoint(kind.__mro__) or has_struct_tag(kind):
        return find_lost_subclass(value)
    return None if is_marked(kind) else kind


@lru_cache(CLASSES_CACHED)
def _classes_within(kind: type) -> tuple[type, ...]:
    """Return the classes that the fields of a class name, at any depth. Their subclasses may be defined later."""
    classes: list[type] = []
    owners = [kind]
    for owner in owners:
        for _, declared in _fields_with_classes(owner):
            new_classes = declared.difference(classes)
            classes += new_classes
            owners += new_classes
    return tuple(classes)


@lru_cache(CLASSES_CACHED)
def _fields_with_classes(kind: type) -> tuple[tuple[str, frozenset[type]], ...]:
    """Return the attributes of a class whose annotations name classes with fields, each with those classes."""
    try:
        shape = shape_of(kind)
    except NameError:
        return ()
    if shape is None:
        return ()
    fields = (field for field in shape.fields if field.is_stored and not _has_serializer(field))
    return tuple((field.attribute, classes) for field in fields if (classes := _classes_in(field.kind)))


def _classes_in(annotation: Any) -> frozenset[type]:
    """Return the classes with fields that an annotation names."""
    parts = [annotation]
    for part in parts:
        parts += [inner for inner in get_args(bare(part)) if inner not in parts]
    with suppress(NameError):
        classes = [shape.of for shape in map(shape_of, parts) if shape and shape.library != "typed dict"]
        return frozenset((*classes, *map(_generic_origin, classes)))
    return frozenset()


def _generic_origin(kind: type) -> type:
    """Return `Box` for the subclass `Box[int]` that pydantic creates, and any other class as it is."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def mark_member(instance: object) -> dict[str, str]:
    """Return the property that names the class of an instance, or {} if its stored form has none."""
    kind = type(instance)
    try:
        has_properties = (shape := shape_of(kind)) is not None and shape.root is None
    except NameError:  # This program cannot read the class, but another may know a declared mark.
        has_properties = is_marked(kind)
    if not has_properties or has_struct_tag(kind) or registered(kind):
        return {}
    return {CLASS: marks_of(kind)[0]}


def dump_instance(instance: object, needs_mark: bool, rule: MarkRule) -> Any:
    """Return the decoded JSON of an instance, which need not be an object. `rule` applies to the instances inside."""
    written = decode_with_texts(to_json(dump_record(instance)))
    _mark_undescribed(instance, written, rule)
    return _with_mark(instance, written) if needs_mark else written


def _with_mark(instance: object, written: Any) -> Any:
    return mark_member(instance) | written if isinstance(written, dict) else written


def _mark_undescribed(value: Any, written: Any, rule: MarkRule) -> None:
    """Add the marks that a dumper leaves out, because an annotation such as Any does not describe their instances."""
    for part in _parts_of(value, written):
        if _is_described(value, part):
            _mark_undescribed(part.value, written[part.place], rule)
        else:
            written[part.place] = _add_marks(part.value, written[part.place], rule)


def _is_described(holder: object, part: _Part) -> bool:
    """Return whether an annotation names a class for a part of a value that is itself described."""
    if type(part.value) in SCALARS or (shape := find_shape(holder)) is None:
        return True
    field = part.field or shape.root
    with suppress(NameError):
        return field is not None and any(shapes_within(field.kind))
    return False


def _add_marks(value: Any, written: Any, rule: MarkRule) -> Any:
    """Return the decoded JSON of a value, in which only the instances that need marks are replaced."""
    if not isinstance(written, dict | list):
        return written
    needs_mark = is_instance(value) and rule(type(value))
    if is_instance(value):
        with suppress(TypeError):  # It has a value that only the pydantic model around it can write.
            dumped = dump_instance(value, needs_mark, rule)
            return dumped if CLASS_SUFFIX in to_json(dumped) else written
    for part in _parts_of(value, written):
        written[part.place] = _add_marks(part.value, written[part.place], rule)
    return _with_mark(value, written) if needs_mark else written


# ---------------------------------------------------------------- comparing


class _ComparedInstance(dict[str, Any]):
    """The properties of an instance. It equals a stored object that has them, unless that has another class's mark."""

    def __init__(self, properties: Mapping[str, Any], marks: tuple[str, ...]) -> None:
        super().__init__(_without_mark(properties))
        self._marks = (None, *marks)
        self.typed_form: object = None  # what the dumper of its class writes, which it equals too

    def __eq__(self, stored: object) -> bool:
        if not isinstance(stored, dict) or stored.get(CLASS) not in self._marks:
            return False
        return dict(self) == _without_mark(stored) or self.typed_form == stored

    def __ne__(self, stored: object) -> bool:
        return not self == stored


def _without_mark(properties: Mapping[str, Any]) -> dict[str, Any]:
    return {name: part for name, part in properties.items() if name != CLASS}


def as_operand(value: Any, written: Any, is_in_instance: bool = False) -> Any:
    """Return the decoded JSON of a value, in which each instance equals what any writer stores for it."""
    is_object = isinstance(written, dict) and is_instance(value)
    for part in _parts_of(value, written):
        written[part.place] = as_operand(part.value, written[part.place], is_in_instance or is_object)
    if not is_object:
        return written
    marks = (*marks_of(type(value)), *marks_of(type(_unwrap(value))))
    if CLASS in written and written[CLASS] not in marks:  # It is a field of the class.
        return written
    operand = _ComparedInstance(written, marks)
    if not is_in_instance:
        with suppress(TypeError, ValueError):  # No typed collection can have stored it then.
            operand.typed_form = as_operand(value, dump_instance(value, False, is_marked), is_in_instance=True)
    return operand
