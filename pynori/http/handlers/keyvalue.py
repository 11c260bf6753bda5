"""The HTTP forms of the key-value service, and the rules that they share with its gRPC methods in `http/keyvalue/`."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote_to_bytes

from pynori_core.http import now_us

from pynori import limits
from pynori.errors import BadRequest, InvalidArgument, KeyMissing, NoLeader, PynoriError, VersionMismatch
from pynori.http.core.access import KEYS, NAMESPACE_PREFIX, Caller, Permission
from pynori.http.core.request import ANY_ETAG, Request
from pynori.http.core.response import PACKED, Deferred, Response, etag_field, json_response
from pynori.letters import to_lower
from pynori.rpc.json_forms import Versioned, entry_form, text_form, version_form

if TYPE_CHECKING:
    from pynori_core.keyvalue import Result

    from pynori.keyvalue.commands import Transaction
    from pynori.keyvalue.host import Host
    from pynori.keyvalue.types import Page

# Whether a read may be stale, for each consistency level that NoriKV's server or clients name.
CONSISTENCIES = {
    "": False, "linearizable": False, "strong": False, "lease": False,
    "stale_ok": True, "eventual": True, "bounded_staleness": True,
}  # fmt: skip
# The label `status` of the metrics, by the code of an error.
_STATUSES = {NoLeader.code: "not_leader", VersionMismatch.code: "cas_failed", KeyMissing.code: "cas_not_found"}
Done = Callable[[Any], None]
_ETAG = re.compile(r"([0-9]{1,19})-([0-9]{1,19})")
_VALUE_FIELDS = b"X-Content-Type-Options: nosniff\r\nCache-Control: no-cache\r\n"


def may_be_stale(consistency: str) -> bool:
    """Return whether a consistency level allows a stale read. Raise InvalidArgument if the level is unknown."""
    try:
        return CONSISTENCIES[consistency]
    except KeyError:
        raise InvalidArgument(f"consistency must be linearizable or stale_ok, got '{consistency[:40]}'") from None


def status_label(outcome: object) -> str:
    return _STATUSES.get(outcome.code, "error") if isinstance(outcome, PynoriError) else "success"


def scope_of(namespace: bytes) -> str:
    """Return the name under which a caller holds its permission for a namespace.

    The empty namespace stands for the hashed keys, which are those outside of any namespace.
    """
    return NAMESPACE_PREFIX + namespace.decode("ascii") if namespace else KEYS


def lacks(caller: Caller, permission: Permission, scope: str = KEYS) -> str:
    """Return the error message for a caller who lacks a permission for the key-value service."""
    what = f"the permission '{permission.text}' for '{scope}'"
    what = "the clearance of an operator" if permission >= Permission.OPERATOR else what
    return f"{caller.title} lacks {what}, which this call of the key-value service needs"


def get(request: Request) -> Deferred:
    """Return the value of a key, with its version as the ETag. It needs read for `@kv`, or for `@kv/NAMESPACE`."""
    namespace = _namespace(request, Permission.READ)
    key = _key(request)
    stale = may_be_stale(request.text("consistency"))
    cached_etag = request.etag(b"if-none-match")

    def begin(host: Host, done: Done) -> None:
        if namespace:
            host.namespaces.read(namespace, [key], done, stale=stale)
        else:
            host.keys.get(key, done, stale=stale)

    def render(outcome: Any) -> Response:
        result: Result = outcome.results[0] if namespace else outcome
        if not result.found:
            return Response(404)
        if cached_etag in (ANY_ETAG, f"{result.term}-{result.index}"):
            return Response(304, b"", _etag(result) + _VALUE_FIELDS)
        return Response(200, result.value, _etag(result) + _VALUE_FIELDS, PACKED)

    return _deferred(request, "get", begin, render)


def put(request: Request) -> Deferred:
    """Store the body as the value of a key. It needs write for `@kv`, or for `@kv/NAMESPACE`."""
    write = _Write(request, "ttl_ms")
    value = bytes(request.body)
    ttl_ms = request.number("ttl_ms", 0)

    def begin(host: Host, done: Done) -> None:
        if write.is_transaction:
            host.namespaces.transact(write.transaction(value, ttl_ms), done)
        else:
            host.keys.put(write.key, value, done, 0, ttl_ms, write.version, write.idempotency_key)

    def render(outcome: Any) -> Response:
        return json_response({"version": version_form(outcome)}, 200, _etag(outcome))

    return _deferred(request, "put", begin, render)


def delete(request: Request) -> Deferred:
    """Delete a key. It needs write for `@kv`, or for `@kv/NAMESPACE`."""
    write = _Write(request)

    def begin(host: Host, done: Done) -> None:
        if write.is_transaction:
            host.namespaces.transact(write.transaction(None, 0), done)
        else:
            host.keys.delete(write.key, done, 0, write.version, write.idempotency_key)

    def render(outcome: Any) -> Response:
        existed = outcome.number > 0 if write.is_transaction else outcome.found
        return json_response({"tombstoned": existed, "version": version_form(outcome)})

    return _deferred(request, "delete", begin, render)


def scan(request: Request) -> Deferred:
    """Return one page of the keys that begin with `prefix`, in byte order. It needs read as a get does."""
    prefix, after = _take_parameter(request, "prefix"), _take_parameter(request, "start_after")
    namespace = _namespace(request, Permission.READ)
    keys_only = request.flag("keys_only")
    limit = min(request.number("limit", 0) or limits.RPC_BATCH_KEYS_MAX, limits.RPC_BATCH_KEYS_MAX)
    stale = may_be_stale(request.text("consistency"))

    def begin(host: Host, done: Done) -> None:
        if namespace:
            host.namespaces.scan(namespace, prefix, done, 0, after or None, limit, stale, keys_only)
        else:
            host.keys.scan(prefix, done, 0, after or None, limit, stale, keys_only)

    def render(page: Page) -> Response:
        entries = [
            text_form("key", key) if keys_only else entry_form(key, result.value, result, result.ttl_ms)
            for key, result in page.items
        ]
        return json_response({"entries": entries, "more": page.more})

    return _deferred(request, "scan", begin, render)


def list_namespaces(request: Request) -> Deferred:
    """Return the `Names` of the first namespaces that have keys, and in `HasMore` whether there are others."""

    def begin(host: Host, done: Done) -> None:
        host.namespaces.names(done, limit=limits.RPC_BATCH_KEYS_MAX)

    def render(page: Page) -> Response:
        return json_response({"Names": [name.decode("ascii") for name, _ in page.items], "HasMore": page.more})

    return _deferred(request, "scan", begin, render)


class _Write:
    """The key and the conditions of a put or a delete. Other query parameters than `parameters` are refused."""

    def __init__(self, request: Request, *parameters: str) -> None:
        self.namespace = _namespace(request, Permission.WRITE)
        self.key = _key(request)
        # A misspelt TTL or condition must not be ignored.
        if unknown := request.query.keys() - {"namespace", *parameters}:
            raise InvalidArgument(f"a write of a key has no parameter '{min(unknown)[:40]}'. A put takes ttl_ms.")
        self.version = _required_version(request)
        self.must_exist = request.etag(b"if-match") == ANY_ETAG
        self.idempotency_key = request.fields.get(b"idempotency-key", b"").strip()
        self.is_transaction = bool(self.namespace) or self.must_exist

    def transaction(self, value: bytes | None, ttl_ms: int) -> Transaction:
        """Return the put of a value, or for None the delete, as a transaction."""
        from pynori.keyvalue.commands import Condition, Transaction, Write

        transaction = Transaction(self.namespace, self.idempotency_key)
        if self.version is not None or self.must_exist:
            transaction.conditions.append(Condition(self.key, self.version, must_exist=self.must_exist))
        if value is None:
            transaction.deletes.append(self.key)
        else:
            transaction.puts.append(Write(self.key, value, ttl_ms))
        return transaction


def _namespace(request: Request, permission: Permission) -> bytes:
    """Return the namespace of a request, which is empty for the hashed keys, if the caller has a permission for it."""
    namespace = b""
    if "namespace" in request.query:
        from pynori.rpc.names import parse_namespace

        namespace = parse_namespace(request.text("namespace"))
    if not request.may(permission, scope_of(namespace)):
        request.refuse(lacks(request.caller, permission, scope_of(namespace)))
    return namespace


def _key(request: Request) -> bytes:
    return unquote_to_bytes(request.path.lstrip("/").partition("/")[2])


def _take_parameter(request: Request, name: str) -> bytes:
    """Remove a parameter from the query string and return its bytes.

    It need not be UTF-8, and `Request.query` would refuse it then.
    """
    pairs = request.query_text.split("&")
    matching = [pair for pair in pairs if to_lower(pair).startswith(f"{name}=")]
    request.query_text = "&".join(pair for pair in pairs if pair not in matching[:1])
    return unquote_to_bytes(matching[0].partition("=")[2].replace("+", " ")) if matching else b""


def _required_version(request: Request) -> tuple[int, int] | None:
    """Return the version that If-Match or If-None-Match names. (0, 0) requires that the key is absent."""
    if_match, if_none_match = request.etag(b"if-match"), request.etag(b"if-none-match")
    if if_none_match is not None:
        if if_none_match != ANY_ETAG or if_match is not None:
            raise InvalidArgument("If-None-Match must be * for a write of a key, and excludes If-Match")
        return (0, 0)
    if if_match is None or if_match == ANY_ETAG:
        return None
    if (etag_match := _ETAG.fullmatch(if_match)) is None:
        raise InvalidArgument(f"If-Match must be * or the ETag of a key, such as \"2-17\", got '{if_match[:60]}'")
    return int(etag_match[1]), int(etag_match[2])


def _etag(version: Versioned) -> bytes:
    return etag_field(f"{version.term}-{version.index}")


def _deferred(
    request: Request,
    operation: str,
    begin: Callable[[Host, Done], None],
    render: Callable[[Any], Response],
) -> Deferred:
    """Start a call of the host with `begin`, count it in the metrics, and respond with `render` of its result.

    A node that is joining its cluster keeps the request for a while, as it does with gRPC calls.
    """
    service = request.server.kv
    if service is None:
        raise BadRequest("the key-value service is off on this node. Start the server with --rpc-addr.")
    future = asyncio.get_running_loop().create_future()

    def done(outcome: object) -> None:
        counters = request.server.metrics.key_requests(operation, status_label(outcome))
        counters.observe((now_us() - request.began_us) / 1_000)
        if future.done():
            return
        if isinstance(outcome, PynoriError):
            future.set_exception(outcome)
        else:
            future.set_result(outcome)

    async def begin_later() -> None:
        try:
            begin(await service.wait_for_host(limits.RPC_STARTING_WAIT_MS), done)
        except PynoriError as error:
            done(error)

    if (host := service.ready_host()) is not None:
        begin(host, done)
    else:
        request.server.tasks.start("a request that waits for the key-value service", begin_later())
    return Deferred(future, render)
