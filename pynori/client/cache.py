"""Caches the responses to a client's reads.

Normally a repeated read still goes to the server, but with the ETag of the cached response. If nothing has changed, the
server responds with 304 and no body.

In the *aggressive* mode, a cached response is returned without any request. A background thread watches the database,
and each change that it sees, like each write of this client, starts a new *era*. Only entries of the present era are
trusted. The watch reports only changes of documents, so a result that also depends on the definition of an index or a
sorter is revalidated after DEFINITIONS_TRUSTED_MS. The watch also tells when the next document expires, which may
change any result. From then on, no entry is trusted until the watch has seen that deletion.
"""

from __future__ import annotations

import contextlib
import math
import re
import threading
from collections.abc import Callable

import msgspec

from pynori import limits
from pynori.api.options import CacheMode
from pynori.client.node import Call, Reply
from pynori.client.router import Router
from pynori.documents.wire import STAMP_FIELD, ChangePage
from pynori.errors import PynoriError
from pynori.runtime.scheduling import green, threads
from pynori.runtime.scheduling.waits import run_blocking
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.time.clock import SystemClock

ENTRY_SIZE_BYTES = 1_000  # The estimated overhead of an entry, in addition to its path and bodies.
_CHECKED_LOAD_SIZE_BYTES_MIN = 8 * limits.KIB  # Fewer bytes cost less to send again than to keep and confirm.
DEFINITIONS_TRUSTED_MS = 1_000
_STAMP_KEY = STAMP_FIELD.lower()
_STATIC_INDEX = re.compile(rb'"IndexName":"(?!Auto/|collection/|AllDocs")')
_CUSTOM_SORTER = re.compile(rb"custom\s*\(", re.IGNORECASE)


class Entry(msgspec.Struct, frozen=True):
    reply: Reply
    era: object  # The era in which the request was sent.
    trusted_until_ms: float  # After this time, the entry is revalidated even if no change was seen.


def _with_stamp_of(confirmation: Reply, cached: Reply) -> Reply:
    """Return a cached response with the present stamp, which may change although the documents do not."""
    stamp = confirmation.fields.get(_STAMP_KEY, "")
    if stamp == cached.fields.get(_STAMP_KEY, ""):
        return cached
    return Reply(cached.status, {**cached.fields, _STAMP_KEY: stamp}, cached.body)


class Cache:
    """The cached responses of one client. Any thread may read. `changes_after` is that method of the backend."""

    _lock: green.PatchableLock[threading.Lock] = green.PatchableLock()

    def __init__(
        self, router: Router, mode: CacheMode, changes_after: Callable[[str | None, None, int], ChangePage]
    ) -> None:
        self._router = router
        self._mode = mode
        self._changes_after = changes_after
        self._clock = SystemClock()
        self._lock = threading.Lock()  # guards _watcher
        self._entries: LruCache[Call, Entry] = LruCache(limits.CLIENT_CACHE_SIZE_BYTES)
        self._era = object()  # Replaced by a new object after each change.
        self._expiry_ms = math.inf  # when the next document expires. Only the watch sets it.
        self._watcher: threading.Thread | None = None

    def note_change(self) -> None:
        """Start a new era, so that no cached response is used again without asking the server."""
        self._era = object()

    def read(self, call: Call) -> Reply:
        """Return the response to a read, from the cache if it is still valid. Raises the errors of `Router.send`."""
        self._router.check_open()
        is_watched = self._mode == "aggressive" and self._watch()
        is_trusted = is_watched and self._clock.monotonic_ms() < self._expiry_ms  # before the era, which changes first
        era, entry = self._era, self._entries.get(call)
        if is_trusted and entry and entry.era is era and self._clock.monotonic_ms() < entry.trusted_until_ms:
            return entry.reply
        etag = None if entry is None else entry.reply.fields.get("etag")
        fields = {"If-None-Match": etag} if etag else None
        # Do not balance reads while watching: another node may lack a change that the watcher has already seen.
        reply, _ = self._router.send(call, is_balanced=not is_watched, fields=fields)
        if reply.status == 304 and entry is not None:
            reply = _with_stamp_of(reply, entry.reply)
            if self._mode != "aggressive":  # The entry needs no new era, and each use replaces its stamp.
                return reply
        if call.is_load and self._mode == "checked" and not entry and len(reply.body) < _CHECKED_LOAD_SIZE_BYTES_MIN:
            return reply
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
        """Return until when a response may be used without a request, provided that no change is seen."""
        # The server marks a response that depends on the time or on compare-exchange values, which no watch reports.
        if self._mode != "aggressive" or "no-cache" in reply.fields.get("cache-control", ""):
            return -math.inf
        has_sorter = isinstance(call.body, bytes) and _CUSTOM_SORTER.search(call.body)
        if has_sorter or _STATIC_INDEX.search(reply.body):
            return self._clock.monotonic_ms() + DEFINITIONS_TRUSTED_MS
        return math.inf

    def _watch(self) -> bool:
        """Start the watching thread unless it is running. Return False if it cannot be started."""
        watcher = self._watcher
        return (watcher is not None and watcher.is_alive()) or run_blocking(self._start_watching)

    def _start_watching(self) -> bool:
        with self._lock, contextlib.suppress(PynoriError, RuntimeError):
            if self._watcher is None or not self._watcher.is_alive():
                self._watcher = threads.start("cache", self._follow, self._skip_to_present())
            return True
        return False

    def _follow(self, position: str) -> None:
        """Run the watching thread: start a new era whenever the database changes, until a request fails."""
        with contextlib.suppress(PynoriError):
            while True:
                sent_ms = self._clock.monotonic_ms()
                page = self._changes_after(position, None, limits.WATCH_WAIT_MS)
                if page.position == position:
                    self._note_expiry(page, sent_ms)
                else:
                    position = self._skip_to_present()

    def _skip_to_present(self) -> str:
        """Start a new era, and return the position after the database's last change."""
        sent_ms = self._clock.monotonic_ms()
        page = self._changes_after(None, None, 0)
        self.note_change()
        self._note_expiry(page, sent_ms)
        return page.position

    def _note_expiry(self, page: ChangePage, sent_ms: float) -> None:
        self._expiry_ms = math.inf if page.expires_in_ms is None else sent_ms + page.expires_in_ms
