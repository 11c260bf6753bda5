"""Scans a database on a server. A scan is one streamed request, and so sees one snapshot.

The server applies `skip` and `limit` whenever it can leave out all documents that the scan does not show. The response
then ends with the scan, and its connection is used again. Otherwise the client filters and counts.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from itertools import islice
from operator import index
from typing import TypeVar

import msgspec

from pynori.api.connected import running_transactions
from pynori.api.document import Document
from pynori.api.names import folded, quoted
from pynori.api.records import ReceivedDocument, Stored, metadata_of
from pynori.api.snapshot import Scan
from pynori.client.http import database_path
from pynori.client.ids import HILO
from pynori.client.node import Call
from pynori.client.router import Router
from pynori.client.streams import streamed_results
from pynori.documents.numbers import ID_PREFIX

T = TypeVar("T")
_COUNT_MAX = 2**31 - 1  # in a request
_HILO_PREFIX = ID_PREFIX.lower()


class _JsonScan(Scan[Document]):
    """A scan whose source yields JSON, from which a `Document` is made in one pass."""

    __slots__ = ()

    def of(self, made_of: Callable[[Stored], T]) -> Scan[T]:
        return Scan(self._scan, lambda text: made_of(ReceivedDocument.of(text)))


def begin_scan(
    router: Router,
    database: str,
    prefix: str,
    collection: str | None,
    start_after: str,
    skip: int,
    limit: int | None,
    newest_first: bool,
) -> Scan[Document]:
    """Start the scan that the arguments of `Database.scan` ask for."""
    skip = index(skip)
    end = None if limit is None else skip + index(limit)
    # A query takes some names with an @, and the empty one, for more than a collection.
    is_plain_source = not newest_first and (collection is None or collection[:1] not in ("", "@"))
    is_left_to_server = is_plain_source and (end or skip) < _COUNT_MAX
    excludes_counters = False
    if is_left_to_server and collection is None and _HILO_PREFIX.startswith(folded(prefix)[: len(_HILO_PREFIX)]):
        # The server can leave out the counters only by their ids, which a user's document may resemble.
        excludes_counters = bool(skip or end is not None) and not _has_documents_among_counters(router, database)
        is_left_to_server = excludes_counters
    page = None
    if is_left_to_server and (skip or end is not None):
        page = skip, (_COUNT_MAX if end is None else end) - skip
    if newest_first:
        path = database_path(database, "/streams/docs")
    elif collection is None:
        path = _path_for_prefix(database, prefix, start_after, page, excludes_counters)
    else:
        clause = "" if page is None else f" limit {page[0]}, {page[1]}"
        path = database_path(database, "/streams/queries", {"query": f"from {quoted(collection)}{clause}"})
    reply, _ = router.send(Call("GET", path, streams=True), is_balanced=not running_transactions.get())
    if reply.pieces is None:
        raise reply.error()
    texts = streamed_results(reply.pieces)
    if not is_left_to_server:
        texts = islice((text for text in texts if _is_shown(text, collection)), skip, end)
    return _JsonScan(_while_open(router, reply.pieces, texts), Document.from_json)


def _has_documents_among_counters(router: Router, database: str) -> bool:
    with begin_scan(router, database, ID_PREFIX, None, "", 0, None, False) as scan:
        return next(scan, None) is not None


def _path_for_prefix(
    database: str, prefix: str, start_after: str, page: tuple[int, int] | None, excludes_counters: bool
) -> str:
    query: dict[str, object] = {"startsWith": prefix, "startAfter": start_after or None}
    if page is not None:
        query["start"], query["pageSize"] = page
    if excludes_counters:
        query["exclude"] = f"{ID_PREFIX[len(prefix) :]}*"  # The pattern is for the rest of an id.
    return database_path(database, "/streams/docs", query)


def _is_shown(text: msgspec.Raw, collection: str | None) -> bool:
    name = metadata_of(text).collection or "@empty"
    return name != HILO if collection is None else folded(name) == folded(collection)


def _while_open(
    router: Router, pieces: Generator[bytes, None, None], texts: Iterator[msgspec.Raw]
) -> Generator[msgspec.Raw, None, None]:
    with closing(pieces):
        for text in texts:
            router.check_open()
            yield text
