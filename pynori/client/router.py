"""Chooses the node for each request of a client, and fails over to the next node.

The *topology* lists the nodes of the database. A request goes to the first of them that has not failed, the *preferred*
node. If the options or the server's configuration ask for it, reads are instead *balanced* over the nodes, in turn or
by response time.

Replication is asynchronous, so the router tracks the change vectors of this client's writes, and tries first the nodes
that are known to have them. As long as such a node responds, the client reads its own writes and never conflicts with
itself.

While a node has failed, or while reads are balanced, a background thread *probes* the nodes, to learn whether they
respond, how fast, and which writes they have.

In a sharded database all nodes use the same instance of a shard, so no node is behind, and reads are not balanced.
No member of a strong database is behind either. A client leaves one that is frozen after a few seconds.
"""

from __future__ import annotations

import contextlib
import itertools
import re
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec

from pynori import limits
from pynori.api.options import Options, ReadBalance
from pynori.api.tracing import is_tracing, traced_request
from pynori.client.abandoned import AbandonedWrite, tells_outcome
from pynori.client.discovery import Discovery, Topology, multi_master_error, not_reachable
from pynori.client.hello import is_of_server
from pynori.client.http import database_path, with_query
from pynori.client.node import Call, NoAnswer, Node, OtherProtocol, Reply
from pynori.client.sharding import Shard, ShardTable
from pynori.documents.wire import (
    READ_CONSISTENCY_FIELD,
    STAMP_FIELD,
    TICKET_FIELD,
    Counts,
    counts_of,
    covers,
    greatest_counts,
    is_strong_ticket,
    merged,
)
from pynori.errors import (
    CODE_FIELD,
    DatabaseClosed,
    DatabaseDisabled,
    DatabaseDoesNotExist,
    DocumentLocked,
    Forbidden,
    OutcomeNotKnown,
    Overloaded,
    ProtocolMismatch,
    PynoriError,
    RequestTimeout,
    UnknownOutcome,
    WrongShard,
)
from pynori.runtime.net.address import Address
from pynori.runtime.scheduling import threads
from pynori.runtime.scheduling.waits import run_blocking
from pynori.runtime.time.clock import SystemClock

BALANCES: dict[str, ReadBalance] = {"None": "none", "RoundRobin": "round_robin", "FastestNode": "fastest"}
REFUSED = (408, 410, 503)  # the node has changed nothing, and another may do better
RANGE_IS_BEYOND_END = 416
_EMPTY = (404, RANGE_IS_BEYOND_END)  # they say that there is nothing to read, and are not errors
LOST = (502, 504)  # a proxy has got no answer
_TOPOLOGY_FIELD = "Topology-Etag"
_CONFIGURATION_FIELD = "Client-Configuration-Etag"
_TICKET_KEY = TICKET_FIELD.lower()
_now_ms = SystemClock().monotonic_ms


class Router:
    """Routes the requests for one database. Any thread may send. Creating it raises the errors of `Discovery.first`."""

    def __init__(self, given: list[Address], name: str, options: Options) -> None:
        self.nodes: list[Node] = []
        self._shards: ShardTable | None = None
        self._name = name
        self.uses_tls = any(address.scheme == "https" for address in given)
        self.is_strong = False  # by the latest topology or ticket
        self._is_multi_master = False
        self._is_converting = False
        self._statistics = Call("GET", database_path(name, "/stats"), tells_ticket=True)
        self.options = options
        self.timeout_ms = options.timeout_ms
        self._balance = options.read_balance
        self._topology_etag = 0
        self._strong_etag = 0  # the same, if that topology is of a strong database
        self.etag_fields = {_TOPOLOGY_FIELD: "0", _CONFIGURATION_FIELD: "0"}  # It is replaced, and never changed.
        self._written: Counts = {}  # the merged change vectors of this client's writes
        self._existing: Counts = {}  # the change vector that a node had when it was last asked
        self._abandoned: tuple[AbandonedWrite, ...] = ()  # It is replaced under the lock.
        self._turns = itertools.count()
        self._lock = threading.Lock()  # guards nodes, is_strong, _written, what nodes have, the configuration, _prober
        self._prober: threading.Thread | None = None
        self._used_ms = self._next_return_ms = self._existing_due_ms = _now_ms()
        self.closed = threading.Event()
        self._discovery = Discovery(given, name, options)
        self._follow(self._discovery.first())

    def close(self) -> None:
        self.closed.set()
        for node in self.nodes:
            node.close()

    def closes_within(self, duration_ms: int) -> bool:
        """Pause, and return True as soon as the database is closed."""
        return run_blocking(self.closed.wait, duration_ms / 1_000)

    def check_open(self) -> None:
        if self.closed.is_set():
            raise DatabaseClosed("the database is closed")

    def send(
        self,
        call: Call | Callable[[Node], Call],
        *,
        is_balanced: bool = False,
        is_once: bool = False,
        writes: bool = False,
        fields: Mapping[str, str] | None = None,
        document_id: str = "",
    ) -> tuple[Reply, Node]:
        """Try the nodes in order, and return the first successful response with its node. A 404 counts as successful.

        - `call` is the request, or a function that makes the request for a given node.
        - `is_balanced` lets the request go to another node than the preferred one, if reads are balanced.
        - `is_once` forbids trying a second node after one may have carried the request out. NoAnswer is raised then.
        - `writes` says that the request changes something, and that repeating it is safe. Once an attempt may have
          arrived, any failure is raised as OutcomeNotKnown, because every other error means that nothing has changed.
        - `document_id` takes the place of `Call.document_id` when `call` is a function.

        Raises the server's error, or NodesNotReachable.
        """
        in_doubt: list[str] = []
        try:
            try:
                return self._send_to_first(call, is_balanced, is_once, fields, document_id, in_doubt)
            except UnknownOutcome as error:  # The node has forwarded it to a member that it now avoids.
                if is_once or not self.is_sharded:
                    raise
                in_doubt.append(str(error))
            return self._send_to_first(call, is_balanced, is_once, fields, document_id, in_doubt)
        except PynoriError as error:
            if not (writes and in_doubt):
                raise
            raise OutcomeNotKnown(f"the change may or may not be made: {in_doubt[0]}. Then: {error}") from error

    def _send_to_first(
        self,
        call: Call | Callable[[Node], Call],
        is_balanced: bool,
        is_once: bool,
        fields: Mapping[str, str] | None,
        document_id: str,
        in_doubt: list[str],
    ) -> tuple[Reply, Node]:
        """Do what `send` does, and add to `in_doubt` the reason of each failed attempt that may have had an effect."""
        reasons: list[str] = []
        refusal: PynoriError | None = None
        mismatch: ProtocolMismatch | None = None
        shard = None
        if self._shards is not None:
            shard = self.shard_of(call.document_id if isinstance(call, Call) else document_id)
        fields = fields or {}
        lacking_urls: set[str] = set()
        for node in self._candidates(is_balanced, shard, lacking_urls, reasons):
            self.check_open()
            try:
                node_call = call if isinstance(call, Call) else call(node)
                reply = None if shard is None else self._exchange_with_shard(node, shard, node_call, fields)
                if reply is None:
                    reply = self.exchange(node, node_call, fields)
            except NoAnswer as error:
                node.has_failed = True
                if is_once and error.was_sent:
                    raise
                if isinstance(error, OtherProtocol):
                    mismatch = error.mismatch
                reasons.append(str(error))
                if error.was_sent:
                    in_doubt.append(reasons[-1])
                continue
            node.has_failed = reply.status in REFUSED
            if reply.status < 400 or reply.status in _EMPTY or (node_call.is_optional and reply.status in (403, 405)):
                return reply, node
            if reply.status not in REFUSED:
                raise reply.error()
            refusal = reply.error()
            reasons.append(f"{node.url} says: {refusal}")
            if isinstance(refusal, DatabaseDoesNotExist):
                lacking_urls.add(node.url)
            if isinstance(refusal, RequestTimeout):  # the cluster may yet agree on a command with a request id
                in_doubt.append(reasons[-1])
        if mismatch is not None:
            raise mismatch
        if isinstance(refusal, DatabaseDoesNotExist | DatabaseDisabled | DocumentLocked | Overloaded):
            raise refusal
        raise not_reachable(
            self._name,
            list(dict.fromkeys(reasons)),
            has_refusal=refusal is not None,
            may_await_majority=refusal is None and self.is_strong and len(self.nodes) > 1 and bool(in_doubt),
        )

    def _exchange_with_shard(self, node: Node, shard: Shard, call: Call, fields: Mapping[str, str]) -> Reply | None:
        """Send a call directly to its shard, if `node` is that shard's node.

        Return None if it is not, or if the shard refuses. Nothing was done then, and the caller addresses the whole
        database.
        """
        if shard.node is not node or call.may_span_shards:
            return None
        path = database_path(shard.name, call.path.removeprefix(database_path(self._name, "")))
        reply = self.exchange(node, msgspec.structs.replace(call, path=path), fields)
        if reply.status not in REFUSED and reply.fields.get(CODE_FIELD.lower()) != WrongShard.code:
            return reply
        with contextlib.suppress(NoAnswer, DatabaseDoesNotExist, Forbidden):
            self._refresh(node)
        return None

    def refuse_multi_master(self, purpose: str, asks_node: bool = False) -> None:
        """Raise InvalidArgument if the database is multi-master, or Unavailable while it is being converted.

        With `asks_node`, the known topology is not enough.
        """
        if not (asks_node or self._is_multi_master):
            return
        _, node = self.send(self._statistics)  # Its response brings a changed topology.
        if self._is_multi_master:
            with contextlib.suppress(NoAnswer):
                self._refresh(node)  # The start of a conversion changes no etag.
        if self._is_multi_master:
            raise multi_master_error(purpose, self._name, self._is_converting)

    def _refresh(self, node: Node) -> None:
        topology = self._discovery.ask(node)
        if topology.etag >= self._topology_etag:
            self._follow(topology)

    def exchange(self, node: Node, call: Call, fields: Mapping[str, str]) -> Reply:
        """Send a request to one node, and return its response whatever the status. Raises: NoAnswer.

        If the response says that the topology or the client configuration has changed, they are fetched again.
        """
        if self._abandoned and (refusal := self._settle_abandoned(node)) is not None:
            return refusal
        return self._exchange(node, call, fields)

    def abandon(self, question: Call) -> None:
        """Note an interrupted write, by the request that asks for its outcome (`abandoned.py`)."""
        with self._lock:
            self._abandoned += (AbandonedWrite(question),)

    def _settle_abandoned(self, node: Node) -> Reply | None:
        """Ask a node about the abandoned writes, and return its response if it refuses. Raises: NoAnswer."""
        for write in self._abandoned:
            if node.url in write.asked_urls:
                continue
            try:
                reply = self._exchange(node, write.question, {})
            except OtherProtocol as error:
                raise OtherProtocol(error.mismatch, was_sent=False) from None
            except NoAnswer as error:
                raise NoAnswer(str(error), was_sent=False) from error
            if reply.status in REFUSED:
                return reply
            with self._lock:
                write.asked_urls.add(node.url)
                if write.asked_urls.issuperset(known.url for known in self.nodes) or tells_outcome(reply):
                    self._abandoned = tuple(other for other in self._abandoned if other is not write)
        return None

    def _exchange(self, node: Node, call: Call, fields: Mapping[str, str]) -> Reply:
        fields = {**self.etag_fields, **fields} if fields else self.etag_fields
        if call.tells_stamp:
            fields = {**fields, STAMP_FIELD: "true"}
        is_watched = self.is_strong and len(self.nodes) > 1
        if is_tracing():
            with traced_request(node.url, self._name, _route_of(call)) as trace_fields:
                reply = node.send(call, self.timeout_ms, {**trace_fields, **fields}, is_watched)
        else:
            reply = node.send(call, self.timeout_ms, fields, is_watched)
        if reply.status in LOST or (reply.status in REFUSED and not is_of_server(reply.fields)):
            raise NoAnswer(f"{node.url} did not respond: a proxy returned {reply.status}", True, reply.status == 504)
        head = reply.fields
        ticket = head.get(_TICKET_KEY, "")
        if reply.status < 300 and (call.tells_ticket or (ticket and is_strong_ticket(ticket))):
            (self.shard_of(call.document_id) or node).ticket = ticket
            with self._lock:
                self.is_strong = self.is_sharded or is_strong_ticket(ticket)
        try:
            if "refresh-topology" in head or reply.status == 410:
                self._refresh(node)
            if "refresh-client-configuration" in head:
                self._configure(node)
        except NoAnswer, DatabaseDoesNotExist, Forbidden:  # The next response says it again.
            pass
        return reply

    def _follow(self, topology: Topology) -> None:
        """Adopt a topology, and keep what is known about the nodes that remain in it.

        The etag of a strong database never falls, because it fences nodes that were started from an old image.
        """
        with self._lock:
            if topology.etag < self._strong_etag:
                return
            known_nodes = {node.url: node for node in self.nodes}
            nodes = []
            for listed_node in topology.nodes:
                address = Address.parse(listed_node.url)
                nodes.append(known_nodes.get(str(address)) or self._discovery.create_node(address))
                nodes[-1].is_member = listed_node.server_role == "Member"
            self.nodes, self._topology_etag = nodes, topology.etag
            self.etag_fields = {**self.etag_fields, _TOPOLOGY_FIELD: str(topology.etag)}
            self.is_strong = topology.is_strong or bool(topology.shards)
            self._is_multi_master = topology.is_multi_master
            self._is_converting = topology.is_converting
            self._strong_etag = topology.etag if topology.is_strong else 0
            by_url = {listed.url: node for listed, node in zip(topology.nodes, nodes, strict=True)}
            self._shards = ShardTable(topology.shards, by_url) if topology.shards else None
        self._discovery.remember(topology)

    def _configure(self, node: Node) -> None:
        """Fetch the client configuration from a node, and adopt its setting for the balancing of reads."""
        reply = node.send(Call("GET", database_path(self._name, "/configuration/client")), self.options.timeout_ms)
        if reply.status == 200:
            response_json = reply.json()
            configuration = response_json["Configuration"] or {}
            wanted = "" if configuration.get("Disabled") else str(configuration.get("ReadBalanceBehavior"))
            with self._lock:
                self._balance = BALANCES.get(wanted, self.options.read_balance)
                self.etag_fields = {**self.etag_fields, _CONFIGURATION_FIELD: str(response_json["Etag"])}

    # ---- the order of nodes

    def preferred(self) -> Node:
        return min(self.nodes, key=lambda node: node.has_failed)

    def next_node(self) -> Node:
        """Return the node that the next request tries first."""
        return self._order(is_balanced=False)[0]

    @property
    def is_sharded(self) -> bool:
        return self._shards is not None

    @property
    def shards(self) -> ShardTable | None:
        return self._shards

    def shard_of(self, id: str) -> Shard | None:
        """Return the shard that holds a document, if the database is sharded."""
        shards = self._shards
        return shards.shard_of(id) if shards is not None and id else None

    def _candidates(
        self, is_balanced: bool, shard: Shard | None, lacking_urls: set[str], reasons: list[str]
    ) -> Iterator[Node]:
        """Yield each node once, best first, including those that a new topology adds meanwhile.

        The caller adds to `lacking_urls` the nodes that respond without the database. They may still know the topology.
        Given addresses that refuse to tell it add to `reasons`.
        """
        self._used_ms = _now_ms()
        nodes = self.nodes
        if len(nodes) > 1:
            self._return_to_preferred()
        tried: set[str] = set()
        if len(nodes) == 1:
            tried.add(nodes[0].url)
            yield nodes[0]
        elif shard is not None and shard.node is not None and not shard.node.has_failed:
            tried.add(shard.node.url)
            yield shard.node
        for is_last_round in (False, True):
            while node := next(
                (candidate for candidate in self._order(is_balanced) if candidate.url not in tried), None
            ):
                tried.add(node.url)
                yield node
            if is_last_round:
                return
            if (topology := self._discovery.again(tried - lacking_urls, reasons)) is not None:
                self._follow(topology)

    def _return_to_preferred(self) -> None:
        """Now and then, wait briefly for the preferred node to get what this client has written to another node.

        A client that keeps writing would otherwise never go back, since the preferred node would always be behind.
        """
        node = self.preferred()
        if node.has_failed or _now_ms() < self._next_return_ms:
            return
        deadline_ms = _now_ms() + limits.NODE_RETURN_WAIT_MS
        while self._order(False)[0] is not node and not node.has_failed and _now_ms() < deadline_ms:
            self._next_return_ms = _now_ms() + limits.NODE_RETURN_PERIOD_MS
            self._probe(node)

    def _order(self, is_balanced: bool) -> list[Node]:
        """Return the nodes, best first: failed ones come last, and before them those that lack this client's writes.

        A balanced read puts its chosen node in front. This also starts the probing thread when it is needed.
        """
        if len(self.nodes) == 1:
            return self.nodes
        with self._lock:
            written = self._written if self._shards is None and not self.is_strong else {}
            behind = {node for node in self.nodes if not covers(node.has, written)}
            order = sorted(self.nodes, key=lambda node: (node.has_failed, node in behind))
            if self._needs_probes() and (self._prober is None or not self._prober.is_alive()):
                with contextlib.suppress(RuntimeError):  # the program ends
                    self._prober = threads.start("prober", self._probe_all)
        up_to_date = [node for node in order if node.is_member and not node.has_failed and node not in behind]
        if not is_balanced or self._balance == "none" or not up_to_date:
            return order
        if self._balance == "fastest":
            return [min(up_to_date, key=lambda node: node.answer_ms), *order]
        return [up_to_date[next(self._turns) % len(up_to_date)], *order]

    def note_written(self, node: Node, vectors: Iterable[str]) -> None:
        """Remember a write of this client, so that its reads go to nodes that have it."""
        if self.is_strong:
            return
        counts = greatest_counts(vectors)
        with self._lock:
            written = merged(self._written, counts)
            node.has = written if node.has == self._written else merged(node.has, counts)
            self._written = written

    def known_versions(self) -> tuple[Counts, Counts]:
        """Return two change vectors that together cover most versions that exist now, and none that is written later.

        After a lost response, they tell which documents are certainly older than the write. Raises as `send` does.
        """
        if self.is_strong:  # Any member tells the outcome by the request id.
            return {}, {}
        if _now_ms() >= self._existing_due_ms and self._shards is None:  # a write must not depend on all shards
            self._existing = _counts_in(self.send(self._statistics)[0])
            self._existing_due_ms = _now_ms() + limits.KNOWN_VECTOR_AGE_MS_MAX
        return self._existing, self._written

    def ticket_of(self, node: Node, document_id: str = "") -> str:
        """Return the prefix for a node's request ids, asking the node if necessary; "" if it takes no request ids.

        In a sharded database the prefix is that of the document's shard, through whichever node.

        Raises NoAnswer with `was_sent` false, because the write itself has not been sent.
        """
        shard = self.shard_of(document_id)
        issuer = shard or node
        if (ticket := issuer.ticket) is not None:
            return ticket
        path = database_path(self._name, "/stats", {"shardNumber": shard and shard.number})
        try:
            self.exchange(node, Call("GET", path, tells_ticket=True, document_id=document_id), {})
        except OtherProtocol:
            raise
        except NoAnswer as error:
            raise NoAnswer(str(error), was_sent=False) from error
        return (self.shard_of(document_id) or node).ticket or ""

    # ---- probes

    def _needs_probes(self) -> bool:
        is_wanted = self._balance != "none" or any(node.has_failed for node in self.nodes)
        return is_wanted and _now_ms() - self._used_ms < limits.NODE_PROBING_MS

    def _probe_all(self) -> None:
        while not self.closed.wait(limits.NODE_PROBE_MS / 1_000) and self._needs_probes():
            for node in self.nodes:
                if node.has_failed or self._balance != "none":
                    self._probe(node)

    def _probe(self, node: Node) -> None:
        """Learn whether a node responds, how fast, and which writes it has."""
        began_ms = _now_ms()
        timeout_ms = min(self.options.timeout_ms, limits.NODE_CONNECT_MS)
        try:
            vector = self._ask_vector(node, timeout_ms)
        except NoAnswer, KeyError, msgspec.DecodeError:
            node.has_failed = True
            return
        node.answer_ms = (node.answer_ms + _now_ms() - began_ms) / 2
        with self._lock:
            node.has, node.has_failed = merged(node.has, vector), False

    def _ask_vector(self, node: Node, timeout_ms: int) -> Counts:
        """Return a node's change vector.

        A node of a sharded database has none, and counts as healthy even while a shard is down. It is only asked for
        the topology, and the result is empty.
        """
        if self._shards is None:
            fields = {READ_CONSISTENCY_FIELD: "strong"} if self.is_strong else None  # A minority counts as failed.
            return _counts_in(node.send(self._statistics, timeout_ms, fields))
        if node.send(Call("GET", with_query("/topology", name=self._name)), timeout_ms).status != 200:
            raise NoAnswer(f"{node.url} does not serve the database", was_sent=False)
        return {}


def _route_of(call: Call) -> str:
    """Return the method and the path of a request, without its database and its query, which may contain values."""
    path = call.path.partition("?")[0]
    return f"{call.method} {re.sub('^/databases/[^/]+', '', path)}"


def _counts_in(statistics: Reply) -> Counts:
    return counts_of(statistics.json()["DatabaseChangeVector"] or "")
