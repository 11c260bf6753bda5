"""The unary methods of `norikv.v1.Kv`. Each hands its request to the shards with a callback, and costs no task."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sized
from functools import partial
from math import inf
from typing import Any

from pynori_core.rpc import Call
from pynori_core.shards import Result

from pynori import limits
from pynori.errors import LimitExceeded, Overloaded, PynoriError, RequestTimeout, Unavailable
from pynori.http.core.access import Permission
from pynori.http.handlers.key_value import may_be_stale, status_label
from pynori.rpc import messages, methods
from pynori.rpc.connection import Route, fail
from pynori.rpc.messages import KeyValue, Version
from pynori.rpc.status import as_rpc_error
from pynori.runtime.metrics import Metrics
from pynori.server.kv.service import KvService
from pynori.shards.types import Page, Put

ENTRY_SIZE_BYTES = 48  # of a response, for each entry beside its key and value
Outcomes = list[Result | PynoriError]
_frame_put, _frame_get = methods.PUT.frame_response, methods.GET.frame_response


class KeyMethods:
    """Calls are counted here, on the node that the client has asked."""

    def __init__(self, service: KvService, metrics: Metrics) -> None:
        self._service = service
        self._waiting: set[asyncio.Task[None]] = set()
        self._counters = metrics.key_requests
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

    def _failed(self, operation: str, call: Call, error: PynoriError) -> None:
        fail(call, error)
        self._counters(operation, status_label(error)).observe(call.elapsed_ms())

    def _not_begun(self, operation: str, call: Call, error: PynoriError, again: Callable[[], object]) -> None:
        """A node that is joining its cluster keeps a call for a while, since clients come as soon as it listens."""
        wait_ms = min(limits.RPC_STARTING_WAIT_MS, call.timeout * 500 if call.timeout >= 0 else inf) - call.elapsed_ms()
        if type(error) is not Unavailable or wait_ms <= 0:
            self._failed(operation, call, error)
            return
        waiting = asyncio.create_task(self._service.wait_until_serving(wait_ms))
        self._waiting.add(waiting)
        waiting.add_done_callback(self._waiting.discard)
        waiting.add_done_callback(lambda task: task.cancelled() or again())

    def _succeeded(self, operation: str, call: Call, frame: bytes) -> None:
        call.reply(frame)
        self._counters(operation, "success").observe(call.elapsed_ms())

    # ---------------------------------------------------------------- one key

    def _put(self, call: Call, request: messages.PutRequest) -> None:
        match = request.if_match
        try:
            self._service.store.put(
                request.key, request.value, partial(self._put_done, call), _timeout_ms(call), request.ttl_ms,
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
            self._service.store.get(request.key, partial(self._get_done, call, request), _timeout_ms(call), stale)
        except PynoriError as error:
            self._not_begun("get", call, error, partial(self._get, call, request))

    def _get_done(self, call: Call, request: messages.GetRequest, result: Result | PynoriError) -> None:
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
        call.reply(_frame_get(messages.GetResponse(value, version, (), result.ttl_ms)))
        self._count_get(call.elapsed_ms())

    def _delete(self, call: Call, request: messages.DeleteRequest) -> None:
        try:
            self._service.store.delete(
                request.key, partial(self._delete_done, call), _timeout_ms(call), _condition(request.if_match),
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
                Put(each.key, each.value, each.ttl_ms, _condition(each.if_match), each.idempotency_key.encode())
                for each in request.puts
            ]
            self._service.store.put_many(puts, partial(self._batch_put_done, call), _timeout_ms(call))
        except PynoriError as error:
            self._not_begun("batch_put", call, error, partial(self._batch_put, call, request))

    def _batch_put_done(self, call: Call, outcomes: Outcomes) -> None:
        response = messages.BatchPutResponse([_put_result(each) for each in outcomes])
        self._succeeded("batch_put", call, methods.BATCH_PUT.frame_response(response))

    def _with_room(self, operation: str, begin: Callable[[Call, Any], None], call: Call, request: Any) -> None:
        """Begin a call whose response may be large."""
        again = partial(self._with_room, operation, begin, call, request)
        try:
            if call.session.reserve(call, limits.RPC_RESPONSE_SIZE_BYTES, again):
                begin(call, request)
        except PynoriError as error:
            self._not_begun(operation, call, error, again)

    def _batch_get(self, call: Call, request: messages.BatchGetRequest) -> None:
        _check_batch(request.keys)
        store, stale = self._service.store, may_be_stale(request.consistency)
        entries, size_bytes = list[KeyValue](), 0

        def take(outcomes: Outcomes) -> None:
            nonlocal size_bytes
            for result in outcomes:
                if isinstance(result, PynoriError):
                    raise result
                key = request.keys[len(entries)]
                size_bytes += len(key) + len(result.value) + ENTRY_SIZE_BYTES
                if size_bytes > limits.RPC_RESPONSE_SIZE_BYTES:
                    break
                entries.append(_entry(key, result))

        def go_on(outcomes: Outcomes) -> None:
            try:
                take(outcomes)
                keys = request.keys[len(entries) : len(entries) + limits.RPC_BATCH_READ_STEP]
                if keys and size_bytes <= limits.RPC_RESPONSE_SIZE_BYTES and not call.is_closed:
                    store.get_many(keys, go_on, _timeout_ms(call), stale)
                else:
                    frame = methods.BATCH_GET.frame_response(messages.BatchGetResponse(entries))
                    self._succeeded("batch_get", call, frame)
            except PynoriError as error:
                self._failed("batch_get", call, error)

        go_on([])

    def _scan(self, call: Call, request: messages.ScanRequest) -> None:
        self._service.store.scan(
            request.prefix, partial(self._scan_done, call), _timeout_ms(call), request.start_after or None,
            min(request.limit or limits.RPC_BATCH_KEYS_MAX, limits.RPC_BATCH_KEYS_MAX),
            may_be_stale(request.consistency), request.keys_only,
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
            entries.append(_entry(key, result))
        response = messages.ScanResponse(entries, page.more or len(entries) < len(page.items), page.resume)
        self._succeeded("scan", call, methods.SCAN.frame_response(response))


def _timeout_ms(call: Call) -> float:
    """What is left of the call's deadline; 0: it has none. Raises: RequestTimeout."""
    if call.timeout < 0:
        return 0
    left_ms = call.timeout * 1_000 - call.elapsed_ms()
    if left_ms <= 0:
        raise RequestTimeout("the deadline of the call had passed before it could begin")
    return left_ms


def _condition(version: Version | None) -> tuple[int, int] | None:
    return None if version is None else (version.term, version.index)


def _check_batch(items: Sized) -> None:
    if len(items) > limits.RPC_BATCH_KEYS_MAX:
        most = limits.RPC_BATCH_KEYS_MAX
        raise LimitExceeded(f"a batch must have at most RPC_BATCH_KEYS_MAX ({most}) keys, got {len(items)}")


def _entry(key: bytes, result: Result) -> KeyValue:
    return KeyValue(key, result.value, Version(result.term, result.index) if result.found else None, result.ttl_ms)


def _put_result(outcome: Result | PynoriError) -> messages.PutResult:
    if isinstance(outcome, PynoriError):
        error = as_rpc_error(outcome)
        return messages.PutResult(None, error.status, error.message, error.code)
    return messages.PutResult(Version(outcome.term, outcome.index))
