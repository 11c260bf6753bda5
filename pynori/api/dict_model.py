"""`Model`, which converts plain dicts to documents and back, and is the interface of the models in `models.py`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import repeat
from operator import contains
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.api.document import (
    METADATA,
    Document,
    Members,
    as_stored,
    bodies_of,
    carried_metadata,
    members_of,
)
from pynori.api.keys import Key
from pynori.api.mapping.identities import Baseline
from pynori.api.mapping.layouts import Layout, layout_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.api.names import folded
from pynori.api.object_text import object_text
from pynori.api.records import ReceivedDocument
from pynori.api.untyped import encode_all_untyped
from pynori.api.values import to_json
from pynori.errors import InvalidArgument

if TYPE_CHECKING:
    from pynori.api.records import Stored


class Model[T]:
    """The model of a collection without a class, whose documents are dicts. It is also the base class of
    `ClassModel`.
    """

    kind: Any = Any
    shapes: tuple[Shape, ...] = ()  # of the class, or of the members of a union
    collection: str | None = None  # where its objects go unless the caller says otherwise
    declared_base: type | None = None  # the argument `base` of `Database.collection`
    subclasses: tuple[type, ...] = ()  # its argument `subclasses`
    is_named = True  # False if only the name of its class has led to its collection.
    is_passive = True  # Whether all of its classes are passive.
    id_attribute: str | None = None  # The string field that receives the id of the document.
    has_id = True  # a value may carry its id
    has_fixed_key = False  # Its id field, such as an integer, cannot receive the id of the document.
    numbers_ids = False  # Its id field is `int | None`, so a generated key is an integer.
    key_type: type | None = None  # `int` or `UUID` if its id field is that or None, and so receives the key.

    def prepare(self, writes: bool = False) -> None:
        """Look up what the catalog says about the class, before a query or, with `writes`, a change. Raise
        InvalidArgument if the collection belongs to another class of the same name.
        """

    def prepare_to_store(self) -> None:
        """As `prepare` for a write, but also record the class if it is a base class. `members` calls this."""

    @property
    def companions(self) -> tuple[type, ...]:
        """The classes that opening it declares for its collection: its `subclasses`, and the members of a union."""
        return (*self.subclasses, *(shape.of for shape in self.shapes if len(self.shapes) > 1))

    @property
    def owns_unmarked(self) -> bool:
        """Whether the documents without a mark are objects of the class itself."""
        return True

    @property
    def has_relatives(self) -> bool:
        """Whether its collection could have documents that it has to leave out."""
        return False

    @property
    def needs_class_to_spare(self) -> bool:
        """Whether a document without a mark may be a relative's, which the writer cannot tell."""
        return self.has_relatives and (not self.owns_unmarked or self.has_tagged_relatives())

    def is_partial(self) -> bool:
        """Return whether its collection may have such documents by now. That can take a request."""
        return False

    @property
    def is_prepared(self) -> bool:
        """Whether it can read a document without a request for the catalog."""
        return True

    def read(self, stored: Stored) -> T:
        """Return the object for a stored document. Raises DocumentDoesNotFit."""
        return Document.of(stored)  # type: ignore[return-value]  # cast() would be one more call

    def convert(self, stored: Stored) -> T:
        """As `read`, but also read a document of another class as this one, by ignoring its `@class`."""
        if len(self.shapes) != 1 or self._other_class_name(stored) is None:
            return self.read(stored)
        members = members_of(stored.json)
        members.pop(CLASS, None)
        return self.read(ReceivedDocument.written(stored, to_json(members)))

    def _other_class_name(self, stored: Stored) -> str | None:
        return None

    def current(self, members: Members) -> Members:
        """Return stored properties with each field, at any depth, under its current name only."""
        return members

    def rewrite(self, stored: Members, change: Callable[[Members], Members], assigned: Collection[str] = ()) -> Members:
        """Apply a change to the `current` properties. Fields that it neither alters nor assigns keep their names."""
        return change(stored)

    def shown(self, stored: Stored, value: T) -> bytes:
        """Return a document as tables and projections show it: with the values of its object, in their stored form."""
        return stored.json

    def shows_as_stored(self, text: bytes) -> bool:
        """The fast path of `shown`. Return True only if a document fits the class, and is what that would write."""
        return True

    def salvage(self, stored: Stored) -> dict[str, Any]:
        """Return the fields of a document that does not fit the class, by attribute.

        Each value has its declared type if it can be read as that, and is plain JSON data otherwise.
        """
        return {}

    def is_foreign(self, stored: Stored) -> bool:
        """Return whether a document is marked as an object of a relative of this class."""
        return False

    def belongs_to_other_class(self, stored: Stored) -> bool:
        """Return whether a document is foreign, or is marked with an unrelated class that the program has defined."""
        return False

    def unknown_mark(self, stored: Stored) -> str | None:
        """Return the mark of a document if it names no class of the program."""
        return None

    def relatives(self) -> set[str]:
        """Return the names in `@class` that mark a document as foreign."""
        return set()

    def own_names(self) -> set[str]:
        """Return the names in `@class` that stand for this model's classes and their subclasses."""
        return set()

    def library_tags(self) -> list[tuple[str, Any]]:
        """Return the (property, value) pairs that the classes store instead of `@class`, as msgspec's tagged structs
        do.
        """
        return []

    @property
    def is_tagged(self) -> bool:
        """Whether its classes have a property by which their library tells the members of a union apart."""
        return False

    def has_tagged_relatives(self) -> bool:
        """Return whether a tag field, rather than `@class`, may mark a document as foreign."""
        return False

    def text(self, value: Any) -> bytes:
        """Return the JSON of a value, without reading it back. Raises InvalidArgument."""
        return object_text(value, None)

    def dump(self, value: Any) -> Members:
        """As `text`, for each property."""
        return members_of(self.text(value))

    def replaces_plainly(self, value: Any, text: bytes) -> bool:
        """Return True only if the `text` of a changed value can replace an earlier one without `with_changes`."""
        return True

    def usual_text(self, value: Any) -> bytes | None:
        """The fast path of `members`. Return the JSON of a value that has properties and no metadata, and otherwise
        None.
        """
        text = object_text(value, None) if type(value) is dict and METADATA not in value else b"{}"
        return None if text == b"{}" else text

    def usual_texts(self, values: Sequence[Any]) -> list[bytes] | None:
        """Return the `usual_text` of each value, or None if there is no faster way than one by one."""
        if set(map(type, values)) != {dict} or not all(values) or any(map(contains, values, repeat(METADATA))):
            return None
        try:
            return encode_all_untyped(values)
        except Exception:  # Storing them one by one raises it again, for the right value.
            return None

    def usual_bodies(self, values: Sequence[Any], collection: str) -> list[bytes] | None:
        """As `usual_texts`, but return complete documents with their metadata. It works only for values without
        an id.
        """
        texts = self.usual_texts(values)
        return None if texts is None else bodies_of(texts, collection)

    def members(self, value: Any) -> Members:
        """Return the properties to store for a value, with its metadata as a dict. Raises InvalidArgument."""
        members = self.dump(value if self.shapes else as_stored(value))
        if isinstance(value, Document):
            members[METADATA] = carried_metadata(value)
        elif METADATA in members:
            members[METADATA] = msgspec.json.decode(members[METADATA])
            if not isinstance(members[METADATA], dict):
                raise InvalidArgument(f"{METADATA} must be an object, got {members[METADATA]!r:.60}")
        return members

    def layout(self, value: T, stored: Members | bytes, written: Members) -> Layout | None:
        """Return the layout of a value if its nested objects are not stored as `written`, which is its `dump`."""
        if not self.shapes:
            return None
        if isinstance(stored, bytes) and stored.count(b"{") <= 2:  # the document and its metadata
            return None
        members = members_of(stored) if isinstance(stored, bytes) else stored
        differing = (text for name, text in written.items() if members.get(name) != text and name != METADATA)
        return layout_of(value) if any(b"{" in bytes(text) for text in differing) else None

    def with_changes(self, baseline: Baseline, value: T, after: Members, id: str, is_new: bool = False) -> Members:
        """Return the stored properties, merged with whatever has changed in a value since it was read.

        `after` is the value's `dump`. `is_new` says that it is not the object that was read, but one that replaces it.
        """

        def merge(stored: Members) -> Members:
            current = Baseline(stored, baseline.before, baseline.layout)
            return self.checked(current, current.merged(after, value), after, value, id, is_new)

        return self.rewrite(baseline.stored, merge)

    def checked(
        self, baseline: Baseline, merged: Members, after: Members, value: T, id: str, is_new: bool = False
    ) -> Members:
        """Verify that the properties `merged` are read back as the changed `value`, and return the properties to store.

        `after` is the value's `dump`. A class may have to correct some properties, or add those that it derives.
        """
        if (exact_value := as_stored(value)) is value:
            return merged
        exact = self.dump(exact_value)  # The merge does not follow a number that has moved to another property.
        return merged | {name: exact[name] for name in exact if merged.get(name) != baseline.stored.get(name)}

    def reread(self, members: Members, id: str) -> Members:
        """Read some properties as an object, and return that object's `dump`."""
        return members

    def refresh(self, value: T, members: Members, id: str) -> None:
        """Update a value in place with the fields that the class converts or derives when it reads these properties."""

    @property
    def renews_defaults(self) -> bool:
        """Whether `with_renewed_defaults` may add anything."""
        return False

    def with_renewed_defaults(self, members: Members, id: str, value: T | None = None) -> Members:
        """Return the properties with the missing fields whose default differs at each read, such as a UUID.

        Their values are taken from `value`, if it is given.
        """
        return members

    def with_fields(self, stored: Members, fields: Mapping[str, Any], id: str, keeps_items: bool = False) -> Members:
        """Return the stored properties with some fields set, given by attribute. Raises InvalidArgument."""
        return stored | self.dump(fields)

    def check_fields(self, fields: Mapping[str, Any]) -> None:
        """Refuse new values that no document could take, before one is read. Raises: InvalidArgument."""

    def field(self, attribute: str) -> FieldShape:
        """Return the field with this attribute name. Raises InvalidArgument if the class has none."""
        return FieldShape(attribute, attribute, Any)

    def is_plain(self, attribute: str) -> bool:
        """Whether the stored value of a field can be changed without the class, in any document of the collection."""
        return True

    def key_of(self, value: Any, collection: str) -> Key | None:
        """Return the key that a value carries for itself, or None."""
        is_whole = isinstance(value, Document) and "@projection" not in value.metadata
        return value.id or None if is_whole and folded(value.collection) == folded(collection) else None

    def id_field_of(self, value: Any) -> object:
        """Return what a value has in the id field of the class, or None."""
        return None

    def fixed_key_of(self, value: Any) -> Key | None:
        """Return the number or UUID in a value's field `id`, or None.

        Unlike a string, such a field cannot be set to whatever id the document gets.
        """
        return None

    def has_key_of(self, value: Any, id: str, prefix: str) -> bool:
        """Return whether `note_id` has nothing to write for an object."""
        return True

    def note_id(self, value: Any, members: Members, id: str, prefix: str) -> None:
        """Write an id, or its key, into the field that a value has for it, unless that names the id already."""

    def read_id(self, stored_key: Any, id: str, prefix: str) -> Key:
        """Return what a string id field has in the object of a document, given the value that is stored for it."""
        return id

    def id_fields(self) -> tuple[str, str]:
        """Return the stored names of the fields that `note_id` and `note_fixed_id` write, each "" if there is none."""
        return "", ""

    def note_fixed_id(self, value: Any, members: Members, stored: Members) -> None:
        """Give a value the number or UUID that the document which it replaces has in its field `id`."""

    def forget_id(self, value: Any) -> None:
        """Take a generated id out of a value that was not stored."""
