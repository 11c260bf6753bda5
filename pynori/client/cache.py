"""Keeps the answers to reads. A repeated read sends its ETag, and the server may answer that nothing has changed.

An aggressive cache does not ask at all, as long as a thread watches the database and sees no change. The watch
reports only documents, so a result that also depends on a definition is confirmed again from time to time.
"""

from __future__ import annotations

import contextlib
import math
import re
import threading
from collections.abc import Callable
from typing import NamedTuple

from pynori import limits
from pynori.api.options import CacheMode
from pynori.client.node import Call, Reply
from pynori.client.router import Router
from pynori.documents.wire import ChangePage
from pynori.errors import PynoriError
from pynori.runtime.scheduling import threads
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.time.clock import SystemClock

ENTRY_SIZE_BYTES = 1_000  # beside its texts
DEFINITIONS_TRUSTED_MS = 1_000
_STATIC_INDEX = re.compile(rb'"IndexName":"(?!Auto/|collection/|AllDocs")')
_CUSTOM_SORTER = re.compile(rb"custom\s*\(", re.IGNORECASE)


class Entry(NamedTuple):
    reply: Reply
    era: object  # in which it was asked for
    trusted_until_ms: float  # even if no change is seen


class Cache:
    """changes_after: that of the backend. Any thread may read."""

    def __init__(
        self, router: Router, mode: CacheMode, changes_after: Callable[[str | None, None, int], ChangePage]
    ) -> None:
        self._router = router
        self._mode = mode
        self._changes_after = changes_after
        self._clock = SystemClock()
        self._lock = threading.Lock()  # guards _watcher
        self._entries: LruCache[Call, Entry] = LruCache(limits.CLIENT_CACHE_SIZE_BYTES)
        self._era = object()  # another one after each change
        self._watcher: threading.Thread | None = None

    def note_change(self) -> None:
        self._era = object()

    def read(self, call: Call) -> Reply:
        """Raises: as `Router.send`."""
        self._router.check_open()
        is_watched = self._mode == "aggressive" and self._watch()
        era, entry = self._era, self._entries.get(call)
        if is_watched and entry and entry.era is era and self._clock.monotonic_ms() < entry.trusted_until_ms:
            return entry.reply
        etag = None if entry is None else entry.reply.fields.get("etag")
        fields = {"If-None-Match": etag} if etag else None
        # Another node may lack a change that the watcher has seen already.
        reply, _ = self._router.send(call, is_balanced=not is_watched, fields=fields)
        if reply.status == 304 and entry is not None:
            reply = entry.reply
        if self._mode != "none" and b'"IsStale":true' not in reply.body:
            self._keep(call, reply, era)
        return reply

    def _keep(self, call: Call, reply: Reply, era: object) -> None:
        size_bytes = (
            len(call.path)
            + len(call.body if isinstance(call.body, bytes) else b"")
            + len(reply.body)
            + ENTRY_SIZE_BYTES
        )
        self._entries.put(call, Entry(reply, era, self._trusted_until_ms(call, reply)), size_bytes)

    def _trusted_until_ms(self, call: Call, reply: Reply) -> float:
        # The server marks a response that depends on the time or on compare-exchange values, which no watch reports.
        if self._mode != "aggressive" or "no-cache" in reply.fields.get("cache-control", ""):
            return -math.inf
        has_sorter = isinstance(call.body, bytes) and _CUSTOM_SORTER.search(call.body)
        if has_sorter or _STATIC_INDEX.search(reply.body):
            return self._clock.monotonic_ms() + DEFINITIONS_TRUSTED_MS
        return math.inf

    def _watch(self) -> bool:
        """Begin to watch unless a thread does; returns whether one does now."""
        with self._lock, contextlib.suppress(PynoriError, RuntimeError):
            if self._watcher is None or not self._watcher.is_alive():
                position = self._changes_after(None, None, 0).position
                self.note_change()
                self._watcher = threads.start("cache", self._follow, position)
            return True
        return False

    def _follow(self, position: str) -> None:
        with contextlib.suppress(PynoriError):
            while True:
                if self._changes_after(position, None, limits.WATCH_WAIT_MS).position != position:
                    position = self._changes_after(None, None, 0).position
                    self.note_change()
