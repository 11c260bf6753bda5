"""What servers and the Python client both know of changes, change vectors and request ids. It needs no engine."""

from __future__ import annotations

from typing import Literal

import msgspec

from pynori.lazy import regex

QUERY_KEY = "requestid"  # of a batch
TICKET_FIELD = "Pynori-Request-Ticket"  # header field of a response: how the next request id for this instance begins
# What a node says of a request id. ELSEWHERE: it is stored, and has not been replicated to this node yet.
STORED, ELSEWHERE, NOT_STORED, UNKNOWN = "Stored", "StoredElsewhere", "NotStored", "Unknown"
Kind = Literal["put", "delete", "conflict"]
Counts = dict[str, int]  # a change vector, by the id of each instance
_ENTRY = regex(r":(\d+)-([^\s,|]+)")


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
    """vector: one that the engine has written or checked."""
    return {id: int(number) for number, id in _ENTRY.findall(vector)}


def merged(first: Counts, second: Counts) -> Counts:
    return first | {id: max(number, first.get(id, 0)) for id, number in second.items()}


def covers(counts: Counts, others: Counts) -> bool:
    return all(counts.get(id, 0) >= number for id, number in others.items())
