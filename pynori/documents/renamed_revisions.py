"""Tells which collection a revision belongs to, since it keeps the old name when its collection is renamed.

Where a document's history changes its collection, that is a rename exactly if the later version lists the earlier
one's collection in `@former-collections` (`writer/moves.pyx`). Otherwise another document has taken the id.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import takewhile

import msgspec
from pynori_core.documents import DocumentSnapshot, StreamItem

from pynori.documents.collection_names import FORMER_COLLECTIONS
from pynori.documents.kinds import Flag
from pynori.documents.revisions import history, is_deletion, json_of, members_of
from pynori.text.filters import lower


def history_with_collections(snapshot: DocumentSnapshot, id: str) -> Iterator[tuple[StreamItem, str]]:
    """Yield the heads of a document's revisions, newest first, each with the name that its collection has now."""
    newest = snapshot.newest(id)
    present_name = later_name = newest.collection if newest and newest.kind == "DOCUMENT" else ""
    read_later: Callable[[], bytes] = partial(_document_json, snapshot, id)
    for head in history(snapshot, id):
        if head.collection != later_name:
            is_renamed = bool(later_name) and _has_moved_from(read_later(), head.collection)
            if not is_renamed:
                present_name = head.collection
        yield head, present_name
        later_name = head.collection
        read_later = partial(json_of, snapshot, head, metadata_only=True)


def present_collection(snapshot: DocumentSnapshot, revision: StreamItem) -> str:
    """Return the name that the collection of a revision has now."""
    return next(name for head, name in history_with_collections(snapshot, revision.id) if head.name == revision.name)


def collection_for_revert(snapshot: DocumentSnapshot, revision: StreamItem) -> str:
    """Return the collection that a revert to a revision leaves its document in.

    A change of the collection deletes the document's time series, which no revision holds. A missing mark does not
    justify that, since its revision may have been deleted. Only a recorded deletion of the document does.
    """
    newest = snapshot.newest(revision.id)
    if newest and newest.kind == "DOCUMENT" and newest.item_flags & Flag.HAS_SERIES:
        later = takewhile(lambda head: head.name != revision.name, history(snapshot, revision.id))
        if not any(map(is_deletion, later)):
            return newest.collection
    return present_collection(snapshot, revision)


def _document_json(snapshot: DocumentSnapshot, id: str) -> bytes:
    document = snapshot.get(id)
    assert document is not None, "its newest row is a document"
    return document.json


def _has_moved_from(json: bytes, collection: str) -> bool:
    metadata = members_of(members_of(json)["@metadata"])
    names = msgspec.json.decode(metadata.get(FORMER_COLLECTIONS, b"[]"))
    return isinstance(names, list) and any(lower(str(name)) == lower(collection) for name in names)
