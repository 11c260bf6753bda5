"""The streaming gRPC methods of the key-value service: watches of keys, and of the cluster's layout (its *view*).

Neither buffers for a slow client. A watch of keys is paused, and later continues from the Raft log. A view that has not
been sent is replaced by the next one.

A response carries a *resume token*, from which a client can continue the watch on any node. A *progress* response has
only a newer token and no events.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice

from pynori import limits
from pynori.errors import PynoriError, Unavailable
from pynori.http.core.access import Permission
from pynori.http.keyvalue.unary import ENTRY_SIZE_BYTES, version_pair
from pynori.keyvalue.types import Event
from pynori.keyvalue.watches import Deliver, Watch
from pynori.rpc import methods
from pynori.rpc.connection import Route
from pynori.rpc.messages import ClusterView, Version, WatchEvent, WatchNamespaceRequest, WatchRequest, WatchResponse
from pynori.rpc.names import parse_namespace
from pynori.rpc.stream import Stream, streaming
from pynori.server.keyvalue.service import KvService

_CUT_OFF = "this node cannot reach a majority, or use its disk. Resume the watch on another."
_PROGRESS_WATCHES_MAX = 1_000  # checked in one round. With more watches, each gets its progress less often.


class _Sender:
    """Sends the events of one watch to its gRPC stream, and progress responses when only the token has changed."""

    def __init__(self, stream: Stream, begin: Callable[[Deliver], Watch]) -> None:
        self.stream = stream
        self._deliveries: list[list[Event] | PynoriError] = []
        self._size_bytes = 0
        self._sent_token = b""  # empty before the first response, and while responses are being sent
        self.watch = begin(self._deliver)

    def _deliver(self, delivery: list[Event] | PynoriError) -> None:
        """Queue events or an error from the watch, and pause the watch while too much is queued."""
        self._deliveries.append(delivery)
        if isinstance(delivery, list):
            self._size_bytes += sum(map(_size_bytes, delivery))
        if self._size_bytes > limits.RPC_RESPONSE_SIZE_BYTES:
            self.watch.pause()
        self.stream.changed.set()

    async def run(self) -> None:
        deliveries = self._deliveries
        while True:
            while not deliveries:
                await self.stream.next_event()
            errors = [item for item in deliveries if isinstance(item, PynoriError)]
            if errors:  # the client continues from its last token, so the events before are not lost
                raise errors[0]
            events = [event for item in deliveries if isinstance(item, list) for event in item]
            deliveries.clear()
            self._size_bytes = 0
            self.watch.pause()
            token = self.watch.token()
            self._sent_token = b""
            for response in _responses(events, token):
                await self.stream.send(response)
            self._sent_token = token
            self.watch.resume()

    def send_progress(self) -> None:
        """Send the token if it has changed and all events before it were sent, unless the client is behind."""
        if not self._sent_token or self._deliveries or self.stream.call.unsent:
            return
        if (token := self.watch.token()) != self._sent_token:
            self._sent_token = token
            self.stream.call.send(methods.WATCH.frame_response(WatchResponse((), token)))


class Watches:
    def __init__(self, service: KvService) -> None:
        self._service = service
        self._view_changed = asyncio.Event()
        self._encoded: tuple[ClusterView | None, bytes] = (None, b"")
        self._senders: dict[_Sender, None] = {}  # those whose progress is due next come first
        self._supervisor: asyncio.Task[None] | None = None
        service.listen_view(self._wake_views)

    def routes(self) -> list[Route]:
        return [
            streaming(methods.WATCH, self._watch_keys, Permission.READ),
            streaming(methods.WATCH_NAMESPACE, self._watch_namespace, Permission.READ),
            streaming(methods.WATCH_CLUSTER, self._watch_cluster, Permission.READ),
        ]

    async def _watch_keys(self, stream: Stream, request: WatchRequest) -> None:
        host = await self._service.wait_for_host(limits.RPC_STARTING_WAIT_MS)
        await self._serve(stream, request, host.keys.watch)

    async def _watch_namespace(self, stream: Stream, request: WatchNamespaceRequest) -> None:
        namespace = parse_namespace(request.namespace)
        with stream.call.session.permitted(stream.call, Permission.READ, namespace):
            host = await self._service.wait_for_host(limits.RPC_STARTING_WAIT_MS)
            await self._serve(stream, request.watch or WatchRequest(), partial(host.namespaces.watch, namespace))

    async def _serve(self, stream: Stream, request: WatchRequest, watch: Callable[..., Watch]) -> None:
        """Start a watch by calling `watch`, and send its events until the stream ends."""
        after_term, after_index = version_pair(request.after) or (0, None)
        begin = partial(
            watch,
            request.key,
            is_prefix=request.prefix,
            after_index=after_index,
            after_term=after_term,
            resume=request.resume_token,
        )
        sender = _Sender(stream, begin)
        stream.before_end = sender.send_progress
        self._senders[sender] = None
        if self._supervisor is None or self._supervisor.done():
            self._supervisor = asyncio.create_task(self._supervise())
        try:
            await sender.run()
        finally:
            sender.watch.cancel()
            del self._senders[sender]

    async def _supervise(self) -> None:
        """Send progress, and end all watches when this node has not been ready for RPC_CUT_OFF_MS.

        A node that is cut off hears of no changes, and its clients would take that to mean that there are none.
        """
        unready_ms = 0
        while self._senders:
            await asyncio.sleep(limits.KV_WATCH_PROGRESS_MS / 1_000)
            self._send_progress()
            unready_ms = 0 if self._service.is_ready() else unready_ms + limits.KV_WATCH_PROGRESS_MS
            if unready_ms > limits.RPC_CUT_OFF_MS:
                for sender in self._senders:
                    sender.stream.end(Unavailable(_CUT_OFF))

    def _send_progress(self) -> None:
        for sender in list(islice(self._senders, _PROGRESS_WATCHES_MAX)):
            sender.send_progress()
            self._senders[sender] = self._senders.pop(sender)

    def _wake_views(self) -> None:
        self._view_changed.set()
        self._view_changed.clear()

    async def _watch_cluster(self, stream: Stream, known: ClusterView) -> None:
        """Send the cluster's view, and then each newer one. A view is encoded once for all its watchers."""
        await self._service.wait_until_serving(limits.RPC_STARTING_WAIT_MS)
        sent_epoch = None
        while True:
            view = self._service.view()
            if sent_epoch is not None and view.epoch <= sent_epoch:
                await self._view_changed.wait()
                continue
            if self._encoded[0] is not view:
                self._encoded = (view, methods.WATCH_CLUSTER.frame_response(view))
            sent_epoch = view.epoch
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
