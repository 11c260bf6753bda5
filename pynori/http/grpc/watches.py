"""The streams of the key-value service: changes of keys, and views of the cluster.

Neither buffers for a slow client. A watch of keys is paused and reads on from the log; a view is replaced by the next.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from pynori import limits
from pynori.errors import PynoriError, Unavailable
from pynori.http.core.access import Permission
from pynori.http.grpc.keys import ENTRY_SIZE_BYTES
from pynori.rpc import methods
from pynori.rpc.connection import Route
from pynori.rpc.messages import ClusterView, Version, WatchEvent, WatchRequest, WatchResponse
from pynori.rpc.stream import Stream, streaming
from pynori.server.kv.service import KvService
from pynori.shards.types import Event
from pynori.shards.watches import Watch


class Watches:
    def __init__(self, service: KvService) -> None:
        self._service = service
        self._view_changed = asyncio.Event()
        self._encoded: tuple[ClusterView | None, bytes] = (None, b"")
        self._key_watches: set[Stream] = set()
        self._checker: asyncio.Task[None] | None = None
        service.listen_view(self._wake_views)

    def routes(self) -> list[Route]:
        return [
            streaming(methods.WATCH, self._watch_keys, Permission.READ),
            streaming(methods.WATCH_CLUSTER, self._watch_cluster, Permission.READ),
        ]

    async def _watch_keys(self, stream: Stream, request: WatchRequest) -> None:
        deliveries: list[list[Event] | PynoriError] = []
        watch: Watch | None = None
        size_bytes = 0

        def deliver(delivery: list[Event] | PynoriError) -> None:
            nonlocal size_bytes
            deliveries.append(delivery)
            if isinstance(delivery, list):
                size_bytes += sum(map(_size_bytes, delivery))
            if size_bytes > limits.RPC_RESPONSE_SIZE_BYTES and watch is not None:
                watch.pause()
            stream.changed.set()

        await self._service.wait_until_serving(limits.RPC_STARTING_WAIT_MS)
        after_index = None if request.after is None else request.after.index
        watch = self._service.store.watch(request.key, deliver, request.prefix, after_index, request.resume_token)
        self._key_watches.add(stream)
        if self._checker is None or self._checker.done():
            self._checker = asyncio.create_task(self._check_quorum())
        try:
            while True:
                while not deliveries:
                    await stream.next_event()
                errors = [item for item in deliveries if isinstance(item, PynoriError)]
                if errors:  # the client continues from its last token, so the events before are not lost
                    raise errors[0]
                events = [event for item in deliveries if isinstance(item, list) for event in item]
                deliveries.clear()
                size_bytes = 0
                watch.pause()
                for response in _responses(events, watch.token()):
                    await stream.send(response)
                watch.resume()
        finally:
            watch.cancel()
            self._key_watches.discard(stream)

    async def _check_quorum(self) -> None:
        """End all key watches when this node is not ready at two checks in a row.

        A node that is cut off hears of no changes, and its clients would take that to mean that there are none.
        """
        was_ready = True
        while self._key_watches:
            await asyncio.sleep(limits.RPC_CUT_OFF_MS / 1_000)
            is_ready = self._service.is_ready()
            for stream in () if is_ready or was_ready else self._key_watches:
                stream.end(
                    Unavailable("this node cannot reach a majority, or use its disk. Resume the watch on another.")
                )
            was_ready = is_ready

    def _wake_views(self) -> None:
        self._view_changed.set()
        self._view_changed.clear()

    async def _watch_cluster(self, stream: Stream, known: ClusterView) -> None:
        await self._service.wait_until_serving(limits.RPC_STARTING_WAIT_MS)
        sent = None
        while True:
            view = self._service.view()
            if sent is not None and view.epoch <= sent:
                await self._view_changed.wait()
                continue
            if self._encoded[0] is not view:
                self._encoded = (view, methods.WATCH_CLUSTER.frame_response(view))
            sent = view.epoch
            await stream.send_frame(self._encoded[1])
            await asyncio.sleep(limits.RPC_VIEW_STEP_MS / 1_000)


def _size_bytes(event: Event) -> int:
    return len(event.key) + len(event.value or b"") + ENTRY_SIZE_BYTES


def _responses(events: list[Event], token: bytes) -> Iterator[WatchResponse]:
    """Split events into responses of bounded size. Only the last response has the resume token."""
    group, size_bytes = list[WatchEvent](), 0
    for event in events:
        value, event_size_bytes = event.value or b"", _size_bytes(event)
        if size_bytes + event_size_bytes > limits.RPC_RESPONSE_SIZE_BYTES:
            yield WatchResponse(group)
            group, size_bytes = [], 0
        size_bytes += event_size_bytes
        group.append(
            WatchEvent(event.key, value, Version(event.term, event.index), event.value is None, event.is_expired)
        )
    yield WatchResponse(group, token)
