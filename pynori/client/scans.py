"""Scans a database on a server. A scan is one streamed request, and so sees one snapshot.

It keeps that snapshot however slow its program is (`read_ahead.py`). If the node ends before the response has arrived,
the scan goes on with another request (`api/resuming.py`).

The response ends with the scan, so its connection is used again. The server applies `skip` and `limit` whenever it can
leave out the counters for new ids, which a scan does not show. Otherwise the client filters and skips, and LIMIT_KEY
tells the server where to stop.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from itertools import islice
from operator import index
from typing import NamedTuple, TypeVar
from urllib.parse import urlencode

import msgspec

from pynori.api.connected import running_transactions
from pynori.api.document import Document
from pynori.api.names import folded, quoted
from pynori.api.query_guards import ALL_DOCUMENTS
from pynori.api.records import ReceivedDocument, Stored, metadata_of
from pynori.api.resuming import Resumable
from pynori.api.snapshot import SCAN_COUNT_MAX, Scan
from pynori.api.spool import Spool
from pynori.client.http import database_path
from pynori.client.ids import HILO
from pynori.client.node import Call
from pynori.client.read_ahead import read_ahead
from pynori.client.router import Router
from pynori.client.streams import streamed_results
from pynori.documents.numbers import ID_PREFIX
from pynori.documents.wire import ALL_COLLECTIONS, LIMIT_KEY, REQUIRE_ALL_KEY, SCAN_KEY, SCAN_PAGE_KEYS
from pynori.errors import NodesNotReachable, PynoriError

T = TypeVar("T")
_COUNT_MAX = 2**31 - 1  # in a request
_HILO_PREFIX = ID_PREFIX.lower()


class _Request(NamedTuple):
    path: str
    is_exact: bool  # The response has only the documents of the scan. Otherwise the client filters and counts.


class _IdInMetadata(msgspec.Struct, rename={"id": "@id"}, gc=False):
    id: str


class _OnlyId(msgspec.Struct, rename={"metadata": "@metadata"}, gc=False):
    metadata: _IdInMetadata


_decode_id = msgspec.json.Decoder(_OnlyId).decode


class _JsonScan(Scan[Document]):
    """A scan whose source yields JSON, from which a `Document` is made in one pass."""

    __slots__ = ()

    def of(self, made_of: Callable[[Stored], T]) -> Scan[T]:
        return Scan(self._scan, lambda text: made_of(ReceivedDocument.of(text)), len)


def begin_scan(
    router: Router,
    database: str,
    prefix: str,
    collection: str | None,
    start_after: str,
    skip: int,
    limit: int | None,
    newest_first: bool,
    requires_all: bool = False,
) -> Scan[Document]:
    """Start the scan that the arguments of `Database.scan` ask for."""
    has_begun = False

    def begin(start_after: str, skip: int, limit: int | None) -> Generator[msgspec.Raw]:
        nonlocal has_begun
        try:
            texts = _request_texts(
                router, database, prefix, collection, start_after, skip, limit, newest_first, requires_all
            )
        except PynoriError as error:
            if not has_begun:
                raise
            raise NodesNotReachable(f"the scan was interrupted, and cannot go on: {error}") from error
        has_begun = True
        return texts

    is_by_id = collection is None and not newest_first
    resumable = Resumable(
        begin, lambda text: _decode_id(text).metadata.id, NodesNotReachable, is_by_id, router.uses_tls
    )
    return _JsonScan(resumable.run(start_after, skip, limit), Document.from_json, len)


def _request_texts(
    router: Router,
    database: str,
    prefix: str,
    collection: str | None,
    start_after: str,
    skip: int,
    limit: int | None,
    newest_first: bool,
    requires_all: bool,
) -> Generator[msgspec.Raw]:
    """Send the request of a scan, and return the JSON of its documents."""
    skip = min(index(skip), SCAN_COUNT_MAX)
    end = None if limit is None else skip + min(index(limit), SCAN_COUNT_MAX)
    if limit == 0 or collection == "":
        request = _Request(database_path(database, "/streams/docs", {"pageSize": 0}), is_exact=True)
    elif collection is not None:
        request = _request_for_collection(database, collection, skip, end, newest_first)
    elif newest_first:
        request = _request_with_counters(database, {}, end)
    else:
        request = _request_for_prefix(router, database, prefix, start_after, skip, end)
    path = request.path
    if requires_all:
        path += ("&" if "?" in path else "?") + urlencode({REQUIRE_ALL_KEY: collection or ALL_COLLECTIONS})
    reply, _ = router.send(Call("GET", path, streams=True), is_balanced=not running_transactions.get())
    if reply.pieces is None:
        raise reply.error()
    pieces = read_ahead(reply.pieces, router.check_open, Spool(router.uses_tls))
    texts = streamed_results(pieces)
    if not request.is_exact:
        texts = _slice((text for text in texts if _is_shown(text, collection)), skip, end)
    return _while_open(router, pieces, texts)


def _has_documents_among_counters(router: Router, database: str) -> bool:
    with begin_scan(router, database, ID_PREFIX, None, "", 0, None, False) as scan:
        return next(scan, None) is not None


def _page_of(skip: int, end: int | None) -> dict[str, int] | None:
    """Return the bounds of a scan as URL parameters, or None if they are too large for that."""
    if (end or skip) >= _COUNT_MAX:
        return None
    return {"start": skip, "pageSize": (end or _COUNT_MAX) - skip} if skip or end else {}


def _request_for_collection(database: str, name: str, skip: int, end: int | None, newest_first: bool) -> _Request:
    page = _page_of(skip, end)
    if newest_first:
        return _Request(database_path(database, "/collections/docs", {"name": name, **(page or {})}), page is not None)
    if folded(name) == ALL_DOCUMENTS:  # A query takes this name for every collection.
        page = None
    clause = f" limit {skip}, {page['pageSize']}" if page else ""
    bounds = dict(zip(SCAN_PAGE_KEYS, (skip, page["pageSize"]), strict=True)) if page else {}
    query = {"query": f"from {quoted(name)}{clause}", SCAN_KEY: name, **bounds}
    path = database_path(database, "/streams/queries", query)
    return _Request(path, page is not None)


def _request_for_prefix(
    router: Router, database: str, prefix: str, start_after: str, skip: int, end: int | None
) -> _Request:
    query: dict[str, object] = {"startsWith": prefix, "startAfter": start_after or None}
    if (page := _page_of(skip, end)) is None:
        return _request_with_counters(database, query, end)
    if _HILO_PREFIX.startswith(folded(prefix)[: len(_HILO_PREFIX)]):
        # The server can leave out the counters only by their ids, which a user's document may resemble.
        if not page or _has_documents_among_counters(router, database):
            return _request_with_counters(database, query, end)
        query["exclude"] = f"{ID_PREFIX[len(prefix) :]}*"  # The pattern is for the rest of an id.
    return _Request(database_path(database, "/streams/docs", query | page), is_exact=True)


def _request_with_counters(database: str, query: dict[str, object], end: int | None) -> _Request:
    limit = end if end is not None and end < _COUNT_MAX else None
    return _Request(database_path(database, "/streams/docs", {**query, LIMIT_KEY: limit}), is_exact=False)


def _is_shown(text: msgspec.Raw, collection: str | None) -> bool:
    name = metadata_of(text).collection or "@empty"
    return name != HILO if collection is None else folded(name) == folded(collection)


def _slice(texts: Iterator[msgspec.Raw], skip: int, end: int | None) -> Iterator[msgspec.Raw]:
    yield from islice(texts, skip, end)
    next(texts, None)  # This reads the end of the response, if the server has stopped there too.


def _while_open(router: Router, pieces: Generator[bytes], texts: Iterator[msgspec.Raw]) -> Generator[msgspec.Raw]:
    with closing(pieces):
        for text in texts:
            router.check_open()
            yield text
