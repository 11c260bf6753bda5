"""Converts the objects of a collection to documents and back.

`Model` (`dict_model.py`) does this for plain dicts, and defines the interface. `ClassModel` does it for dataclasses,
TypedDicts, and attrs, msgspec and pydantic models, with the help of `mapping/`. Its base (`object_model.py`) reads and
writes whole objects, and this module adds updates. They follow three rules:

- Whatever is stored for an object is first read back, so that a value either comes back equal or is refused.
- An update changes only the properties that the program has changed. The rest stays as it is stored.
- A field `id` of the class names the document: it has the key that the program has put there, or else the id. It is
  also stored like any other field, so RQL can name it.

Some terms recur. *Members* are the top-level properties of a document, mostly as undecoded JSON. A `Shape` describes a
class. A class is *passive* if it has no code, such as a validator, that could check or change a field. A document is
*foreign* if its `@class` or its tag field names a *relative*, which is another class of the same hierarchy or union
(`mapping/relatives.py`). A default is *renewed* if it differs at each read, like a random UUID.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any, TypeVar

import msgspec

from pynori.api.dict_model import Model as Model
from pynori.api.document import (
    Document,
    Members,
    members_of,
    unwritable,
)
from pynori.api.mapping import codec, dumpers, loaders, shapes
from pynori.api.mapping.aliases import drop_other_names
from pynori.api.mapping.converters import converted_field
from pynori.api.mapping.identities import Baseline, holds_objects
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.merging import with_renewed
from pynori.api.mapping.reading_back import Reading, read_back
from pynori.api.mapping.shapes import FieldShape, Shape, shape_of
from pynori.api.mapping.survival import loss_of
from pynori.api.mapping.upgrades import with_upgraded_fields
from pynori.api.names import NAMES_CACHED
from pynori.api.object_model import ObjectModel, decode_member, forget_field_loaders
from pynori.api.object_model import field_loader as field_loader
from pynori.api.values import CUSTOM_TYPES, CustomType, to_json
from pynori.errors import DocumentDoesNotFit, InvalidArgument
from pynori.runtime.reporting.callers import warn_caller

T = TypeVar("T")


class ClassModel(ObjectModel[T]):
    """The model of a collection whose documents are the objects of a class, or of a union of classes."""

    def reread(self, members: Members, id: str) -> Members:
        return self.dump(self._build_object(members, id, _describe_updated(id)))

    def refresh(self, value: T, members: Members, id: str) -> None:
        read = self._build_object(members, id, _describe_updated(id))
        if type(read) is not type(value) or (shape := shape_of(type(read))) is None:
            return
        for field in (field for field in shape.fields if field.is_stored and field != self._id):
            wanted = shape.value_of(read, field)
            if wanted is not msgspec.UNSET and loss_of(shape.value_of(value, field), wanted, Any):
                shapes.set_field(value, field.attribute, wanted)

    @property
    def renews_defaults(self) -> bool:
        return any(map(_has_factory, self._family()))

    def with_renewed_defaults(self, members: Members, id: str, value: T | None = None) -> Members:
        if not self.renews_defaults:
            return members
        return self.rewrite(members, partial(self._with_renewed, id, value))

    def _with_renewed(self, id: str, value: T | None, members: Members) -> Members:
        first = self.reread(members, id) if value is None else self.dump(value)
        if first.items() <= members.items():
            return members
        texts = (msgspec.Raw(to_json(version)) for version in (members, first, self.reread(members, id)))
        return members_of(with_renewed(*texts))

    def checked(
        self, baseline: Baseline, merged: Members, after: Members, value: T, id: str, is_new: bool = False
    ) -> Members:
        """Read the merged properties back, correct the fields that come out wrong, and add the derived ones.

        Raises DocumentDoesNotFit if a changed field would not be read as the program has set it.
        """
        stored, before = baseline.stored, baseline.before
        shape = shape_of(type(value)) or self.shapes[0]
        changed = [
            field
            for field in shape.fields
            if before.get(field.name) != after.get(field.name) or stored.get(field.name) != merged.get(field.name)
        ]
        drop_other_names(merged, changed, shape)
        if changed:
            merged = with_upgraded_fields(shape, stored, merged, changed, partial(self.reread, id=id))
        written = (field for field in changed if field.name in after and field != self._id)
        # The merge has kept parts of the stored JSON in these fields, which might alter how they are read.
        fields_with_stored_parts = [field for field in written if merged.get(field.name) != after[field.name]]
        if fields_with_stored_parts:
            merged, read_value = read_back(
                shape, fields_with_stored_parts, merged, Reading(value, after), partial(self._reading, id)
            )
        else:
            read_value = self._build_object(merged, id, _describe_updated(id))
        for field in changed:
            if field == self._id:
                continue
            loss = loss_of(shape.value_of(value, field), shape.value_of(read_value, field), field.kind, converts=True)
            if loss is None:
                continue
            # A field that the class renews whenever it makes an object was not changed by the program.
            if is_new and field.name in stored and self._is_renewed(stored, before, field, id):
                merged[field.name] = stored[field.name]
                continue
            # A validator may bring a string into its normal form, as it would have in the constructor.
            merged[field.name] = normal = self.dump(read_value).get(field.name, after.get(field.name))
            if not isinstance(loss.given, str) or self._is_renewed(merged, {field.name: normal}, field, id):
                raise self._loss_error(loss._replace(path=field.attribute + loss.path))
        if shape.is_passive or not changed:
            return merged
        # Code of the class may compute other fields from the changed ones, such as a total. Store those too.
        derived = self._derived(stored, self.dump(read_value), self.dump(self._build_object(merged, id)), id)
        unchanged_names = (field.name for field in shape.fields if field not in changed)
        return merged | {name: derived[name] for name in unchanged_names if name in derived}

    def _reading(self, id: str, members: Members) -> Reading:
        value = self._build_object(members, id, _describe_updated(id))
        return Reading(value, self.dump(value))

    def _derived(self, stored: Members, after: Members, again: Members, id: str) -> Members:
        """Return the properties that the class reads differently after a change than it did from `stored`.

        `after` and `again` are two separate readings of the changed document. A property that differs between them is
        renewed at each read, and is left out.
        """
        try:
            before = self.dump(self._build_object(stored, id))
        except DocumentDoesNotFit:
            return {}
        return {name: text for name, text in after.items() if before.get(name) != text and text == again.get(name)}

    def _is_renewed(self, stored: Members, before: Members, field: FieldShape, id: str) -> bool:
        """Return whether reading `stored` once more gives a field another value than it has in `before`."""
        return bool(self.dump(self._build_object(stored, id)).get(field.name) != before.get(field.name))

    def with_fields(self, stored: Members, fields: Mapping[str, Any], id: str, keeps_items: bool = False) -> Members:
        """Set fields, and validate the result. The document need not be valid before, so that an update can
        repair it. With `keeps_items`, assigned items get the unknown properties of equal stored ones.
        """
        assigned = [self.field(attribute).name for attribute in fields]
        updated = self.rewrite(stored, partial(self._with_fields, fields, id, keeps_items), assigned)
        if shapes.has_renamed_fields:
            self._refuse_hidden_values(to_json(updated), id)
        return updated

    def _with_fields(self, fields: Mapping[str, Any], id: str, keeps_items: bool, stored: Members) -> Members:
        document_shape = self._own_shape(stored, fields, id)
        document_fields = {} if document_shape is None else document_shape.by_attribute
        target_fields = [document_fields.get(attribute) or self.field(attribute) for attribute in fields]
        fields = {field.attribute: converted_field(field, fields[field.attribute]) for field in target_fields}
        new_members = {field.name: self.field_text(field, fields[field.attribute]) for field in target_fields}
        if self._id and self._id.name in new_members:
            new_id = decode_member(new_members[self._id.name])
            if new_id != decode_member(stored.get(self._id.name)) and not (self._id_is_text and new_id == id):
                raise InvalidArgument(
                    "an update cannot change the id. Put the object under a new id and delete the old."
                )
        merged = stored | new_members
        drop_other_names(merged, target_fields, document_shape or self.shapes[0])
        for field in target_fields:  # `NAME@class` has the dtype of an array, and must describe the new value.
            merged.pop(field.name + CLASS, None)
            merged |= members_of(to_json(dumpers.dtype_member(field, fields[field.attribute])))
        if not all(member.is_passive for member in self._family()):
            merged = self._upgraded(stored, merged, target_fields, id)
        read_value = self._build_object(merged, id, _describe_updated(id))
        shape = shape_of(type(read_value)) or self.shapes[0]
        if unknown := fields.keys() - shape.by_attribute.keys():
            raise InvalidArgument(f"document '{id}' is a {shape.of.__name__}, which has no field '{min(unknown)}'")
        after = self.dump(read_value)
        merged |= {name: after[name] for name in new_members if name in after}
        lists = {field.name: merged[field.name] for field in target_fields if holds_objects(fields[field.attribute])}
        if keeps_items and lists:
            merged |= self._with_equal_items(stored, lists, id)
        if shape.is_passive and not any(field.is_constrained for field in target_fields):
            return merged
        # Code of the class may have altered the new values. They must at least stay the same at the next read.
        again = self.dump(self._build_object(merged, id))
        for field in target_fields:
            if again.get(field.name) != after.get(field.name):
                raise self._loss_error(f"`{field.attribute}` changes each time that it is read")
        return merged | self._derived(stored, after, again, id)

    def _with_equal_items(self, stored: Members, assigned: Members, id: str) -> Members:
        """Give assigned items the unknown properties of equal stored ones, unless the document cannot be read."""
        try:
            value = self._build_object(stored, id)
            before = self.dump(value)
        except DocumentDoesNotFit, InvalidArgument:
            return assigned
        baseline = Baseline(stored, before, self.layout(value, stored, before))
        return {name: baseline.with_equal_items([name], text) for name, text in assigned.items()}

    def _upgraded(self, stored: Members, updated: Members, changed: Sequence[FieldShape], id: str) -> Members:
        """Apply `with_upgraded_fields` for the document's own class, unless the stored document cannot be read."""
        try:
            shape = shape_of(type(self._build_object(stored, id))) or self.shapes[0]
        except DocumentDoesNotFit, LookupError:  # the update repairs it
            return updated
        return with_upgraded_fields(shape, stored, updated, changed, partial(self.reread, id=id))

    def _own_shape(self, stored: Members, attributes: Iterable[str], id: str) -> Shape | None:
        """Return the shape of a document's own class, if the model's classes declare one of these fields
        differently.
        """
        if not all(map(self._is_declared_alike, attributes)):
            with contextlib.suppress(DocumentDoesNotFit):
                return shape_of(type(self._build_object(stored, id)))
        return None

    def _is_declared_alike(self, attribute: str) -> bool:
        """Return whether all classes and subclasses have the same definition of a field, or all lack it."""
        first, *others = (shape.by_attribute.get(attribute) for shape in self._family())
        return all(field == first for field in others)

    def is_plain(self, attribute: str) -> bool:
        field = self.field(attribute)
        shape, *others = self._family()
        if others or not shape.is_passive or self.relatives() or field == self._id:
            return False
        has_one_name = not field.other_names and (shape.library != "pydantic" or field.read_names == (attribute,))
        return has_one_name and field.is_stored and not field.is_constrained and not field.is_custom

    def check_fields(self, fields: Mapping[str, Any]) -> None:
        """Check new values against their types, where that is possible without a document.

        It is not if the class has validators, which need a whole object, or subclasses, which may declare other types.
        """
        shape, *others = self._family()
        for attribute, value in fields.items():
            field = self.field(attribute)
            text = bytes(self.field_text(field, converted_field(field, value)))
            try:
                if others or field.is_custom or not self.is_passive:
                    continue
                if shape.library != "pydantic":
                    field_loader(field)(text)
                elif value is not None and (kind := shapes.sole(field.kind)) in (int, float, bool, Decimal):
                    sys.modules["pydantic"].TypeAdapter(kind).validate_json(text)
            except codec.MISFITS as error:
                raise DocumentDoesNotFit(f"{self._title}.{attribute} cannot take the value: {error}") from error

    def field(self, attribute: str) -> FieldShape:
        for declared in self.shapes:
            for shape in declared.family():
                if attribute in shape.by_attribute:
                    return shape.by_attribute[attribute]
        raise InvalidArgument(no_such_field(self._title, attribute, self.shapes[0].by_attribute))

    def field_text(self, field: FieldShape, value: Any) -> msgspec.Raw:
        """Return the JSON of a new value for a field. Raises InvalidArgument, also if the value would not be
        read back.
        """
        if not field.is_stored:
            raise InvalidArgument(f"{self._title} excludes its field '{field.attribute}' from what is stored")
        try:
            text = dumpers.field_text(self.shapes[0], field, value)
        except (TypeError, ValueError, RecursionError) as error:
            raise unwritable(f"{error} - in `{field.attribute}`") from error
        has_bytes = self.shapes[0].library == "pydantic" and bytes in shapes.types_within(field.kind)
        if type(value) not in (str, int, bool) and not field.is_custom and not has_bytes:
            with contextlib.suppress(*codec.MISFITS):  # Whether the value fits is left to the class.
                if loss := loss_of(value, field_loader(field)(text), field.kind, converts=True):
                    raise self._loss_error(loss._replace(path=field.attribute + loss.path))
        return msgspec.Raw(text)


DICTS: Model[Any] = Model()


def model_of(kind: Any) -> Model[Any]:
    """Return the model for a class or a union of classes. Raises InvalidArgument if its fields cannot be found out."""
    if isinstance(kind, str):
        raise InvalidArgument(f"expected a class, got the name {kind!r:.60}. For documents as they are, pass dict.")
    if not isinstance(kind, type) and len(shapes.options_of(kind)) < 2:
        raise InvalidArgument(f"collection must be a name or a class, got {kind!r:.60}")
    if kind in (dict, Document):
        return DICTS
    model = _class_model(kind)
    if not model.provisional_shapes:
        return model
    if any(shape_of(shape.of) is not shape for shape in model.provisional_shapes):
        _class_model.cache_clear()
        return model_of(kind)
    warn_caller(
        f"{model.provisional_shapes[0].of.__name__} is not fully defined, so former names and marks in its fields are "
        "not seen. Open the collection after the classes that it names, or after model_rebuild()."
    )
    return model


@lru_cache(NAMES_CACHED)
def _class_model(kind: Any) -> ClassModel[Any]:
    return ClassModel(kind)


def register_type[T](kind: type[T], encode: Callable[[T], Any], decode: Callable[[Any], T]) -> None:
    """Teach Pynori to store a type of your own. Call it before creating the collections that use the type.

    Example: `pynori.register_type(Fraction, str, Fraction)`.

    Args:
        kind: The class. The registration also applies to its subclasses.
        encode: A function that converts an instance to a value that JSON can represent.
        decode: A function that converts that value back.
    """
    if not (isinstance(kind, type) and callable(encode) and callable(decode)):
        raise InvalidArgument(f"register_type() expects a class and two functions, got {(kind, encode, decode)!r:.120}")
    CUSTOM_TYPES[kind] = CustomType(encode, decode)
    _class_model.cache_clear()
    forget_field_loaders()
    dumpers.forget_dumpers()
    loaders.forget_loaders()


def no_such_field(owner: str, name: str, known: Iterable[str]) -> str:
    """Return the error message for an unknown field, with a suggestion if a known name is similar."""
    import difflib

    known = list(known)
    close = difflib.get_close_matches(name, known, n=1)
    advice = f"Did you mean '{close[0]}'?" if close else f"Its fields are {', '.join(known)}."
    if not known:
        return f"{owner} has no field '{name}' that queries can use"
    return f"{owner} has no field '{name}'. {advice}"


@lru_cache(shapes.CLASSES_CACHED)
def _has_factory(shape: Shape) -> bool:
    """Whether a field at any depth has a default that may differ between objects. No factory is called for this."""
    nested = filter(None, map(shape_of, shapes.types_within(shape.kind)))
    factories = (inner.factory_of(field) for inner in nested for field in inner.fields)
    return any(factory not in (None, list, dict, set, frozenset, tuple) for factory in factories)


def _describe_updated(id: str) -> str:
    """Return how an error message refers to the result of an update."""
    return f"the updated document '{id}'" if id else "the updated value"
