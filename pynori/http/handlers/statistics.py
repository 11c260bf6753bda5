"""Statistics of one database, in the three sizes that clients ask for."""

from __future__ import annotations

from typing import Any

from pynori.documents import contents, counters
from pynori.documents.kinds import Kind
from pynori.http.core.access import Permission
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.shapes import size_shape
from pynori.http.handlers.request_ids import ticket_field
from pynori.indexes import statistics as index_statistics


def healthcheck(request: Request) -> Response:
    """Check that the database responds."""
    request.open_database()
    return Response(204)


def summary(request: Request) -> Response:
    """Return the statistics of the database."""
    return json_response(summary_shape(request), fields=ticket_field(request.open_database().database))


def detailed(request: Request) -> Response:
    """Return the statistics of the database, its identities and its compare-exchange values."""
    shape = summary_shape(request)
    shape["CountOfIdentities"] = len(request.server.state.identities.last(request.database_name))
    shape["CountOfCompareExchange"] = request.server.state.compare_exchange.count(request.database_name)
    shape["CountOfCompareExchangeTombstones"] = 0
    shape["CountOfRemoteAttachments"] = 0
    return json_response(shape)


def essential(request: Request) -> Response:
    """Return only the counts of the statistics."""
    shape = summary_shape(request)
    kept = [name for name in shape if name.startswith("CountOf")]
    return json_response({**{name: shape[name] for name in kept}, "Indexes": shape["Indexes"]})


def summary_shape(request: Request) -> dict[str, Any]:
    opened = request.open_database()
    database = opened.database
    statistics = database.statistics()
    indexes = [index_statistics.summary(each) for each in opened.indexes.all()]
    return {
        "LastDocEtag": statistics.last_etag,
        "LastDatabaseEtag": statistics.last_etag,
        "CountOfIndexes": len(indexes),
        "CountOfDocuments": statistics.documents,
        "CountOfRevisionDocuments": database.extension_count(Kind.REVISION),
        "CountOfDocumentsConflicts": statistics.conflicts,
        "CountOfTombstones": statistics.tombstones,
        "CountOfConflicts": statistics.versions,
        "CountOfAttachments": database.extension_count(Kind.ATTACHMENT),
        "CountOfUniqueAttachments": database.noted_total(contents.TOTAL),
        "CountOfCounterEntries": database.noted_total(counters.COUNTED_DOCUMENTS),
        "CountOfTimeSeriesSegments": database.extension_count(Kind.SEGMENT),
        "Indexes": indexes,
        "DatabaseChangeVector": statistics.change_vector,
        "DatabaseId": database.id,
        "Is64Bit": True,
        "Pager": "mmap",
        "LastIndexingTime": max((each["LastIndexingTime"] or "" for each in indexes), default="") or None,
        "SizeOnDisk": size_shape(statistics.size_bytes),
        "TempBuffersSizeOnDisk": size_shape(0),
        "NumberOfTransactionMergerQueueOperations": statistics.queue_count,
    }


def storage_report(request: Request) -> Response:
    """Return how the files of the database are used."""
    opened = request.open_database()
    report = opened.database.space()
    journals = [
        {"Number": int(name.removeprefix("journal."), 16), "AllocatedSpaceInBytes": size}
        for name, size in sorted(report.files.items())
        if name.startswith("journal.")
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
