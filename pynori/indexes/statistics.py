"""The statistics of an index, in the shapes that clients read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec

from pynori.errors import PynoriError
from pynori.indexes.definition import IndexDefinition
from pynori.indexes.index import Index, WrittenSummary
from pynori.indexes.settings import passed_over
from pynori.runtime.time.clock import wire_time
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori.documents.database import Database


def summary(index: Index, is_stale: bool) -> dict[str, Any]:
    """The index's line in the database's statistics."""
    return {
        "Name": index.name,
        "IsStale": is_stale,
        "State": index.state,
        "LockMode": index.definition.lock_mode,
        "Priority": index.definition.priority,
        "Type": index.type,
        "LastIndexingTime": index.progress.last_indexing,
        "SourceType": index.definition.source_type,
    }


def summary_json(index: Index, last_etag: int) -> msgspec.Raw:
    """Return `summary` as JSON, cached until it changes. `last_etag` is the database's, freshly read."""
    is_stale = index.is_stale_at(last_etag)
    status = (is_stale, index.state, index.is_replacement, index.progress.last_indexing)
    written = index.written_summary
    if written is None or written.definition is not index.definition or written.status != status:
        json = msgspec.Raw(msgspec.json.encode(summary(index, is_stale)))
        written = index.written_summary = WrittenSummary(index.definition, status, json)
    return written.json


def full(index: Index, database: Database) -> dict[str, Any]:
    """Return the complete statistics of one index."""
    counts = index.progress
    definition = index.definition
    static = definition if isinstance(definition, IndexDefinition) else None
    entries = 0
    if index.store is not None:
        try:
            with index.read() as snapshot:
                entries = snapshot.entry_count
        except PynoriError:
            entries = 0  # A failed index cannot be read.
    is_map_reduce = index.is_map_reduce
    return {
        **summary(index, index.is_stale()),
        "MapAttempts": counts.map_attempts,
        "MapSuccesses": counts.map_attempts - counts.map_errors,
        "MapErrors": counts.map_errors,
        "MapReferenceAttempts": counts.reference_attempts,
        "MapReferenceSuccesses": counts.reference_attempts,
        "MapReferenceErrors": 0,
        "ReduceAttempts": counts.reduce_attempts if is_map_reduce else None,
        "ReduceSuccesses": counts.reduce_attempts - counts.reduce_errors if is_map_reduce else None,
        "ReduceErrors": counts.reduce_errors if is_map_reduce else None,
        "ReduceOutputCollection": None if static is None else static.output_collection,
        "ReduceOutputReferencePattern": None if static is None else static.output_pattern,
        "PatternReferencesCollectionName": None if static is None else static.output_pattern_collection,
        "MappedPerSecondRate": round(index.mapped_per_second, 1),
        "ReducedPerSecondRate": 0.0,
        "MaxNumberOfOutputsPerDocument": counts.outputs_max,
        "Collections": _collections(index, database),
        "LastQueryingTime": None if index.last_query is None else wire_time(index.last_query),
        "CreatedTimestamp": index.created,
        "Status": index.status,
        "EntriesCount": entries,
        "ErrorsCount": len(index.errors) + len(index.merge_errors),
        "IsInvalidIndex": counts.failure is not None or index.broken is not None,
        "IsTestIndex": False,
        "IgnoredSettings": [] if static is None else passed_over(static.configuration),
        "SearchEngineType": "Corax",
        "Memory": {"DiskSize": {"HumaneSize": "", "SizeInBytes": index.disk_size_bytes()}},
    }


def progress(index: Index, database: Database) -> dict[str, Any]:
    """How far the index has come in each collection."""
    return {
        "Name": index.name,
        "Type": index.type,
        "SourceType": index.definition.source_type,
        "IsStale": index.is_stale(),
        "IndexRunningStatus": index.status,
        "ProcessedPerSecond": round(index.mapped_per_second, 1),
        "Collections": _collections(index, database),
    }


def errors(index: Index) -> dict[str, Any]:
    """The documents that could not be indexed, the oldest error first."""
    shown = [
        {"Timestamp": error.timestamp, "Document": error.document, "Action": error.action, "Error": error.error}
        for error in (*index.errors, *index.merge_errors)
    ]
    if index.broken is not None:
        shown.append({"Timestamp": index.created, "Document": "", "Action": "Critical", "Error": index.broken})
    return {"Name": index.name, "Errors": shown}


def performance(index: Index) -> dict[str, Any]:
    """The last batches, oldest first."""
    return {"Name": index.name, "Performance": [batch.to_json() for batch in index.batches]}


def _collections(index: Index, database: Database) -> dict[str, Any]:
    source_etags = index.source_etags(database.collection_etags())
    if index.collections is None:
        names = [name for name in source_etags if name in index.progress.collections]
    else:
        names = list(index.collections)
    shown = {}
    for name in names:
        position = index.progress.collections.get(lower(name))
        document_etag = 0 if position is None else position.document_etag
        tombstone_etag = 0 if position is None else position.tombstone_etag
        last_etag = source_etags.get(lower(name), 0)
        shown[name] = {
            "LastProcessedDocumentEtag": min(document_etag, last_etag),
            "LastProcessedTombstoneEtag": min(tombstone_etag, last_etag),
            "DocumentLag": max(0, last_etag - document_etag),
            "TombstoneLag": max(0, last_etag - tombstone_etag),
        }
    return shown
