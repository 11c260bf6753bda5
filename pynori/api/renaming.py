"""Implements `Collection.rename` and `Collection.drop`.

A rename *moves* the documents in several transactions. A move is a put that expects the document's version, and that
the writer allows to change the collection (`ext/pynori_core/writer/moves.pyx`). So each document is in exactly one of
the two collections at any time, with its id and its extensions, and nothing is ever deleted.

Every step can be repeated. These hold:

- Whatever refuses a rename as a whole does so before the first change.
- A *mark* in `@migrations` exists from the first move until the rename has finished. It lets a later call accept the
  documents under the new name.
- A *forwarding* in `@migrations` exists from the first move on. It stops later migrations that name the old collection.
- Documents move only between names whose migrations have made the same progress.
- Settings that keep data are copied before the first move. Rules, which refuse writes, follow after the last one,
  because stored documents need not satisfy them.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from pynori import limits
from pynori.api import schemas
from pynori.api.backend import Command, Operations, Transaction
from pynori.api.catalog import declare
from pynori.api.connected import Connected
from pynori.api.document import METADATA, Document, body_of, own_metadata, stored_members
from pynori.api.documents import Documents
from pynori.api.long_writes import next_transaction
from pynori.api.migrations.former_names import forward
from pynori.api.migrations.history import MIGRATIONS, record_id
from pynori.api.migrations.puts import FORMER_COLLECTIONS
from pynori.api.models import DICTS
from pynori.api.names import folded
from pynori.api.querying.conditions import AllOf
from pynori.api.querying.hybrid import index_prefix
from pynori.api.querying.matching import Matching, next_count
from pynori.api.querying.rql import ALWAYS
from pynori.api.querying.selection import Selection
from pynori.api.querying.writing import pause
from pynori.api.records import ReceivedDocument, Stored
from pynori.documents.catalog import CatalogChange
from pynori.documents.numbers import id_prefix
from pynori.documents.unique_rules import UniqueRule, value_under
from pynori.errors import (
    AlreadyExists,
    ConcurrencyError,
    DuplicateValue,
    InvalidArgument,
    LimitExceeded,
)

_COMPRESSION: Final = "DocumentsCompression"
_MARKS: Final = "@renames"  # in the id of a mark, in place of a collection's name
_GENERATED_KEY: Final = re.compile(r"\d+-[a-z]{1,4}(\$.*)?")  # folded, and with the suffix that chooses a shard
# The settings by collection that decide how long data is kept or what it means: a configuration, and its property.
_KEEPING_SETTINGS: Final = (("Revisions", "Collections"), ("TimeSeries", "Collections"), ("TimeSeries", "NamedValues"))


def drop(database: Connected, name: str, kept_rules: Sequence[UniqueRule]) -> int:
    """Remove a collection's rules, which needs the most rights. Then delete its documents, and return their number."""
    _validate_name(name)
    database.refuse_in_transaction()
    _remove_rules(database, name, kept_rules)
    _forget_renames(database, name)
    return Selection(Documents(database, name, DICTS)).delete()


def rename(
    documents: Documents[Any], new_name: str, kept_rules: Sequence[UniqueRule], *, merge: bool, full_ids: bool
) -> int:
    """Begin or continue a rename, and return the number of documents that this call has moved."""
    _refuse_unsafe(documents, new_name)
    database = documents.database
    old_name = documents.name
    mark_id = record_id(_MARKS, f"{old_name}/@to/{new_name}/@mark")
    # In this order of reads, the work of a concurrent call is neither taken for a stranger's nor overwritten.
    new_records = _migrations_of(database, new_name)
    is_taken = bool(_everything_in(database, new_name).count_in(ALWAYS))
    has_begun = database.backend.read_latest(mark_id) is not None
    has_documents = bool(_everything_in(database, old_name).count_in(ALWAYS))
    if is_taken and not (has_begun or merge):
        if not has_documents:
            return 0
        raise AlreadyExists(f"collection '{new_name}' already has documents. Drop it, or pass merge=True.")
    if is_taken and has_documents:
        _refuse_other_migrations(database, old_name, new_name)
    if has_documents and not (has_begun or full_ids):
        _refuse_chosen_keys(documents, new_name)
    if has_documents:
        _refuse_other_settings(database.backend.operations, old_name, new_name, is_taken)
    if is_taken and has_documents:
        _refuse_shared_values(database, old_name, new_name)
    _require_right_to_rules(database, old_name)
    if not is_taken:
        _copy_compression(database.backend.operations, old_name, new_name)  # first, since its list may be full
        _copy_settings(database.backend.operations, old_name, new_name)
        _copy_migrations(database, old_name, new_name, new_records if has_documents else {})
    mark = Command(mark_id, body_of({"Names": [folded(old_name), folded(new_name)]}, MIGRATIONS))
    notes = [mark, *forward(old_name, new_name)]
    try:
        count = _move_all(database, old_name, new_name, notes) if has_documents else 0
        _copy_rules(database, old_name, new_name)
        _remove_rules(database, old_name, kept_rules)
        _forget_renames(database, old_name)
    except BaseException as error:
        error.add_note(f"Each document is in '{old_name}' or in '{new_name}'. Call rename() again to resume.")
        raise
    return count


def former_collections(documents: Documents[Any], id: str) -> set[str]:
    """Return the folded names of this collection and of those from which a document, maybe deleted, has moved here."""
    backend = documents.database.backend
    stored = backend.read_latest(id)
    revisions = map(ReceivedDocument.of, backend.operations.revisions(id, 0, limits.BY_QUERY_BATCH))
    versions: list[Stored] = [*revisions] if stored is None else [stored, *revisions]
    names = {folded(documents.name)}
    for version in versions:
        if folded(version.collection) in names:
            names.update(map(folded, _names_in(version)))
    return names


def _validate_name(name: object) -> None:
    if not isinstance(name, str) or not name.strip() or name.startswith("@"):
        raise InvalidArgument(f"expected a collection name that does not begin with '@', got {name!r:.60}")


def _refuse_unsafe(documents: Documents[Any], new_name: str) -> None:
    _validate_name(documents.name)
    _validate_name(new_name)
    documents.database.refuse_in_transaction()
    if folded(new_name) == folded(documents.name):
        raise InvalidArgument(f"the new name must differ from '{documents.name}' by more than case, got '{new_name}'")
    for name, record in _migrations_of(documents.database, documents.name).items():
        if record.get("Runner"):
            raise InvalidArgument(f"the migration '{name}' is running, or its program was killed. Finish it first.")
    _, key_field = documents.model.id_fields()
    if key_field and folded(id_prefix(new_name)) != folded(documents.prefix):
        raise InvalidArgument(
            f"rename() keeps the ids, so the keys in '{key_field}' would no longer find their documents. "
            f"Keep the name instead, as in db.collection(NewClass, {documents.name!r})."
        )


def _refuse_chosen_keys(documents: Documents[Any], new_name: str) -> None:
    """Refuse ids that consist of the old prefix and a key that the program has chosen, and may use again."""
    prefix = folded(documents.prefix)
    for id in map(folded, _everything_in(documents.database, documents.name).ids_in(ALWAYS)):
        key = id.removeprefix(prefix)
        if key != id and not _GENERATED_KEY.fullmatch(key.rpartition("/")[2]):
            raise InvalidArgument(
                f"rename() keeps the ids, so keys such as '{key}' would not find '{id}' in '{new_name}', and "
                "a put would create a second document. If your programs use only full ids, pass full_ids=True."
            )


def _refuse_shared_values(database: Connected, old_name: str, new_name: str) -> None:
    """Refuse to merge collections that both have the same value in a field that is unique in either."""
    rules = (*database.unique_rules(old_name), *database.unique_rules(new_name))
    smaller, larger = sorted((old_name, new_name), key=lambda name: _everything_in(database, name).count_in(ALWAYS))
    for rule in {replace(rule, collection=""): rule for rule in rules}.values():
        owners = dict(_unique_values(database, smaller, rule))
        for value, id in _unique_values(database, larger, rule):
            if owners.get(value, id) != id:
                raise DuplicateValue(
                    f"the collections cannot be merged, because '{owners[value]}' and '{id}' have the same value "
                    f"under the unique rule '{rule.name}'. Change or delete one of them.",
                    id,
                    list(rule.fields),
                )


def _unique_values(database: Connected, name: str, rule: UniqueRule) -> Iterator[tuple[Hashable, str]]:
    """Yield each value that a collection has under a rule, with the id of its document."""
    for row in _everything_in(database, name).stream():
        if (value := value_under(rule, row.stored.json)) is not None:
            yield value, row.stored.id


# ---- documents


def _everything_in(database: Connected, name: str) -> Matching[Document]:
    return Matching(Documents(database, name, DICTS), AllOf([]), database.options, is_for_write=True)


def _move_all(database: Connected, old_name: str, new_name: str, notes: list[Command]) -> int:
    """Move documents until none is left, and write the notes with the first of them.

    The transactions get smaller after a failure, and larger otherwise.
    """
    remaining = _everything_in(database, old_name)
    moved_count = 0
    step_count = 1
    failure_count = 0
    while rows := remaining.rows_in(ALWAYS, take=step_count):
        moves = [_move_of(row.stored, new_name) for row in rows]
        try:
            with next_transaction():
                database.write(Transaction(moves if moved_count else [*moves, *notes]))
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
    metadata[FORMER_COLLECTIONS] = [*earlier_names, stored.collection]
    return Command(stored.id, body_of(members | {METADATA: metadata}, new_name), stored.change_vector)


def _names_in(stored: Stored) -> list[str]:
    names = own_metadata(stored.json).get(FORMER_COLLECTIONS)
    return list(map(str, names)) if isinstance(names, list) else []


# ---- what belongs to a collection's name


def _records_of(database: Connected, collection: str) -> list[Document]:
    return list(database.backend.scan(record_id(collection, ""), None, "", 0, None, False))


def _migrations_of(database: Connected, collection: str) -> dict[str, Document]:
    """Return the records of a collection's migrations, by their folded names."""
    prefix = folded(record_id(collection, ""))
    # The records of a collection `Logs/Old` begin with the prefix of `Logs` too.
    all_prefixes = (folded(record_id(name, "")) for name in database.backend.collections())
    longer_prefixes = tuple(other for other in all_prefixes if len(other) > len(prefix))
    records = {folded(record.id): record for record in _records_of(database, collection)}
    return {id.removeprefix(prefix): record for id, record in records.items() if not id.startswith(longer_prefixes)}


def _refuse_other_migrations(database: Connected, old_name: str, new_name: str) -> None:
    def progress_of(collection: str) -> set[tuple[str, str | None]]:
        records = _migrations_of(database, collection)
        return {(name, None if record["Finished"] else record["Last"]) for name, record in records.items()}

    if names := sorted(name for name, _ in progress_of(old_name) ^ progress_of(new_name)):
        raise InvalidArgument(
            f"the migration '{names[0]}' has not made the same progress in '{old_name}' and '{new_name}'. "
            "Finish it in both first."
        )


def _copy_migrations(database: Connected, old_name: str, new_name: str, replaced: dict[str, Document]) -> None:
    """Record the migrations under the new name too. `replaced` are records of the documents that it had earlier."""
    records = _migrations_of(database, old_name)
    for name in records | replaced:
        body = body_of(dict(records[name]), MIGRATIONS) if name in records else None
        expected = replaced[name].change_vector if name in replaced else ""
        with suppress(ConcurrencyError):  # A concurrent call has written it, or it is not to be replaced.
            database.write(Transaction([Command(record_id(new_name, name), body, expected)]))


def _forget_renames(database: Connected, name: str) -> None:
    """Delete the marks of the renames from and to a name."""
    for mark in _records_of(database, _MARKS):
        if folded(name) in mark["Names"]:
            database.write(Transaction([Command(mark.id, None)]))


def _entry_of(entries: dict[str, Any], collection: str) -> Any:
    return next((entry for name, entry in entries.items() if folded(name) == folded(collection)), None)


def _refuse_other_settings(operations: Operations, old_name: str, new_name: str, is_taken: bool) -> None:
    for field, member in _KEEPING_SETTINGS:
        entries = (operations.configuration(field) or {}).get(member) or {}
        new_entry = _entry_of(entries, new_name)
        if new_entry != _entry_of(entries, old_name) and (is_taken or new_entry is not None):
            raise InvalidArgument(
                f"'{new_name}' has another {field} configuration than '{old_name}', which might discard data. "
                "Give both the same one first."
            )


def _copy_settings(operations: Operations, old_name: str, new_name: str) -> None:
    """Give the new name the `_KEEPING_SETTINGS` of the old one. Those stay, since they govern the earlier revisions."""
    for field, member in _KEEPING_SETTINGS:
        configuration = operations.configuration(field) or {}
        entries = configuration.get(member) or {}
        old_entry = _entry_of(entries, old_name)
        if old_entry is None or _entry_of(entries, new_name) is not None:
            continue
        configuration[member] = entries | {new_name: old_entry}
        if field == "Revisions":
            configuration["OnlyCollection"] = new_name
        operations.configure(field, configuration)


def _copy_compression(operations: Operations, old_name: str, new_name: str) -> None:
    configuration = operations.configuration(_COMPRESSION) or {}
    names = configuration.get("Collections") or []
    if folded(old_name) in map(folded, names) and folded(new_name) not in map(folded, names):
        operations.configure(_COMPRESSION, configuration | {"Collections": [*names, new_name]})


def _schema_of(operations: Operations, name: str) -> Any:
    return _entry_of((operations.configuration(schemas.FIELD) or {}).get(schemas.VALIDATORS) or {}, name)


def _store_schema(operations: Operations, name: str, definition: Any) -> None:
    definitions = {} if definition is None else {name: definition}
    operations.configure(schemas.FIELD, {schemas.VALIDATORS: definitions, "OnlyCollection": name})


def _require_right_to_rules(database: Connected, name: str) -> None:
    """If a collection has rules, store its schema as it is. A server refuses that unless an administrator asks."""
    operations = database.backend.operations
    definition = _schema_of(operations, name)
    if definition is not None or database.unique_rules(name):
        _store_schema(operations, name, definition)


def _copy_rules(database: Connected, old_name: str, new_name: str) -> None:
    """Give the new name the unique fields of the old one, and its schema unless it has its own."""
    for declaration in database.backend.catalog(old_name).entry(old_name).declarations:
        declare(database, replace(declaration, collection=new_name))
    operations = database.backend.operations
    definition = _schema_of(operations, old_name)
    if definition is not None and _schema_of(operations, new_name) is None:
        _store_schema(operations, new_name, definition)


def _remove_rules(database: Connected, name: str, kept_rules: Sequence[UniqueRule]) -> None:
    """Remove a collection's schema, its other unique fields, and the indexes that its searches have created."""
    backend = database.backend
    if _schema_of(backend.operations, name) is not None:
        _store_schema(backend.operations, name, None)
    kept_paths = [rule.paths for rule in kept_rules]
    if names := tuple(rule.name for rule in database.unique_rules(name) if rule.paths not in kept_paths):
        backend.change_catalog(CatalogChange(name, removed=names))
    for index_name in (definition["Name"] for definition in backend.indexes()):
        if index_name.startswith(index_prefix(name)):
            backend.delete_index(index_name)
