"""The base class and helpers of the unary key-value methods: delaying a call at startup, responding, and metrics."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf

from pynori_core.keyvalue import Result
from pynori_core.rpc import Call

from pynori import limits
from pynori.errors import PynoriError, RequestTimeout, Unavailable
from pynori.http.handlers.keyvalue import status_label
from pynori.rpc.connection import fail
from pynori.rpc.messages import KeyValue, Version
from pynori.runtime.reporting.metrics import Metrics
from pynori.server.keyvalue.service import KvService

ENTRY_SIZE_BYTES = 48  # what an entry adds to a response, in addition to its key and value


class UnaryMethods:
    """The base of the classes with unary methods. It counts each call on the node that the client has asked."""

    def __init__(self, service: KvService, metrics: Metrics) -> None:
        self._service = service
        self._waiting: set[asyncio.Task[None]] = set()
        self._counters = metrics.key_requests

    def _failed(self, operation: str, call: Call, error: PynoriError) -> None:
        fail(call, error)
        self._counters(operation, status_label(error)).observe(call.elapsed_ms())

    def _succeeded(self, operation: str, call: Call, frame: bytes) -> None:
        call.reply(frame)
        self._counters(operation, "success").observe(call.elapsed_ms())

    def _not_begun(self, operation: str, call: Call, error: PynoriError, again: Callable[[], object]) -> None:
        """Fail a call that has raised, unless the node may be about to serve it."""
        if type(error) is Unavailable:
            self._begin_later(operation, call, again)
        else:
            self._failed(operation, call, error)

    def _begin_later(self, operation: str, call: Call, again: Callable[[], object]) -> None:
        """Wait until this node serves keys, and then run `again`. Fail the call if that takes too long.

        Clients connect as soon as a node listens, which may be while it is still joining its cluster. The wait takes at
        most half of the call's timeout, and at most RPC_STARTING_WAIT_MS.
        """
        wait_ms = min(limits.RPC_STARTING_WAIT_MS, call.timeout * 500 if call.timeout >= 0 else inf) - call.elapsed_ms()

        async def wait() -> None:
            try:
                await self._service.wait_for_host(wait_ms)
            except PynoriError as error:
                self._failed(operation, call, error)
            else:
                again()

        waiting = asyncio.create_task(wait())
        self._waiting.add(waiting)
        waiting.add_done_callback(self._waiting.discard)


def time_left_ms(call: Call) -> float:
    """Return what is left of a call's deadline, or 0 if it has none. Raise RequestTimeout if it has passed."""
    if call.timeout < 0:
        return 0
    left_ms = call.timeout * 1_000 - call.elapsed_ms()
    if left_ms <= 0:
        raise RequestTimeout("the deadline of the call had passed before it could begin")
    return left_ms


def page_limit(limit: int) -> int:
    return min(limit or limits.RPC_BATCH_KEYS_MAX, limits.RPC_BATCH_KEYS_MAX)


def version_pair(version: Version | None) -> tuple[int, int] | None:
    return None if version is None else (version.term, version.index)


def entry_message(key: bytes, result: Result) -> KeyValue:
    return KeyValue(key, result.value, Version(result.term, result.index) if result.found else None, result.ttl_ms)
