"""Sends and receives the messages of Raft, the reports for the supervisor, and gossip, over one channel per node.

When a Raft message cannot be sent at once, the transport drops it and tells the core, as Raft allows. So no messages
pile up for a node that is away.
"""

from __future__ import annotations

from collections.abc import Callable

from pynori.cluster.consensus.channels import Channels
from pynori.cluster.consensus.wire import decode_message, encode_message
from pynori.cluster.raft.types import Message, MessageKind
from pynori.runtime.net.channel import Channel, Receiver

OPERATION = "raft"
_MESSAGE = 1  # a message of Raft
_REPORT = 2  # what a node tells the leader: see `reports.py`
_GOSSIP = 4  # see `gossip.py`; 3 and 5 are taken by `channels.py`
# Storage orders stay within a node, and snapshots have their own channel (see `state_transfer.py`).
_NEVER_SENT = (MessageKind.STORAGE_APPEND, MessageKind.STORAGE_APPLY, MessageKind.SNAPSHOT)
_COMPRESSED_FROM = 16 * 1024  # bytes of a message


class Transport(Channels):
    """Sends for one node. `receive` gets what others send, `unreachable` the id of a node that missed a message."""

    def __init__(self, receive: Callable[[Message], None], unreachable: Callable[[int], None]) -> None:
        super().__init__(OPERATION)
        self._receive = receive
        self._unreachable = unreachable
        self.on_report: Callable[[bytes], None] = lambda payload: None
        self.on_gossip: Callable[[bytes], None] = lambda payload: None

    def send(self, message: Message) -> None:
        peer = self._peers.get(message.target)
        if peer is None:
            return
        channel = peer.channel
        if channel is None or not channel.is_open or channel.is_full:
            if channel is None or not channel.is_open:
                self._open(message.target, peer)
            self._unreachable(message.target)
            return
        data = encode_message(message)
        channel.send(_MESSAGE, data, compress=len(data) >= _COMPRESSED_FROM)

    @staticmethod
    def report(channel: Channel, payload: bytes) -> None:
        """Send a report on a channel that `Channels.channel` has returned."""
        channel.send(_REPORT, payload, compress=len(payload) >= _COMPRESSED_FROM)

    def gossip(self, node_id: int, payload: bytes) -> None:
        """Send a message of SWIM, or drop it if the channel to the node is closed or full."""
        channel = self.channel(node_id)
        if channel is not None:
            channel.send(_GOSSIP, payload)
            return
        peer = self._peers.get(node_id)
        if peer is not None and peer.is_guest and peer.channel is None:  # Its next ping can then be answered.
            self._open(node_id, peer)

    def _receiver(self, node_id: object) -> Receiver:
        return self._take

    def _take(self, kind: int, payload: bytes) -> None:
        if kind == _REPORT:
            self.on_report(payload)
            return
        if kind == _GOSSIP:
            self.on_gossip(payload)
            return
        message = decode_message(payload)
        if kind != _MESSAGE or message.kind in _NEVER_SENT:
            raise ValueError(f"unexpected frame of kind {kind} with {message.kind.name}")
        self._receive(message)
