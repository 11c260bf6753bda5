"""Implements `Collection.rename` and `Collection.drop`.

A rename *moves* the documents in several transactions. A move is a put that expects the document's version, and that
the writer allows to change the collection (`ext/pynori_core/writer/moves.pyx`). So each document is in exactly one of
the two collections at any time, with its id and its extensions, and nothing is ever deleted.

Every step can be repeated. A *record* in `@migrations` says that the rename has begun, so that a later call accepts the
documents under the new name. Settings that keep data are copied before the first move. Those that refuse writes follow
after the last one, because stored documents need not satisfy them.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from pynori import limits
from pynori.api import schemas
from pynori.api.backend import Command, Operations, Transaction
from pynori.api.connected import Connected
from pynori.api.document import METADATA, Document, body_of, own_metadata, stored_members
from pynori.api.documents import Documents
from pynori.api.long_writes import next_transaction
from pynori.api.migrations import MIGRATIONS
from pynori.api.models import DICTS
from pynori.api.names import folded
from pynori.api.querying.conditions import AllOf
from pynori.api.querying.hybrid import index_prefix
from pynori.api.querying.matching import Matching, next_count
from pynori.api.querying.rql import ALWAYS
from pynori.api.querying.selection import Selection
from pynori.api.querying.writing import pause
from pynori.api.records import ReceivedDocument, Stored
from pynori.documents.numbers import id_prefix
from pynori.errors import AlreadyExists, CollectionMismatch, ConcurrencyError, InvalidArgument, LimitExceeded

_FORMER_COLLECTIONS: Final = "@former-collections"
_RENAMED_FROM: Final = "@renamed-from/"  # begins the name of a record, in place of a migration's name
# The settings by collection that decide how long data is kept or what it means: a configuration, and its property.
_KEEPING_SETTINGS: Final = (("Revisions", "Collections"), ("TimeSeries", "Collections"), ("TimeSeries", "NamedValues"))


def drop(database: Connected, name: str) -> int:
    """Delete a collection's documents and then its rules, and return the number of the documents."""
    _validate_name(name)
    database.refuse_in_transaction()
    count = Selection(Documents(database, name, DICTS)).delete()
    _remove_rules(database, name)
    _forget_renames(database, name)
    return count


def rename(documents: Documents[Any], new_name: str) -> int:
    """Begin or continue a rename, and return the number of documents that this call has moved."""
    _refuse_unsafe(documents, new_name)
    database, old_name = documents.database, documents.name
    record_id = _record_id(new_name, _RENAMED_FROM + old_name)
    # The record is read second, since a concurrent call writes it before it moves anything.
    is_taken = bool(_everything_in(database, new_name).count_in(ALWAYS))
    has_begun = database.backend.read_latest(record_id) is not None
    if not has_begun and not _everything_in(database, old_name).count_in(ALWAYS):
        return 0
    if is_taken and not has_begun:
        raise AlreadyExists(f"collection '{new_name}' already has documents. Drop it, or choose another name.")
    if not is_taken:
        _copy_settings(database.backend.operations, old_name, new_name)
        _copy_migrations(database, old_name, new_name)
        database.put(Command(record_id, body_of({}, MIGRATIONS)))
    try:
        count = _move_all(database, old_name, new_name)
        _copy_rules(database, old_name, new_name)
        _remove_rules(database, old_name)
        _forget_renames(database, old_name)
    except BaseException as error:
        if isinstance(error, CollectionMismatch):
            error.add_note("rename() needs version 0.4.0 on all nodes, or in the program that holds the folder.")
        error.add_note(f"Each document is in '{old_name}' or in '{new_name}'. Call rename() again to resume.")
        raise
    return count


def former_collections(documents: Documents[Any], id: str) -> set[str]:
    """Return the folded names of the collections from which a document has moved here. It may be deleted by now."""
    backend = documents.database.backend
    stored = backend.read_unconfirmed(id)
    revisions = map(ReceivedDocument.of, backend.operations.revisions(id, 0, limits.BY_QUERY_BATCH))
    versions: list[Stored] = [*revisions] if stored is None else [stored, *revisions]
    return {folded(name) for version in filter(documents.is_in_collection, versions) for name in _names_in(version)}


def _validate_name(name: object) -> None:
    if not isinstance(name, str) or not name.strip() or name.startswith("@"):
        raise InvalidArgument(f"expected a collection name that does not begin with '@', got {name!r:.60}")


def _refuse_unsafe(documents: Documents[Any], new_name: str) -> None:
    _validate_name(documents.name)
    _validate_name(new_name)
    documents.database.refuse_in_transaction()
    if folded(new_name) == folded(documents.name):
        raise InvalidArgument(f"the new name must differ from '{documents.name}' by more than case, got '{new_name}'")
    if documents.database.backend.is_cluster_wide:
        raise InvalidArgument("rename() cannot use cluster-wide writes. Open the database without cluster_wide.")
    _, key_field = documents.model.id_fields()
    if key_field and folded(id_prefix(new_name)) != folded(documents.prefix):
        raise InvalidArgument(
            f"rename() keeps the ids, so the short keys in '{key_field}' would no longer find their documents. "
            f"Keep the name instead, as in db.collection(NewClass, {documents.name!r})."
        )


# ---- documents


def _everything_in(database: Connected, name: str) -> Matching[Document]:
    return Matching(Documents(database, name, DICTS), AllOf([]), database.options, is_for_write=True)


def _move_all(database: Connected, old_name: str, new_name: str) -> int:
    """Move documents until none is left. The transactions get smaller after a failure, and larger otherwise."""
    remaining = _everything_in(database, old_name)
    moved_count = 0
    step_count = 1
    failure_count = 0
    while rows := remaining.rows_in(ALWAYS, take=step_count):
        try:
            with next_transaction():
                database.write(Transaction(_move_of(row.stored, new_name) for row in rows))
        except (ConcurrencyError, LimitExceeded) as error:
            failure_count += 1
            if failure_count == limits.UPDATE_TRIES_MAX or (isinstance(error, LimitExceeded) and len(rows) == 1):
                raise
            step_count = max(1, len(rows) // 2)
            pause(failure_count)
        else:
            moved_count += len(rows)
            failure_count = 0
            step_count = next_count(step_count, rows)
    database.backend.await_replicas()
    return moved_count


def _move_of(stored: Stored, new_name: str) -> Command:
    members, metadata = stored_members(stored.json)
    earlier_names = [name for name in _names_in(stored) if name != stored.collection]
    metadata[_FORMER_COLLECTIONS] = [*earlier_names, stored.collection]
    return Command(stored.id, body_of(members | {METADATA: metadata}, new_name), stored.change_vector)


def _names_in(stored: Stored) -> list[str]:
    names = own_metadata(stored.json).get(_FORMER_COLLECTIONS)
    return list(map(str, names)) if isinstance(names, list) else []


# ---- what belongs to a collection's name


def _record_id(collection: str, name: str) -> str:
    return f"{MIGRATIONS}/{collection}/{name}"


def _records_of(database: Connected, collection: str, prefix: str = "") -> list[Document]:
    return list(database.backend.scan(_record_id(collection, prefix), None, "", 0, None, False))


def _copy_migrations(database: Connected, old_name: str, new_name: str) -> None:
    """Record the migrations under the new name too, or they would be applied to the documents a second time."""
    for record in _records_of(database, old_name):
        name = record.id[len(_record_id(old_name, "")) :]
        if name.startswith(_RENAMED_FROM):
            continue
        with suppress(ConcurrencyError):  # A concurrent call has copied it, or the new name has its own.
            database.put(Command(_record_id(new_name, name), body_of(dict(record), MIGRATIONS), ""))


def _forget_renames(database: Connected, name: str) -> None:
    """Delete the records of the renames to a name, so that a later one needs it to be free again."""
    for record in _records_of(database, name, _RENAMED_FROM):
        database.write(Transaction([Command(record.id, None)]))


def _entry_of(entries: dict[str, Any], collection: str) -> Any:
    return next((entry for name, entry in entries.items() if folded(name) == folded(collection)), None)


def _copy_settings(operations: Operations, old_name: str, new_name: str) -> None:
    """Give the new name the `_KEEPING_SETTINGS` of the old one. Those stay, since they govern the earlier revisions."""
    for field, member in _KEEPING_SETTINGS:
        configuration = operations.configuration(field) or {}
        entries = configuration.get(member) or {}
        old_entry = _entry_of(entries, old_name)
        new_entry = _entry_of(entries, new_name)
        if new_entry == old_entry:
            continue
        if new_entry is not None:
            raise InvalidArgument(
                f"'{new_name}' has another {field} configuration than '{old_name}', which might discard data. "
                "Give both the same one first."
            )
        configuration[member] = entries | {new_name: old_entry}
        if field == "Revisions":
            configuration["OnlyCollection"] = new_name
        operations.configure(field, configuration)


def _copy_rules(database: Connected, old_name: str, new_name: str) -> None:
    """Give the new name the unique fields of the old one, and its schema unless it has its own."""
    for rule in database.unique_rules(old_name):
        database.backend.declare_rule(replace(rule, collection=new_name))
    operations = database.backend.operations
    definitions = (operations.configuration(schemas.FIELD) or {}).get(schemas.VALIDATORS) or {}
    definition = _entry_of(definitions, old_name)
    if definition is not None and _entry_of(definitions, new_name) is None:
        operations.configure(schemas.FIELD, {schemas.VALIDATORS: {new_name: definition}, "OnlyCollection": new_name})


def _remove_rules(database: Connected, name: str) -> None:
    """Remove a collection's unique fields, its schema, and the indexes that its searches have created."""
    backend = database.backend
    unique_names = {folded(rule.name) for rule in database.unique_rules(name)}
    for index_name in (definition["Name"] for definition in backend.indexes()):
        if folded(index_name) in unique_names or index_name.startswith(index_prefix(name)):
            backend.delete_index(index_name)
    if schemas.stored_text(backend.operations, name) is not None:
        schemas.store(backend.operations, name, None)
