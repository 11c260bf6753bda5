"""A dry run of an index definition, which shows what its maps and its reduce make of some documents.

Nothing is stored. The rows go through the same code as those of a real index, in a temporary index in memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.encoding import Document
from pynori_core.index import IndexStore
from pynori_core.reduce import ReduceStore

from pynori import limits
from pynori.errors import InvalidArgument, PynoriError
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.extension_feeder import KINDS, map_input
from pynori.indexes.feeders import make_feeder, maps_for
from pynori.indexes.feeding import FeedResult, MapItem, collections_to_read, documents_of, each_document
from pynori.indexes.maps import MapInput, Mapped, Maps
from pynori.indexes.reducers import Reducer, make_reducer
from pynori.indexes.static_feeder import in_parts
from pynori.js.index_scripts import DYNAMIC_FIELDS, JavaScriptMap
from pynori.letters import to_lower
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, StreamItem

    from pynori.documents.database import Database

SHOWN_MAX = 100  # of entries, groups and errors
GROUP_ROWS_SHOWN_MAX = 20
_PART_DOCUMENTS = 256
_DOCUMENT_ROWS_MAX = 10_000  # How many counters or segments of one document are read.
_ROWS_SIZE_BYTES_MAX = 16 * 1024 * 1024  # The trial stops reading when it has collected this much.
_encode = msgspec.json.Encoder(enc_hook=str).encode  # points, shapes and other marked values are shown as strings


@dataclass(slots=True)
class _Trial:
    """The entries, groups and errors that a trial has collected so far."""

    maps: Maps
    reducer: Reducer | None
    script: JavaScriptMap | None  # the same maps, if they are in JavaScript
    documents: int = 0
    size_bytes: int = 0
    entries: list[dict[str, Any]] = field(default_factory=list)
    groups: dict[bytes, list[tuple[str, bytes]]] = field(default_factory=dict)  # (document, row) by key
    errors: list[dict[str, str]] = field(default_factory=list)
    has_value: dict[str, bool] = field(default_factory=dict)  # by the name of each field that a map has returned

    def refuse(self, document: str, action: str, error: object) -> None:
        if len(self.errors) < SHOWN_MAX:
            text = str(error)[: limits.INDEX_ERROR_SIZE_MAX]
            self.errors.append({"Document": document, "Action": action, "Error": text})

    def outputs(
        self, snapshot: DocumentSnapshot, collection: str, part: Sequence[MapInput]
    ) -> Iterator[tuple[str, Mapped]]:
        outcomes = self.maps.run(part, collection, snapshot, as_rows=self.reducer is not None)
        for document, outcome in zip(part, outcomes, strict=True):
            if isinstance(outcome, PynoriError):
                self.refuse(document.id, "Map", outcome)
            else:
                if self.script is None:
                    self._note_declared_fields(outcome)
                yield document.id, outcome
        if self.script is not None:
            self._note_script_fields(self.script, snapshot, collection, part)

    def _note_fields(self, has_value: Mapping[str, bool]) -> None:
        for name, is_there in has_value.items():
            self.has_value[name] = is_there or self.has_value.get(name, False)

    def _note_declared_fields(self, mapped: Mapped) -> None:
        entries = [{name: value for name, value, _ in entry} for entry in mapped.entries]
        entries += [msgspec.json.decode(self.shown(row)) for row in mapped.rows]
        for entry in entries:
            self._note_fields({name: entry.get(name) is not None for name in self.maps.declared_fields or ()})

    def _note_script_fields(
        self, script: JavaScriptMap, snapshot: DocumentSnapshot, collection: str, part: Sequence[MapInput]
    ) -> None:
        """Run the maps again for the names of their fields, since their entries lack those that are undefined."""

        def load(id: str) -> bytes | None:
            document = snapshot.get(id)
            return None if document is None else document.json

        of_extensions = collection if self.maps.source in KINDS else None
        for outcome in script.map_batch([item.json for item in part], load, collection=of_extensions, only_names=True):
            for entry in () if isinstance(outcome, PynoriError) else outcome.entries:
                self._note_fields(msgspec.json.decode(entry))

    def empty_fields(self) -> list[str]:
        """Return the fields that were null or missing in every entry, which a misspelt name in a map causes."""
        return sorted(name for name, is_there in self.has_value.items() if not is_there and name != DYNAMIC_FIELDS)

    def rows(self, id: str, mapped: Mapped) -> Iterator[tuple[bytes, bytes]]:
        for key, row in zip(self.reducer.keys(mapped.rows) if self.reducer else (), mapped.rows, strict=True):
            if isinstance(key, PynoriError):
                self.refuse(id, "Reduce", key)
            else:
                yield key, row

    def take(self, id: str, mapped: Mapped, keys: set[bytes] | None) -> None:
        """Collect a document's entries and rows. If `keys` is not None, start only the groups with those keys."""
        for entry in mapped.entries[: SHOWN_MAX - len(self.entries)]:
            fields = _encode({name: value for name, value, _ in entry})
            self.entries.append({"Document": id, "Fields": msgspec.Raw(fields)})
            self.size_bytes += len(fields)
        for key, row in self.rows(id, mapped):
            if key in self.groups or (len(self.groups) < SHOWN_MAX and (keys is None or key in keys)):
                self.groups.setdefault(key, []).append((id, row))
                self.size_bytes += len(row)

    def shown(self, row: bytes) -> msgspec.Raw:
        return msgspec.Raw(row if self.script else Document.from_bytes(row).to_json())


def try_definition(definition: IndexDefinition, database: Database, documents_max: int, id: str = "") -> dict[str, Any]:
    """Return the entries of the first documents of each collection, or their groups with rows and results. Blocks.

    Over counters or time series, each counter or segment counts as a document.
    id: only the entries of this document, or only the groups to which it contributes.
    Raises: InvalidArgument, CompilationError.
    """
    feeder = make_feeder(definition, database)
    maps = maps_for(definition, database)
    reducer = make_reducer(definition, maps, database.scripts, database.id) if definition.is_map_reduce else None
    script = None
    if definition.type.startswith("JavaScript"):
        sources = tuple(definition.additional_sources.values())
        script = JavaScriptMap(database.scripts, definition.maps, sources, database.id)
    trial = _Trial(maps, reducer, script)
    is_complete = True
    with closing(database.snapshot()) as snapshot:
        collections = collections_to_read(feeder, snapshot)
        keys = _take_one(trial, snapshot, collections, id) if id else None
        if keys is not None and not keys:  # the requested document is in no group, so the others do not matter
            collections = []
        for collection in collections:
            read = FeedResult(0)
            size = 1 if maps.source == "TimeSeries" else _PART_DOCUMENTS  # a segment has many entries
            for part in in_parts(_inputs(maps, snapshot, collection, documents_max, read), size):
                if trial.size_bytes > _ROWS_SIZE_BYTES_MAX:
                    read.more = True
                    break
                others = [item for item in part if to_lower(item.id) != to_lower(id)]
                trial.documents += len(others)
                for document, mapped in trial.outputs(snapshot, collection, others):
                    trial.take(document, mapped, keys)
            is_complete &= not read.more
    groups = list(_reduce_groups(trial, reducer)) if reducer else None
    return {
        "Documents": trial.documents, "IsComplete": is_complete, "Entries": trial.entries, "Groups": groups,
        "Errors": trial.errors, "EmptyFields": trial.empty_fields(),
    }  # fmt: skip


def _take_one(trial: _Trial, snapshot: DocumentSnapshot, collections: list[str], id: str) -> set[bytes]:
    """Map the document with this id, and return the keys of its groups. Raise InvalidArgument if it is missing."""
    for collection in collections:
        if inputs := list(_inputs_of(trial.maps, snapshot, collection, id)):
            trial.documents += len(inputs)
            for document, mapped in trial.outputs(snapshot, collection, inputs):
                trial.take(document, mapped, None)
            return set(trial.groups)
    having = {"Counters": " with such a counter", "TimeSeries": " with such a time series"}.get(trial.maps.source, "")
    searched = ", ".join(collections)[:200] or "the database"
    raise InvalidArgument(f"there is no document '{id[:200]}'{having} in {searched}")


def _inputs(
    maps: Maps, snapshot: DocumentSnapshot, collection: str, count: int, read: FeedResult
) -> Iterator[MapInput]:
    """The first documents, counters or segments of a collection. `read` notes whether there are more."""
    if maps.source not in KINDS:
        yield from each_document(snapshot, collection, 0, count, read)
        return
    kind = KINDS[maps.source]
    while rows := snapshot.extensions_since(kind, read.last_etag, _PART_DOCUMENTS):
        read.last_etag = rows[-1].etag
        for item in _items(maps, snapshot, collection, rows):
            read.more = read.documents == count
            if read.more:
                return
            read.documents += 1
            yield item


def _inputs_of(maps: Maps, snapshot: DocumentSnapshot, collection: str, id: str) -> Iterator[MapInput]:
    if maps.source not in KINDS:
        return documents_of(snapshot, collection, [id], FeedResult(0))
    rows = snapshot.extensions(KINDS[maps.source], id, count=_DOCUMENT_ROWS_MAX)
    return islice(_items(maps, snapshot, collection, rows), SHOWN_MAX)


def _items(maps: Maps, snapshot: DocumentSnapshot, collection: str, rows: list[StreamItem]) -> Iterator[MapItem]:
    kind = KINDS[maps.source]
    for row in rows:
        if not row.deleted and lower(row.collection) == lower(collection):
            map_object = map_input(snapshot, kind, row)
            if map_object is not None and maps.reads(collection, map_object["Name"]):
                yield MapItem(map_object["DocumentId"], msgspec.json.encode(map_object), map_object["Name"])


def _reduce_groups(trial: _Trial, reducer: Reducer) -> Iterator[dict[str, Any]]:
    with closing(IndexStore.create(None)) as store, store.write() as writer:
        groups = ReduceStore(writer)
        listed = ((key, *contribution) for key, rows in trial.groups.items() for contribution in rows)
        for number, (key, document, row) in enumerate(listed):
            try:
                groups.put(str(number), [(key, row)])
            except ValueError as error:  # too large
                trial.refuse(document, "Reduce", error)
        for group in groups.reduce(reducer.native or reducer.reduce):
            rows, name = trial.groups[group.key], group.key.decode(errors="replace")
            if group.error is not None:
                trial.refuse("", "Reduce", f"{name[:100]}: {group.error}")
            results = [] if group.result is None else reducer.entries(group.result)
            yield {
                "Key": name,
                "Results": [msgspec.Raw(json) for _, json in results[:GROUP_ROWS_SHOWN_MAX]],
                "RowsCount": len(rows),
                "Rows": [{"Document": id, "Fields": trial.shown(row)} for id, row in rows[:GROUP_ROWS_SHOWN_MAX]],
            }
