"""Serves one request for a sharded database, by forwarding it to a shard or by sending derived requests to several.

A route's `Rule` creates an `Orchestrator` and calls the rule's handler with it. The orchestrator holds the request and
the shard map, which says which shard has which documents. It tries a shard's preferred instance first, and fails over
to the others.

A request uses one version of the map. A shard that a resharding has replaced raises ShardMoved, and the request then
waits and starts again with the newer map. A handler that writes must therefore not raise ShardMoved after it has
written something. A read that loses a shard's snapshot or stream starts again in the same way. Once its response has
begun, the connection is cut instead.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from types import CoroutineType
from typing import Any, Final, TypeVar

import msgspec

from pynori.cluster.model.sharding import SEPARATOR, Shard, ShardMap
from pynori.documents.precedence import WHOLE_DATABASE
from pynori.errors import DatabaseClosed, DatabaseDisabled, InvalidArgument, ShardMoved, Unavailable
from pynori.http.core.barriers import needs_cut
from pynori.http.core.read_fields import SETTLED
from pynori.http.core.request import Handler, Request
from pynori.http.core.response import Answer, Deferred, Reply, Response, settle
from pynori.http.core.stream import read_whole
from pynori.http.sharding import forwarding
from pynori.http.sharding.forwarding import FORWARDER, ShardRequest, shard_request
from pynori.http.sharding.pending_batches import read_after_batches
from pynori.letters import to_lower
from pynori.runtime.net.calls import NoResponse
from pynori.server.sharding.read_cuts import ReadCut
from pynori.sharding.shards import Instance, Shards, may_fail_over, together

SHARD_NUMBER: Final = "shardnumber"  # a query key that sends any request to one shard, with `nodeTag` to one instance
CONDITIONS: Final = (b"if-none-match", b"if-match", b"if-modified-since")

T = TypeVar("T")
Recover = Callable[[BaseException], Coroutine[Any, Any, Answer]]


async def _forget(result: object) -> None:
    """Discard a result that holds nothing open."""


class Orchestrator:
    """A request, and the map with which it is served."""

    __slots__ = ("_is_repeated", "map", "request", "shards")

    def __init__(self, request: Request, shard_map: ShardMap, is_repeated: bool) -> None:
        """`is_repeated` means that the caller retries after ShardMoved, so that error is passed on to it."""
        self._is_repeated = is_repeated
        self.request = request
        self.map = shard_map
        self.shards = Shards(request.server.sharding.network, shard_map.name)

    # ---- choosing a shard

    def any_shard(self) -> Shard:
        """Return a shard for a request that all can serve: one that prefers this node, or else one that is up."""
        network, shards = self.shards.network, self.map.shards or self.map.all_shards()
        look_up = self.request.server.databases.look_up
        reachable = []
        for shard in shards:
            node = self.shards.preferred_node(shard)
            if node != network.node_tag:
                reachable += [shard] if network.is_reachable(node) else []
            elif (opened := look_up(to_lower(shard.name))[0]) is not None and not opened.disk_failure:
                return shard
        return (reachable or shards)[0]

    def by_shard(self, ids: Iterable[str]) -> list[tuple[Shard, list[str]]]:
        """Return the shards that hold some ids, each with its ids in their order."""
        groups: dict[int, tuple[Shard, list[str]]] = {}
        for id in ids:
            shard = self.map.shard_of(id)
            groups.setdefault(shard.number, (shard, []))[1].append(id)
        return list(groups.values())

    # ---- the request itself, to one shard

    def forward(self, shard: Shard) -> Reply:
        """Let one shard respond to the request. The usual case, in which its preferred instance does, needs no task."""
        return _forward(self.request, self.map, shard, self._is_repeated)

    async def recover(self, shard: Shard, instance: Instance, recover: Recover | None, error: BaseException) -> Answer:
        """Handle the error of a deferred response: as its handler would, and then by a failover."""
        if recover is None:
            return await self.fail_over(shard, instance, error)
        return await self.watched(shard, instance, recover(error))

    async def watched(self, shard: Shard, instance: Instance, reply: Coroutine[Any, Any, Answer]) -> Answer:
        try:
            return await reply
        except Unavailable as error:
            return await self.fail_over(shard, instance, error)

    async def fail_over(self, shard: Shard, failed: Instance, error: BaseException) -> Answer:
        """Go on after the first instance has failed, with the next one or with a newer map."""
        inner = shard_request(self.request)

        async def send(instance: Instance) -> Answer:
            if instance == failed:
                raise error
            return await self._send_to(inner, instance)

        try:
            if not may_fail_over(error, failed, inner.is_write):
                raise error
            _, answer = await self.shards.reach(shard, send, inner.is_write)
        except ShardMoved:
            if self._is_repeated:
                raise
            return await _after_move(self.request)
        return answer

    # ---- modified copies of the request, whose responses the handler combines

    async def send(self, shard: Shard, **changes: Any) -> Answer:
        """Send the request to a shard, with the changes that `shard_request` takes. Its conditions are left out.

        The caller closes a streamed response. An error of the shard is raised, but a status such as 404 is returned.
        """
        if "fields" not in changes:
            changes["fields"] = {name: value for name, value in self.request.fields.items() if name not in CONDITIONS}
        inner = shard_request(self.request, **changes)
        _, answer = await self.shards.reach(shard, partial(self._send_to, inner), inner.is_write)
        return answer

    async def whole(self, shard: Shard, **changes: Any) -> Response:
        """Return the response of `send` with all of its body."""
        return await read_whole(await self.send(shard, **changes))

    async def json(self, shard: Shard, **changes: Any) -> Any:
        """Return the decoded body of `whole`, or None if it is empty."""
        body = (await self.whole(shard, **changes)).body
        return msgspec.json.decode(body) if body else None

    async def from_each(self, **changes: Any) -> list[Response]:
        """Send the request to all shards, and return their whole responses in the order of `map.shards`.

        It fails if any shard does.
        """
        return await together(self.whole(shard, **changes) for shard in self.map.all_shards())

    async def at_cut(
        self,
        read: Callable[[], Awaitable[T]],
        discard: Callable[[T], Awaitable[None]] = _forget,
        collection_key: bytes = WHOLE_DATABASE,
        members: Sequence[Shard] = (),
    ) -> T:
        """Read some shards, or all, as they are at one instant, unless the request accepts less. See `ReadCut.read`."""
        if not needs_cut(self.request):
            return await read()
        cut = ReadCut(self.shards, members or self.map.all_shards(), [collection_key], self.request.server.rand)
        self.request.fields = {**self.request.fields, SETTLED: b""}
        return await cut.read(read, discard)

    async def _send_to(self, inner: ShardRequest, instance: Instance) -> Answer:
        if instance.node == self.shards.network.node_tag:
            return await settle(self._run_here(inner, instance))
        return forwarding.response_of(await forwarding.send(inner, instance))

    def _run_here(self, inner: ShardRequest, instance: Instance) -> Reply:
        return forwarding.run_here(self.request.server.sharding.calls.find(instance.name, instance.group_id), inner)

    async def to_named_instance(self) -> Answer:
        """Forward the request to the shard in `shardNumber`, and to its instance on `nodeTag` if that is given."""
        shard = self.map.numbered(self.request.number(SHARD_NUMBER, 0, minimum=-1))
        node = self.request.tag_of(self.request.text("nodetag")).upper()
        if not node:
            return await settle(self.forward(shard))
        if node not in shard.topology.instances:
            raise InvalidArgument(f"{shard.title} has no instance on node '{node[:20]}'")
        return await self._send_to(shard_request(self.request), Instance.of(shard, node))


def _forward(request: Request, shard_map: ShardMap, shard: Shard, is_repeated: bool) -> Reply:
    """Give a request to the preferred instance of a shard. One that responds at once needs no orchestrator."""
    server = request.listener.server
    inner = shard_request(request)
    node = shard.members[0]
    own_node = server.state.node_tag
    if node != own_node:
        node = Shards(server.sharding.network, shard_map.name).preferred_node(shard)
    try:
        if node == own_node:
            reply = forwarding.run_here(server.sharding.calls.find(shard.name, shard.group_id), inner)
        else:
            reply = Deferred(forwarding.send(inner, Instance.of(shard, node)), forwarding.response_of)
    except Unavailable as error:
        return Orchestrator(request, shard_map, is_repeated).fail_over(shard, Instance.of(shard, node), error)
    if type(reply) is Response:
        return reply
    if type(reply) is Deferred:  # Nearly all of them succeed.
        recover = reply.recover
        reply.recover = lambda error: Orchestrator(request, shard_map, is_repeated).recover(
            shard, Instance.of(shard, node), recover, error
        )
        return reply
    if isinstance(reply, CoroutineType):
        return Orchestrator(request, shard_map, is_repeated).watched(shard, Instance.of(shard, node), reply)
    return reply


ShardedHandler = Callable[[Orchestrator], Reply]


@dataclass(frozen=True, slots=True)
class Rule:
    """How a route serves a sharded database. `text` is what the manual's list of routes says."""

    handler: ShardedHandler
    text: str
    is_gated: bool = True  # whether a request that names one shard is refused while that shard is not serving
    # Returns an id if `handler` would only forward the request to its shard. The engine then does that instead.
    forwarded_id: Callable[[Request], str | None] | None = None
    # Returns the shard that gets the whole request, or None if `handler` has to serve it.
    sole_shard: Callable[[Request, ShardMap], Shard | None] | None = None

    def orchestrate(self, request: Request) -> Reply | None:
        """Serve a request whose path names a sharded database.

        If the path names a single shard, only check that the shard may serve it, and return None for the ordinary
        handler.
        """
        if SEPARATOR in request.database_name:
            opened, _ = request.listener.server.databases.look_up(to_lower(request.database_name))
            if self.is_gated and opened is not None and opened.shard.instance is not None:
                opened.shard.instance.admit()
            return None
        if self.forwarded_id is not None:
            sent = FORWARDER.forward(request, self.forwarded_id(request), _after_failed_forward)
            if sent is not None:
                return sent
        try:
            reply = self.begin(request, is_repeated=False)
        except ShardMoved:
            return _after_move(request)
        return _again_after_move(request, reply) if type(reply) is CoroutineType else reply

    def read_on_shard(self, run: Handler, request: Request) -> Reply:
        return read_after_batches(run, request) if self.is_gated else run(request)

    def begin(self, request: Request, is_repeated: bool) -> Reply:
        """Make one attempt with the present map."""
        shard_map = request.listener.sharded[to_lower(request.database_name)]
        if shard_map.is_disabled and request.route.loads:
            raise DatabaseDisabled(f"The database '{shard_map.name}' is disabled")
        if request.query_text and SHARD_NUMBER in request.query:
            return Orchestrator(request, shard_map, is_repeated).to_named_instance()
        if self.sole_shard is not None and (shard := self.sole_shard(request, shard_map)) is not None:
            return _forward(request, shard_map, shard, is_repeated)
        return self.handler(Orchestrator(request, shard_map, is_repeated))


async def _after_failed_forward(
    request: Request, shard_map: ShardMap, shard: Shard, node: str, error: BaseException
) -> Answer:
    return await Orchestrator(request, shard_map, is_repeated=False).fail_over(shard, Instance.of(shard, node), error)


async def _again_after_move(request: Request, reply: Coroutine[Any, Any, Answer]) -> Answer:
    try:
        return await reply
    except Unavailable as error:
        if not _starts_again(request, error):
            raise
    return await _after_move(request)


def _starts_again(request: Request, error: Unavailable) -> bool:
    """Return whether a request is repeated after an error. A stream from a shard ends with one of the last two."""
    may_choose_shards = not request.is_write and SHARD_NUMBER not in request.query
    return isinstance(error, ShardMoved) or (may_choose_shards and isinstance(error, DatabaseClosed | NoResponse))


async def _after_move(request: Request) -> Answer:
    """Start a request again until no shard says that it has moved. Raises ShardUnavailable after a long time."""
    rule = request.route.sharding
    assert isinstance(rule, Rule)

    async def attempt() -> Answer:
        if to_lower(request.database_name) not in request.listener.sharded:  # deleted, or its conversion was cancelled
            return await settle(request.route.call(request, True))
        try:
            return await settle(rule.begin(request, is_repeated=True))
        except Unavailable as error:
            if _starts_again(request, error):
                raise ShardMoved(error.message) from error
            raise

    network = request.server.sharding.network
    await network.next_change()
    return await Shards(network, request.database_name).retrying(attempt)
