"""The formats of changes, change vectors and request ids, for both server and Python client. It imports no engine."""

from __future__ import annotations

import re
import zlib
from typing import Literal, NamedTuple

import msgspec

QUERY_KEY = "requestid"  # of a batch
TICKET_FIELD = "Pynori-Request-Ticket"  # header field of a response: how the next request id for this instance begins
UNIQUE_PREFIX = "Unique/"  # of the indexes that declare unique fields
UNIQUE_KEY = "unique"  # of a batch: the `unique_mark` of each such index that its client has taken into account
# What a node says of a request id. ELSEWHERE: it is stored, and has not been replicated to this node yet.
STORED, ELSEWHERE, NOT_STORED, UNKNOWN = "Stored", "StoredElsewhere", "NotStored", "Unknown"
MSGPACK = "application/msgpack"
Kind = Literal["put", "delete", "conflict"]
Counts = dict[str, int]  # a change vector, by the id of each instance
_ENTRY = re.compile(r":(\d+)-([^\s,|]+)")


def unique_mark(index_name: str) -> str:
    return f"{zlib.crc32(index_name.lower().encode()):08x}"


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


class ChangePage(msgspec.Struct, rename="pascal"):
    changes: list[ChangedDocument]
    position: str
    has_more: bool
    first_etag: int  # behind which the page begins, on this instance


def counts_of(vector: str) -> Counts:
    """Return the count of each database id in a change vector that the engine has written or checked."""
    return {id: int(number) for number, id in _ENTRY.findall(vector)}


def merged(first: Counts, second: Counts) -> Counts:
    return first | {id: max(number, first.get(id, 0)) for id, number in second.items()}


def covers(counts: Counts, others: Counts) -> bool:
    return all(counts.get(id, 0) >= number for id, number in others.items())
