"""Keeps one channel open from this node to each other node. Subclasses define the frames that travel on them.

Only the node that has opened a channel, the *caller*, sends on it, so two nodes have a channel in each direction. A
channel that breaks is opened again after growing pauses, and whether it is open tells whether the node can be reached.
`hurry` skips the pause when there is a sign that the node is back.

A caller names the raft id that it wants to reach, so a channel never ends at another node that has taken over the
address. A node that calls from a new address has *moved*, unless its channel from the old address is still open. In
that case the caller is a *copy* of the node, and is refused.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Set
from functools import partial
from typing import Any

from pynori import limits
from pynori.errors import Forbidden, Unavailable
from pynori.runtime.net.channel import Channel, ChannelClosed, OtherProtocol, Receiver, connect
from pynori.runtime.net.sockets import ClientTls, only_nodes
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.time.backoff import Backoff

_REMOVED = 3  # the kind of the frame for a node that has left the cluster and may not know
_MISSED_MILESTONE = 5  # the kind of the frame for an old image of an only voter; see `recovery/only_voter.py`
_CALLER_IS_OLD = "the caller has an older state of the cluster"
_UNWELCOME_PAUSE_MS = 250  # before the sender of either frame is called again


class _Peer:
    """One other node, by its raft id."""

    __slots__ = (
        "backoff",
        "channel",
        "is_guest",
        "is_moved",
        "is_opening",
        "is_unwelcome",
        "lost_at",
        "mismatch",
        "next_try",
        "url",
    )

    def __init__(self, url: str, is_guest: bool = False) -> None:
        self.url = url
        self.is_guest = is_guest  # known only from its own call, as the leader is to a node that has just joined
        self.is_moved = False  # it has named an address that the topology does not have yet
        self.channel: Channel | None = None
        self.is_opening = False
        self.is_unwelcome = False  # it has ended the last channel by saying that this node was removed, or is old
        self.backoff = Backoff(limits.PEER_RETRY_MS_MIN, limits.PEER_RETRY_MS_MAX)
        self.mismatch = ""  # the error of the last attempt, if the node has another protocol number
        self.next_try = 0.0
        self.lost_at: float | None = None  # since when there is no channel; None: there is one, or never was


class Channels(ABC):
    def __init__(self, operation: str) -> None:
        self._operation = operation
        self._peers: dict[int, _Peer] = {}
        self._incoming: dict[Channel, object] = {}  # with the raft ids of the callers
        self._callers: dict[int, tuple[Channel, str]] = {}  # by raft id: its latest channel, and the address it named
        self._refused: dict[int, tuple[str, float, float]] = {}  # by raft id: a copy's address, its first and last call
        self.accepted_count = 0  # of the channels that other nodes have opened
        self._hello: Callable[[], dict[str, Any]] = dict
        self._renewal_count = 0  # A channel that was being opened during a renewal is outdated.
        self.tls: ClientTls | None = None  # of a secured node
        self.on_removed: Callable[[int], None] = lambda node_id: None  # that node says that this one has left
        self.on_missed_milestone: Callable[[int, int], None] = lambda node_id, milestone: None
        # Returns a milestone for whose lack the caller is refused, or 0. It may raise Unavailable.
        self.check_ages: Callable[[dict[str, Any]], int] = lambda hello: 0
        self.on_change: Callable[[int, bool], None] = lambda node_id, is_open: None  # of the channel to a node
        self.on_caller_lost: Callable[[int], None] = lambda node_id: None  # and no channel leads to it either
        self.on_move: Callable[[], None] = lambda: None  # a node is met at another address than the topology has
        self._tasks = Tasks()
        self._closed = False

    @abstractmethod
    def _receiver(self, node_id: object) -> Receiver:
        """Return the function that handles the frames of a caller with this raft id."""

    def introduce(self, hello: Callable[[], dict[str, Any]]) -> None:
        """Set the function that builds this node's hello for a new channel: topology, node, id and url."""
        self._hello = hello

    def set_peers(self, urls: Mapping[int, str]) -> None:
        """Set the addresses of the other nodes, by raft id. Channels to nodes that have left or moved are closed."""
        for node_id, peer in list(self._peers.items()):
            # The topology may not have caught up yet with a guest, or with a node's new address.
            is_ahead_of_topology = peer.is_moved if node_id in urls else peer.is_guest
            if urls.get(node_id) != peer.url and not is_ahead_of_topology:
                self._drop(node_id, peer)
        self._callers = {node_id: caller for node_id, caller in self._callers.items() if caller[0] in self._incoming}
        for node_id, url in urls.items():
            peer = self._peers.setdefault(node_id, _Peer(url))
            peer.is_guest = False
            peer.is_moved = peer.url != url
        self.open_all()

    def open_all(self) -> None:
        """Open all channels that are not open, if this node knows its own address."""
        for node_id, peer in self._peers.items():
            if not peer.is_guest and (peer.channel is None or not peer.channel.is_open):
                self._open(node_id, peer)

    def open_anew(self) -> None:
        """Open a new channel to each node, and close the old one only then.

        This is needed after a change of certificate, since channels that have shown the earlier one will be cut.
        """
        for node_id, peer in self._peers.items():
            self._open(node_id, peer)

    def renew_hellos(self, node_ids: Set[int] | None = None) -> None:
        """Close the channels with these nodes, or with all, so that both ends check each other again."""
        self._renewal_count += 1
        outgoing = {peer.channel: node_id for node_id, peer in self._peers.items() if peer.channel is not None}
        for channel, node_id in (self._incoming | outgoing).items():
            if node_ids is None or node_id in node_ids:
                channel.close("the nodes compare their states again")

    def tell_removed(self, is_removed: Callable[[object], bool]) -> None:
        """Tell the callers that have left the cluster that they have."""
        for channel, node_id in list(self._incoming.items()):
            if is_removed(node_id):
                channel.send(_REMOVED)
                channel.close("the node has left the cluster")

    def _drop(self, node_id: int, peer: _Peer) -> None:
        del self._peers[node_id]
        if peer.channel is not None:
            peer.channel.close("the node has left the cluster, or has moved")

    def accept(self, hello: dict[str, Any], is_removed: bool) -> Channel:
        """Return the channel for a node that calls this one. With `is_removed`, it only tells the node of its removal.

        Raises Forbidden if the caller is of another cluster. Raises Unavailable if it means another node, if it is a
        copy, or if this object is closed.
        """
        self._check_identity(hello)
        if milestone := self.check_ages(hello):
            return _Farewell(_CALLER_IS_OLD, _MISSED_MILESTONE, milestone.to_bytes(8, "little"))
        if is_removed:
            return _Farewell("the node has left the cluster", _REMOVED)
        if self._closed:  # the channel would stay open, and the next driver would never hear this node
            raise Unavailable("this node is reopening its cluster state. Try again.")
        node_id, url = hello.get("id"), hello.get("url")
        channel: Channel

        def lost(reason: str) -> None:
            self._incoming.pop(channel, None)
            if isinstance(node_id, int) and self.calls_from(node_id) is None and not self.connected().get(node_id):
                self.on_caller_lost(node_id)

        channel = Channel(self._receiver(node_id), lost)
        if isinstance(node_id, int) and isinstance(url, str) and url:
            self._refuse_copy(node_id, url)
            self.meet(node_id, url)
            if node_id in self._peers:
                self._callers[node_id] = (channel, url)
        self._incoming[channel] = node_id
        self.accepted_count += 1
        return channel

    def check(self, hello: dict[str, Any]) -> None:
        """Raise Forbidden if the caller is of another cluster, and Unavailable if it means another node or is old."""
        self._check_identity(hello)
        if self.check_ages(hello):
            raise Unavailable(_CALLER_IS_OLD)

    def _check_identity(self, hello: dict[str, Any]) -> None:
        own_hello = self._hello()
        if hello.get("topology") != own_hello["topology"]:
            raise Forbidden(f"node {hello.get('node')} belongs to another cluster")
        if hello.get("to", own_hello["id"]) != own_hello["id"]:
            raise Unavailable(
                f"this is node {own_hello['node']}, and not the one that node {hello.get('node')} has called"
            )

    def calls_from(self, node_id: int) -> str | None:
        """Return the address that a node has named on its channel to this one, or None if that is not open."""
        channel, url = self._callers.get(node_id, (None, None))
        return url if channel is not None and channel.is_open else None

    def _refuse_copy(self, node_id: int, url: str) -> None:
        """Raise Unavailable if this node already has an open channel from the same raft id at another address."""
        original = self.calls_from(node_id)
        if original in (None, url):
            return
        now = asyncio.get_running_loop().time()
        earlier_url, first_at, last_at = self._refused.get(node_id, ("", now, now))
        is_same_copy = earlier_url == url and now - last_at < limits.CHANNEL_SILENCE_MS / 1_000
        self._refused[node_id] = (url, first_at if is_same_copy else now, now)
        raise Unavailable(f"this node is connected from {original} already, so the caller at {url} is taken for a copy")

    def copies(self) -> dict[int, str]:
        """Return the addresses of the copies that keep calling, by raft id.

        A node that has moved is refused too, but only until the channel of its dead process times out.
        """
        now = asyncio.get_running_loop().time()
        silence_s = limits.CHANNEL_SILENCE_MS / 1_000
        return {
            node_id: url
            for node_id, (url, first_at, last_at) in self._refused.items()
            if last_at - first_at > 1.5 * silence_s and now - last_at < silence_s
        }

    def meet(self, node_id: int, url: str) -> None:
        """Use the address that a node has named, for a node that is unknown so far or that has moved."""
        peer = self._peers.get(node_id)
        if peer is None or (peer.is_guest and peer.url != url):
            if len(self._peers) < limits.CLUSTER_NODES_MAX:
                self._peers[node_id] = _Peer(url, is_guest=True)
        elif peer.url != url:
            self._drop(node_id, peer)
            self._peers[node_id] = moved = _Peer(url)
            moved.is_moved = True
            self._open(node_id, moved)
            self.on_move()

    def moved(self) -> dict[int, str]:
        """Return the addresses that nodes have named and that the topology lacks so far, by raft id."""
        return {node_id: peer.url for node_id, peer in self._peers.items() if peer.is_moved}

    def channel(self, node_id: int) -> Channel | None:
        """Return the channel to a node if it is open and its buffer has room, and otherwise None."""
        peer = self._peers.get(node_id)
        channel = None if peer is None else peer.channel
        return channel if channel is not None and channel.is_open and not channel.is_full else None

    def hurry(self, node_id: int) -> None:
        """Open a channel to a node at once if there is none, because the node is known to be alive."""
        peer = self._peers.get(node_id)
        if peer is not None and not peer.is_guest and (peer.channel is None or not peer.channel.is_open):
            peer.next_try = 0.0
            self._open(node_id, peer)

    def hello(self) -> dict[str, Any]:
        return self._hello()

    def url(self, node_id: int) -> str | None:
        """Where a node is reached."""
        peer = self._peers.get(node_id)
        return None if peer is None else peer.url

    def connected(self) -> dict[int, bool]:
        """Whether there is a channel, by raft id."""
        return {node_id: peer.channel is not None and peer.channel.is_open for node_id, peer in self._peers.items()}

    def mismatches(self) -> dict[int, str]:
        """Return the nodes that have another protocol number by raft id, each with an error that names the releases."""
        return {node_id: peer.mismatch for node_id, peer in self._peers.items() if peer.mismatch}

    def peers(self) -> dict[int, tuple[bool, float | None]]:
        """Return by raft id whether a channel is open, and for how many seconds it has been lost, or None."""
        now = asyncio.get_running_loop().time()
        return {
            node_id: (
                peer.channel is not None and peer.channel.is_open,
                None if peer.lost_at is None else now - peer.lost_at,
            )
            for node_id, peer in self._peers.items()
        }  # fmt: skip

    async def close(self) -> None:
        self._closed = True
        for peer in self._peers.values():
            if peer.channel is not None:
                peer.channel.close("the server is stopping")
        self._peers.clear()
        for channel in list(self._incoming):
            channel.close("the server is stopping")
        await self._tasks.cancel()

    def _open(self, node_id: int, peer: _Peer) -> None:
        """Start to connect to a node, unless that is under way, its pause is not over, or this node has no address."""
        now = asyncio.get_running_loop().time()
        if not peer.is_opening and now >= peer.next_try and not self._closed and self._hello()["url"]:
            peer.is_opening = True
            self._tasks.start(f"channel to {peer.url}", self._connect(node_id, peer))

    async def _connect(self, node_id: int, peer: _Peer) -> None:
        """Open a channel to a node, in place of any earlier one. After a failure, schedule the next attempt."""
        earlier = peer.channel
        renewal_count = self._renewal_count
        try:
            peer.channel = await connect(
                peer.url,
                self._operation,
                self._hello() | {"to": node_id},
                partial(self._take_farewell, node_id, peer),
                lambda reason: self._open_later(node_id, peer),
                only_nodes(self.tls),
            )
            if earlier is not None and earlier.is_open:
                earlier.close("another channel replaces it")
            peer.backoff.reset()
            peer.mismatch = ""
            peer.lost_at = None
            if self._peers.get(node_id) is not peer:
                peer.channel.close("the node has left the cluster")
            elif renewal_count != self._renewal_count:
                peer.channel.close("its hello is outdated")
            else:
                self.on_change(node_id, True)
        except ChannelClosed as error:
            mismatch = error.message if isinstance(error, OtherProtocol) else ""
            if not peer.backoff.last_ms or mismatch not in ("", peer.mismatch):
                log.warn("cluster", f"node at {peer.url} cannot be reached: {error}")
            peer.mismatch = mismatch
            peer.next_try = asyncio.get_running_loop().time() + peer.backoff.next_ms() / 1_000
            self._open_later(node_id, peer)
        finally:
            peer.is_opening = False

    def _open_later(self, node_id: int, peer: _Peer) -> None:
        """Reconnect after the pause, so that a node's return is noticed even if there is nothing to send to it."""
        if peer.lost_at is None and not (peer.channel and peer.channel.is_open):
            peer.lost_at = asyncio.get_running_loop().time()
            self.on_change(node_id, False)

        if peer.is_unwelcome:
            peer.is_unwelcome = False
            peer.backoff.reset(last_ms=_UNWELCOME_PAUSE_MS)
            peer.next_try = asyncio.get_running_loop().time() + _UNWELCOME_PAUSE_MS / 1_000

        def again() -> None:
            if self._peers.get(node_id) is peer and (peer.channel is None or not peer.channel.is_open):
                self._open(node_id, peer)

        # The extra PEER_RETRY_MS_MIN keeps a timer that fires a little early from coming before `next_try`.
        asyncio.get_running_loop().call_later(peer.backoff.last_ms / 1_000 + limits.PEER_RETRY_MS_MIN / 1_000, again)

    def _take_farewell(self, node_id: int, peer: _Peer, kind: int, payload: bytes) -> None:
        """Handle the only frame that a caller can receive, which says why it is not welcome."""
        loop = asyncio.get_running_loop()
        if kind == _REMOVED:
            loop.call_soon(self.on_removed, node_id)
        elif kind == _MISSED_MILESTONE:
            loop.call_soon(self.on_missed_milestone, node_id, int.from_bytes(payload, "little"))
        else:
            raise ValueError("unexpected frame from the receiving node")
        peer.is_unwelcome = True


class _Farewell(Channel):
    """The channel for a caller that is not welcome. It says why in one frame, ignores the caller's, and closes."""

    def __init__(self, reason: str, kind: int, payload: bytes = b"") -> None:
        super().__init__(lambda kind, payload: None, lambda reason: None)
        self._farewell_reason = reason
        self._farewell_frame = (kind, payload)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.send(*self._farewell_frame)
        self.close(self._farewell_reason)
