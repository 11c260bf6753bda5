"""What a load brings along of the things that its documents carry: one row for each query key that asks for some."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from pynori_core.documents import DocumentSnapshot

from pynori.errors import with_our_errors
from pynori.http.core.request import Request
from pynori.http.core.response import encode_json
from pynori.http.handlers import counters, revisions
from pynori.http.handlers.series_ranges import series_includes

# Gives members of the answer for the ids of the documents that were found. It runs once, however many keys lead to it.
LoadInclude = Callable[[Request, DocumentSnapshot, Sequence[str]], dict[str, Any]]

LOAD_INCLUDES: dict[str, LoadInclude] = {
    "revisions": revisions.load_includes,
    "revisionsbefore": revisions.load_includes,
    "counter": counters.included,
    **dict.fromkeys(("timeseries", "timeseriestime", "timeseriescount"), series_includes),
}


def includes_extensions(request: Request) -> bool:
    return not LOAD_INCLUDES.keys().isdisjoint(request.query)


@with_our_errors
def extension_members(request: Request, snapshot: DocumentSnapshot, ids: Sequence[str]) -> bytes:
    """The members that the request asks for, each behind a comma."""
    found = list(dict.fromkeys(head.id for head in map(snapshot.head, ids) if head is not None))
    members: dict[str, Any] = {}
    for include in dict.fromkeys(each for key, each in LOAD_INCLUDES.items() if key in request.query):
        members |= include(request, snapshot, found)
    return b"," + encode_json(members)[1:-1] if members else b""
