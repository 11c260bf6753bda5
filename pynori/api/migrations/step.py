"""`MigrationStep`, through which the function of a migration reads and writes other documents (`workspace.py`)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from uuid import UUID

from pynori.api.document import METADATA, Document, body_of, has_assigned_expiry, own_metadata, set_ttl
from pynori.api.keys import are_same_ids, collision, has_prefix, id_of, ids_for, key_of, typed_key_of
from pynori.api.mapping.id_fields import ID_FIELDS
from pynori.api.mapping.instances import mark_member
from pynori.api.mapping.marks import CLASS
from pynori.api.migrations.class_marks import always_needs_mark
from pynori.api.migrations.puts import EXTENSIONS, Put
from pynori.api.migrations.state import Entries, StepState, note_seen
from pynori.api.migrations.workspace import Copy, Move, Workspace
from pynori.api.models import DICTS, Model, model_of
from pynori.api.names import collection_of_id, folded, is_possible_id
from pynori.documents.collection_names import FORMER_COLLECTIONS
from pynori.documents.marks import ETL_MARK
from pynori.documents.numbers import id_prefix
from pynori.errors import AlreadyExists, CollectionMismatch, DocumentDoesNotExist, InvalidArgument


class MigrationStep:
    """The transaction in which a migration's function runs. It is the function's second argument.

    Its methods take full ids, and see the earlier changes of the migration. A document that `put` or `move` has written
    is not passed to the function afterwards. Putting a document back under its own id is only an edit.
    """

    def __init__(self, workspace: Workspace, entries: Entries) -> None:
        self._entries = entries
        self._workspace = workspace

    @property
    def state(self) -> StepState:
        """What the migration remembers between documents. It is committed with the step, and removed at the end.

        It supports `[]`, `in`, `del`, `get`, `pop` and `setdefault`. Values keep their types, and can change in place.
        """
        return StepState(self._load_entry)

    def is_first(self, value: object) -> bool:
        """Return whether the migration passes this value for the first time. Use a tuple for several fields."""
        self._require_visit()
        return note_seen(self._workspace, value)

    def get(self, id: str) -> Document | None:
        """Return a document of any collection, or `None`. Changes to it are stored when the function returns."""
        if isinstance(id, str) and not is_possible_id(id):
            return None
        copy = self._copy_of(id)
        return None if _has_other_spelling(copy, id) else self._workspace.hand_out(copy)

    def put(self, id: str, value: Any, *, collection: str | None = None, replace: bool = False) -> str:
        """Create a document from a value, and return its id.

        Changes to the value are stored until the function returns or puts it again. A document of the step is copied.

        Args:
            id: The document id. A number is appended to one that ends with `/`.
            value: A mapping, or an instance of a supported class.
            collection: By default that of the replaced document, of the class or of the id prefix, in that order.
            replace: Allow replacing the fields of an existing document. Its earlier object becomes read-only.

        Raises:
            AlreadyExists: The document exists, and `replace` is not set.
        """
        model: Model[Any] = DICTS if isinstance(value, Mapping) else model_of(type(value))
        copy = self._find_target(id)
        if copy.document is None:
            homes = self._workspace.source.database.classes.homes
            collection = collection or (
                collection_of_id(id) if model is DICTS else homes.name_of(model.kind) or model.collection
            )
        elif not replace:
            raise AlreadyExists(f"document '{id}' already exists. Change the result of get(), or pass replace=True.")
        elif collection and folded(collection) != folded(copy.collection):
            raise CollectionMismatch(f"document '{id}' is in '{copy.collection}', got '{collection}'. Use move().")
        elif value is copy.document:
            return copy.id
        else:
            collection = copy.collection
        collection = _validate_collection(collection, id)
        needs_mark = copy.document is not None and copy.document.get(CLASS) is not None
        is_described = folded(collection) == folded(model.collection or "")
        mark = mark_member(value) if needs_mark or (not is_described and always_needs_mark(type(value))) else {}
        writer = self._workspace.mark_writer
        inherits_expiry = self._inherits_expiry(value, copy.id)

        def encode() -> bytes:
            members = {**mark, **model.members(writer.prepare_mapping(value) if model is DICTS else value)}
            if inherits_expiry:
                set_ttl(members[METADATA], None)
            model.note_id(None, members, copy.id, id_prefix(collection))
            return body_of(members, collection)

        put = Put(value, encode)
        put.fill(self._workspace.renew(copy))
        _place(put.document, copy, collection)
        self._workspace.puts.add(put)
        return copy.id

    def _inherits_expiry(self, value: object, id: str) -> bool:
        """Return whether a value is a document with another id whose expiry time is the one that was read or stored."""
        if not isinstance(value, Document) or not value.id or folded(value.id) == folded(id):
            return False
        if "@expires" not in value.metadata:
            return False
        if not has_assigned_expiry(value):
            return True
        stored = self._workspace.read(folded(value.id))
        return stored is not None and own_metadata(stored.json).get("@expires") == value.metadata["@expires"]

    def delete(self, id: str) -> None:
        """Delete a document, if it exists, with its attachments, counters and time series."""
        copy = self._copy_of(id)
        if _has_other_spelling(copy, id):
            return
        copy.document = None
        copy.is_created = False
        copy.was_deleted = True

    def move(self, id: str, new_id: str | None = None, *, collection: str | None = None, full_ids: bool = False) -> str:
        """Give a document another id, another collection or both, and return its id. It keeps its metadata.

        An id that keeps the prefix of its former collection loses its key, which `full_ids=True` has to confirm.

        Raises:
            DocumentDoesNotExist: There is no such document.
            AlreadyExists: Another document has the new id, or its key in the new collection.
            InvalidArgument: The id would change, and the document has attachments, counters or time series. Or
                the document would lose its key.
        """
        source = self._copy_of(id)
        document = source.document
        if document is None or _has_other_spelling(source, id):
            raise DocumentDoesNotExist(f"document '{id}' does not exist")
        collection = _validate_collection(source.collection if collection is None else collection, id)
        target = source if new_id is None else self._find_target(new_id)
        stored = None if source.was_deleted else self._workspace.stored[folded(id)]
        has_extensions = stored is not None and any(map(Document.of(stored).metadata.get, EXTENSIONS))
        if target is not source and target.document is not None:
            raise AlreadyExists(f"document '{id}' cannot move to '{new_id}', which already exists")
        if target is source and folded(collection) == folded(source.collection):
            return source.id
        if not full_ids:
            _refuse_lost_key(source, target.id, collection)
        if folded(collection) != folded(source.collection):
            self._refuse_shared_key(target.id, collection)
        if target is source or not has_extensions:
            _move_key(document, source, target.id, collection)
        if target is source:
            if stored is not None:
                earlier = [name for name in document.metadata.get(FORMER_COLLECTIONS, ()) if name != stored.collection]
                document.metadata[FORMER_COLLECTIONS] = [*earlier, stored.collection]
        elif has_extensions:
            raise InvalidArgument(
                f"document '{id}' cannot move, because its attachments, counters or time series would be lost. They "
                "follow only a document that keeps its id."
            )
        else:
            self.delete(id)
        if folded(collection) != folded(source.collection):
            document.metadata.pop(ETL_MARK, None)
            self._workspace.moves.append(Move(source.id, source.collection, target.id, collection))
        _place(document, target, collection)
        return target.id

    def _refuse_shared_key(self, id: str, collection: str) -> None:
        """Raise AlreadyExists if a document of a collection has the key of an id, with or without the prefix."""
        prefix = id_prefix(collection)
        key = key_of(prefix, id)
        for other_id in ids_for(prefix, key):
            if folded(other_id) == folded(id) or not is_possible_id(other_id):
                continue
            other = self._copy_of(other_id)
            if other.document is not None and folded(other.collection) == folded(collection):
                raise AlreadyExists(f"document '{id}' cannot move to '{collection}', where '{other.id}' has its key")

    def _require_visit(self) -> None:
        if not self._workspace.is_visiting:
            raise InvalidArgument("a step can only be used until the migration's function returns")

    def _load_entry(self, key: object) -> dict[object, Any]:
        self._require_visit()
        return self._entries.load(key)

    def _copy_of(self, id: str) -> Copy:
        self._require_visit()
        if not (isinstance(id, str) and is_possible_id(id)):
            raise InvalidArgument(f"expected a full id such as 'users/1', got {id!r:.60}")
        return self._workspace.copy_of(id)

    def _find_target(self, id: str) -> Copy:
        """Return the working copy of an id or, for a prefix, that of a new id which is free."""
        if not (isinstance(id, str) and id.endswith("/")):
            copy = self._copy_of(id)
            if _has_other_spelling(copy, id):
                raise collision(copy.id)
            if copy.document is None:
                copy.id = id
            return copy
        while True:
            copy = self._copy_of(self._workspace.source.generate_id(id))
            if copy.document is None:
                return copy


def _has_other_spelling(copy: Copy, id: str) -> bool:
    """Return whether the working copy for an id has a document whose own id differs from that in case."""
    return copy.document is not None and not are_same_ids(copy.collection, id, copy.id)


def _refuse_lost_key(source: Copy, new_id: str, collection: str) -> None:
    """Raise InvalidArgument if a document would take the prefix of its collection along to another one."""
    prefix = id_prefix(source.collection)
    if folded(collection) == folded(source.collection) or not has_prefix(prefix, new_id):
        return
    key = key_of(prefix, new_id)
    raise InvalidArgument(
        f"the key '{key}' would not find '{new_id}' in '{collection}', and a put under it would create a second "
        f"document. Pass the new id '{id_of(id_prefix(collection), key)}' or, if your programs use only full ids, "
        "full_ids=True."
    )


def _move_key(document: Document, source: Copy, new_id: str, collection: str) -> None:
    """Give a new integer or UUID to an id field that has the old one. A string field is read with the id anyway.

    Raises InvalidArgument if the field is an integer and the new key is not.
    """
    for key_type, stored_type in (int, int), (UUID, str):
        old_key = typed_key_of(key_type, id_prefix(source.collection), source.id)
        new_key = typed_key_of(key_type, id_prefix(collection), new_id)
        for name in ID_FIELDS:
            value = document.get(name)
            if old_key is None or type(value) is not stored_type or folded(str(value)) != str(old_key):
                continue
            if new_key is not None:
                document[name] = stored_type(new_key)
            elif key_type is int and new_id != source.id:
                raise InvalidArgument(
                    f"the property '{name}' of '{source.id}' has its key, so a put of its object would not find "
                    f"'{new_id}'. Remove or rename the property before the move."
                )


def _validate_collection(collection: object, id: str) -> str:
    if not isinstance(collection, str) or not collection.strip():
        raise InvalidArgument(f"document '{id}' needs a collection name, got {collection!r:.60}. Pass collection=.")
    return collection


def _place(document: Document, copy: Copy, collection: str) -> None:
    document.id = copy.id
    document.collection = collection
    copy.document = document
    copy.collection = collection
    copy.is_created = True
