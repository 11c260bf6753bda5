"""Turns the objects of a collection into documents and back: dicts, dataclasses, attrs, msgspec and pydantic models.

A field `id` of a class is the id of the document. It is stored like any other field, so queries can name it.
"""

from __future__ import annotations

import contextlib
import dataclasses
import re
import sys
from collections.abc import Mapping
from functools import lru_cache
from pathlib import PurePath
from typing import Any, Generic, TypeVar, cast, get_args, is_typeddict
from uuid import UUID

import msgspec

from pynori.api.document import METADATA, Document, Members, decode, members_of, own_metadata, unwritable
from pynori.api.names import NAMES_CACHED, folded, plural
from pynori.api.records import Stored
from pynori.api.values import is_pydantic, to_json
from pynori.errors import DocumentDoesNotFit, InvalidArgument

T = TypeVar("T")
Key = str | int | UUID  # a whole id, or what follows the prefix of its collection
ID_FIELDS = ("id", "Id")


class Model(Generic[T]):
    """How documents become dicts. Subclasses make objects."""

    collection: str | None = None  # where its objects go unless the caller says otherwise
    names: tuple[str, ...] = ()  # of its fields in a document

    def read(self, stored: Stored) -> T:
        """Raises: DocumentDoesNotFit."""
        return cast("T", Document.of(stored))

    def members(self, value: Any) -> Members:
        """The properties of a value. Raises: InvalidArgument."""
        try:
            text = to_json(value)
        except (TypeError, ValueError, RecursionError) as error:
            raise unwritable(error) from error
        if not text.startswith(b"{"):
            raise InvalidArgument(f"a document must be a JSON object, got a {type(value).__name__}")
        members = members_of(text)
        if isinstance(value, Document):
            members[METADATA] = dict(value.metadata)
        elif METADATA in members:
            members[METADATA] = msgspec.json.decode(members[METADATA])
            if not isinstance(members[METADATA], dict):
                raise InvalidArgument(f"{METADATA} must be an object, got {members[METADATA]!r:.60}")
        return members

    def over(self, members: Members, stored: Stored) -> Members:
        """The properties of a changed value, with what the stored document has and the value cannot hold."""
        return {METADATA: own_metadata(stored.json), **members} | _unchanged(members, stored)

    def with_fields(self, value: T, fields: Mapping[str, Any]) -> T:
        """The value, or a new one, with some fields set. Raises: InvalidArgument."""
        cast("Document", value).update(fields)
        return value

    def key_of(self, value: Any, collection: str) -> Key | None:
        """The id that a value carries."""
        is_whole = isinstance(value, Document) and "@projection" not in value.metadata
        return value.id or None if is_whole and folded(value.collection) == folded(collection) else None

    def fixed_key_of(self, value: Any) -> Key | None:
        """The number or UUID in a field `id`, which cannot follow the id of the document as a text does."""
        return None

    def note_id(self, value: Any, members: Members, id: str) -> None:
        """Write the id into the field that the value has for it."""


class ClassModel(Model[T]):
    """How documents become the objects of a class."""

    def __init__(self, model: type[T]) -> None:
        self._fields = fields = _fields_of(model)
        self._has_good_aliases = False  # checked at the first write, for any class may read
        self._class = model
        self.collection = plural(model.__name__)
        self.names = tuple(name for name, _ in fields.values())
        declared = cast("Any", model).model_fields if is_pydantic(model) else {}
        self._unwritten = {fields[name][0] for name, each in declared.items() if each.exclude}
        self._id_field = next((each for each in ID_FIELDS if each in fields), None)
        self._id_name, id_type = fields[self._id_field] if self._id_field else ("", None)
        self._id_is_text = re.search(r"\b(str|Any)\b", str(getattr(id_type, "__supertype__", id_type))) is not None
        try:
            self._decode = (
                cast("Any", model).model_validate_json if is_pydantic(model)
                else msgspec.json.Decoder(model, dec_hook=_from_plain).decode
            )  # fmt: skip
        except (TypeError, NameError) as error:
            raise InvalidArgument(f"documents cannot be read as {model.__name__}: {error}") from error

    def read(self, stored: Stored) -> T:
        members = members_of(stored.json)
        members.pop(METADATA, None)
        if self._id_is_text and stored.id:
            members[self._id_name] = stored.id
        return self._made_of(members, f"document '{stored.id}'" if stored.id else "a result")

    def _made_of(self, members: Members, what: str) -> T:
        try:
            made: T = self._decode(to_json(members))
        except (ValueError, msgspec.ValidationError) as error:
            raise DocumentDoesNotFit(f"{what} is not a valid {self._class.__name__}: {error}") from error
        return made

    def members(self, value: Any) -> Members:
        """Also raises DocumentDoesNotFit, so that nothing is stored that could not be read again."""
        if not self._has_good_aliases:
            _check_aliases(self._class, set())
            self._has_good_aliases = True
        members = super().members(value)
        fields = {name: each for name, each in members.items() if name != METADATA}
        if self._id_is_text and not self.key_of(value, ""):
            fields[self._id_name] = "new"  # stands for the id that it will get
        self._made_of(fields, "the value")
        return members

    def over(self, members: Members, stored: Stored) -> Members:
        before = self.members(self.read(stored))
        known = {*before, *self.names, METADATA, *members} - self._unwritten
        # An object or a list may hold more than the class knows, so it stays as it is stored unless it has changed.
        same = {name for name, each in before.items() if members.get(name) == each and bytes(each)[:1] in b"{["}
        kept = {name: each for name, each in members_of(stored.json).items() if name in same or name not in known}
        return {METADATA: own_metadata(stored.json)} | members | kept

    def with_fields(self, value: T, fields: Mapping[str, Any]) -> T:
        if not fields:
            return value
        if unknown := fields.keys() - self._fields.keys():
            known = ", ".join(self._fields)
            raise InvalidArgument(f"{self._class.__name__} has no field '{min(unknown)}'. Its fields are {known}.")
        if self._id_field and self._id_field in fields and fields[self._id_field] != self.key_of(value, ""):
            raise InvalidArgument("an update cannot change the id. Put the object under a new id and delete the old.")
        renamed = {self._fields[attribute][0]: each for attribute, each in fields.items()}
        if unwritten := self._unwritten & renamed.keys():
            raise InvalidArgument(f"{self._class.__name__} excludes its field '{min(unwritten)}' from what is stored")
        return self._made_of(super().members(value) | super().members(renamed), "the value")

    def key_of(self, value: Any, collection: str) -> Key | None:
        if self._id_field is None:
            return None
        key = value.get(self._id_name) if isinstance(value, Mapping) else getattr(value, self._id_field, None)
        if key is None and not self._id_is_text:
            raise InvalidArgument(
                f"generated ids are strings. Set {self._class.__name__}.{self._id_field} or declare it `str | None`."
            )
        return None if key == "" else key

    def fixed_key_of(self, value: Any) -> Key | None:
        return None if self._id_field is None or self._id_is_text else getattr(value, self._id_field, None)

    def note_id(self, value: Any, members: Members, id: str) -> None:
        if self._id_field is not None and self._id_is_text:
            members[self._id_name] = id
            with contextlib.suppress(AttributeError, ValueError):  # a frozen object stays as it is
                setattr(value, self._id_field, id)


DICTS: Model[Any] = Model()


def model_of(model: type[T]) -> Model[T]:
    """Raises: InvalidArgument for a class whose fields are not known."""
    if not isinstance(model, type):
        raise InvalidArgument(f"collection must be a name or a class, got {model!r:.60}")
    return DICTS if model in (dict, Document) else _class_model(cast("Any", model))


@lru_cache(NAMES_CACHED)
def _class_model(model: type) -> Model[Any]:
    return ClassModel(model)


def _fields_of(model: Any) -> dict[str, tuple[str, Any]]:
    """By attribute, the name of a field in documents, and its type."""
    if issubclass(model, msgspec.Struct):
        return {each.name: (each.encode_name, each.type) for each in msgspec.structs.fields(model)}
    if is_pydantic(model):
        return {name: (each.serialization_alias or name, each.annotation) for name, each in model.model_fields.items()}
    if is_typeddict(model):
        return {name: (name, each) for name, each in model.__annotations__.items()}
    if hasattr(model, "__attrs_attrs__"):
        return {each.name: (each.name, each.type) for each in model.__attrs_attrs__}
    if hasattr(model, "__dataclass_fields__"):
        return {each.name: (each.name, each.type) for each in dataclasses.fields(model)}
    raise InvalidArgument(
        f"the class must be a dataclass, a TypedDict, or an attrs, msgspec or pydantic model, got {model.__name__}"
    )


def _check_aliases(kind: Any, seen: set[type]) -> None:
    """Raises: InvalidArgument for a pydantic field, at any depth, that would not be read where it is written."""
    inner = list(get_args(kind))
    if isinstance(kind, type) and kind not in seen:
        seen.add(kind)
        with contextlib.suppress(InvalidArgument, TypeError, NameError):  # it has no fields that are known
            inner += [each for _, each in _fields_of(kind).values()]
        if is_pydantic(kind):
            _check_own_aliases(kind)
    for each in inner:
        _check_aliases(each, seen)


def _check_own_aliases(model: Any) -> None:
    by_name = model.model_config.get("populate_by_name") or model.model_config.get("validate_by_name")
    for name, field in model.model_fields.items():
        written, alias = field.serialization_alias or name, field.validation_alias or name
        if not (field.exclude or written in getattr(alias, "choices", [alias]) or (by_name and written == name)):
            raise InvalidArgument(
                f"{model.__name__}.{name} is written as '{written}' but read as {alias!r}, so its value would be lost. "
                f"Add '{written}' to its validation_alias with AliasChoices."
            )


def _unchanged(members: Members, stored: Stored) -> Members:
    """The stored text of the properties that a dict still has as they were: a float has fewer digits than JSON."""
    before = members_of(stored.json)
    differing = [name for name, each in members.items() if name != METADATA and before.get(name, each) != each]
    return {name: before[name] for name in differing if to_json(decode(before[name])) == bytes(members[name])}


def _from_plain(wanted: Any, value: Any) -> Any:
    """The reverse of `values.plain`, for the fields that msgspec does not know."""
    wanted = getattr(wanted, "__origin__", wanted)
    if is_pydantic(wanted):
        return wanted.model_validate_json(to_json(value))
    if issubclass(wanted, PurePath):
        return wanted(value)
    if wanted.__name__ == "ndarray":
        return sys.modules[wanted.__module__].array(value)
    return value
