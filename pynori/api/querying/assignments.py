"""Applies the new values of an update to an object, and works out the JSON to store for it.

This is the general path of `update(field=value)`. It is used for values that are computed from the object, for nested
fields, and in sessions. Constants for top-level fields otherwise take the simpler `Model.with_fields`.

An assigned field is replaced as a whole, so unknown properties inside its old value are lost. But a value that is
copied from another field, and an item that stays in its list, keep their stored JSON. For that, each computed value
reports its *source* in the stored document (`mapping/origins.py`). In a constant list or dict of objects, an item
stays if it equals a stored one.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Any, NamedTuple

import msgspec

from pynori.api.computed import Computed, computed, source_of, value_under
from pynori.api.document import METADATA, Members, members_of
from pynori.api.mapping import codec, dumpers, loaders, shapes
from pynori.api.mapping.converters import converted_field
from pynori.api.mapping.id_fields import ID_FIELDS
from pynori.api.mapping.identities import Baseline, holds_objects
from pynori.api.mapping.merging import merged_text
from pynori.api.mapping.origins import Origin, Source, corresponds, is_list, is_object, texts_of_items
from pynori.api.mapping.shapes import FieldShape, Shape, set_field, shape_of, types_within
from pynori.api.mapping.survival import loss_of
from pynori.api.models import Model, field_loader
from pynori.api.querying.fields import Field, path_of
from pynori.api.querying.paths import LISTS, FieldPath, Step, items_of, key_in, stored_name
from pynori.api.values import to_json
from pynori.errors import DocumentDoesNotFit, InvalidArgument

# MongoDB's update operators. They are refused, so that a program does not store them as fields by mistake.
_OPERATORS = frozenset(
    [
        "$set",
        "$unset",
        "$inc",
        "$mul",
        "$min",
        "$max",
        "$rename",
        "$push",
        "$pull",
        "$pullAll",
        "$pop",
        "$addToSet",
        "$setOnInsert",
        "$currentDate",
        "$bit",
    ]
)


class _AssignedValue(NamedTuple):
    """A new value that has been set in an object.

    `names` is its path in the document. `is_given` says that the caller gave it as a constant, rather than as an
    expression.
    """

    names: list[str]
    value: Any
    source: Source
    is_given: bool


class Assignments:
    """The new values of one update, by field. All of them are computed from the object as it was before the update.

    The constructor raises InvalidArgument for a field that cannot be set.
    """

    def __init__(self, root: FieldPath, fields: Mapping[Any, Any]) -> None:
        self.values = [(name, _target(root, name), value_under(root, value)) for name, value in fields.items()]
        _refuse_overwritten([path for _, path, _ in self.values])

    def apply(self, model: Model[Any], stored: Members, record: Any, id: str) -> Members:
        """Set the fields in `record`, which was read from the properties `stored`. Return the properties to store for
        it.
        """
        assigned = [path.steps[0].name for _, path, _ in self.values]
        return model.rewrite(stored, lambda current: self._apply(model, current, record, id), assigned)

    def _apply(self, model: Model[Any], stored: Members, record: Any, id: str) -> Members:
        baseline = Baseline(stored, model.dump(record))
        has_objects = any(holds_objects(value) for _, _, value in self.values)
        layout = model.layout(record, stored, baseline.before) if has_objects else None
        placed = self._assign(record, Origin.of_document(stored, baseline.before, type(record)))
        after = model.dump(record)
        merged = baseline.merged(after, record)

        def checked(values: list[_AssignedValue]) -> Members:
            members = _with_values(merged, after, values)
            if any(isinstance(new.source, Origin) and new.names[1:] for new in values):
                # If this raises, only the copy loses its stored text below, and not the whole field around it.
                model.reread(members, id)
            return model.checked(baseline, members, after, record, id)

        try:
            members = checked(placed)
        except DocumentDoesNotFit:
            # The target field may have another type, and may not read the copied text as the same value. So start
            # without any copied text, and add back each copy that works.
            copies = placed
            placed = [new._replace(source=None) for new in copies]
            members = checked(placed)
            for index, new in enumerate(copies):
                with suppress(DocumentDoesNotFit):
                    members = checked([*placed[:index], new, *placed[index + 1 :]])
                    placed[index] = new
        if model.shapes and any(new.is_given and isinstance(new.value, (dict, str, *LISTS)) for new in placed):
            # A constant may stand for a value of another type, as a dict does for an object. Store it as the class
            # writes it.
            members = _with_values(members, model.reread(members, id), [new for new in placed if new.is_given])
        for new in placed:
            if layout and new.is_given and holds_objects(new.value) and (text := _text_at(members, new.names)):
                text = baseline._replace(layout=layout).with_equal_items(new.names, text)
                members = _with_text(members, new.names, text)
        return members

    def _assign(self, record: Any, root: Origin) -> list[_AssignedValue]:
        """Compute all new values first, and then set them in `record`. Return what was set where."""
        values = [
            (_unshared(computed(value, record), _item_ids(path, record)), source_of(value, record, root))
            for _, path, value in self.values
        ]
        placed = []
        for (name, path, given), (value, source) in zip(self.values, values, strict=True):
            # An existing key, even with a dot as in a table's column.
            if isinstance(record, dict) and isinstance(name, str) and name in record:
                record[name] = value
                names = [name]
            else:
                names = _assign(record, path.steps, value, path)
            placed.append(_AssignedValue(names, value, source, is_given=not isinstance(given, Computed)))
        return placed


def _refuse_overwritten(targets: Sequence[FieldPath]) -> None:
    """Raise InvalidArgument if an update sets a nested field and then replaces the field that contains it."""
    nested = [(position, path) for position, path in enumerate(targets) if path.steps[1:]]
    for position, inner in nested:
        for outer in targets[position + 1 :]:
            if len(outer.steps) < len(inner.steps) and inner.steps[: len(outer.steps)] == outer.steps:
                raise InvalidArgument(f"an update cannot set '{inner.title}' and then replace all of '{outer.title}'")


def _refuse_two_places(record: Any, key: str) -> None:
    """Raise InvalidArgument for a new dotted key, such as "a.b", in a dict that has a nested dict "a".

    Reads take that name for the nested field, so a new key of that name would be ambiguous.
    """
    first, dot, _ = key.partition(".")
    if dot and isinstance(record, dict) and key not in record and isinstance(record.get(first), dict):
        raise InvalidArgument(
            f"'{key}' may mean a new key or a field of '{first}'. For the field, give each part, as in P.a.b."
        )


def _with_values(members: Members, after: Members, placed: list[_AssignedValue]) -> Members:
    """Return the properties with each assigned field replaced as a whole. `after` is the dump of the changed object."""
    for new in placed:
        text = _text_at(after, new.names)
        if text is not None:
            members = _with_text(
                members, new.names, _with_stored_parts(new.source, text, isinstance(new.value, set | frozenset))
            )
    return members


def _text_at(members: Members, names: Sequence[str]) -> msgspec.Raw | None:
    """Return the JSON at a path, or None if it is not there because a serializer has moved the value."""
    text: msgspec.Raw | None = members.get(names[0])
    if text is None or not names[1:]:
        return text
    return _text_at(members_of(text), names[1:]) if is_object(text) else None


def _with_text(members: Members, names: Sequence[str], text: msgspec.Raw) -> Members:
    """Return the properties with the JSON at the path `names` replaced by `text`."""
    if names[1:]:
        holder = members.get(names[0])
        if holder is None or not is_object(holder):  # the class supplies or converts it, and it is unchanged
            return members
        text = msgspec.Raw(to_json(_with_text(members_of(holder), names[1:], text)))
    return members | {names[0]: text}


def _with_stored_parts(source: Source, text: msgspec.Raw, is_set: bool = False) -> msgspec.Raw:
    """Return the JSON `text` of a new value, merged with the stored JSON of whatever was copied into it."""
    if isinstance(source, Origin):
        is_carried = is_object(source.stored) or is_list(source.stored) or source.is_read_as_stored
        return merged_text(source, text) if is_carried else text
    if source is None or not is_list(text):
        return text
    items = texts_of_items(text)
    if is_set:
        origins = sorted((item for item in source if isinstance(item, Origin)), key=attrgetter("position"))
        stored_texts = {bytes(origin.before): origin.stored for origin in origins}
        new_texts = {bytes(item): item for item in items}
        # The items that stay come first, in their stored order and with their stored text. New ones follow.
        return msgspec.Raw(
            to_json([item for key, item in (stored_texts | new_texts | stored_texts).items() if key in new_texts])
        )
    if len(source) != len(items):
        return text
    # A serializer may have put the texts of the items into another order than their sources have.
    sources = (
        None if isinstance(origin, Origin) and not corresponds(origin.before, item) else origin
        for origin, item in zip(source, items, strict=True)
    )
    return msgspec.Raw(to_json(list(map(_with_stored_parts, sources, items))))


def _item_ids(path: FieldPath, record: Any) -> set[int]:
    return set(map(id, items_of(path.values_of(record))))


def _unshared(value: Any, own_ids: set[int]) -> Any:
    """Return a copy of a value that shares no lists, sets, dicts or objects, since a session's objects may be changed
    later.

    `own_ids` has the `id()` of the items that the field already holds. Each of those is kept as the same object, once.
    """
    if id(value) in own_ids:
        own_ids.remove(id(value))
        return value
    if type(value) is dict:
        return {key: _unshared(item, set()) for key, item in value.items()}
    if type(value) in (list, set):
        return type(value)(_unshared(item, own_ids) for item in value)
    return copy.deepcopy(value) if shape_of(type(value)) else value


def _target(root: FieldPath, name: object) -> FieldPath:
    """Return the path for a key of an update, which is a field or its name. Raises InvalidArgument if it cannot
    be set.
    """
    if isinstance(name, Field):
        path = path_of(name, root)
    elif not isinstance(name, str):
        raise InvalidArgument(f"the keys of an update must be fields or their names, got {name!r:.60}")
    elif name in _OPERATORS:
        raise InvalidArgument(f"update() expects fields, got the operator '{name}'. Write update(stock=P.stock + 1).")
    else:
        path = root
        parts = name.split(".")
        is_path = all(part and part == part.strip() for part in parts)  # unlike "No. of items"
        for part in parts if is_path else [name]:
            path = path.child(part)
    if path.is_fanned_out:
        raise InvalidArgument(f"'{path.title}' leads through a list. To change its items, pass a function to update().")
    if path.title in ID_FIELDS and root.kind is not Any:
        raise InvalidArgument("an update cannot change the id. Put the object under a new id and delete the old.")
    if [step.name for step in path.steps] == [METADATA, "@collection"]:
        raise InvalidArgument("an update cannot change the collection. Delete the document and put it again.")
    return path


def _assign(holder: Any, steps: Sequence[Step], value: Any, path: FieldPath) -> list[str]:
    """Set the value at the end of some steps, and return its path in the document.

    A nested object is replaced by a changed copy, because it may be a default that other objects share.
    """
    _refuse_two_places(holder, steps[0].name)
    names = [stored_name(holder, steps[0])]
    name = key_in(holder, steps[0]) if isinstance(holder, dict) else steps[0].attribute
    shape = shape_of(type(holder))
    if not isinstance(holder, dict) and (shape is None or name not in shape.by_attribute):
        raise InvalidArgument(f"'{path.title}' cannot be set, because {holder!r:.60} has no field '{name}'")
    if steps[1:]:
        inner = holder.get(name) if isinstance(holder, dict) else getattr(holder, name)
        inner = {} if inner is None and isinstance(holder, dict) else copy.copy(inner)
        names += _assign(inner, steps[1:], value, path)
        value = inner
    if isinstance(holder, dict):
        holder[name] = value
    elif shape is not None:
        field = shape.by_attribute[name]
        value = converted_field(field, value)
        set_field(holder, name, value if steps[1:] else _as_declared(shape, field, value))
    return names


def _as_declared(shape: Shape, field: FieldShape, value: Any) -> Any:
    """Return a value in which the dicts that stand for objects have been converted to those objects, if that loses
    nothing.
    """
    has_dicts = any(isinstance(item, dict) for item in items_of([value]))
    if field.is_custom or not has_dicts or not any(map(shape_of, types_within(field.kind))):
        return value
    with suppress(*codec.MISFITS):  # Whether the value fits is left to the class.
        read = field_loader(field)(text := dumpers.field_text(shape, field, value))
        if shapes.has_renamed_fields:
            loaders.current_form_of(field.kind).check(text)
        if loss_of(value, read, field.kind, converts=True) is None:
            return read
    return value
