"""The unary gRPC methods of `norikv.v1.Kv`: put, get, delete, their batch forms, and scan.

Each method passes its request to the key-value store together with a callback, such as `_put_done`, which sends the
response. So no asyncio task is needed.

A large response needs *room* in the connection's memory budget. If `session.reserve` finds none, it returns False, and
runs the method again when there is.
"""

from __future__ import annotations

from collections.abc import Callable, Sized
from functools import partial
from typing import Any

from pynori_core.keyvalue import Result
from pynori_core.rpc import Call

from pynori import limits
from pynori.errors import LimitExceeded, Overloaded, PynoriError
from pynori.http.core.access import Permission
from pynori.http.handlers.keyvalue import may_be_stale
from pynori.http.keyvalue.unary import (
    ENTRY_SIZE_BYTES,
    UnaryMethods,
    entry_message,
    page_limit,
    time_left_ms,
    version_pair,
)
from pynori.keyvalue.queries import NO_RESULT
from pynori.keyvalue.types import Page, Put
from pynori.rpc import messages, methods
from pynori.rpc.connection import Route
from pynori.rpc.messages import KeyValue, Version
from pynori.rpc.status import as_rpc_error
from pynori.runtime.reporting.metrics import Metrics
from pynori.server.keyvalue.service import KvService

Outcomes = list[Result | PynoriError]
_frame_put, _frame_get = methods.PUT.frame_response, methods.GET.frame_response


class KeyMethods(UnaryMethods):
    def __init__(self, service: KvService, metrics: Metrics) -> None:
        super().__init__(service, metrics)
        self._count_put, self._count_get, self._count_delete = (
            metrics.key_requests(operation, "success").observe for operation in ("put", "get", "delete")
        )

    def routes(self) -> list[Route]:
        return [
            Route(methods.PUT, self._put, Permission.WRITE),
            Route(methods.GET, self._get, Permission.READ),
            Route(methods.DELETE, self._delete, Permission.WRITE),
            Route(methods.BATCH_GET, partial(self._with_room, "batch_get", self._batch_get), Permission.READ),
            Route(methods.BATCH_PUT, self._batch_put, Permission.WRITE),
            Route(methods.SCAN, partial(self._with_room, "scan", self._scan), Permission.READ),
        ]

    # ---------------------------------------------------------------- one key

    def _put(self, call: Call, request: messages.PutRequest) -> None:
        match = request.if_match
        try:
            self._service.store.put(
                request.key, request.value, partial(self._put_done, call), time_left_ms(call), request.ttl_ms,
                None if match is None else (match.term, match.index), request.idempotency_key.encode(),
            )  # fmt: skip
        except PynoriError as error:
            self._not_begun("put", call, error, partial(self._put, call, request))

    def _put_done(self, call: Call, result: Result | PynoriError) -> None:
        if isinstance(result, PynoriError):
            self._failed("put", call, result)
        else:
            call.reply(_frame_put(messages.PutResponse(Version(result.term, result.index))))
            self._count_put(call.elapsed_ms())

    def _get(self, call: Call, request: messages.GetRequest) -> None:
        try:
            stale = may_be_stale(request.consistency) if request.consistency else False
            store = self._service.store
            if request.with_token:
                store.get_with_token(request.key, partial(self._got_page, call, request), time_left_ms(call), stale)
            else:
                store.get(request.key, partial(self._get_done, call, request, b""), time_left_ms(call), stale)
        except PynoriError as error:
            self._not_begun("get", call, error, partial(self._get, call, request))

    def _got_page(self, call: Call, request: messages.GetRequest, page: Page | PynoriError) -> None:
        """Finish a get that asked for a resume token, which the store returns as a page of at most one key."""
        if isinstance(page, PynoriError):
            self._failed("get", call, page)
        else:
            self._get_done(call, request, page.resume, page.items[0][1] if page.items else NO_RESULT)

    def _get_done(self, call: Call, request: messages.GetRequest, token: bytes, result: Result | PynoriError) -> None:
        if isinstance(result, PynoriError):
            self._failed("get", call, result)
            return
        value = result.value
        if len(value) > limits.RPC_SMALL_SIZE_BYTES:
            try:  # without room the value is dropped, and read again later
                if not call.session.reserve(call, len(value), partial(self._get, call, request)):
                    return
            except Overloaded as error:
                self._failed("get", call, error)
                return
        version = Version(result.term, result.index) if result.found else None
        call.reply(_frame_get(messages.GetResponse(value, version, (), result.ttl_ms, token)))
        self._count_get(call.elapsed_ms())

    def _delete(self, call: Call, request: messages.DeleteRequest) -> None:
        try:
            self._service.store.delete(
                request.key, partial(self._delete_done, call), time_left_ms(call), version_pair(request.if_match),
                request.idempotency_key.encode(),
            )  # fmt: skip
        except PynoriError as error:
            self._not_begun("delete", call, error, partial(self._delete, call, request))

    def _delete_done(self, call: Call, result: Result | PynoriError) -> None:
        if isinstance(result, PynoriError):
            self._failed("delete", call, result)
        else:
            response = messages.DeleteResponse(result.found, Version(result.term, result.index))
            call.reply(methods.DELETE.frame_response(response))
            self._count_delete(call.elapsed_ms())

    # ---------------------------------------------------------------- many keys

    def _batch_put(self, call: Call, request: messages.BatchPutRequest) -> None:
        try:
            _check_batch(request.puts)
            puts = [
                Put(put.key, put.value, put.ttl_ms, version_pair(put.if_match), put.idempotency_key.encode())
                for put in request.puts
            ]
            self._service.store.put_many(puts, partial(self._batch_put_done, call), time_left_ms(call))
        except PynoriError as error:
            self._not_begun("batch_put", call, error, partial(self._batch_put, call, request))

    def _batch_put_done(self, call: Call, outcomes: Outcomes) -> None:
        response = messages.BatchPutResponse([_put_result(outcome) for outcome in outcomes])
        self._succeeded("batch_put", call, methods.BATCH_PUT.frame_response(response))

    def _with_room(self, operation: str, begin: Callable[[Call, Any], None], call: Call, request: Any) -> None:
        """Begin a call whose response may be large."""
        retry = partial(self._with_room, operation, begin, call, request)
        try:
            if call.session.reserve(call, limits.RPC_RESPONSE_SIZE_BYTES, retry):
                begin(call, request)
        except PynoriError as error:
            self._not_begun(operation, call, error, retry)

    def _batch_get(self, call: Call, request: messages.BatchGetRequest) -> None:
        """Read the keys in steps. The response ends early, with fewer entries, if it would get too large."""
        _check_batch(request.keys)
        store, stale = self._service.store, may_be_stale(request.consistency)
        entries: list[KeyValue] = []
        size_bytes = 0

        def take(outcomes: Outcomes) -> None:
            nonlocal size_bytes
            for result in outcomes:
                if isinstance(result, PynoriError):
                    raise result
                key = request.keys[len(entries)]
                size_bytes += len(key) + len(result.value) + ENTRY_SIZE_BYTES
                if size_bytes > limits.RPC_RESPONSE_SIZE_BYTES:
                    break
                entries.append(entry_message(key, result))

        def read_next_step(outcomes: Outcomes) -> None:
            try:
                take(outcomes)
                keys = request.keys[len(entries) : len(entries) + limits.RPC_BATCH_READ_STEP]
                if keys and size_bytes <= limits.RPC_RESPONSE_SIZE_BYTES and not call.is_closed:
                    store.get_many(keys, read_next_step, time_left_ms(call), stale)
                else:
                    frame = methods.BATCH_GET.frame_response(messages.BatchGetResponse(entries))
                    self._succeeded("batch_get", call, frame)
            except PynoriError as error:
                self._failed("batch_get", call, error)

        read_next_step([])

    def _scan(self, call: Call, request: messages.ScanRequest) -> None:
        self._service.store.scan(
            request.prefix, partial(self._scan_done, call), time_left_ms(call), request.start_after or None,
            page_limit(request.limit), may_be_stale(request.consistency), request.keys_only,
        )  # fmt: skip

    def _scan_done(self, call: Call, page: Page | PynoriError) -> None:
        if isinstance(page, PynoriError):
            self._failed("scan", call, page)
            return
        entries, size_bytes = [], 0
        for key, result in page.items:
            size_bytes += len(key) + len(result.value) + ENTRY_SIZE_BYTES
            if size_bytes > limits.RPC_RESPONSE_SIZE_BYTES:
                break
            entries.append(entry_message(key, result))
        response = messages.ScanResponse(entries, page.more or len(entries) < len(page.items), page.resume)
        self._succeeded("scan", call, methods.SCAN.frame_response(response))


def _check_batch(items: Sized) -> None:
    if len(items) > limits.RPC_BATCH_KEYS_MAX:
        most = limits.RPC_BATCH_KEYS_MAX
        raise LimitExceeded(f"a batch must have at most RPC_BATCH_KEYS_MAX ({most}) keys, got {len(items)}")


def _put_result(outcome: Result | PynoriError) -> messages.PutResult:
    if isinstance(outcome, PynoriError):
        error = as_rpc_error(outcome)
        return messages.PutResult(None, error.status, error.message, error.code)
    return messages.PutResult(Version(outcome.term, outcome.index))
