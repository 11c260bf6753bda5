"""Scans and watches for asyncio: iterators that continue on another node after a failure."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Generator
from typing import Any

from msgspec.structs import replace

from pynori import limits
from pynori.errors import InvalidArgument, RequestTimeout, Unavailable
from pynori.kv.retries import Attempts, as_error, is_passing
from pynori.kv.routing import Router
from pynori.kv.values import Data, Entry, Event, Version, as_bytes, consistency, entry_of, version_message, version_of
from pynori.rpc import methods
from pynori.rpc.channel import ClientStream
from pynori.rpc.messages import ListRequest, ScanRequest, WatchNamespaceRequest, WatchRequest, WatchResponse
from pynori.rpc.status import RpcError


def scan_request(prefix: Data, start_after: Data, limit: int | None, keys_only: bool, stale: bool) -> ScanRequest:
    if limit is not None and (not isinstance(limit, int) or limit < 0):
        raise InvalidArgument(f"limit must be an integer that is not negative, got {limit!r:.60}")
    bounds = as_bytes(prefix, "prefix"), as_bytes(start_after, "start_after")
    # The limit is 0 here, because `AsyncScan` sets it for each page.
    return ScanRequest(*bounds, 0, bool(keys_only), consistency(stale))


def watch_request(key: Data | None, prefix: Data | None, after: Version | None, resume_token: bytes) -> WatchRequest:
    watched = prefix if key is None else key
    if watched is None or (key is not None and prefix is not None):
        raise InvalidArgument("a watch needs either a key or a prefix")
    start = version_message(after, "after"), as_bytes(resume_token, "resume_token")
    return WatchRequest(as_bytes(watched, "key"), key is None, *start)


class AsyncScan:
    """The entries of a prefix in byte order, read a page at a time.

    Attributes:
        resume_token: From the first page on, a token for `watch(prefix=...)` that misses no change after the scan.
    """

    def __init__(self, router: Router, request: ScanRequest, limit: int | None, namespace: str = "") -> None:
        self.resume_token = b""
        self._namespace = namespace
        self._router = router
        self._request = request
        self._left = math.inf if limit is None else limit
        self._entries = deque[Entry]()

    def __aiter__(self) -> AsyncScan:
        return self

    async def __anext__(self) -> Entry:
        if not self._entries:
            self._entries.extend(await self.next_page())
        if not self._entries:
            raise StopAsyncIteration
        return self._entries.popleft()

    async def next_page(self) -> list[Entry]:
        """The next entries; none at the end."""
        if self._left <= 0:
            return []
        request = replace(self._request, limit=int(min(self._left, limits.RPC_BATCH_KEYS_MAX)))
        attempts = Attempts(self._router.timeout_s, is_write=False)
        if name := self._namespace:
            page = await self._router.call(methods.LIST, ListRequest(name, request), name.encode("ascii"), attempts)
        else:
            page = await self._router.call(methods.SCAN, request, None, attempts)
        self.resume_token = self.resume_token or page.resume_token
        self._left = self._left - len(page.entries) if page.more else 0
        if page.entries:
            self._request.start_after = page.entries[-1].key
        return [entry_of(item.key, item) for item in page.entries]


class AsyncWatch:
    """The changes of a key or a prefix. Await it, or enter it with `async with`, to know that it has begun.

    After a failure it continues on another node for as long as it takes, without a gap or a repetition. Iterating
    raises `HistoryGone` if the servers no longer have the changes that it has missed, and `NodesNotReachable` if all
    its addresses belong to another cluster.

    Attributes:
        resume_token: Continues after the events that were returned. Those of the current group may come again.
    """

    def __init__(self, router: Router, request: WatchRequest, namespace: str = "") -> None:
        self.resume_token = request.resume_token
        self._namespace = namespace
        self._router = router
        self._request = request  # with the token of what has arrived
        self._stream: ClientStream[Any, WatchResponse] | None = None
        self._events = deque[Event]()
        self._group: list[Event] = []  # events whose token has not arrived
        self._has_begun = False
        self._is_closed = False

    def __await__(self) -> Generator[Any, None, AsyncWatch]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> AsyncWatch:
        if not self._has_begun:
            await self._router.start()
            await self._open(Attempts(self._router.timeout_s, is_write=False))
            self._has_begun = True
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Event:
        await self
        while not self._events:
            if self._is_closed or self._router.is_closed:
                raise StopAsyncIteration
            await self._receive()
        event = self._events.popleft()
        if not self._events:
            self.resume_token = self._request.resume_token
        return event

    async def next(self, timeout: float | None = None) -> Event | None:
        """The next event; None after `timeout` seconds, or when the watch is closed."""
        try:
            async with asyncio.timeout(timeout) as limit:
                return await anext(self, None)
        except TimeoutError:
            if limit.expired():
                return None
            raise

    async def close(self) -> None:
        """End the watch, and an iteration that waits for it."""
        self._is_closed = True
        self._drop_stream()

    async def _open(self, attempts: Attempts) -> None:
        if name := self._namespace:
            request = WatchNamespaceRequest(name, self._request)
            key = name.encode("ascii")
            self._stream, first = await self._router.open(methods.WATCH_NAMESPACE, request, key, attempts)
        else:
            key = b"" if self._request.prefix else self._request.key
            self._stream, first = await self._router.open(methods.WATCH, self._request, key, attempts)
        if self._is_closed:
            self._drop_stream()
        self._take(first)

    async def _receive(self) -> None:
        """Take one step: receive a response, or reopen the stream if it has ended. A permanent error is raised."""
        if self._stream is None:
            attempts = Attempts(self._router.timeout_s, is_write=False)
            try:
                await self._open(attempts)
            except Unavailable, RequestTimeout:
                if attempts.has_wrong_peer:
                    raise
                await asyncio.sleep(limits.RPC_CLIENT_RETRY_MS_MAX / 1_000)
            return
        stream = self._stream
        try:
            response = await stream.receive()
        except RpcError as error:
            self._drop_stream()
            if not is_passing(error):
                raise as_error(error) from None
            if not self._is_closed:
                self._router.avoid(stream.address)
        else:
            if response is None:
                self._drop_stream()
            else:
                self._take(response)

    def _take(self, response: WatchResponse) -> None:
        """Collect a response's events. They are handed out only once a resume token has come that covers them.

        After a failure the watch continues from the last token, so events without one would be delivered twice.
        """
        self._group += [
            Event(event.key, None if event.deleted else event.value, version_of(event.version), event.expired)
            for event in response.events
        ]
        if response.resume_token:
            self._request = replace(self._request, after=None, resume_token=response.resume_token)
            self._events.extend(self._group)
            self._group.clear()
            if not self._events:
                self.resume_token = response.resume_token

    def _drop_stream(self) -> None:
        if self._stream is not None:
            self._stream.close()
        self._stream = None
        self._group.clear()
