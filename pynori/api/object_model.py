"""Reads and writes the whole objects of a class, with their ids. `models.py` adds updates, and explains the terms."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Mapping, Sequence, Set
from functools import cached_property
from itertools import repeat
from operator import eq
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec

from pynori.api.dict_model import Model
from pynori.api.document import (
    METADATA,
    Document,
    Members,
    as_stored,
    body_of,
    carried_metadata,
    decode,
    members_of,
)
from pynori.api.keys import Key, is_key_of, typed_key_of
from pynori.api.mapping import codec, dumpers, id_fields, loaders, relatives, shapes
from pynori.api.mapping.aliases import check_aliases
from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.converters import converted
from pynori.api.mapping.defaults import set_defaults
from pynori.api.mapping.former_names import TwoValues
from pynori.api.mapping.given_names import match_keys
from pynori.api.mapping.history import has_declared_mark, marks_of
from pynori.api.mapping.marks import CLASS, marks_in_root
from pynori.api.mapping.microseconds import without_nanoseconds
from pynori.api.mapping.reading_back import shown_text, with_omitted_defaults
from pynori.api.mapping.shapes import FieldShape, Shape, shape_of
from pynori.api.mapping.survival import loss_of
from pynori.api.names import folded
from pynori.api.object_text import is_written_alike, object_text
from pynori.api.values import is_pydantic, to_json
from pynori.documents.collection_names import plural
from pynori.documents.numbers import id_prefix
from pynori.errors import DocumentDoesNotFit, InvalidArgument
from pynori.runtime.threadsafe.cache import LruCache

if TYPE_CHECKING:
    from pynori.api.mapping.vector_batch import VectorBatch
    from pynori.api.records import Stored

T = TypeVar("T")


class ObjectModel(Model[T]):
    """Converts between documents and the whole objects of a class, or of a union of classes."""

    def __init__(self, kind: Any) -> None:
        self.kind = kind
        try:
            option_shapes = [shape_of(option) for option in shapes.options_of(kind)]
            self.shapes = tuple(filter(None, option_shapes))
            if len(self.shapes) < len(option_shapes):
                raise InvalidArgument(
                    "the class must be a dataclass, a TypedDict, or an attrs, msgspec or pydantic model, "
                    f"got {getattr(kind, '__name__', kind)}"
                )
            self._load, self._dump = loaders.loader_of(kind), dumpers.dumper_of(kind)
            self._form = loaders.current_form_of(kind)
        except (TypeError, NameError) as error:
            raise InvalidArgument(f"documents cannot be read as {getattr(kind, '__name__', kind)}: {error}") from error
        self.provisional_shapes = [shape for shape in shapes_within(kind) if shape.is_provisional]
        if len(self.shapes) > 1:
            relatives.note_union(self.shapes)
        for shape in self.shapes:
            relatives.note_unions_beside(shape.of)
        self._is_tagged = all(map(relatives.tag_of, self.shapes))
        self._title = " | ".join(shape.of.__name__ for shape in self.shapes)  # for error messages
        self._classes = tuple(shape.of for shape in self.shapes if shape.library != "typed dict")
        self._has_good_aliases = False  # Checked at the first write, because a class with bad aliases may still read.
        self.collection = "And".join(sorted(plural(shape.of.__name__) for shape in self.shapes))
        self.is_passive = all(shape.is_passive for shape in self.shapes)
        self._id = id_fields.find_id_field(self.shapes[0])
        self.has_id = self._id is not None
        id_kinds = shapes.options_of(self._id.kind) if self._id else []
        # A string field can receive the document's whole id. A number or a UUID is stored as the program has set it.
        self._id_is_text = any(shapes.bare(id_kind) in (str, Any) for id_kind in id_kinds)
        self.id_attribute = self._id.attribute if self._id and self._id_is_text else None
        self.has_fixed_key = self.has_id and not self._id_is_text
        bare_kinds = list(map(shapes.bare, id_kinds))
        self._id_takes_integers = int in bare_kinds or Any in bare_kinds
        self.key_type = None if self._id is None else id_fields.optional_key_type(self._id)
        self.numbers_ids = self.key_type is int
        config = getattr(kind, "model_config", {})
        # The class, if it can be loaded from a document's whole JSON because it ignores `@metadata`. Otherwise None.
        self._reads_whole = (
            kind if kind in self._classes and self.is_passive and config.get("extra") in (None, "ignore") else None
        )
        self._has_marks = any(
            has_declared_mark(shape.of) for shape in map(shape_of, shapes.types_within(kind)) if shape
        )
        # The class, if the JSON that pydantic writes for it can be stored as it is. Otherwise None.
        self._self_serializing_class = (
            kind
            if is_pydantic(kind) and not self._has_marks and all(map(is_written_alike, shapes.types_within(kind)))
            else None
        )

    def read(self, stored: Stored) -> T:
        if self._reads_whole is not None:
            try:
                loaded: T = self._load(text := stored.json)
            except codec.MISFITS:
                self._reads_whole = None  # it may forbid unknown fields
            else:
                if self._form.has_several_names or (shapes.has_renamed_fields and text.find(b'"@class"') >= 0):
                    self._refuse_hidden_values(text, stored.id)
                if type(loaded) is self._reads_whole:
                    if self._id is None:
                        return loaded
                    key = getattr(loaded, self._id.attribute, None)
                    if self._id_is_text:
                        if key == (id := stored.id) or is_key_of(id_prefix(stored.collection), key, id):
                            return loaded
                    elif key is not None:
                        id_fields.check_fixed_key(self._id, loaded, stored)
                        return loaded
        return self._read_members(stored)

    def _refuse_hidden_values(self, text: bytes, id: str) -> None:
        try:
            self._form.check(text)
        except ValueError as error:
            raise self._misfit(error, id, f"document '{id}'" if id else "the value", is_stored=bool(id)) from error

    def _misfit(self, error: Exception, id: str, what: str, is_stored: bool) -> DocumentDoesNotFit:
        reason = error.message_for_stored if is_stored and isinstance(error, TwoValues) else error
        refusal = DocumentDoesNotFit(f"{what} is not a valid {self._title}: {reason}")
        vars(refusal)["document_id"] = id
        return refusal

    def _read_members(self, stored: Stored) -> T:
        """The general path of `read`, which also gives the id field its value."""
        members = members_of(stored.json)
        members.pop(METADATA, None)
        what = f"document '{stored.id}'" if stored.id else "a result"
        if self._id is None or not stored.id:
            return self._build_object(members, stored.id, what, is_stored=True)
        text = members.get(self._id.name)
        if self._id_is_text:
            members[self._id.name] = key = self.read_id(decode_member(text), stored.id, id_prefix(stored.collection))
            loaded = self._build_object(members, stored.id, what, is_stored=True)
            if key == stored.id:
                id_fields.warn_if_hidden(self._id, text, stored)
            return loaded
        if self.key_type is not None and decode_member(text) is None:
            self.note_id(None, members, stored.id, id_prefix(stored.collection))
        loaded = self._build_object(members, stored.id, what, is_stored=True)
        if self.numbers_ids:
            id_fields.require_number(self._id, loaded, stored)
        id_fields.check_fixed_key(self._id, loaded, stored)
        return loaded

    def read_id(self, stored_key: Any, id: str, prefix: str) -> Key:
        return stored_key if self._fits_id(stored_key) and is_key_of(prefix, stored_key, id) else id

    def _fits_id(self, key: object) -> bool:
        """Return whether a string id field can hold a decoded JSON value."""
        return type(key) is str or (type(key) is int and self._id_takes_integers)

    def current(self, members: Members) -> Members:
        return self._form.of_members(members)

    def rewrite(self, stored: Members, change: Callable[[Members], Members], assigned: Collection[str] = ()) -> Members:
        return self._form.rewrite(stored, change, assigned)

    def shown(self, stored: Stored, value: T) -> bytes:
        current = self._form.of_text(stored.json)
        try:
            whole = self._text_of(value)
            if type(value) is not self.kind or self.shapes[0].library != "pydantic":  # which omits no default
                whole = bytes(with_omitted_defaults(value, msgspec.Raw(whole)))
            if current.startswith(whole[:-1] + b',"@metadata"'):
                return current
            written = members_of(whole)
        except (InvalidArgument, *codec.MISFITS):  # A class may read what it cannot write, such as a secret.
            return current
        members = members_of(current)
        for name, text in written.items():
            if name not in (CLASS, METADATA) and members.get(name) != text:
                members[name] = shown_text(members.get(name), text, self._has_sets)
        return to_json(members)

    def shows_as_stored(self, text: bytes) -> bool:
        if not self.is_passive or len(self.shapes) > 1:
            return False
        try:
            value = self._load(text)
            written = self._text_of(value)
            if self._has_nested_defaults:  # A table itself supplies those of top-level fields.
                written = bytes(with_omitted_defaults(value, msgspec.Raw(written)))
            return type(value) is self.kind and text.startswith(written[:-1] + b',"@metadata"')
        except (InvalidArgument, *codec.MISFITS):
            return False

    @cached_property
    def _has_nested_defaults(self) -> bool:
        root, *nested = filter(None, map(shape_of, shapes.types_within(self.kind)))
        return root.library != "pydantic" and any(field.default for shape in nested for field in shape.fields)

    @cached_property
    def _has_sets(self) -> bool:
        return any(shapes.is_a(kind, Set) for kind in shapes.types_within(self.kind))

    def _text_of(self, value: Any) -> bytes:
        return object_text(value, self._dump, type(value) is self._self_serializing_class)

    def salvage(self, stored: Stored) -> dict[str, Any]:
        members = members_of(self._form.of_text(stored.json))
        values = {}
        for field in (field for declared in self.shapes for shape in declared.family() for field in shape.fields):
            if field.attribute in values:
                continue
            if field.name in members:
                try:
                    values[field.attribute] = field_loader(field)(bytes(members[field.name]))
                except codec.MISFITS:
                    values[field.attribute] = decode(bytes(members[field.name]))
            elif field.default is not None:
                values[field.attribute] = field.default()
        if self._id is not None and self._id_is_text:
            stored_key = decode_member(members.get(self._id.name))
            values[self._id.attribute] = self.read_id(stored_key, stored.id, id_prefix(stored.collection))
        return values

    def is_foreign(self, stored: Stored) -> bool:
        mark = self._other_class_name(stored)
        if mark is not None and mark in self.relatives():
            return True
        is_marked = mark is not None or bool(self.library_tags())
        if not self._tags or not (is_marked or self.relatives()):
            return False
        members = members_of(stored.json)
        return all(name in members and decode(bytes(members[name])) != tag for name, tag in self._tags)

    def belongs_to_other_class(self, stored: Stored) -> bool:
        if self.is_foreign(stored):
            return True
        mark = self._other_class_name(stored)
        return mark is not None and relatives.class_named(mark, self.shapes[0].of) is not None

    def unknown_mark(self, stored: Stored) -> str | None:
        mark = self._other_class_name(stored)
        if mark is None or CLASS in self.shapes[0].by_name or self.shapes[0].root is not None:
            return None
        return None if self.belongs_to_other_class(stored) else mark

    def _other_class_name(self, stored: Stored) -> str | None:
        """Return the name in a document's `@class`, or None if there is none or it is one of this model's classes."""
        if stored.json.find(b'"@class"') < 0:
            return None
        name = decode(bytes(members_of(stored.json).get(CLASS, b"null")))
        return name if isinstance(name, str) and name not in self.own_names() else None

    def relatives(self) -> set[str]:
        return relatives.relatives_of(self.shapes)

    def own_names(self) -> set[str]:
        return {mark for shape in self._family() for mark in marks_of(shape.of)}.union(marks_in_root(self.shapes))

    def library_tags(self) -> list[tuple[str, Any]]:
        are_structs = all(shape.library == "msgspec" and shape.of.__struct_config__.tag_field for shape in self.shapes)
        return self._tags if are_structs else []

    @property
    def is_tagged(self) -> bool:
        return self._is_tagged

    def has_tagged_relatives(self) -> bool:
        return bool(self._tags and self.relatives())

    @property
    def _tags(self) -> list[tuple[str, Any]]:
        """The tag of each class and subclass, as (property, value), or [] unless all declared classes have one."""
        if not self._is_tagged:
            return []
        return list(filter(None, (relatives.tag_of(shape) for base in self.shapes for shape in base.family())))

    def _build_object(self, members: Members, id: str, what: str = "the value", is_stored: bool = False) -> T:
        """Build an object from properties, with `id` in its id field unless that is "" or the field has a part of it.

        Raises DocumentDoesNotFit, whose message begins with `what`. Whatever is written is first built here, so no
        write chooses between different values under two names of a field. `is_stored` says that the properties are
        those of a stored document, so that the error advises how to repair that.
        """
        if id and self._id is not None and self._id_is_text:
            key = decode_member(members.get(self._id.name))
            if not (self._fits_id(key) and key != "" and folded(str(key)) in folded(id)):
                members = {**members, self._id.name: id}
        try:
            loaded: T = self._load(text := to_json(members))
            if shapes.has_renamed_fields:  # Only the load has looked at the subclasses that the document names.
                self._form.check(self._without_id_aliases(members) or text)
        except codec.MISFITS as error:
            raise self._misfit(error, id, what, is_stored) from error
        return loaded

    def _without_id_aliases(self, members: Members) -> bytes | None:
        """Return the JSON without the other names of a text id, if it has any. One may have the key, another the id."""
        if self._id is None or not self._id_is_text or members.keys().isdisjoint(self._id.other_names):
            return None
        return to_json({name: text for name, text in members.items() if name not in self._id.other_names})

    def _loss_error(self, loss: object) -> DocumentDoesNotFit:
        return DocumentDoesNotFit(f"the {self._title} cannot be stored exactly: {loss}")

    def _require_good_aliases(self) -> None:
        if not self._has_good_aliases:
            check_aliases(self.kind)
            self._has_good_aliases = True

    def text(self, value: Any) -> bytes:
        if not self._has_good_aliases:
            self._require_good_aliases()
        return self._text_of(value)

    def replaces_plainly(self, value: Any, text: bytes) -> bool:
        self.prepare(writes=True)
        return type(value) is self._reads_whole and self._is_read_back(value, text)

    def _is_read_back(self, value: Any, text: bytes) -> bool:
        try:
            read_value = self._load(text)
            if shapes.has_renamed_fields:
                self._form.check(text)
        except codec.MISFITS:
            return False
        return loss_of(value, read_value, self.kind) is None

    def members(self, value: Any) -> Members:
        """Return the properties to store, after checking that they are read back as the value. Raises
        DocumentDoesNotFit.

        A mapping, or an object of another class, is first converted to an object of this class.
        """
        if (usual := self.usual_text(value)) is not None:
            return members_of(usual)
        is_instance = isinstance(value, self._classes)
        value = value if is_instance else self._converted(value)
        members = super().members(value)
        metadata = {METADATA: members.pop(METADATA)} if METADATA in members else {}
        try:
            read_value = self._build_object(members, "")
        except DocumentDoesNotFit:
            if not self._id_is_text or self.key_of(value, ""):
                raise
            read_value = self._build_object(members, "new")  # stands for the id that it will get
        if not is_instance and self._classes:  # Store the object that the mapping was read as.
            set_defaults(read_value)
            return self.members(read_value) | metadata
        if loss := loss_of(value, read_value, self.kind, converts=not is_instance, skipped=self.id_attribute):
            raise self._loss_error(loss)
        members = members if is_instance else members | self.dump(read_value)
        if not is_instance and self._form.has_several_names:  # The dump of a TypedDict has the current names.
            members = self.current(members)
        return members | metadata if metadata else members

    def _converted(self, value: Any) -> Any:
        """Convert a value that is not an instance of the class. A `Document` keeps its metadata."""
        result = converted(self.kind, without_nanoseconds(self.kind, as_stored(value)))
        if result is value or not isinstance(value, Document):
            return result
        document = Document(result)
        document.metadata = carried_metadata(value)
        return document

    def usual_text(self, value: Any) -> bytes | None:
        """Return the JSON of an object of exactly this class if it is read back equal, and otherwise None."""
        if type(value) is not self._reads_whole or not self._has_good_aliases:
            return None
        text = object_text(value, self._dump, type(value) is self._self_serializing_class)
        is_usual = len(text) > len(b"{}") and text.find(b'"@metadata"') < 0
        return text if is_usual and self._is_read_back(value, text) else None

    def usual_texts(self, values: Sequence[Any]) -> list[bytes] | None:
        if self._vector_batch is not None:
            return self._vector_batch.texts(values)
        if set(map(type, values)) != {self._reads_whole}:
            return None
        try:
            self._require_good_aliases()
            if self._self_serializing_class is None:
                dump = None if dumpers.needs_no_dumper(self.shapes[0]) else self._dump
                texts = list(map(to_json, values if dump is None else map(dump, values)))
            else:
                texts = [object_text(value, self._dump, writes_itself=True) for value in values]
            have_survived = all(map(eq, values, map(self._load, texts)))
        except Exception:  # Storing them one by one raises it again, for the right value.
            return None
        are_usual = all(map(bytes.startswith, texts, repeat(b'{"'))) and b'"@metadata"' not in b"".join(texts)
        return texts if have_survived and are_usual else None

    def usual_bodies(self, values: Sequence[Any], collection: str) -> list[bytes] | None:
        if self.has_id:
            return None
        if self._vector_batch is None:
            return super().usual_bodies(values, collection)
        return self._vector_batch.texts(values, members_of(body_of({}, collection))[METADATA])

    @cached_property
    def _vector_batch(self) -> VectorBatch | None:
        from pynori.api.mapping.vector_batch import VectorBatch

        return VectorBatch.of(self.shapes[0]) if len(self.shapes) == 1 and not self._has_marks else None

    def _family(self) -> list[Shape]:
        """Return the shapes of the declared classes and of all their subclasses."""
        return [shape for declared in self.shapes for shape in declared.family()]

    def key_of(self, value: Any, collection: str) -> Key | None:
        if self._id is None:
            return None
        is_mapping = not isinstance(value, self._classes) and isinstance(value, Mapping)
        if is_mapping:
            key = id_fields.given_key(self._id, match_keys(self.shapes, self.shapes[0], value))
        else:
            key = getattr(value, self._id.attribute, None)
            if key is None and not isinstance(value, self._classes):
                key = id_fields.given_key(self._id, dumpers.stored_values(value))
        if key is None and not (self._id_is_text or self.numbers_ids):
            raise InvalidArgument(
                f"{self._title}.{self._id.attribute} cannot hold a generated id. Set it, or declare it `str | None` or "
                "`int | None`."
            )
        return None if key == "" else key

    def id_field_of(self, value: Any) -> object:
        if self._id is None:
            return None
        return value.get(self._id.attribute) if isinstance(value, dict) else getattr(value, self._id.attribute, None)

    def fixed_key_of(self, value: Any) -> Key | None:
        return None if self._id is None or self._id_is_text else getattr(value, self._id.attribute, None)

    def has_key_of(self, value: Any, id: str, prefix: str) -> bool:
        if self._id is None or not (self._id_is_text or self.key_type):
            return True
        return is_key_of(prefix, getattr(value, self._id.attribute, None), id)

    def note_id(self, value: Any, members: Members, id: str, prefix: str) -> None:
        key = id if self._id_is_text else typed_key_of(self.key_type, prefix, id)
        if self._id is None or key is None:
            return
        if not is_key_of(prefix, decode_member(members.get(self._id.name)), id):
            members[self._id.name] = key
        if is_key_of(prefix, getattr(value, self._id.attribute, None), id):
            return
        try:
            setattr(value, self._id.attribute, key)
        except AttributeError, ValueError:  # a frozen object stays as it is
            return

    def note_fixed_id(self, value: Any, members: Members, stored: Members) -> None:
        if self._id is not None and not self._id_is_text and self._id.name in stored:
            members[self._id.name] = text = stored[self._id.name]
            with contextlib.suppress(AttributeError, *codec.MISFITS):  # a frozen object stays as it is
                setattr(value, self._id.attribute, field_loader(self._id)(bytes(text)))

    def id_fields(self) -> tuple[str, str]:
        name = "" if self._id is None else self._id.name
        return (name, "") if self._id_is_text else ("", name)

    def forget_id(self, value: Any) -> None:
        if self._id is not None and (self._id_is_text or self.numbers_ids):
            with contextlib.suppress(AttributeError, ValueError):
                setattr(value, self._id.attribute, "" if shapes.bare(self._id.kind) is str else None)


# The key is the `id()` of the field, whose type may have no hash. The entry keeps the field alive, so that no other
# object can get that id.
_field_loaders: LruCache[int, tuple[FieldShape, loaders.Loader]] = LruCache(shapes.CLASSES_CACHED)


def field_loader(field: FieldShape) -> loaders.Loader:
    """Return the cached function that parses JSON into a value of this field."""
    if (entry := _field_loaders.get(id(field))) is None:
        entry = field, loaders.loader_of(field.kind)
        _field_loaders.put(id(field), entry)
    return entry[1]


def forget_field_loaders() -> None:
    _field_loaders.clear()


def decode_member(member: Any) -> Any:
    """Return the value of one of the `Members`, which may be JSON or a value already."""
    return decode(member) if isinstance(member, msgspec.Raw) else member
