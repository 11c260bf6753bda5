"""The network of a host: one channel to each other node, which carries the frames of all shards.

These channels are separate from those of the cluster's own Raft group, so that large values never delay it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pynori.cluster.consensus.channels import Channels
from pynori.errors import Unavailable
from pynori.keyvalue.host import Host
from pynori.runtime.net.channel import Channel, Receiver
from pynori.runtime.net.sockets import ClientTls

OPERATION = "shards"
_FRAME = 1


class Links(Channels):
    def __init__(self, hello: Callable[[], dict[str, Any]], tls: ClientTls | None, operation: str = OPERATION) -> None:
        super().__init__(operation)
        self.introduce(hello)
        self.tls, self.on_change = tls, self._changed
        self._host: Host | None = None

    def attach(self, host: Host | None) -> None:
        self._host = host

    def accept(self, hello: dict[str, Any], is_removed: bool = False) -> Channel:
        return super().accept(hello, is_removed)

    def send(self, node_id: int, frame: bytes) -> bool:
        """Send a frame, and return whether a channel to the node was open.

        The frame is queued even if the buffer is full, because the host limits the bytes that a peer has not echoed.
        """
        peer = self._peers.get(node_id)
        if peer is None or peer.channel is None:
            return False
        peer.channel.send_packed(_FRAME, 0, frame)
        return True

    def _receiver(self, node_id: object) -> Receiver:
        if not isinstance(node_id, int):
            raise Unavailable("a node must name its raft id")
        self.hurry(node_id)

        def receive(kind: int, frame: bytes) -> None:
            if kind != _FRAME:
                raise ValueError(f"unexpected frame of kind {kind}")
            if self._host is not None:
                self._host.receive(node_id, frame)

        return receive

    def _changed(self, node_id: int, is_open: bool) -> None:
        if self._host is not None and not self._closed:
            if is_open:
                self._host.link_made(node_id)
            else:
                self._host.link_lost(node_id)
