"""Serves the gRPC messages of namespaces, locks, scans and watches on a simulated node, which has no HTTP/2."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from pynori.errors import LockLost
from pynori.http.keyvalue.namespaces import _condition_of, _token_at_turn
from pynori.http.keyvalue.unary import entry_message
from pynori.http.keyvalue.watches import _responses
from pynori.keyvalue import commands
from pynori.keyvalue.host import Host
from pynori.keyvalue.types import Page
from pynori.rpc import messages, methods
from pynori.rpc.schema import Method
from pynori.server.keyvalue.service import KvService
from pynori.server.keyvalue.waiting import Outcome


async def serve(
    service: KvService, method: Method[Any, Any], request: Any, timeout_s: float, send: Callable[[Any], None]
) -> None:
    """Pass each response of a call to `send`. Raise its PynoriError, or TimeoutError."""
    timeout_ms = 1_000 * timeout_s
    async with asyncio.timeout(timeout_s):
        host = await service.wait_for_host(timeout_ms / 2)
        if method is methods.LOCK:
            await _lock(host, request, timeout_ms, send)
        elif method is methods.WATCH:
            await _watch(host.keys.watch, request, send)
        elif method is methods.WATCH_NAMESPACE:
            await _watch(partial(host.namespaces.watch, request.namespace.encode()), request.watch, send)
        elif method in (methods.GET, methods.SCAN):
            send(await _read_hashed_keys(host, request, timeout_ms))
        else:
            send(await _call_namespace(host, method, request, timeout_ms))


async def _outcome(function: Callable[..., object], *arguments: Any, **options: Any) -> Any:
    function(*arguments, done=(done := Outcome()), **options)
    return await done.next()


def _page_message(page: Page) -> messages.ScanResponse:
    return messages.ScanResponse([entry_message(*item) for item in page.items], page.more, page.resume)


async def _read_hashed_keys(host: Host, request: Any, timeout_ms: float) -> Any:
    if isinstance(request, messages.ScanRequest):
        return _page_message(await _outcome(host.keys.scan, request.prefix, timeout_ms=timeout_ms))
    entry = entry_message(request.key, await _outcome(host.keys.get, request.key, timeout_ms=timeout_ms))
    return messages.GetResponse(entry.value, entry.version)


async def _call_namespace(host: Host, method: Method[Any, Any], request: Any, timeout_ms: float) -> Any:
    calls = host.namespaces
    namespace = request.namespace.encode()
    outcome_of = partial(_outcome, timeout_ms=timeout_ms)
    if method is methods.READ:
        reading = await outcome_of(calls.read, namespace, request.keys)
        return messages.ReadResponse(list(map(entry_message, request.keys, reading.results)), reading.resume)
    if method is methods.LIST:
        return _page_message(await outcome_of(calls.scan, namespace, request.scan.prefix))
    once = request.idempotency_key.encode()
    if method is methods.TRANSACT:
        outcome = await outcome_of(calls.transact, _transaction_of(request))
        return messages.TransactResponse(messages.Version(outcome.term, outcome.index), outcome.number)
    if method is methods.GRANT_LEASE:
        outcome = await outcome_of(calls.grant_lease, namespace, request.ttl_ms, idempotency_key=once)
        return messages.LeaseResponse(outcome.number)
    if method is methods.RENEW_LEASE:
        await outcome_of(calls.renew_lease, namespace, request.lease)
        return messages.LeaseResponse(request.lease)
    if method is methods.REVOKE_LEASE:
        await outcome_of(calls.revoke_lease, namespace, request.lease, idempotency_key=once)
        return messages.LeaseResponse(request.lease)
    try:
        await outcome_of(calls.release, commands.ReleaseLock(namespace, once, request.key, request.holder))
    except LockLost:
        return messages.UnlockResponse(held=False)
    return messages.UnlockResponse(held=True)


def _transaction_of(request: messages.TransactRequest) -> commands.Transaction:
    return commands.Transaction(
        request.namespace.encode(),
        request.idempotency_key.encode(),
        list(map(_condition_of, request.conditions)),
        [commands.Write(put.key, put.value, put.ttl_ms, put.lease) for put in request.puts],
        list(request.deletes),
        list(request.delete_prefixes),
    )


async def _lock(host: Host, request: messages.LockRequest, timeout_ms: float, send: Callable[[Any], None]) -> None:
    command = commands.AcquireLock(
        request.namespace.encode(),
        request.idempotency_key.encode(),
        request.key,
        request.holder,
        request.value,
        request.ttl_ms,
        request.wait,
        request.renew,
    )
    outcome = await _outcome(host.namespaces.acquire, command, timeout_ms=timeout_ms)
    send(messages.LockResponse(outcome.number))
    if not outcome.number:
        send(messages.LockResponse(await _token_at_turn(host.namespaces, command, outcome)))


async def _watch(begin: Callable[..., Any], request: messages.WatchRequest, send: Callable[[Any], None]) -> None:
    failure: Outcome[None] = Outcome()
    deliveries: list[Any] = []

    def send_all() -> None:
        """Run after the step of a delivery, since only then does the token cover it."""
        errors = [delivery for delivery in deliveries if not isinstance(delivery, list)]
        if errors:
            failure(errors[0])
        elif deliveries and not watch.is_over:
            for response in _responses([event for events in deliveries for event in events], watch.token()):
                send(response)
            deliveries.clear()

    def deliver(delivery: Any) -> None:
        deliveries.append(delivery)
        loop.call_soon(send_all)

    loop = asyncio.get_running_loop()
    watch = begin(request.key, deliver, request.prefix, None, request.resume_token)
    try:
        await failure.next()
    finally:
        watch.cancel()
