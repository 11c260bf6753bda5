"""Finds what the import of a dump would replace, before anything is written.

A *clash* is an element of the dump for which the database has something else: another document under the same id,
another value of a counter, another definition of an index, and so on. What is equal is no clash, so an interrupted
import can be repeated. A new rule that would remove the database's own data is a clash too (`removals.py`).
So is a new unique rule for a collection with own documents.
A document whose key differs only in case from a stored one is refused even if the dump may replace, as a put is.
So is a new one whose twin (`pynori/api/keys.py`) is stored, unless the dump has both.
An element that cannot be read is none either, since the import leaves it out.

The same pass counts the stored documents that came from this dump, to tell whether the database has any others.
"""

from __future__ import annotations

from collections import Counter as Tally
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from pynori_core.documents import DocumentSnapshot, StreamItem, key_of

from pynori import limits
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog
from pynori.documents.collection_names import MIGRATIONS
from pynori.documents.counters import Counter
from pynori.documents.export.lookups import count_documents, overwrites_entries, snapshot_with
from pynori.documents.kinds import Kind
from pynori.documents.names import find_named
from pynori.documents.numbers import id_prefix
from pynori.documents.prefixes import are_same_ids, twin_of
from pynori.documents.series.commands import bounds_of, is_incremental
from pynori.documents.series.times import time_of
from pynori.dumps import legacy
from pynori.dumps.catalog import BOOKKEEPING, CatalogTarget, is_set, option_of, with_chosen_rules
from pynori.dumps.elements import (
    ConflictVersion,
    CounterGroup,
    CounterShare,
    DeletedRange,
    ExchangeValue,
    Metadata,
    SegmentHead,
    Tombstone,
    decoded,
    metadata_of,
)
from pynori.dumps.indexes import definition_of, without_analyzers
from pynori.dumps.options import DumpOptions
from pynori.dumps.reader import SECTIONS, DumpReader
from pynori.dumps.removals import Removal, id_digest, new_removals, own_example
from pynori.dumps.segments import entries_of, read_segment, summed
from pynori.dumps.selection import Selection
from pynori.dumps.writes import Writes
from pynori.errors import BadRequest, Conflict, InvalidArgument, with_our_errors
from pynori.importer.contents import is_same_document
from pynori.indexes.definition import REPLACEMENT_PREFIX, IndexDefinition
from pynori.parts.catalog import catalog_of
from pynori.text.filters import lower

DOCUMENTS = "documents"
EXTENSIONS = "counters or time series"
VALUES = "compare-exchange values"
DEFINITIONS = "definitions"
REMOVALS = "new rules that would remove its own data"
UNCHECKED = "new unique rules, which its own documents may break unless `unique=` has declared them first"
# These are compared even if the dump may replace what the database has.
_READ_IN_ANY_CASE = ("Docs", "Results", "Conflicts", "Tombstones", "DocsDeletions", "DatabaseRecord")


class ClashSearch:
    """One pass over a dump. It reads the database of `writes`, and writes nothing."""

    def __init__(self, reader: DumpReader, writes: Writes, target: CatalogTarget, has_documents: bool) -> None:
        self.has_met_stored = False  # whether the database has one of the dump's documents
        self.has_met_deleted = False  # whether it has deleted one of them
        self.imported_count = 0  # of its documents that have the dump's content and time
        self._reader = reader
        self._database = writes.database
        self._on_loop = writes.on_loop
        self._options = writes.options
        self._target = target
        self._has_documents = has_documents
        self._selection = Selection(writes.database, writes.options, writes.result.clock)
        self._counts = Tally[str]()
        self._examples: dict[str, str] = {}
        self._collision_count = 0  # of the dump's documents whose keys are stored in another spelling
        self._collision_example = ""
        self._twins: dict[int, str] = {}  # an example for each stored twin of a new document, by its `id_digest`
        self._met_ids: set[int] = set()  # the `id_digest` of each stored document that the dump has or deletes
        self._unseen_collections = set(writes.options.collections)
        self._spared: set[str] = set()  # lower-case ids of stored documents whose version in the dump is skipped
        self._indexes: dict[str, dict[str, Any]] = {}  # by name
        self._removals: list[Removal] = []
        self._record: dict[str, Any] = {}
        self._imported_ids: set[int] = set()  # the `id_digest` of each document that may have come from this dump

    def run(self) -> None:
        """Read the whole dump. Raise Conflict if it has clashes, and InvalidArgument if it lacks a named collection."""
        checks: dict[str, Callable[[bytes], None]] = {
            **dict.fromkeys(("Docs", "Results"), self._check_document),
            **dict.fromkeys(("Tombstones", "DocsDeletions"), self._check_tombstone),
            **dict.fromkeys(("CompareExchange", "CmpXchg", "CompareExchangeTombstones"), self._check_value),
            "Conflicts": self._check_version,
            "CounterGroups": self._check_counters,
            "Counters": self._check_share,
            "TimeSeries": self._check_segment,
            "TimeSeriesDeletedRanges": self._check_deleted_range,
            "DatabaseRecord": self._check_record,
            "Indexes": self._note_index,
            "Subscriptions": self._check_subscription,
        }
        for section in self._reader.sections():
            is_checked = section in checks and SECTIONS[section] in self._options.types
            check = with_our_errors(checks[section]) if is_checked else None
            for text in self._reader.elements():
                if self._reader.content is None:
                    with suppress(InvalidArgument):
                        self._note_collection(section, text)
                        if check is not None and (section in _READ_IN_ANY_CASE or not self._options.replaces):
                            check(text)
        self._refuse_other_classes()
        self._check_indexes()
        self._check_unique_rules()
        for removal in self._removals:
            self._check_own_data(REMOVALS, removal)
        self._refuse()

    def _refuse(self) -> None:
        if self._unseen_collections:
            names = ", ".join(f"'{key.decode(errors='replace')}'" for key in sorted(self._unseen_collections))
            raise InvalidArgument(f"the dump has no collection {names}, so nothing was imported")
        if self._collision_count:
            raise Conflict(
                f"the dump has ids that differ only in case from stored ones: {self._collision_count:,}, such as "
                f"{self._collision_example}. Both cannot exist. Nothing was stored. Delete those stored "
                "documents, skip the dump's with --script, or import it into a new database."
            )
        if examples := [example for digest, example in self._twins.items() if digest not in self._met_ids]:
            raise Conflict(
                f"the dump has documents with the keys of stored ones that have other ids: {len(examples):,}, such as "
                f"{examples[0]}. Nothing was stored. Delete those stored documents, skip the dump's with --script, or "
                "import it into a new database."
            )
        if self._counts and not self._options.replaces:
            listed = "; ".join(
                f"{kind}: {count:,}, such as {self._examples[kind]}" for kind, count in self._counts.items()
            )
            raise Conflict(
                f"the dump differs from what the database has ({listed}). Nothing was stored. "
                "Use --replace to let the dump win, or import it into a new database."
            )

    def _add(self, kind: str, example: str) -> None:
        self._counts[kind] += 1
        self._examples.setdefault(kind, example)

    def _note_collision(self, id: str, stored: bytes) -> None:
        """Count a document of the dump if the one that is stored under its id has another key."""
        if not stored or not has_exact_key(metadata := metadata_of(stored)) or metadata.id == id:
            return
        prefix = metadata.collection_name + "/"
        slash_count = prefix.count("/") if lower(id).startswith(lower(prefix)) else 0  # Its case does not count.
        if id.split("/", slash_count)[-1] != metadata.id.split("/", slash_count)[-1]:
            self._collision_count += 1
            self._collision_example = self._collision_example or f"'{id}' for the stored '{metadata.id}'"

    def _note_twin(self, metadata: Metadata, json: bytes) -> None:
        """Note the stored document that has the key of a new one in its collection, if the import would store that."""
        collection = metadata.collection_name
        if collection.startswith("@") or not metadata.id or not self._options.has_collection(collection):
            return
        twin_id = twin_of(id_prefix(collection), metadata.id)
        if not (stored := self._stored_json(twin_id)):
            return
        twin = metadata_of(stored)
        if lower(twin.collection_name) != lower(collection) or not are_same_ids(collection, twin_id, twin.id):
            return
        if self._selection.takes(metadata):
            [(_, imported)] = self._selection.transformed([(metadata, json)])
            if imported is not None:
                self._twins[id_digest(twin.id)] = f"'{metadata.id}' for the stored '{twin.id}'"

    def _note_collection(self, section: str, text: bytes) -> None:
        if not self._unseen_collections:
            return
        if section == "Conflicts":
            name = decoded(text, ConflictVersion).collection or "@empty"
        elif section in ("Docs", "Results", "RevisionDocuments") and (json := self._document_of(text)):
            name = metadata_of(json).collection_name
        else:
            return
        if self._options.has_collection(name):
            self._unseen_collections.discard(key_of(name))

    def _document_of(self, text: bytes) -> bytes | None:
        if not self._reader.is_legacy:
            return text
        json, is_revision = legacy.document_of(text)
        return None if is_revision else json

    def _stored_json(self, id: str) -> bytes | None:
        """Return the stored document, b"" if it is in conflict, or None if there is none."""
        if not self._has_documents or not id or len(id.encode()) > limits.ID_SIZE_BYTES_MAX:
            return None
        with snapshot_with(self._database, id) as snapshot:
            if (stored := snapshot.get(id)) is not None:
                return stored.json
            newest = snapshot.newest(id)
        return None if newest is None or newest.kind == "TOMBSTONE" else b""

    # ---- documents

    def _check_document(self, text: bytes) -> None:
        if not self._has_documents or (json := self._document_of(text)) is None:
            return
        metadata = metadata_of(json)
        if (stored := self._stored_json(metadata.id)) is None:
            self.has_met_deleted = self.has_met_deleted or self._was_deleted(metadata.id)
            self._note_twin(metadata, json)
            return
        has_same_time = bool(stored and metadata.last_modified) and metadata_of(stored).ticks == metadata.ticks
        if metadata.collection == "@hilo":
            self.imported_count += has_same_time
            return
        self.has_met_stored = True
        if metadata.has_flag("Artificial") and "Indexes" in self._options.types:
            return
        imported = None
        if self._options.has_collection(metadata.collection_name) and self._selection.takes(metadata):
            [(_, imported)] = self._selection.transformed([(metadata, json)])
        if imported is not None:
            self._met_ids.add(id_digest(metadata.id))
        if imported is None:
            self._spared.add(lower(metadata.id))
        elif not stored or not is_equal_document(stored, imported, metadata, self._options):
            self._note_collision(metadata.id, stored)
            self._add(DOCUMENTS, f"'{metadata.id}'")
            return
        self.imported_count += has_same_time
        if has_same_time and not self._options.replaces:
            self._imported_ids.add(id_digest(metadata.id))

    def _was_deleted(self, id: str) -> bool:
        """Return whether an id without a document has a tombstone."""
        if not id or len(id.encode()) > limits.ID_SIZE_BYTES_MAX:
            return False
        with snapshot_with(self._database, id) as snapshot:
            return snapshot.newest(id) is not None

    def _check_version(self, text: bytes) -> None:
        """A version in conflict would put a stored document in conflict, or replace it."""
        version = decoded(text, ConflictVersion)
        if not self._options.has_collection(version.collection or "@empty"):
            return
        stored = self._stored_json(version.id)
        if stored and metadata_of(stored).change_vector != version.change_vector:
            self._note_collision(version.id, stored)
            self._add(DOCUMENTS, f"'{version.id}'")

    def _check_tombstone(self, text: bytes) -> None:
        tombstone = decoded(text, Tombstone)
        id = tombstone.key.partition("\x1e")[0]
        if tombstone.type != "Revision" and self._owner_of(id) is not None:
            self._add(DOCUMENTS, f"'{id}'")
            if tombstone.type == "Document":
                self._met_ids.add(id_digest(id))

    # ---- counters and time series

    def _owner_of(self, id: str) -> Metadata | None:
        """Return the metadata of the stored document to which the import would write extensions."""
        if lower(id) in self._spared or not (stored := self._stored_json(id)):
            return None
        metadata = metadata_of(stored)
        return metadata if self._options.has_collection(metadata.collection_name) else None

    def _check_counters(self, text: bytes) -> None:
        group = decoded(text, CounterGroup)
        values = group.values.values.items()
        self._compare_counters(
            group.doc_id, ((name, None if isinstance(shares, str) else sum(shares[::2])) for name, shares in values)
        )

    def _check_share(self, text: bytes) -> None:
        """A share is only a part of its counter, so it counts as equal only if it is all of the stored value."""
        share = decoded(text, CounterShare)
        self._compare_counters(share.doc_id, [(share.name, share.value)])

    def _compare_counters(self, id: str, values: Iterable[tuple[str, int | None]]) -> None:
        if self._owner_of(id) is None:
            return
        with snapshot_with(self._database, id) as snapshot:
            for name, value in values:
                row = find_named(snapshot, Kind.COUNTER, id, name)
                if row is not None and Counter.of(row).value != value:
                    self._add(EXTENSIONS, f"'{name}' of '{id}'")

    def _check_segment(self, text: bytes) -> None:
        place = decoded(text, SegmentHead).place
        if not self._has_documents:
            return
        _, packed, deleted = read_segment(b"".join(self._reader.raw), time_of(place.baseline))
        entries = summed(entries_of(packed)) if is_incremental(place.name) else entries_of(packed)
        wanted: list[tuple[Any, Sequence[Any]]] = [(time, ()) for time in deleted]
        wanted += [(entry.time, entry.values) for entry in entries]
        if wanted:
            times = [time for time, _ in wanted]
            self._compare_series(place.doc_id, place.name, min(times), max(times), wanted)

    def _check_deleted_range(self, text: bytes) -> None:
        deleted = decoded(text, DeletedRange)
        self._compare_series(deleted.doc_id, deleted.name, *bounds_of(deleted.low, deleted.high), None)

    def _compare_series(
        self, id: str, name: str, low: int, high: int, wanted: Sequence[tuple[int, Sequence[float]]] | None
    ) -> None:
        """Compare the stored entries of a range with the dump's. `wanted` is None if the dump deletes the range."""
        if (owner := self._owner_of(id)) is None or not owner.has_flag("HasTimeSeries"):
            return
        if overwrites_entries(self._database, id, name, low, high, wanted):
            self._add(EXTENSIONS, f"'{name}' of '{id}'")

    # ---- the catalog

    def _check_value(self, text: bytes) -> None:
        value = decoded(text, ExchangeValue)
        stored = self._on_loop(partial(self._target.stored_value, value.key))
        if stored is not None and not is_same_value(stored, value.value):
            self._add(VALUES, f"'{value.key}'")

    def _check_record(self, text: bytes) -> None:
        self._record |= (record := with_chosen_rules(decoded(text, dict[str, Any]), self._options))
        if self._options.replaces:
            return
        for name, value in record.items():
            if name not in BOOKKEEPING and self._options.has_record_part(option_of(name)) and is_set(name, value):
                with suppress(BadRequest):
                    for rule in self._on_loop(partial(self._target.replaced_rules, name, value)):
                        self._add(DEFINITIONS, rule)
                    if self._has_documents and self._options.is_admin:
                        self._removals += new_removals(name, self._on_loop(self._target.stored_record).get(name), value)

    def _refuse_other_classes(self) -> None:
        """Raise Conflict if the dump's documents would be read as other classes, even if it may replace."""
        try:
            imported = Catalog.of(self._record.get(CATALOG))
        except InvalidArgument:  # The import leaves it out.
            return
        stored = catalog_of(self._on_loop(self._target.stored_record))
        for key, entry in imported.collections.items():
            try:
                if self._options.has_collection(key):
                    stored.entry(key).classes.merged(entry.classes, key)
            except InvalidArgument as error:
                raise Conflict(f"the dump cannot be imported: {error.message} Nothing was stored.") from None

    def _check_unique_rules(self) -> None:
        if self._options.replaces or not (self._has_documents and self._options.is_admin):
            return
        stored = catalog_of(self._on_loop(self._target.stored_record))
        with suppress(BadRequest):
            for rule in catalog_of({CATALOG: self._record.get(CATALOG), "Indexes": self._indexes}).rules:
                if not stored.entry(rule.collection).has(rule):
                    self._check_own_data(UNCHECKED, Removal(f"'{rule.name}'", None, partial(_is_in, rule.collection)))

    def _check_own_data(self, kind: str, rule: Removal) -> None:
        """Add a clash if a new rule governs some of the database's own data. With shards, any such data counts."""
        if self._database.neighbours is None:
            if (id := own_example(self._database, rule, self._imported_ids)) is not None:
                self._add(kind, f"{rule.name}, for '{id}'")
            return
        exempt_count = self.imported_count if rule.kind is None else 0
        if self._on_loop(partial(count_documents, self._database)) > exempt_count:
            self._add(kind, rule.name)

    def _check_subscription(self, text: bytes) -> None:
        state = decoded(text, dict[str, Any])
        name = str(state.get("SubscriptionName"))
        if self._on_loop(partial(self._target.subscription_query, name)) not in (None, state.get("Query")):
            self._add(DEFINITIONS, f"the subscription '{name}'")

    def _note_index(self, text: bytes) -> None:
        is_legacy = self._reader.is_legacy and b'"IndexDefinition"' not in text
        definition = legacy.index_of(text) if is_legacy else definition_of(text)
        if isinstance(definition, dict):
            name = str(definition.get("Name") or "").removeprefix(REPLACEMENT_PREFIX)
            if name not in self._indexes or name != definition.get("Name"):
                self._indexes[name] = definition | {"Name": name}

    def _check_indexes(self) -> None:
        async def differs(json: dict[str, Any]) -> bool:
            stored = self._target.indexes.get(REPLACEMENT_PREFIX + json["Name"]) or self._target.indexes.get(
                json["Name"]
            )
            if stored is None or not isinstance(stored.definition, IndexDefinition):
                return False
            return not stored.definition.same_content(IndexDefinition.from_json(json))

        for name, json in self._indexes.items():
            with suppress(BadRequest):
                if self._on_loop(partial(differs, without_analyzers(json) if self._options.remove_analyzers else json)):
                    self._add(DEFINITIONS, f"the index '{name}'")


def _is_in(collection: str, snapshot: DocumentSnapshot, row: StreamItem) -> bool:
    return key_of(row.collection) == key_of(collection)


def has_exact_key(metadata: Metadata) -> bool:
    """Return whether the case of a document's key matters. It does not for those that the database keeps itself."""
    return metadata.collection not in ("@hilo", MIGRATIONS)


def is_equal_document(stored: bytes, imported: bytes, metadata: Metadata, options: DumpOptions) -> bool:
    """Return whether two documents agree in their JSON, the spelling of their ids, and attachments of the same name."""
    stored_metadata = metadata_of(stored)
    if stored_metadata.id != metadata.id or not is_same_document(stored, imported):
        return False
    hashes = {lower(attachment.name): attachment.hash for attachment in stored_metadata.attachments or ()}
    attachments = metadata.attachments if "Attachments" in options.types else None
    return all(hashes.get(lower(listed.name), listed.hash) == listed.hash for listed in attachments or ())


def is_same_value(stored: bytes, imported: str | None) -> bool:
    """Return whether a compare-exchange value has the JSON that the dump gives it. None stands for a deletion."""
    return is_same_document(b'{"Value":%b}' % stored, b'{"Value":%b}' % (imported or "null").encode())
