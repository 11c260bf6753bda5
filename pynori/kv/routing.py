"""Chooses the node for each call of the key-value client, and retries failed calls on other nodes.

The router watches the cluster's *view*: its list of nodes, and the leader of each shard. A call goes to the leader of
its key's shard if possible, and otherwise to any node that responds. Every node serves every key, so the view only
saves a hop. A call never waits for a connection while another node has one. The client also works if it can reach only
the *seeds*, which are the addresses that it was given.

`identity.py` decides which nodes belong to the client's cluster.
"""

from __future__ import annotations

import asyncio
import itertools
import threading
from collections.abc import Coroutine, Sequence
from contextlib import ExitStack, suppress
from typing import Any, TypeVar

from pynori_core.rpc import shard_of

from pynori import limits
from pynori.errors import InvalidArgument, NodesNotReachable, ProtocolMismatch, PynoriError
from pynori.kv.identity import ClusterIdentity
from pynori.kv.retries import Attempts, as_error
from pynori.rpc import methods
from pynori.rpc.channel import NOT_SENT, WRONG_PEER, Channel, ClientStream
from pynori.rpc.messages import ClusterView
from pynori.rpc.schema import Message, Method
from pynori.rpc.status import OTHER_CLUSTER, RpcError, Status
from pynori.runtime.net.address import Address, with_scheme
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.system.rand import SystemRand

DOUBTFUL_ROLES = ("suspect", "failed")
_RELEASE_WAIT_S = 1.0
T = TypeVar("T")


class Node:
    __slots__ = ("avoided_until", "channel", "is_doubtful", "name", "retry_at")

    def __init__(self, address: Address, tls: ClientTls | None) -> None:
        self.channel = Channel(address, tls)
        self.name = address.host_and_port
        self.is_doubtful = False  # The view lists it as suspect or failed.
        self.avoided_until = 0.0  # after a failure, by the loop's clock
        self.retry_at = 0.0  # of the next connection in the background


class Router:
    """The connections of one client. It belongs to the event loop on which it is first used.

    Raises: CannotStart if libnghttp2 is missing.
    """

    def __init__(
        self, seeds: Sequence[Address], tls: ClientTls | None, timeout_s: float, identity: ClusterIdentity
    ) -> None:
        self.timeout_s = timeout_s
        self.is_closed = False
        # Waiters keep calls open, and must leave room on a connection for the holder's renewals and its release.
        self.lock_slots = asyncio.Semaphore(limits.RPC_CALLS_MAX // 2)
        self._renewals: set[asyncio.Task[Any]] = set()
        self._releases: set[asyncio.Task[Any]] = set()
        self._identity = identity
        self._tls = tls
        self._seeds = seeds
        self._nodes = {address: Node(address, tls) for address in seeds}
        self._leaders: list[Node | None] = []  # by shard
        self._follower: asyncio.Task[None] | None = None  # the task that watches the view; None before `start`
        self._views: ClientStream[ClusterView, ClusterView] | None = None
        self._name = SystemRand().random_bytes(10).hex()
        self._writes = itertools.count()
        self._writes_lock = threading.Lock()
        self._route_by(identity.view)

    @property
    def view(self) -> ClusterView:
        return self._identity.view

    async def start(self) -> None:
        """Fetch the first view and start watching for later ones, unless that is done. Raises: NodesNotReachable,
        Forbidden.
        """
        if self._follower is not None:
            return
        stream = await self._open_views()
        if self._follower is not None or self.is_closed:  # a concurrent call was faster
            stream.close()
            return
        self._views = stream
        self._follower = asyncio.create_task(self._follow())
        dialing = [node.channel.prepare() for node in self._nodes.values()]
        await asyncio.wait(dialing, timeout=limits.RPC_CLIENT_PREPARE_MS / 1_000)

    async def close(self) -> None:
        try:
            if self._releases:
                await asyncio.wait(self._releases, timeout=_RELEASE_WAIT_S)
        finally:
            await self._disconnect()

    async def _disconnect(self) -> None:
        self.is_closed = True
        for renewal in self._renewals:
            renewal.cancel()
        for node in self._nodes.values():
            node.channel.close()
        if self._follower is not None:
            self._follower.cancel()
            await asyncio.wait([self._follower, *self._renewals])

    def start_renewal(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run the renewals of a lock or a lease, until the client is closed."""
        return _start(work, self._renewals)

    async def release(self, work: Coroutine[Any, Any, T]) -> T:
        """Give up a lock or a lease. That goes on if the caller is cancelled, and `close` waits a moment for it."""
        task = _start(work, self._releases)
        task.add_done_callback(lambda task: task.cancelled() or task.exception())  # the caller may be gone
        return await shield(task)

    def idempotency_key(self) -> str:
        """Return a new idempotency key. Any thread may call this."""
        with self._writes_lock:
            return f"{self._name}{next(self._writes):x}"

    def idempotency_key_for(self, given: str | None) -> str:
        """Return the caller's idempotency key, or else a new one."""
        if given is not None and not isinstance(given, str):
            raise InvalidArgument(f"idempotency_key must be a string, got {type(given).__name__}")
        return given or self.idempotency_key()

    # ---------------------------------------------------------------- calls

    async def call[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request, key: bytes | None, attempts: Attempts
    ) -> Response:
        """Make a call that is safe to repeat, retrying as `attempts` allows. Raises: PynoriError.

        `key` chooses the shard whose leader is preferred. With None, any node will do.
        """
        if self._follower is None:
            await self.start()
        while True:
            node = self._choose(key)
            try:
                response = await node.channel.call(method, request, attempts.timeout_s)
            except RpcError as error:
                await self._handle_failure(node, error, attempts)
                continue
            if not self._identity.has_id and attempts.is_write:
                await self._learn_id(node, attempts.timeout_s)
            return response

    async def _learn_id(self, node: Node, timeout_s: float) -> None:
        """Ask for the id that the first write has given to the cluster. The watched view may bring it too late."""
        with suppress(RpcError, PynoriError):
            stream, view = await _first_response(node, methods.WATCH_CLUSTER, ClusterView(), timeout_s)
            stream.close()
            if not self._identity.has_id:
                self._adopt(view, stream.address)

    async def call_once[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request, timeout_s: float | None
    ) -> Response:
        """A call that is repeated only if no server has seen it. Raises: PynoriError."""
        await self.start()
        attempts = Attempts(self.timeout_s, is_write=False)
        while True:
            node = self._choose(None)
            try:
                return await node.channel.call(method, request, timeout_s)
            except RpcError as error:
                if error.code not in (NOT_SENT, OTHER_CLUSTER):
                    raise as_error(error) from None
                await self._handle_failure(node, error, attempts)

    async def open[Request: Message, Response: Message](
        self, method: Method[Request, Response], request: Request, key: bytes | None, attempts: Attempts
    ) -> tuple[ClientStream[Request, Response], Response]:
        """A stream of responses, and the first of them. Raises: PynoriError."""
        while True:
            node = self._choose(key)
            try:
                return await _first_response(node, method, request, attempts.timeout_s)
            except RpcError as error:
                await self._handle_failure(node, error, attempts)

    async def _handle_failure(self, node: Node, error: RpcError, attempts: Attempts) -> None:
        """Note a failed attempt, and pause before the next. Raise a PynoriError if the call is not to be repeated."""
        if error.code == WRONG_PEER and len(self._nodes) > 1:  # one node's certificate need not stop the others
            error = RpcError(error.status, error.message, NOT_SENT)
        if error.code == ProtocolMismatch.code:
            refusing = attempts.failed_with(error.code) | {node.name}
            if any(other.name not in refusing for other in self._nodes.values()):  # Another node may serve.
                error = RpcError(Status.UNAVAILABLE, error.message, error.code)
        if error.code == OTHER_CLUSTER:
            foreign = attempts.failed_with(OTHER_CLUSTER) | {node.name}
            if all(other.name in foreign for other in self._nodes.values()):  # waiting will not help
                error = RpcError(error.status, error.message, WRONG_PEER)
        if error.status in (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED):
            self.avoid(node.channel.address)
        await attempts.failed(node.name, error)

    def avoid(self, address: Address) -> None:
        """Prefer other nodes for a while, also as the source of views, since a node that is cut off still claims to
        lead.
        """
        if (node := self._nodes.get(address)) is not None:
            node.avoided_until = asyncio.get_running_loop().time() + limits.RPC_CLIENT_AVOID_MS / 1_000
        if self._views is not None and self._views.address == address and len(self._nodes) > 1:
            self._views.close()

    def _choose(self, key: bytes | None, may_be_foreign: bool = False) -> Node:
        """Return the node for a call, whose channel then names the cluster."""
        node = self._best_node(key, may_be_foreign)
        node.channel.metadata = self._identity.metadata
        return node

    def _best_node(self, key: bytes | None, may_be_foreign: bool) -> Node:
        """Return the leader of the key's shard if it is usable now, and otherwise the most promising node."""
        if self.is_closed:
            raise InvalidArgument("the client is closed")
        now = asyncio.get_running_loop().time()
        leader = self._leaders[shard_of(key, len(self._leaders))] if key and self._leaders else None
        if leader is not None and leader.avoided_until < now and not leader.is_doubtful:
            if leader.channel.is_connected:
                return leader
            if leader.retry_at < now:
                leader.retry_at = now + limits.RPC_CLIENT_AVOID_MS / 1_000
                leader.channel.prepare()
        usable = [node for address, node in self._nodes.items() if may_be_foreign or self._identity.may_call(address)]
        return min(
            usable or self._nodes.values(),
            key=lambda node: (max(node.avoided_until, now), not node.channel.is_connected, node.is_doubtful),
        )

    # ---------------------------------------------------------------- the view

    async def _follow(self) -> None:
        """Adopt each new view, and open the stream of views again whenever it ends."""
        while True:
            with suppress(RpcError, PynoriError):  # calls go on with the last view, and report what is wrong
                if self._views is None:
                    self._views = await self._open_views()
                with self._views as stream:
                    while (view := await stream.receive()) is not None:
                        self._adopt(view, stream.address)
            self._views = None
            await asyncio.sleep(limits.RPC_CLIENT_RETRY_MS_MAX / 1_000)

    async def _open_views(self) -> ClientStream[ClusterView, ClusterView]:
        """Return a stream of views of the client's cluster, and adopt the first. Raises: PynoriError."""
        attempts = Attempts(self.timeout_s, is_write=False)
        while True:
            node = self._choose(None, may_be_foreign=True)
            try:
                stream, view = await _first_response(node, methods.WATCH_CLUSTER, ClusterView(), attempts.timeout_s)
                with ExitStack() as undo:
                    undo.callback(stream.close)
                    self._adopt(view, stream.address)
                    undo.pop_all()
                return stream
            except RpcError as error:
                await self._handle_failure(node, error, attempts)

    def _adopt(self, view: ClusterView, sender: Address) -> None:
        """Route by a new view from now on. Raises: RpcError, if the view is of another cluster."""
        if self._identity.is_foreign(view, sender):
            message = f"{sender.host_and_port} does not belong to the cluster that this client has used"
            raise RpcError(Status.UNAVAILABLE, message, OTHER_CLUSTER)
        self._route_by(view)
        self._identity.adopt(view, [sender, *self._addresses_in(view).values()])

    def _addresses_in(self, view: ClusterView) -> dict[str, Address]:
        """Return the addresses by the ids of their nodes."""
        addresses = {}
        for node in view.nodes:
            with suppress(ValueError):  # a node without the service has no address
                addresses[node.id] = Address.parse(with_scheme(node.addr, self._seeds[0].scheme))
        return addresses

    def _route_by(self, view: ClusterView) -> None:
        """Add and drop nodes as a view lists them, and note the leader of each shard. Seeds are never dropped."""
        doubtful_ids = {member.id for member in view.nodes if member.role in DOUBTFUL_ROLES}
        listed: dict[str, Node] = {}
        for id, address in self._addresses_in(view).items():
            if address not in self._nodes:
                self._nodes[address] = Node(address, self._tls)
            listed[id] = self._nodes[address]
            listed[id].is_doubtful = id in doubtful_ids
        for address, node in list(self._nodes.items()):
            if address not in self._seeds and node not in listed.values():
                self._nodes.pop(address).channel.close()
        self._leaders = [
            next((listed.get(member.node_id) for member in shard.replicas if member.leader), None)
            for shard in view.shards
        ]


def _start[T](work: Coroutine[Any, Any, T], running: set[asyncio.Task[Any]]) -> asyncio.Task[T]:
    task = asyncio.create_task(work)
    running.add(task)
    task.add_done_callback(running.discard)
    return task


async def _first_response[Request: Message, Response: Message](
    node: Node, method: Method[Request, Response], request: Request, timeout_s: float
) -> tuple[ClientStream[Request, Response], Response]:
    """Start a streaming call, and return the stream and its first response. A failure closes the stream."""
    stream = first = None
    try:
        async with asyncio.timeout(timeout_s):
            stream = await node.channel.open(method)
            stream.send(request, is_last=True)
            first = await stream.receive()
    except TimeoutError:
        raise RpcError(Status.DEADLINE_EXCEEDED, f"{node.name} has not responded in time", NOT_SENT) from None
    finally:
        if stream is not None and first is None:
            stream.close()
    if first is None:
        raise NodesNotReachable(f"{node.name} has ended the call without a response")
    return stream, first
