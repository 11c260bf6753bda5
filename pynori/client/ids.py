"""Generates ids for new documents of a database on a server or a cluster.

The ids follow RavenDB's HiLo scheme. For each prefix, such as `people/`, the server reserves a range of numbers for
this client alone, and the client makes ids like `people/7-A` from it without further requests. Unused numbers are given
back when the database is closed.

An *untagged* id, such as `people/7`, is for an integer key. Only a database with one order of writes has such ids,
since the nodes of a multi-master database give out the same numbers.
"""

from __future__ import annotations

import contextlib
import weakref
from typing import Any

import msgspec

from pynori import limits
from pynori.client.bulk_insert import IdRanges, ids_in
from pynori.client.http import database_path
from pynori.client.node import Call, NoAnswer, Node
from pynori.client.router import Router
from pynori.letters import to_lower
from pynori.runtime.scheduling import green
from pynori.runtime.scheduling.waits import run_blocking
from pynori.runtime.threadsafe.locking import Locked
from pynori.runtime.threadsafe.try_lock import call_if_acquired

HILO = "@hilo"  # the collection in which a server keeps its counters
_Series = tuple[str, bool]  # a prefix, and whether its ids are tagged


class _Asker:
    """Requests the ranges of one prefix for `IdRanges`, and remembers which node has given the last one."""

    def __init__(self, router: Router, is_tagged: bool) -> None:
        self._router = router
        self._is_tagged = is_tagged
        self.node: Node | None = None
        # The batch or session for which `take_free` last checked ids, and the ids that had no documents then.
        self.free: tuple[weakref.ref[Any] | None, set[str]] = None, set()

    def get_json(self, path: str) -> Any:
        reply, self.node = self._router.send(Call("GET", path))
        if not self._is_tagged:  # The response has brought any change of the topology.
            self._router.refuse_multi_master("a generated integer id")
        return reply.json()


class ServerIds(Locked):
    """The id ranges of one client. Any thread may take ids. The child of a fork gets ranges of its own."""

    _lock: Any = green.PatchableLock()

    def __init__(self, router: Router, database: str) -> None:
        super().__init__()
        self._router = router
        self._database = database
        self._prefixes: dict[_Series, tuple[IdRanges, _Asker]] = {}

    def _reset_after_fork(self) -> None:
        super()._reset_after_fork()
        self._prefixes = {}

    def take(self, prefix: str, count: int, is_tagged: bool) -> list[str]:
        """Return `count` new ids with a prefix, without checking whether documents have them."""
        series = prefix, is_tagged
        reserved = call_if_acquired(self._lock, lambda: self._take_reserved(series, count))
        return reserved or run_blocking(self._take_or_reserve, series, count)

    def _take_reserved(self, series: _Series, count: int) -> list[str]:
        """Return new ids, or none if that would mean waiting for the server. The lock is held."""
        if series not in self._prefixes:
            return []
        ranges, _ = self._prefixes[series]
        unused_count = sum(last - first + 1 for first, last, _ in ranges.ranges)
        return ranges.take(count) if count <= unused_count else []

    def _take_or_reserve(self, series: _Series, count: int) -> list[str]:
        with self._lock:
            if series not in self._prefixes:
                if len(self._prefixes) >= limits.ID_PREFIXES_KEPT:
                    del self._prefixes[next(iter(self._prefixes))]
                prefix, is_tagged = series
                asker = _Asker(self._router, is_tagged)
                self._prefixes[series] = IdRanges(asker, self._database, prefix, is_tagged=is_tagged), asker
            ranges, _ = self._prefixes[series]
            ranges.taken.clear()
            return ranges.take(count)

    def take_free(self, prefix: str, taker: object, is_tagged: bool) -> str:
        """Return a new id, skipping those under which users have already stored documents by hand.

        One request checks many ids of the range. Its result is reused only for the same `taker`, which is the batch or
        session in which the new document waits to be written.
        """
        while True:
            (id,) = self.take(prefix, 1, is_tagged)
            ranges, asker = self._prefixes.get((prefix, is_tagged)) or (None, _Asker(self._router, is_tagged))
            checked_for, free = asker.free
            is_checked = checked_for is not None and checked_for() is taker and id in free
            if not is_checked:
                # Check the next ids of the range too. The default stands for an empty range.
                first, last, tag = next(iter(ranges.ranges if ranges else ()), (1, 0, ""))
                numbers = range(first, last + 1)[: limits.NEW_IDS_CHECKED]
                free = self._without_documents(prefix, [id, *ids_in(prefix, numbers, tag)], is_tagged)
                asker.free = weakref.ref(taker), free
            if id in free:
                return id

    def _without_documents(self, prefix: str, ids: list[str], is_tagged: bool) -> set[str]:
        """Ask the server which of these ids have no document. An integer key must not be a bare id either."""
        bare_ids = [] if is_tagged else [id.removeprefix(prefix) for id in ids]
        path = database_path(self._database, "/docs", {"metadataOnly": "true"})
        reply, _ = self._router.send(Call("POST", path, msgspec.json.encode({"Ids": ids + bare_ids})))
        documents = reply.json()["Results"] if reply.status == 200 else []
        taken = {to_lower(document["@metadata"]["@id"]) for document in documents if document}
        return {id for id in ids if to_lower(id) not in taken and id.removeprefix(prefix) not in taken}

    def skip(self, prefix: str, last: int) -> int:
        """Have the server give out no number up to `last`, and return the highest one that it has given up by then.

        This reserves the next range, and gives all of it back.
        """
        query: dict[str, Any] = {"tag": prefix[:-1], "identityPartsSeparator": "/", "lastMax": last}
        reply, _ = self._router.send(Call("GET", database_path(self._database, "/hilo/next", query)))
        unused = reply.json()
        last_taken: int = unused["Low"] - 1
        query = {"tag": prefix[:-1], "end": unused["High"], "last": last_taken}
        self._router.send(Call("PUT", database_path(self._database, "/hilo/return", query)))
        return last_taken

    def forget(self, prefix: str) -> None:
        """Drop the ranges of a prefix, whose numbers may be in use. The server's next range skips those."""
        run_blocking(self._forget_prefix, prefix)

    def _forget_prefix(self, prefix: str) -> None:
        with self._lock:
            for series in [series for series in self._prefixes if to_lower(series[0]) == to_lower(prefix)]:
                del self._prefixes[series]

    def give_back(self) -> None:
        """Give the unused numbers back to the server, so that the next program continues with them.

        Each range is forgotten before it is sent, so none is ever given back twice.
        """
        with self._lock, contextlib.suppress(NoAnswer):
            while self._prefixes:
                (prefix, _), (ranges, asker) = self._prefixes.popitem()
                if ranges.ranges and asker.node is not None and not asker.node.has_failed:
                    first, last, _ = ranges.ranges[-1]
                    query = {"tag": prefix[:-1], "end": last, "last": first - 1}
                    path = database_path(self._database, "/hilo/return", query)
                    asker.node.send(Call("PUT", path), limits.NODE_CONNECT_MS)
