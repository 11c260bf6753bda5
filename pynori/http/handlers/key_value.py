"""The HTTP forms of the key-value service, and the rules that they share with its gRPC methods in `http/grpc/`."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote_to_bytes

from pynori_core.http import now_us

from pynori import limits
from pynori.errors import BadRequest, InvalidArgument, KeyMissing, NoLeader, PynoriError, VersionMismatch
from pynori.http.core.access import KEYS, Caller, Permission
from pynori.http.core.request import ANY_ETAG, Request
from pynori.http.core.response import PACKED, Deferred, Response, etag_field, json_response
from pynori.rpc.json_forms import entry_form, text_form, version_form

if TYPE_CHECKING:
    from pynori_core.shards import Result

    from pynori.shards.keys import Keys
    from pynori.shards.types import Page

# Whether a read may be stale, for each consistency level that NoriKV's server or clients name.
CONSISTENCIES = {
    "": False, "linearizable": False, "strong": False, "lease": False,
    "stale_ok": True, "eventual": True, "bounded_staleness": True,
}  # fmt: skip
# The label `status` of the metrics, by the code of an error.
_STATUSES = {NoLeader.code: "not_leader", VersionMismatch.code: "cas_failed", KeyMissing.code: "cas_not_found"}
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


def lacks(caller: Caller, permission: Permission) -> str:
    """The message for a caller who may not do this with keys."""
    what = f"the permission '{permission.text}' for '{KEYS}'"
    what = "the clearance of an operator" if permission >= Permission.OPERATOR else what
    return f"the certificate '{caller.name}' lacks {what}, which this call of the key-value service needs"


def get(request: Request) -> Deferred:
    """Return the value of a key, with its version as the ETag. It needs read for `@kv`."""
    store, stale = _store(request, Permission.READ), may_be_stale(request.text("consistency"))

    def render(result: Result) -> Response:
        if not result.found:
            return Response(404)
        return Response(200, result.value, _etag(result) + _VALUE_FIELDS, PACKED)

    return _deferred(request, "get", partial(store.get, _key(request), stale=stale), render)


def put(request: Request) -> Deferred:
    """Store the body as the value of a key. It needs write for `@kv`."""
    store, ttl_ms = _store(request, Permission.WRITE), request.number("ttl_ms", 0)
    begin = partial(store.put, _key(request), bytes(request.body), ttl_ms=ttl_ms, **_conditions(request, "ttl_ms"))
    return _deferred(
        request, "put", begin, lambda result: json_response({"version": version_form(result)}, 200, _etag(result))
    )


def delete(request: Request) -> Deferred:
    """Delete a key. It needs write for `@kv`."""
    begin = partial(_store(request, Permission.WRITE).delete, _key(request), **_conditions(request))
    return _deferred(
        request,
        "delete",
        begin,
        lambda result: json_response({"tombstoned": result.found, "version": version_form(result)}),
    )


def scan(request: Request) -> Deferred:
    """Return one page of the keys that begin with `prefix`, in byte order. It needs read for `@kv`."""
    prefix, after = _take_parameter(request, "prefix"), _take_parameter(request, "start_after")
    store, keys_only = _store(request, Permission.READ), request.flag("keys_only")
    begin = partial(
        store.scan,
        prefix,
        after=after or None,
        limit=min(request.number("limit", 0) or limits.RPC_BATCH_KEYS_MAX, limits.RPC_BATCH_KEYS_MAX),
        stale=may_be_stale(request.text("consistency")),
        keys_only=keys_only,
    )

    def render(page: Page) -> Response:
        entries = [
            text_form("key", key) if keys_only else entry_form(key, result.value, result, result.ttl_ms)
            for key, result in page.items
        ]
        return json_response({"entries": entries, "more": page.more})

    return _deferred(request, "scan", begin, render)


def _store(request: Request, permission: Permission) -> Keys:
    if not request.may(permission, KEYS):
        request.refuse(lacks(request.caller, permission))
    if request.server.kv is None:
        raise BadRequest("the key-value service is off on this node. Start the server with --rpc-addr.")
    return request.server.kv.store


def _key(request: Request) -> bytes:
    return unquote_to_bytes(request.path.lstrip("/").partition("/")[2])


def _take_parameter(request: Request, name: str) -> bytes:
    """Remove a parameter from the query string and return its bytes.

    It need not be UTF-8, and `Request.query` would refuse it then.
    """
    pairs = request.query_text.split("&")
    matching = [pair for pair in pairs if pair.lower().startswith(f"{name}=")]
    request.query_text = "&".join(pair for pair in pairs if pair not in matching[:1])
    return unquote_to_bytes(matching[0].partition("=")[2].replace("+", " ")) if matching else b""


def _conditions(request: Request, *parameters: str) -> dict[str, Any]:
    """Return the store's arguments for a write's If-Match, If-None-Match and Idempotency-Key headers.

    Any query parameter other than `parameters` is refused. The version (0, 0) requires that the key is absent.
    """
    if unknown := request.query.keys() - parameters:  # a misspelt TTL or condition must not be ignored
        raise InvalidArgument(f"a write of a key has no parameter '{min(unknown)[:40]}'. A put takes ttl_ms.")
    wanted, unwanted = request.etag(b"if-match"), request.etag(b"if-none-match")
    version = None
    if unwanted is not None:
        if unwanted != ANY_ETAG or wanted is not None:
            raise InvalidArgument("If-None-Match must be * for a write of a key, and excludes If-Match")
        version = (0, 0)
    elif wanted is not None:
        if (etag_match := _ETAG.fullmatch(wanted)) is None:
            raise InvalidArgument(f"If-Match must be the ETag of a key, such as \"2-17\", got '{wanted[:60]}'")
        version = (int(etag_match[1]), int(etag_match[2]))
    return {"if_match": version, "idempotency_key": request.fields.get(b"idempotency-key", b"").strip()}


def _etag(result: Result) -> bytes:
    return etag_field(f"{result.term}-{result.index}")


def _deferred(
    request: Request,
    operation: str,
    begin: Callable[[Callable[[Any], None]], object],
    render: Callable[[Any], Response],
) -> Deferred:
    """Start a call of the store with `begin`, count it in the metrics, and respond with `render` of its result."""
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

    begin(done)
    return Deferred(future, render)
