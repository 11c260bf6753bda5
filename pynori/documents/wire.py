"""Constants and formats that the server and the Python client share: header fields, change pages and change vectors.

This module does not import the engine.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import datetime
from typing import Any, Literal, NamedTuple

import msgspec

QUERY_KEY = "requestid"  # the URL parameter of a batch that holds its request id
TICKET_FIELD = "Pynori-Request-Ticket"  # header field of a response: how the next request id for this instance begins
STRONG_ISSUER = "strong-db-"  # In a ticket, this begins what a strong database has in place of the id of an instance.
READ_CONSISTENCY_FIELD = "Pynori-Read-Consistency"  # "stale" lets a member of a strong database read what it has
# With this header field set to "true", ids that end in the database's separator are taken literally. Only a final "/"
# or "|" asks for a number.
LITERAL_IDS_FIELD = "Pynori-Literal-Ids"
# If a query has this header field, so has its response, with a value that is equal for queries of the same documents.
STAMP_FIELD = "Pynori-Snapshot-Stamp"
# The cluster and the database that a request is meant for. A node with others acts as if it lacked the database.
CLUSTER_FIELD = "Pynori-Cluster"
ALLOW_STALE = "__allowStale"  # the parameter that stands for `AllowStale`, which RavenDB's clients cannot send
# The parameter of a query that cuts its results soon after so many bytes. Its response then has the member IS_CUT.
# No query can refer to that name. With two underscores before it, the engine would leave the query to Python.
CUT_SIZE = "pynori.cutSize"
IS_CUT = "IsCut"
SHARD_CONTEXT = "__shardContext"  # the parameter that limits a query to the shards of some ids
PATIENCE_KEY = "patiencems"  # the URL parameter of a batch that says how long it may wait for transactions
STAGED_KEY = "staged"  # the URL parameter of a batch that names its staged body
IDS_ONLY_KEY = "idsonly"  # the URL parameter of a batch whose client needs only the ids and the last result
# The URL parameter of a stream that ends it after so many documents, not counting those of the collection `@hilo`.
LIMIT_KEY = "limit"
# The URL parameters of a streamed query that only scans a collection. They repeat its name and the query's bounds.
SCAN_KEY = "scan"
SCAN_PAGE_KEYS = ("scanstart", "scansize")
# The URL parameter of a scan or a count that is refused while documents are in conflict. It names the collection that
# is read, or is ALL_COLLECTIONS.
REQUIRE_ALL_KEY = "requireall"
ALL_COLLECTIONS = "@all_docs"
# The states that a node reports for a request id. ELSEWHERE: it is stored, but not yet replicated to this node.
STORED, ELSEWHERE, NOT_STORED, UNKNOWN = "Stored", "StoredElsewhere", "NotStored", "Unknown"
MSGPACK = "application/msgpack"
Kind = Literal["put", "delete", "conflict"]
Counts = dict[str, int]  # a change vector, by the id of each instance
_ENTRY = re.compile(r":(\d{1,20})-([^\s,|]+)")


def is_strong_ticket(ticket: str) -> bool:
    """Return whether a ticket, or a request id that is made from it, is valid on all members of a strong database."""
    return f".{STRONG_ISSUER}" in ticket


class SeriesArrays(NamedTuple):
    """Entries of a time series, in the types of `pynori/documents/series/arrays.py`."""

    times: bytes
    columns: list[bytes]  # one for each value, with NaN where an entry has fewer
    tags: list[tuple[str | None, int]]  # each with the number of entries in a row that have it


class ChangedDocument(msgspec.Struct, rename="pascal"):
    kind: Kind
    id: str
    collection: str
    change_vector: str
    position: str
    document: msgspec.Raw


class ChangePage(msgspec.Struct, rename="pascal", omit_defaults=True):
    changes: list[ChangedDocument]
    position: str
    has_more: bool
    first_etag: int  # the page begins after this etag of this instance
    expires_in_ms: int | None = None  # of a server: from the request until the next document expires, if any will
    time: datetime | None = None  # of a server: its clock when it answered


def counts_of(vector: str) -> Counts:
    """Return the count of each database id in a change vector that the engine has written or checked."""
    return {id: int(number) for number, id in _ENTRY.findall(vector)}


def greatest_counts(vectors: Iterable[str]) -> Counts:
    """Return the merged counts of some change vectors."""
    counts: Counts = {}
    for digits, id in _ENTRY.findall(",".join(vectors)):
        if (number := int(digits)) >= counts.get(id, 0):
            counts[id] = number
    return counts


def merged(first: Counts, second: Counts) -> Counts:
    counts = first.copy()
    for id, number in second.items():
        if number >= counts.get(id, 0):
            counts[id] = number
    return counts


def covers(counts: Counts, others: Counts) -> bool:
    """Return whether a change vector includes everything that another one has."""
    return all(counts.get(id, 0) >= number for id, number in others.items())


# With this end of its body, a query may get a response that begins with one of these marks (`column_batches.py`).
OFFERS_COLUMNS = b',"AcceptsColumns":1}'
COLUMNAR_MARKS = (b"columns1", b"sharded1")


# Values of `ScanFirst`, besides true and false.
SCAN_UNLESS_TIED = "UnlessTied"  # A page that begins or ends among matches that tie gets an index.
SCAN_NEVER = "Never"  # The client has found such a tie itself.


class QueryBody(msgspec.Struct, rename="pascal", gc=False, omit_defaults=True):
    """The body of `POST /queries`, with the types that clients send. Any other body is read by `from_body`."""

    query: str
    query_parameters: dict[str, Any] | None = None
    start: int | None = None
    page_size: int | None = None
    wait_for_non_stale_results: bool | None = None
    wait_for_non_stale_results_timeout: str | int | None = None
    disable_caching: bool | None = None
    skip_duplicate_checking: bool | None = None
    projection_behavior: str | None = None
    exact_numbers: bool | None = None
    disable_auto_index_creation: bool | None = None
    scan_first: bool | str | None = None
    require_all_documents: bool | None = None
    allow_stale: bool | None = None
