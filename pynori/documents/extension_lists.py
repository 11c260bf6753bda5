"""Reads and compares the lists of attachments, counters and time series in a document's metadata.

The writer fills in `@attachments`, `@counters` and `@timeseries` when it stores a document. A document that a patch has
prepared but not yet written (`prepare.py`) may therefore have other lists than it will have once stored. A script that
reads them then has to wait for the commit.
"""

from __future__ import annotations

import re
from typing import Any

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.kinds import Kind

CARRIES = re.compile("HasAttachments|HasCounters|HasTimeSeries")  # matches the flags of a document that has extensions
NAME_OF_A_LIST = re.compile(rb'"@(?:attachments|counters|timeseries)"')

AddedNames = set[tuple[Kind, str]]  # The counters and time series that prepared commands add to.


class _Lists(msgspec.Struct, omit_defaults=True):
    attachments: list[Any] = msgspec.field(name="@attachments", default=[])
    counters: list[str] = msgspec.field(name="@counters", default=[])
    series: list[str] = msgspec.field(name="@timeseries", default=[])


class _Document(msgspec.Struct):
    lists: _Lists = msgspec.field(name="@metadata", default_factory=_Lists)


def list_members(document: bytes) -> bytes | None:
    """Return the lists in a document's JSON as members of an object, without its braces. None: it has no lists."""
    try:
        lists = msgspec.json.decode(document, type=_Document).lists
    except msgspec.DecodeError, RecursionError:
        return None
    return msgspec.json.encode(lists)[1:-1] or None


def has_final_lists(snapshot: DocumentSnapshot, id: str, prepared_json: bytes, added: AddedNames) -> bool:
    """Return whether a prepared document's lists are already those that it will have once it is written.

    That is so if they equal the stored lists, and those already contain all names in `added`.
    """
    head = snapshot.head(id)
    if head is None or not CARRIES.search(head.flags):
        return not added and not NAME_OF_A_LIST.search(prepared_json)
    stored = snapshot.get(id)
    assert stored is not None
    try:
        lists = msgspec.json.decode(stored.json, type=_Document).lists
        prepared_lists = msgspec.json.decode(prepared_json, type=_Document).lists
    except msgspec.DecodeError, RecursionError:  # a user has put something else there, or has nested it deeply
        return False
    listed = {(Kind.COUNTER, name) for name in lists.counters} | {(Kind.SERIES, name) for name in lists.series}
    return prepared_lists == lists and added <= listed
