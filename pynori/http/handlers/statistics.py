"""Statistics of one database, in the three sizes that clients ask for."""

from __future__ import annotations

from typing import Any

from pynori_core.documents import DocumentSnapshot

from pynori.documents import contents, counters
from pynori.documents.kinds import Kind, noted_count
from pynori.errors import with_our_errors
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.shapes import size_shape
from pynori.http.handlers.request_ids import ticket_field
from pynori.indexes import statistics as index_statistics
from pynori.runtime.files.folders import JOURNAL_FILE


def healthcheck(request: Request) -> Response:
    """Check that the database responds."""
    request.open_database()
    return Response(204)


def summary(request: Request) -> Response:
    """Return the statistics of the database."""
    return json_response(summary_shape(request), fields=ticket_field(request))


async def detailed(request: Request) -> Response:
    """Return the statistics of the database, its identities and its compare-exchange values.

    With many time series, `CountOfTimeSeriesDeletedRanges` may be a minute old.
    """
    shape = summary_shape(request)
    shape["CountOfIdentities"] = len(request.server.state.identities.last(request.database_name))
    shape["CountOfCompareExchange"] = request.server.state.compare_exchange.count(request.database_name)
    shape["CountOfCompareExchangeTombstones"] = 0
    shape["CountOfRemoteAttachments"] = 0
    shape["CountOfTimeSeriesDeletedRanges"] = await request.open_database().deleted_ranges.count()
    return json_response(shape)


def essential(request: Request) -> Response:
    """Return only the counts of the statistics."""
    return json_response(essential_shape(request))


@with_our_errors
def essential_shape(request: Request) -> dict[str, Any]:
    """Return the counts and the indexes, for which no file has to be looked at."""
    opened = request.open_database()
    store = opened.database.store
    document_count, tombstone_count, last_etag, _ = store.counts()
    indexes = [index_statistics.summary_json(index, last_etag) for index in opened.indexes.all()]
    conflict_count, version_count = store.conflict_counts()
    with DocumentSnapshot(store) as snapshot:
        return {
            "CountOfIndexes": len(indexes),
            "CountOfDocuments": document_count,
            "CountOfRevisionDocuments": snapshot.extension_counts(Kind.REVISION)[0],
            "CountOfDocumentsConflicts": conflict_count,
            "CountOfTombstones": tombstone_count,
            "CountOfConflicts": version_count,
            "CountOfAttachments": snapshot.extension_counts(Kind.ATTACHMENT)[0],
            "CountOfUniqueAttachments": noted_count(snapshot, contents.TOTAL),
            "CountOfCounterEntries": noted_count(snapshot, counters.COUNTED_DOCUMENTS),
            "CountOfTimeSeriesSegments": snapshot.extension_counts(Kind.SEGMENT)[0],
            "Indexes": indexes,
        }


def summary_shape(request: Request) -> dict[str, Any]:
    opened = request.open_database()
    database = opened.database
    counts = essential_shape(request)
    indexing_times = [index.progress.last_indexing or "" for index in opened.indexes.all()]
    last_etag = database.last_etag
    return {
        "LastDocEtag": last_etag,
        "LastDatabaseEtag": last_etag,
        **counts,
        "DatabaseChangeVector": database.change_vector,
        "DatabaseId": database.id,
        "Is64Bit": True,
        "Pager": "mmap",
        "LastIndexingTime": max(indexing_times, default="") or None,
        "SizeOnDisk": size_shape(database.size_bytes()),
        "TempBuffersSizeOnDisk": size_shape(0),
        "NumberOfTransactionMergerQueueOperations": database.queue_count(),
    }


def storage_report(request: Request) -> Response:
    """Return how the files of the database are used."""
    opened = request.open_database()
    report = opened.database.space()
    journals = [
        {"Number": int(name.removeprefix("journal."), 16), "AllocatedSpaceInBytes": size}
        for name, size in sorted(report.files.items())
        if JOURNAL_FILE.fullmatch(name)
    ]
    trees = [
        {
            "Name": tree["name"],
            "NumberOfEntries": tree["entries"],
            "AllocatedSpaceInBytes": tree["branch_bytes"] + tree["leaf_bytes"] + tree["run_bytes"],
            "BranchPagesInBytes": tree["branch_bytes"],
            "LeafPagesInBytes": tree["leaf_bytes"],
            "OverflowPagesInBytes": tree["run_bytes"],
        }
        for tree in report.trees
    ]
    data_file = {
        "AllocatedSpaceInBytes": report.file_bytes,
        "UsedSpaceInBytes": report.file_bytes - report.free_bytes,
        "FreeSpaceInBytes": report.free_bytes,
        "StructureInBytes": report.structure_bytes,
    }
    environment = {
        "Name": opened.name,
        "Type": "Documents",
        "Report": {
            "DataFile": data_file,
            "Journals": {"Journals": journals, "AllocatedSpaceInBytes": report.journal_bytes},
            "TempBuffers": [{"Name": "page images in memory", "AllocatedSpaceInBytes": report.version_bytes}],
            "Trees": trees,
        },
    }
    directory = opened.database.directory if request.may(Permission.OPERATOR) else None
    return json_response({"BasePath": str(directory or ""), "Results": [environment]})
