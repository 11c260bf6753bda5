"""`Request`, which is what a handler receives, and `Route`, which leads a request to its handler.

`Route.call` is the only way to a handler. A connection calls it for each request, and a multi-get for each request
inside it. It checks the caller's permission and writes the audit log. It also deals with these cases:

- A request may name the cluster and the database that it is meant for, and then reaches no other (`binding.py`).
- A client may have a later topology of a strong database than this node. The node then has to catch up first.
- A write with an idempotency key reaches its handler only the first time.
- A request for a sharded database goes to the route's sharding rule first.
- A request for an unloaded database waits until the database is loaded.
- A request for a strong database goes through the route's rule for those, which mostly waits at a read barrier.
- RavenDB accepts NaN and single quotes in JSON. If a handler refuses a body that has them, the body is rewritten as
  strict JSON and the handler is called again.
- A handler may refuse a request only because this node's copy of the cluster's state is behind. The handler is then
  called again once the node has caught up, so that a client can move freely from node to node.

The official clients send odd query strings: a leading `&`, a second `?`, keys without a value, repeated keys, keys in
any case or with a stray blank. `Request.query` accepts them all, and fails only on bytes that are not UTF-8. The names
of header fields are lower-case bytes.

Cross-site requests are refused, because a browser sends its client certificate whichever page asks, and its cookie for
all pages of the same domain. The browser names the asking page in `Sec-Fetch-Site` and `Origin`, which no page can
forge. Other clients send neither field, or name the server itself.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Collection, Coroutine, Mapping
from dataclasses import dataclass, replace
from enum import Enum
from functools import lru_cache, partial
from hashlib import sha256
from types import CoroutineType
from typing import Any, ClassVar, NoReturn, Protocol, TypeVar
from unicodedata import normalize
from urllib.parse import quote, unquote_to_bytes

import msgspec
from pynori_core.base import let_go, xxh3_64_of
from pynori_core.encoding import strict_json
from pynori_core.http import RequestBase

from pynori.cluster.commands.requests import check_id
from pynori.cluster.consensus.bound_requests import replaced_error, run_bound
from pynori.cluster.model.records import values_id
from pynori.cluster.model.sharding import ShardMap, plain_name
from pynori.cluster.model.strong import is_strong
from pynori.cluster.model.topology_etags import DIGITS_WITH_MODE, parse_strong
from pynori.documents.database import Database
from pynori.documents.wire import CLUSTER_FIELD, LITERAL_IDS_FIELD
from pynori.errors import (
    BadRequest,
    DatabaseDisabled,
    DatabaseDoesNotExist,
    DatabaseNotLoaded,
    DatabaseNotRelevant,
    Forbidden,
    InvalidArgument,
    OperationFailed,
    PynoriError,
    Unavailable,
)
from pynori.http.core import binding
from pynori.http.core.access import ANYBODY, Caller, Permission
from pynori.http.core.audit import AuditLine
from pynori.http.core.body import BodyStream
from pynori.http.core.body_values import KEPT_AS_TEXT, check_values
from pynori.http.core.expiry import documents_met_by, must_settle
from pynori.http.core.hello import END_MARK_NAME, HELLO_NAME, OWN_HELLO, check_client
from pynori.http.core.idempotency import IDEMPOTENCY_KEY, IdempotentRequests, hash_request
from pynori.http.core.response import Answer, Reply, Response, settle
from pynori.http.core.stopping import StoredWaits
from pynori.letters import to_lower
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX, REQUEST_BODY_SIZE_BYTES_MAX, UNREAD_BODY_SIZE_BYTES_MAX
from pynori.protocol.fields import is_bound_by_name, split_identity
from pynori.runtime.net.address import at_host
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.memory_budget import Budget, Claim
from pynori.server.base.operations import Operation, Operations
from pynori.server.databases.databases import Followed
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.security.audit import AuditLog
from pynori.server.server import Server

OWN_SITES = (b"same-origin", b"none")  # none: the user has typed the address
PAGES = ("/", "/studio", "/studio/{file}")  # paths of routes; a link may lead there from anywhere


def is_cross_site(fields: dict[bytes, bytes], route_path: str) -> bool:
    """Return whether a browser sent this request for a page of another site. A link to one of PAGES is allowed."""
    if fields.get(b"sec-fetch-site", b"none") not in OWN_SITES:
        return not (route_path in PAGES and fields.get(b"sec-fetch-dest") == b"document")
    origin = fields.get(b"origin")
    return origin is not None and _plain(origin) != _plain(b"https://" + fields.get(b"host", b""))


def _plain(origin: bytes) -> bytes:
    return to_lower(origin).removesuffix(b":443")


Form = TypeVar("Form")
Handler = Callable[["Request"], Reply]
StrongRule = Callable[["Request", StrongInstance, Handler], Reply]

REQUEST_ID = "raft-request-id"  # the query key with the client's id for a change, by which a retry is recognized
# The query keys that say what such a change is. The others, such as timeouts, may differ in a repetition.
_KEYS_OF_CHANGES = ("key", "index", "name", "value", "force")
LITERAL_IDS = LITERAL_IDS_FIELD.lower().encode()
TOPOLOGY_ETAG = b"topology-etag"
_TOPOLOGY_FIELDS_MAX = 256  # parsed values of that field that are kept; each request to a strong database has one
CLUSTER = CLUSTER_FIELD.lower().encode()
ANY_ETAG = "*"
ETAG_LIST = re.compile(r'(?:W/)?"[^"]*"(?:[ \t]*,[ \t,]*(?:W/)?"[^"]*")+')
JSON_START = re.compile(rb"[ \t\r\n]*[{\[]")
# These errors depend on this node's copy of the cluster's state, and are raised before a request changes anything.
NOT_SERVED_HERE = (DatabaseDoesNotExist, DatabaseNotRelevant, DatabaseDisabled)
REFUSED = (BadRequest, OperationFailed)  # The same holds for these, on routes that are about that state.


def decode_percent(text: str) -> str:
    """Percent-decode as UTF-8. Raises InvalidArgument when the bytes are not UTF-8."""
    try:
        return unquote_to_bytes(text).decode("utf-8")
    except UnicodeDecodeError:
        raise InvalidArgument(f"a percent-encoded string must be UTF-8, got '{text}'") from None


def one_spelling(database_name: str) -> str:
    """Normalize a database's name to Unicode NFC, because some systems send a letter and its accent separately."""
    return database_name if database_name.isascii() else normalize("NFC", database_name)


class Body(Enum):
    """How the request's body reaches the handler."""

    NONE = "none"  # there is none to read; a small one is passed over
    WHOLE = "whole"  # collected before the handler is called
    STREAM = "stream"  # read by the handler while it arrives


class Sharding(Protocol):
    """How a route serves a sharded database."""

    @property
    def text(self) -> str: ...
    @property
    def is_gated(self) -> bool: ...

    def orchestrate(self, request: Request) -> Reply | None:
        """Serve a request for a sharded database, or for one of its shards. None: the ordinary handler does."""

    def read_on_shard(self, run: Handler, request: Request) -> Reply:
        """Call `run` for a read, which in a shard may first have to wait for a batch over several."""


@dataclass(frozen=True, slots=True)
class Route:
    """One row of the table of routes."""

    method: str
    path: str
    handler: Handler  # run by `call` alone
    permission: Permission
    body: Body = Body.NONE
    body_size_bytes_max: int = UNREAD_BODY_SIZE_BYTES_MAX
    operation: str = ""  # under which its requests are counted; "": not at all
    multipart: Handler | None = None  # takes the place of `handler` for a body in parts, which it reads as a stream
    is_audited: bool = False  # its requests go into the audit log; true by itself for what an administrator changes
    reads_values: bool = False  # its handler asks for `Request.json`, so a thread reads a long body beforehand
    loads: bool = True  # an idle database is loaded first; else only when the handler asks for it
    sharding: Sharding | None = None  # how a route of a database serves a sharded one; see `http/sharding/table.py`
    strong: StrongRule | None = None  # how it serves a strong one; see `http/strong/table.py`
    settles_expiry: bool = False  # It may meet documents, and is not needed in a minority. Set with `strong`.

    def __post_init__(self) -> None:
        if self.permission >= Permission.DATABASE_ADMIN and self.method != "GET":
            object.__setattr__(self, "is_audited", True)

    def for_fields(self, fields: dict[bytes, bytes]) -> Route:
        """Return this route, or its streaming variant if the header fields announce a multipart body."""
        if self.multipart is None or fields.get(b"content-type", b"")[:10].lower() != b"multipart/":
            return self
        return replace(self, handler=self.multipart, body=Body.STREAM)

    def call(self, request: Request, is_admitted: bool = False) -> Reply:
        """Check the caller's permission and run the handler, with the retries that the module's docstring lists.

        `is_admitted` skips the check and the audit log, for a request that has already passed them. Raises Forbidden as
        `admit` does, and whatever the handler raises.
        """
        if request.caller is not ANYBODY and not is_admitted:
            self.admit(request)
            if self.is_audited and request.audit_line is None and (line := request.begin_audit()):
                return line.follow(partial(self.call, request, is_admitted=True))
        hello = request.fields.get(HELLO_NAME)
        if hello != OWN_HELLO and (hello is not None or END_MARK_NAME in request.fields):
            check_client(request.method, request.path, request.fields)
        if CLUSTER in request.fields and (name := _bound_name(request)):
            binding.require_cluster(request.listener.server.state, request.fields[CLUSTER], name)
        if len(request.fields.get(TOPOLOGY_ETAG, b"")) >= DIGITS_WITH_MODE and _is_client_ahead(request):
            return self._call_caught_up(request)
        reply = self._call_held(request) if request.listener.is_held() else self._dispatch(request)
        if type(reply) is CoroutineType and CLUSTER in request.fields and (name := _bound_name(request)):
            _, database_id = split_identity(request.fields[CLUSTER])
            if database_id:
                return run_bound(name, database_id, reply)
        return reply

    def _call_held(self, request: Request) -> Reply:
        """Serve a request on a node that its cluster has yet to confirm. Raises Unavailable."""
        doubt = request.listener.server.state.recovery.doubt
        if self.path.startswith("/admin/databases") and self.method != "GET" and doubt.needs_operator:
            raise Unavailable(doubt.refusal())
        name = _database_of(request)
        return self._call_confirmed(request, name) if name else self._dispatch(request)

    async def _call_confirmed(self, request: Request, database_name: str) -> Answer:
        await request.server.databases.wait_for_confirmation(database_name)
        return await settle(self._dispatch(request))

    def _dispatch(self, request: Request) -> Reply:
        if _is_for_other_database(request):
            return self._call_if_behind(request)
        if IDEMPOTENCY_KEY in request.fields and self._runs_once(request):
            return self._call_once(request)
        if request.listener.sharded and not request.is_routed and (reply := self._orchestrate(request)) is not None:
            return reply
        unloaded = request.listener.unloaded
        if unloaded and self.loads and to_lower(request.database_name) in unloaded:
            return self._watch(request, self._call_loaded(request, request.database_name))
        run: Handler = self._run_handler
        if request.listener.sharded and self.sharding is not None and not request.is_write:
            run = partial(self.sharding.read_on_shard, run)
        if request.listener.strong_groups or request.listener.converted:
            return self._run_by_rule(request, run)
        return run(request)

    async def _call_if_behind(self, request: Request) -> Answer:
        """Refuse a request for another database of its name, unless this node has yet to hear of that one."""
        name = _bound_name(request)
        request.require(Permission.READ, database_name=name)  # The refusal tells that the name is in use.
        await request.server.databases.catch_up(name)
        _refuse_other_database(request)
        return await settle(self._dispatch(request))

    async def _call_caught_up(self, request: Request) -> Answer:
        """Serve a request once this node has the topology that its client has seen."""
        state = request.server.state
        refusal = f"node {state.node_tag} has an older state of this strong database than the client"
        try:
            await state.driver.read_barrier()
        except PynoriError as error:
            raise Unavailable(f"{refusal}, and cannot catch up: {error.message}") from error
        _refuse_other_database(request)
        if _is_client_ahead(request):
            raise Unavailable(f"{refusal}. If its cluster was restored or replaced on purpose, restart the client.")
        return await settle(self.call(request, is_admitted=True))

    def _run_by_rule(self, request: Request, run: Handler) -> Reply:
        """Call `run`, through the route's rule if the database is strong."""
        if self.strong is None:
            return run(request)
        name = to_lower(request.database_name)
        opened, _ = request.listener.server.databases.look_up(name)
        if opened is not None and opened.strong is not None:
            return self.strong(request, opened.strong, run)
        if opened is None or (name in request.listener.converted and opened.mode.is_switching):
            return self._run_in_known_mode(request, self.strong, run)
        return run(request)

    async def _run_in_known_mode(self, request: Request, rule: StrongRule, run: Handler) -> Answer:
        """Serve a database that may be strong by the time at which a handler reads it.

        It may be about to open. Or it is fenced for a conversion, which the other nodes may have finished.
        """
        server = request.server
        name = to_lower(request.database_name)
        opened, _ = server.databases.look_up(name)
        if opened is not None and opened.mode.is_switching:
            await server.state.driver.read_barrier()
            if is_strong(server.state.records.shared(name)):
                await opened.mode.wait_for_switch()
            opened, _ = server.databases.look_up(name)
        instance = None if opened is None else opened.strong
        return await settle(run(request) if instance is None else rule(request, instance, run))

    def _must_settle(self, request: Request) -> bool:
        """Return whether expired documents have to be deleted first.

        That holds for Pynori's clients, on a shard for all, and for any write that may need their unique values.
        """
        is_for_all_calls = HELLO_NAME in request.fields or request.is_routed
        if not (self.settles_expiry and (is_for_all_calls or self.permission is Permission.WRITE)):
            return False
        opened, _ = request.listener.server.databases.look_up(to_lower(request.database_name))
        if opened is None or not (is_for_all_calls or opened.database.unique_rules):
            return False
        return opened.time_rules.is_due() and must_settle(request, opened.database)

    async def _settle_and_handle(self, request: Request) -> Answer:
        opened = request.open_database()
        await opened.time_rules.settle(meets=documents_met_by(request, opened.database))
        return await settle(self.handler(request))

    def _handle(self, request: Request) -> Reply:
        return self._settle_and_handle(request) if self._must_settle(request) else self.handler(request)

    def _run_handler(self, request: Request) -> Reply:
        try:
            reply = self._settle_and_handle(request) if self._must_settle(request) else self.handler(request)
        except DatabaseNotLoaded as error:  # one that the request names elsewhere than in its path
            return self._call_loaded(request, error.name)
        except PynoriError as error:
            if not (self._may_be_behind(error) or self._may_be_lenient(request, error)):
                raise
            return self._after_refusal(request, error, request.followed())
        if type(reply) is Response:
            is_missing = reply.status == 404 and self._is_about_state
            return self._call_again(request, reply, request.followed()) if is_missing else reply
        return self._watch(request, reply) if isinstance(reply, CoroutineType) else reply

    def _orchestrate(self, request: Request) -> Reply | None:
        """Serve a request for a sharded database by the route's rule. Return None if the handler has to serve it."""
        if (
            self.sharding is None
            or request.is_routed
            or to_lower(request.database_name) not in request.listener.sharded
        ):
            return None
        try:
            reply = self.sharding.orchestrate(request)
        except BadRequest as error:
            if not self._may_be_lenient(request, error):
                raise
            return self._orchestrate_strictly(request, error)
        if type(reply) is CoroutineType and request.body:
            return self._watch_orchestrator(request, reply)
        return reply

    async def _watch_orchestrator(self, request: Request, reply: Reply) -> Answer:
        try:
            return await settle(reply)
        except BadRequest as error:
            refusal = error
        return await self._orchestrate_strictly(request, refusal)

    async def _orchestrate_strictly(self, request: Request, refusal: BadRequest) -> Answer:
        """Run a request again if it was refused for JSON that is not strict."""
        if not (self._may_be_lenient(request, refusal) and await request.make_strict()):
            raise refusal
        return await settle(self._orchestrate(request) or self._run_by_rule(request, self._handle))

    def _runs_once(self, request: Request) -> bool:
        """Whether the idempotency key of a request applies to this call."""
        is_query = self.method == "POST" and self.permission <= Permission.READ and not self.is_audited
        is_write = self.method not in ("GET", "HEAD") and not is_query
        lacks_body = self.body is Body.STREAM and request.stream is None  # `intake.preparing` calls the real route next
        return is_write and not lacks_body and request.fields[IDEMPOTENCY_KEY] != b""

    async def _call_once(self, request: Request) -> Answer:
        """Run the handler, unless the caller has sent the same request with the same idempotency key before."""
        request.fields = dict(request.fields)  # requests with the same head share their fields
        key = request.fields.pop(IDEMPOTENCY_KEY)
        state, name = request.listener.server.state, request.database_name
        group_id = state.records.group_id(name) if name and state.records.has(name) else ""  # new after a deletion
        parts = [key, *(part.encode() for part in (request.caller.id, group_id, request.method, request.url))]
        request_hash = await hash_request(parts, request.body)
        run = partial(self.call, request, is_admitted=True)
        return await request.listener.idempotent_requests.run_once(request_hash, request.url, request.stream, run)

    @property
    def _is_about_state(self) -> bool:
        """Whether the route is about databases and their definitions, not about documents."""
        return not self.operation and self.permission is not Permission.NONE

    def _may_be_behind(self, error: PynoriError) -> bool:
        """Whether a node that knows more of the cluster's state might not raise this."""
        if self.body is Body.STREAM:
            return False  # a streamed body cannot be read a second time
        if error.is_partly_done:
            return False
        return isinstance(error, NOT_SERVED_HERE) or (self._is_about_state and isinstance(error, REFUSED))

    async def _watch(self, request: Request, reply: Coroutine[Any, Any, Answer]) -> Answer:
        """Await a handler's coroutine, and pass an error on to `_after_refusal`."""
        try:
            return await reply
        except PynoriError as error:
            refusal = error
        return await self._after_refusal(request, refusal, request.followed())

    def _may_be_lenient(self, request: Request, error: PynoriError) -> bool:
        """Return whether the error may be due to NaN or single quotes in a JSON body.

        A retry is then safe, because no handler writes before it has parsed its body.
        """
        return self.body is Body.WHOLE and isinstance(error, BadRequest) and JSON_START.match(request.body) is not None

    async def _after_refusal(self, request: Request, refusal: PynoriError, followed: Followed) -> Answer:
        """Run the handler again if lenient JSON or an outdated state explains its error. Otherwise raise the error."""
        if self._may_be_lenient(request, refusal) and await request.make_strict():
            try:
                return await settle(self.handler(request))
            except PynoriError as error:
                refusal = error
        if not self._may_be_behind(refusal):
            raise refusal
        return await self._call_again(request, refusal, followed)

    async def _call_loaded(self, request: Request, database_name: str) -> Answer:
        await request.server.databases.loading.load(database_name)
        _refuse_other_database(request)
        return await settle(self._orchestrate(request) or self._run_by_rule(request, self._handle))

    async def _call_again(self, request: Request, refusal: PynoriError | Response, followed: Followed) -> Answer:
        """Run the handler again if this node was behind the cluster when it refused; else the refusal holds.

        `followed` dates from the refusal, because the node may catch up by itself before this coroutine starts.
        """
        if await request.server.databases.catch_up(request.database_name, followed):
            return await self._call_loaded(request, request.database_name)
        if isinstance(refusal, PynoriError):
            raise refusal
        return refusal

    def admit(self, request: Request) -> None:
        """Raise Forbidden if the caller lacks the route's permission, or if a page of another site sent the request."""
        if (request.caller.thumbprint or request.caller.token_id) and is_cross_site(request.fields, self.path):
            request.refuse("cross-site requests are not allowed, and 'Origin' or 'Sec-Fetch-Site' names another site")
        request.require(self.permission)


def _database_of(request: Request) -> str:
    """Return the name of the database that a request uses or whose topology it asks for, or ""."""
    return request.text("name") if request.route.path == "/topology" else request.database_name


def _bound_name(request: Request) -> str:
    """Return the name of the database to which the identity in a request applies, or ""."""
    if request.database_name or not is_bound_by_name(request.method, request.route.path):
        return request.database_name
    return one_spelling(request.text("name"))


def _is_for_other_database(request: Request) -> bool:
    """Return whether a request names another database than the one that this node knows by its name."""
    identity = request.fields.get(CLUSTER)
    state = request.listener.server.state
    return identity is not None and binding.is_other_database(state, identity, _bound_name(request))


def _refuse_other_database(request: Request) -> None:
    """Raise DatabaseDoesNotExist if `_is_for_other_database`. A name may pass on whenever a request waits."""
    if _is_for_other_database(request):
        raise replaced_error(_bound_name(request))


def _is_client_ahead(request: Request) -> bool:
    """Return whether a client has a later strong topology than this node, which would serve it without a majority."""
    known_etag = _parse_strong_field(request.fields[TOPOLOGY_ETAG])
    if not known_etag:
        return False
    listener = request.listener
    # RavenDB's clients take any topology after a failure, so they must not be given an older one.
    name = _database_of(request)
    key = to_lower(name)
    records = listener.server.state.records
    if known_etag > listener.topology_etag(name) and records.has(key):
        voters = records.voters(key)
        if voters is None or voters.quorum == 1:
            return True
    opened, _ = listener.server.databases.look_up(key)
    if opened is None or opened.strong is not None or not records.has(key):
        return False
    return opened.group_id != records.group_id(key)  # An earlier database of the same name is still open.


@lru_cache(maxsize=_TOPOLOGY_FIELDS_MAX)
def _parse_strong_field(field: bytes) -> int:
    return parse_strong(_unquote_etag(field))


def _unquote_etag(field: bytes) -> str:
    return field.decode("latin-1").strip().removeprefix("W/").strip('"')


def whole(method: str, path: str, handler: Handler, permission: Permission, operation: str = "") -> Route:
    """A route whose body is read as a whole, and becomes JSON values."""
    return replace(raw(method, path, handler, permission, operation), reads_values=True)


def raw(method: str, path: str, handler: Handler, permission: Permission, operation: str = "") -> Route:
    """A route whose body is read as a whole, and whose handler has its own way to decode it."""
    return Route(method, path, handler, permission, Body.WHOLE, REQUEST_BODY_SIZE_BYTES_MAX, operation)


def audited(route: Route) -> Route:
    """The route with each of its requests in the audit log."""
    return replace(route, is_audited=True)


def answering(error: PynoriError) -> Route:
    """Return a route that always raises this error, for a request that is refused before it has a real route."""

    def refuse(request: Request) -> Reply:
        raise error

    return Route("", "", refuse, Permission.NONE)


class RequestListener(Protocol):
    """The part of the `Listener` that handlers use."""

    server: Server
    routes: tuple[Route, ...]
    unloaded: Collection[str]  # the lower-case names of the databases that a request has to load first
    is_held: Callable[[], bool]  # whether a request may have to wait for the node's confirmation
    sharded: Mapping[str, ShardMap]  # by the lower-case names of sharded databases, and of their shards
    strong_groups: Collection[int]  # empty until the cluster has its first strong database
    converted: Collection[str]  # the lower-case names of the databases whose consistency has begun to change here
    audit: AuditLog | None
    bodies: Budget
    answers: Budget
    stored_waits: StoredWaits
    idempotent_requests: IdempotentRequests
    workers: set[asyncio.Protocol] | None  # of subscriptions; None: this address serves none

    def find(self, method: str, path: str) -> tuple[Route, str]:
        """The route, and the name of the database in the path. Raises: RouteNotFound."""

    def topology_etag(self, database_name: str) -> int:
        """Return the etag of a database's topology on this node, or -1 if there is no such database."""

    def freeze(self) -> None:
        """Stop reading requests, so that they hang as with a server that is stuck."""


class Request(RequestBase):
    """A request with its whole body, or with a stream of it where the route asks for one."""

    __slots__ = ()
    is_routed: ClassVar[bool] = False  # true if an orchestrator has already directed the request to one shard
    is_inner: ClassVar[bool] = False  # true for a request within a multi-get

    listener: RequestListener
    caller: Caller
    route: Route
    stream: BodyStream | None
    claim: Claim | None
    audit_line: AuditLine | None

    @property
    def server(self) -> Server:
        return self.listener.server

    @property
    def url(self) -> str:
        return f"{self.path}?{self.query_text}" if self.query_text else self.path

    @property
    def is_from_ravendb_client(self) -> bool:
        """Whether one of RavenDB's client libraries has sent it. Their calls keep RavenDB's meanings."""
        return b"raven-client-version" in self.fields

    def may(self, permission: Permission, database_name: str = "") -> bool:
        """Return whether the caller has a permission for a database.

        The default is the database in the path, or the server if the path names none.
        """
        return self.caller.holds(permission, database_name or self.database_name)

    def require(self, permission: Permission, action: str = "this request", database_name: str = "") -> None:
        """Raise Forbidden unless `may` is true. `action` says, for the message, what needs the permission."""
        name = database_name or self.database_name
        if not self.caller.holds(permission, name):
            where = f"the database '{name[:200]}'" if name and permission < Permission.OPERATOR else "the server"
            who = self.caller.title
            self.refuse(f"{who} lacks the permission '{permission.text}' for {where}, which {action} needs")

    def refuse(self, reason: str) -> NoReturn:
        """Raise Forbidden, and record the refusal in the audit log."""
        refusal = Forbidden(reason)
        if self.audit_line is None and (line := self.begin_audit()):
            line.write(refusal)
        raise refusal

    def id_separator(self, database: Database) -> str:
        """Return the character that, like a slash, asks for a number at the end of an id in this request."""
        return "/" if self.fields.get(LITERAL_IDS) == b"true" else database.id_separator

    def client_request_id(self) -> str:
        """Return the `raft-request-id`, or "" if the client sent none. That of an authenticated caller is hashed with
        the caller and the database, so that it cannot collide with anybody else's.
        """
        client_id = check_id(self.text(REQUEST_ID))
        if not client_id or not self.caller.id:
            return client_id
        scoped_id = f"{self.caller.id}/{to_lower(plain_name(self.database_name))}/{client_id}"
        return sha256(scoped_id.encode()).hexdigest()[:32]

    def raft_request_id(self) -> str:
        """Return the id by which the cluster recognizes a repetition of this change, or "" if the client sent none.

        The cluster has one table of such ids. So this one also covers the database and what the request asks for, and
        a request that only reuses the client's id is not taken for a repetition.
        """
        if not (client_id := self.client_request_id()):
            return ""
        state = self.server.state
        if (shard_map := state.sharded.get(self.database_name)) is not None:
            database_id = shard_map.id
        else:
            name = self.database_name
            database_id = values_id(state.records.shared(name)) if state.records.has(name) else ""
        arguments = [self.text(key) for key in _KEYS_OF_CHANGES]
        parts = (client_id, database_id, self.method, self.route.path, arguments, xxh3_64_of(self.body))
        return sha256(msgspec.json.encode(parts)).hexdigest()[:32]

    def begin_audit(self) -> AuditLine | None:
        """Give the request a line, if the server keeps an audit log."""
        if (log := self.listener.audit) is not None:
            try:
                query = self.query
            except InvalidArgument:
                query = {}
            self.audit_line = AuditLine(log, self.caller, f"{self.method} {self.route.path}", self.database_name, query)
        return self.audit_line

    def note(self, **details: Any) -> None:
        """Add to the request's line in the audit log what its body names. Never pass a secret."""
        if self.audit_line is not None:
            self.audit_line.details.update(details)

    def start_operation(self, operations: Operations, kind: str, description: str, id: int = 0) -> Operation:
        """Start a background operation that the caller owns. `id` is one that the client has reserved, or 0."""
        operation = operations.start(id or operations.next_id(), kind, description, self.caller.id)
        self.note_operation(operation)
        return operation

    def note_operation(self, operation: Operation) -> None:
        """Make the audit log record the operation's outcome as the outcome of this request."""
        if self.audit_line is not None:
            self.audit_line.follow_operation(operation)

    def release(self) -> None:
        """Free a large body, and return its reservation to the budget for bodies."""
        if self.claim is not None:
            self.body = b""  # the traceback of an error may keep the request for long
            if self.values is not None:
                values, self.values = [self.values], None
                asyncio.get_running_loop().run_in_executor(None, let_go, values)
            self.claim.release()

    def followed(self) -> Followed:
        """Return how far this node has followed the cluster, as far as the request's database is concerned."""
        return self.server.databases.followed(self.database_name)

    @property
    def is_write(self) -> bool:
        """Whether it must not be sent twice."""
        is_read = self.method in ("GET", "HEAD") or self.route.permission <= Permission.READ
        return not is_read or self.stream is not None

    def open_database(self) -> OpenDatabase:
        """The database that the path names. Raises DatabaseDoesNotExist or DatabaseDisabled."""
        server = self.listener.server
        opened = server.databases.find(self.database_name)
        if (identity := self.fields.get(CLUSTER)) is not None and binding.is_other_id(identity, opened.values_id):
            raise replaced_error(self.database_name)  # The handler has waited since `Route.call`.
        if self.route.operation:  # requests such as statistics do not mark the database as active for the scheduler
            server.turns.note(opened.database.id)
        return opened

    def refuse_escapes(self, decoded: bytes) -> NoReturn:
        """Raise InvalidArgument for a part of the query string that is not UTF-8 after percent-decoding."""
        raise InvalidArgument(f"a percent-encoded string must be UTF-8, got '{quote(decoded)}'") from None

    def refuse_value(self, key: str, complaint: str) -> NoReturn:
        """Raise InvalidArgument for the value of a query key."""
        raise InvalidArgument(f"query string value '{key}' {complaint}")

    def refuse_missing(self, key: str) -> NoReturn:
        """Raise InvalidArgument for a query key that must be there, in RavenDB's words."""
        raise InvalidArgument(f"Query string value '{key}' is mandatory, but wasn't specified.")

    def named_database(self, key: str = "name") -> str:
        """The name of a database in a query key that must be there."""
        return one_spelling(self.required(key))

    def named_node(self, key: str) -> str:
        """Return the tag of the node in a query key that must be there. The key may hold a tag or a NodeId."""
        return self.tag_of(self.required(key))

    def tag_of(self, word: str) -> str:
        """Return the tag of the node that a tag or a NodeId stands for; any other word as it is."""
        return self.server.state.naming.names.tag_of(word)

    def with_tags(self, body: dict[str, Any], *fields: str) -> dict[str, Any]:
        """Return a copy of a body with tags in these fields, each of which may hold a node or a list of nodes."""
        changed = dict(body)
        for field in fields:
            value = body.get(field)
            if isinstance(value, str):
                changed[field] = self.tag_of(value)
            elif isinstance(value, list):
                changed[field] = [self.tag_of(word) if isinstance(word, str) else word for word in value]
        return changed

    def etag(self, name: bytes) -> str | None:
        """A field that holds an etag, without its quotes; None when it is not there."""
        value = self.fields.get(name)
        return None if value is None else _unquote_etag(value)

    def etags(self, name: bytes) -> list[str]:
        """The etags in a field that may hold a list. A change vector has commas, so only quotes make a list."""
        text = self.fields.get(name, b"").decode("latin-1").strip(" \t,")
        if ETAG_LIST.fullmatch(text):
            return text.split('"')[1::2]
        return [] if (etag := self.etag(name)) is None else [etag]

    def lists_etag(self, etag: str) -> bool:
        """Return whether `If-None-Match` lists this etag or `*`. It is the general case of `has_cached`."""
        return not {etag, ANY_ETAG}.isdisjoint(self.etags(b"if-none-match"))

    async def make_strict(self) -> bool:
        """Rewrite NaN, infinity and single quotes in the body as strict JSON. False: it has none."""
        strict = await gil.run(len(self.body) > LOOP_BODY_SIZE_BYTES_MAX, partial(strict_json, self.body))
        self.body = strict or self.body
        return strict is not None

    def json(self) -> Any:
        """The body as JSON values. Raises InvalidArgument, LimitExceeded."""
        if self.values is not None:
            return self.values
        check_values(self.body)
        try:
            return msgspec.json.decode(self.body)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise InvalidArgument(f"the request body is not valid JSON: {error}") from None

    def decoded(self, form: type[Form]) -> Form:
        """The body as a struct of msgspec. Raises InvalidArgument, which names the wrong field, and LimitExceeded."""
        check_values(self.body, KEPT_AS_TEXT)
        try:
            return msgspec.json.decode(self.body, type=form)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise InvalidArgument(f"the request body is invalid: {error}") from None

    def json_object(self) -> dict[str, Any]:
        """The body as a JSON object. Raises InvalidArgument."""
        value = self.json()
        if not isinstance(value, dict):
            raise InvalidArgument("the request body must be a JSON object")
        return value

    def base_url(self) -> str:
        """The address of this node to tell the client: PublicServerUrl, else the host and port that the client used."""
        if self.caller.is_proxied:
            return self.node_urls()[self.server.state.node_tag]
        return self.server.url if self.server.settings.public_url else self._used_url()

    def node_urls(self) -> dict[str, str]:
        """Return the addresses of all nodes by tag, as the client reaches them. None of them leads past its proxy."""
        state = self.server.state
        if not self.caller.is_proxied:
            return state.node_urls(self.base_url())
        pairs = (pair.split("=", 1) for pair in self.server.settings.proxy_node_urls or ())
        at_proxy = {self.tag_of(node).upper(): url for node, url in pairs}
        return {tag: at_proxy.get(tag) or self._used_url() for tag in state.node_urls("")}

    def _used_url(self) -> str:
        host = self.fields.get(b"host")
        return at_host(self.server.url, host.decode("latin-1")) if host else self.server.url
