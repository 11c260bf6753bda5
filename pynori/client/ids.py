"""New ids for a database on servers, from ranges that they give to one client only."""

from __future__ import annotations

import contextlib
import weakref
from typing import Any

import msgspec

from pynori import limits
from pynori.client.bulk_insert import IdRanges
from pynori.client.http import database_path
from pynori.client.node import Call, NoAnswer, Node
from pynori.client.router import Router
from pynori.runtime.threadsafe.locking import Locked


class _Asker:
    """Asks for the ranges of one prefix, and remembers who has given the last one."""

    def __init__(self, router: Router) -> None:
        self._router = router
        self.node: Node | None = None
        self.free: tuple[weakref.ref[Any] | None, set[str]] = None, set()  # ids that were seen to be free, and for whom

    def get_json(self, path: str) -> Any:
        reply, self.node = self._router.send(Call("GET", path))
        return reply.json()


class ServerIds(Locked):
    """Any thread may take ids. The child of a fork has ranges of its own."""

    def __init__(self, router: Router, database: str) -> None:
        super().__init__()
        self._router = router
        self._database = database
        self._prefixes: dict[str, tuple[IdRanges, _Asker]] = {}

    def _reset_after_fork(self) -> None:
        super()._reset_after_fork()
        self._prefixes = {}

    def take(self, prefix: str, count: int) -> list[str]:
        with self._lock:
            if prefix not in self._prefixes:
                if len(self._prefixes) >= limits.ID_PREFIXES_KEPT:
                    del self._prefixes[next(iter(self._prefixes))]
                asker = _Asker(self._router)
                self._prefixes[prefix] = IdRanges(asker, self._database, prefix), asker
            ranges, _ = self._prefixes[prefix]
            ranges.taken.clear()
            return ranges.take(count)

    def take_free(self, prefix: str, taker: object) -> str:
        """An id without a document, as far as a look on behalf of this batch or session tells."""
        while True:
            (id,) = self.take(prefix, 1)
            ranges, asker = self._prefixes.get(prefix) or (None, _Asker(self._router))
            whose, free = asker.free
            if whose is None or whose() is not taker or id not in free:
                first, last, tag = next(iter(ranges.ranges if ranges else ()), (1, 0, ""))
                ids = [id, *(f"{prefix}{each}-{tag}" for each in range(first, last + 1)[: limits.NEW_IDS_CHECKED])]
                path = database_path(self._database, "/docs", {"metadataOnly": "true"})
                reply, _ = self._router.send(Call("POST", path, msgspec.json.encode({"Ids": ids})))
                found = reply.json()["Results"] if reply.status == 200 else []
                taken = {each["@metadata"]["@id"].lower() for each in found if each}
                free = {each for each in ids if each.lower() not in taken}
                asker.free = weakref.ref(taker), free
            if id in free:
                return id

    def forget(self, id: str) -> None:
        """Drop the range of an id that is taken. The server passes over documents when it gives the next one."""
        with self._lock:
            self._prefixes.pop(id[: id.rfind("/") + 1], None)

    def give_back(self) -> None:
        """Return unused numbers, so that the next program goes on with them. A range is never returned twice."""
        with self._lock, contextlib.suppress(NoAnswer):
            while self._prefixes:
                prefix, (ranges, asker) = self._prefixes.popitem()
                if ranges.ranges and asker.node is not None and not asker.node.has_failed:
                    first, last, _ = ranges.ranges[-1]
                    query = {"tag": prefix[:-1], "end": last, "last": first - 1}
                    path = database_path(self._database, "/hilo/return", query)
                    asker.node.send(Call("PUT", path), limits.NODE_CONNECT_MS)
