"""The gRPC methods of `norikv.v1.Namespaces` and `norikv.v1.Locks`, except the watch, which is in `watches.py`.

A namespace is a named set of keys that are all in one shard. Keys outside of any namespace are called *hashed keys*. As
in `keys.py`, a unary method starts its work with a callback that sends the response.

A connection is offered these methods if its caller has the permission for any keys at all. Each call then checks the
permission for its own namespace.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import partial
from typing import Any

from pynori_core.rpc import Call

from pynori import limits
from pynori.errors import LimitExceeded, LockLost, Overloaded, PynoriError
from pynori.http.core.access import Permission
from pynori.http.handlers.keyvalue import may_be_stale, status_label
from pynori.http.keyvalue.unary import UnaryMethods, entry_message, page_limit, time_left_ms, version_pair
from pynori.keyvalue import commands
from pynori.keyvalue.namespaces import EncodedPage, Namespaces, Reading
from pynori.keyvalue.types import Event, Page
from pynori.rpc import messages, methods
from pynori.rpc.connection import Route
from pynori.rpc.names import fencing_token, parse_namespace
from pynori.rpc.schema import Method, schema_of
from pynori.rpc.stream import Stream, streaming
from pynori.server.keyvalue.waiting import Outcome

READ, WRITE = Permission.READ, Permission.WRITE
Begin = Callable[[Namespaces, bytes, Call, Any], None]
_MESSAGE_PREFIX = struct.Struct(">?I")  # of gRPC: whether the message is compressed, and its size
_encode_scan_response = schema_of(messages.ScanResponse).encode


class NamespaceMethods(UnaryMethods):
    def routes(self) -> list[Route]:
        def route(method: Method[Any, Any], operation: str, permission: Permission, begin: Begin) -> Route:
            return Route(method, partial(self._handle, operation, permission, begin), permission)

        return [
            route(methods.READ, "get", READ, self._read),
            route(methods.LIST, "scan", READ, self._list),
            route(methods.TRANSACT, "transaction", WRITE, self._transact),
            route(methods.GRANT_LEASE, "lease", WRITE, self._grant_lease),
            route(methods.RENEW_LEASE, "lease", WRITE, self._renew_lease),
            route(methods.REVOKE_LEASE, "lease", WRITE, self._revoke_lease),
            streaming(methods.LIST_NAMESPACES, self._list_namespaces, Permission.OPERATOR),
            streaming(methods.LOCK, self._lock, WRITE),
            route(methods.UNLOCK, "lock", WRITE, self._unlock),
        ]

    def _handle(self, operation: str, permission: Permission, begin: Begin, call: Call, request: Any) -> None:
        """Check the namespace of a unary call and the caller's permission for it, and begin the call."""
        try:
            namespace = _namespace_of(request)
            call.session.require(call, permission, namespace)
            host = self._service.ready_host()
            if host is None:
                again = partial(self._handle, operation, permission, begin, call, request)
                self._begin_later(operation, call, again)
            else:
                begin(host.namespaces, namespace, call, request)
        except PynoriError as error:
            self._failed(operation, call, error)

    # ---------------------------------------------------------------- reads

    def _read(self, namespaces: Namespaces, namespace: bytes, call: Call, request: messages.ReadRequest) -> None:
        if len(request.keys) > (most := limits.RPC_BATCH_KEYS_MAX):
            raise LimitExceeded(f"a read at one instant must have at most {most} keys, got {len(request.keys)}")
        if len(request.keys) > 1 and not self._reserve(call, limits.RPC_RESPONSE_SIZE_BYTES, request):
            return
        done = partial(self._read_done, call, request)
        namespaces.read(namespace, request.keys, done, time_left_ms(call), may_be_stale(request.consistency))

    def _reserve(self, call: Call, size_bytes: int, request: messages.ReadRequest) -> bool:
        """Reserve memory for a read's response. If there is none, return False; the read is then restarted later."""
        again = partial(self._handle, "get", READ, self._read, call, request)
        has_room: bool = call.session.reserve(call, size_bytes, again)
        return has_room

    def _read_done(self, call: Call, request: messages.ReadRequest, reading: Reading | PynoriError) -> None:
        if isinstance(reading, PynoriError):
            self._failed("get", call, reading)
            return
        entries = list(map(entry_message, request.keys, reading.results))
        frame = methods.READ.frame_response(messages.ReadResponse(entries, reading.resume))
        try:
            if len(frame) <= limits.RPC_SMALL_SIZE_BYTES or self._reserve(call, len(frame), request):
                self._succeeded("get", call, frame)
        except Overloaded as error:
            self._failed("get", call, error)

    def _list(self, namespaces: Namespaces, namespace: bytes, call: Call, request: messages.ListRequest) -> None:
        again = partial(self._handle, "scan", READ, self._list, call, request)
        if not call.session.reserve(call, limits.RPC_RESPONSE_SIZE_BYTES, again):
            return
        scan = request.scan or messages.ScanRequest()
        query = commands.ListQuery(
            namespace, scan.prefix, scan.start_after or None, page_limit(scan.limit), scan.keys_only
        )
        namespaces.encode_page(query, partial(self._listed, call), time_left_ms(call), may_be_stale(scan.consistency))

    def _listed(self, call: Call, page: EncodedPage | PynoriError) -> None:
        if isinstance(page, PynoriError):
            self._failed("scan", call, page)
            return
        rest = _encode_scan_response(messages.ScanResponse((), page.more, page.resume))
        prefix = _MESSAGE_PREFIX.pack(False, len(page.entries) + len(rest))
        self._succeeded("scan", call, b"".join((prefix, page.entries, rest)))

    async def _list_namespaces(
        self, stream: Stream, request: messages.ListNamespacesRequest
    ) -> messages.ListNamespacesResponse:
        host = await self._service.wait_for_host(limits.RPC_STARTING_WAIT_MS)
        after = parse_namespace(request.start_after) if request.start_after else None
        listed: Outcome[Page] = Outcome()
        host.namespaces.names(listed, time_left_ms(stream.call), after, limits.RPC_BATCH_KEYS_MAX)
        page = await listed.next()
        return messages.ListNamespacesResponse([name.decode("ascii") for name, _ in page.items], page.more)

    # ---------------------------------------------------------------- transactions and leases

    def _transact(
        self, namespaces: Namespaces, namespace: bytes, call: Call, request: messages.TransactRequest
    ) -> None:
        transaction = commands.Transaction(
            namespace,
            request.idempotency_key.encode(),
            [_condition_of(condition) for condition in request.conditions],
            [commands.Write(put.key, put.value, put.ttl_ms, put.lease) for put in request.puts],
            list(request.deletes),
            list(request.delete_prefixes),
            request.partial,
            request.start_after,
        )
        namespaces.transact(transaction, partial(self._transacted, call), time_left_ms(call))

    def _transacted(self, call: Call, outcome: commands.Outcome | PynoriError) -> None:
        if isinstance(outcome, PynoriError):
            self._failed("transaction", call, outcome)
            return
        version = messages.Version(outcome.term, outcome.index)
        response = messages.TransactResponse(version, outcome.number, outcome.key)
        self._succeeded("transaction", call, methods.TRANSACT.frame_response(response))

    def _grant_lease(
        self, namespaces: Namespaces, namespace: bytes, call: Call, request: messages.LeaseRequest
    ) -> None:
        done = partial(self._lease_done, call, lambda lease: messages.LeaseResponse(lease, request.ttl_ms))
        namespaces.grant_lease(namespace, request.ttl_ms, done, time_left_ms(call), request.idempotency_key.encode())

    def _renew_lease(
        self, namespaces: Namespaces, namespace: bytes, call: Call, request: messages.LeaseRequest
    ) -> None:
        done = partial(self._lease_done, call, lambda ttl_ms: messages.LeaseResponse(request.lease, ttl_ms))
        namespaces.renew_lease(namespace, request.lease, done, time_left_ms(call))

    def _revoke_lease(
        self, namespaces: Namespaces, namespace: bytes, call: Call, request: messages.LeaseRequest
    ) -> None:
        done = partial(self._lease_done, call, lambda _: messages.LeaseResponse(request.lease))
        namespaces.revoke_lease(namespace, request.lease, done, time_left_ms(call), request.idempotency_key.encode())

    def _lease_done(
        self, call: Call, respond: Callable[[int], messages.LeaseResponse], outcome: commands.Outcome | PynoriError
    ) -> None:
        if isinstance(outcome, PynoriError):
            self._failed("lease", call, outcome)
        else:
            self._succeeded("lease", call, methods.GRANT_LEASE.frame_response(respond(outcome.number)))

    # ---------------------------------------------------------------- locks

    async def _lock(self, stream: Stream, request: messages.LockRequest) -> messages.LockResponse:
        """Acquire a lock, and respond with its fencing token.

        A caller who has to wait first gets a response without a token, which confirms its place in the queue.
        """
        call = stream.call
        command = commands.AcquireLock(
            _namespace_of(request),
            request.idempotency_key.encode(),
            request.key,
            request.holder,
            request.value,
            request.ttl_ms,
            request.wait,
            request.renew,
        )
        with call.session.permitted(call, WRITE, command.namespace):
            namespaces = (await self._service.wait_for_host(limits.RPC_STARTING_WAIT_MS)).namespaces
            outcome = await self._acquire(namespaces, call, command)
            if outcome.number or not request.wait:
                return messages.LockResponse(outcome.number)
            await stream.send(messages.LockResponse())
            return messages.LockResponse(await _token_at_turn(namespaces, command, outcome))

    async def _acquire(self, namespaces: Namespaces, call: Call, command: commands.AcquireLock) -> commands.Outcome:
        acquired: Outcome[commands.Outcome] = Outcome()

        def done(outcome: commands.Outcome | PynoriError) -> None:
            self._counters("lock", status_label(outcome)).observe(call.elapsed_ms())
            acquired(outcome)

        namespaces.acquire(command, done, time_left_ms(call))
        return await acquired.next()

    def _unlock(self, namespaces: Namespaces, namespace: bytes, call: Call, request: messages.UnlockRequest) -> None:
        command = commands.ReleaseLock(namespace, request.idempotency_key.encode(), request.key, request.holder)
        namespaces.release(command, partial(self._unlocked, call), time_left_ms(call))

    def _unlocked(self, call: Call, outcome: commands.Outcome | PynoriError) -> None:
        if isinstance(outcome, PynoriError) and not isinstance(outcome, LockLost):
            self._failed("lock", call, outcome)
            return
        response = messages.UnlockResponse(held=not isinstance(outcome, LockLost))
        self._succeeded("lock", call, methods.UNLOCK.frame_response(response))


def _namespace_of(request: Any) -> bytes:
    """Return the namespace of a request. Only a lock may have none, and is then a hashed key."""
    if not request.namespace and isinstance(request, messages.LockRequest | messages.UnlockRequest):
        return b""
    return parse_namespace(request.namespace)


def _condition_of(condition: messages.Condition) -> commands.Condition:
    value = None if condition.value is None else condition.value.data
    return commands.Condition(
        condition.key, version_pair(condition.version), value, condition.exists, condition.lock_token
    )


async def _token_at_turn(namespaces: Namespaces, command: commands.AcquireLock, queued: commands.Outcome) -> int:
    """Wait until a queued caller is granted the lock, and return its fencing token."""
    deliveries: Outcome[list[Event]] = Outcome()
    watch = namespaces.watch_turn(command, queued, deliveries)
    try:
        while not (events := await deliveries.next()):
            pass
    finally:
        watch.cancel()
    return fencing_token(events[0].term, events[0].index)
