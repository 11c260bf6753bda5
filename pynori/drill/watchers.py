"""A client that lists a prefix and then watches it, through one node after the other, for `watch_history.py`."""

from __future__ import annotations

import asyncio

from pynori.drill.key_calls import RETRY_PAUSE_S, Caller, Exchange, entries_of
from pynori.drill.watch_history import Event, Watched
from pynori.errors import HistoryGone
from pynori.rpc import messages, methods

_LAST_WATCHES_MAX = 30  # in which a watcher must catch up with a cluster that has no faults and no writers


class Watcher:
    """Follows a prefix of a namespace, or of the hashed keys if the namespace is empty."""

    def __init__(self, caller: Caller, namespace: str, prefix: bytes) -> None:
        self.history: list[Watched] = []
        self._caller = caller
        self._namespace = namespace
        self._prefix = prefix
        self._token = b""  # empty: the keys must be listed first

    async def work(self) -> None:
        while not self._caller.is_stopping:
            await self._follow()

    async def catch_up(self) -> list[str]:
        """Watch until the events add up to a new listing, and return what differs if they never do."""
        mirror = listing = None
        for _ in range(_LAST_WATCHES_MAX):
            await self._follow()
            exchange = await self._list()
            if self._token and exchange.responses:
                mirror = self.history[-1].mirror()
                listing = entries_of(exchange.responses[0].entries)
                if mirror == listing:
                    return []
        return [f"the events of a watch add up to {mirror}, but a listing has {listing}"]

    async def _follow(self) -> None:
        if self._token:
            await self._watch()
        else:
            exchange = await self._list()
            for page in exchange.responses:
                self.history.append(Watched(exchange.ends[0], entries_of(page.entries)))
                self._token = page.resume_token
        await asyncio.sleep(RETRY_PAUSE_S)

    async def _list(self) -> Exchange:
        request = messages.ScanRequest(self._prefix)
        if self._namespace:
            return await self._caller.try_once(methods.LIST, messages.ListRequest(self._namespace, request))
        return await self._caller.try_once(methods.SCAN, request)

    async def _watch(self) -> None:
        request = messages.WatchRequest(self._prefix, True, None, self._token)
        if self._namespace:
            in_namespace = messages.WatchNamespaceRequest(self._namespace, request)
            exchange = await self._caller.try_once(methods.WATCH_NAMESPACE, in_namespace)
        else:
            exchange = await self._caller.try_once(methods.WATCH, request)
        for response in exchange.responses:
            self._token = response.resume_token
            self._caller.counts["event"] += len(response.events)
            for event in response.events:
                value = None if event.deleted else event.value
                self.history[-1].events.append(Event(event.key, value, event.version.index))
        if exchange.error == HistoryGone.code:
            self._caller.counts["history gone"] += 1
            self._token = b""
