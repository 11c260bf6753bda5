"""Writes HTTP requests to the audit log.

A line contains only what is known not to be secret: the route, the query keys in QUERY_KEYS, and the details that the
handler adds with `Request.note`. For an error it has the kind but not the message, which may quote the body.

Most requests get one line, when their outcome is known. A background operation and a streamed response get two: one
when they begin, and one with their outcome.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any

from pynori import limits
from pynori.errors import Forbidden, OperationCanceled, PynoriError
from pynori.http.core.access import Caller
from pynori.http.core.response import Answer, Deferred, Reply, StreamResponse, Upgrade, as_async, close_chunks
from pynori.runtime.net.address import without_users
from pynori.server.base.operations import Operation
from pynori.server.security.audit import AuditLog

QUERY_KEYS = frozenset((
    "name", "database", "collection", "indexname", "id", "operationid", "taskid", "taskname", "type", "thumbprint",
    "node", "nodetag", "tag", "url", "mentor", "watcher", "replicationfactor", "disable", "enabled", "value",
    "dry-run", "duration", "isfullbackup", "overwrite", "replaceimmediately",
))  # fmt: skip
CANCELED = OperationCanceled("the operation was canceled, or its client disconnected")


def address_of(transport: asyncio.BaseTransport) -> str:
    """Host and port of the peer."""
    host, port, *_ = transport.get_extra_info("peername") or ("unknown", 0)
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def about_caller(caller: Caller) -> dict[str, Any]:
    if caller.token_id:
        return {"name": caller.name, "token": caller.token_id, "address": caller.address}
    return {"name": caller.name, "thumbprint": caller.thumbprint, "address": caller.address}


class AuditLine:
    """Collects the fields of one request's line, and writes it when the outcome is known."""

    def __init__(self, log: AuditLog, caller: Caller, action: str, database: str, query: dict[str, list[str]]) -> None:
        self.details: dict[str, Any] = {}
        self._log = log
        self._has_begun = False
        named = {key: _query_value(values) for key, values in query.items() if key in QUERY_KEYS}
        self._fields = {**about_caller(caller), "action": action, "database": database, "query": named}

    def follow(self, run: Callable[[], Reply]) -> Reply:
        """Run the handler, and write the line before its answer goes out."""
        try:
            reply = run()
        except Exception as error:
            self.write(error)
            raise
        if isinstance(reply, Deferred):
            reply.future.add_done_callback(
                lambda future: self.write(asyncio.CancelledError() if future.cancelled() else future.exception())
            )
        elif isinstance(reply, Coroutine):
            return self._follow_later(reply)
        else:
            self.write(reply)
        return reply

    async def _follow_later(self, reply: Coroutine[Any, Any, Answer]) -> Answer:
        try:
            answer = await reply
        except (Exception, asyncio.CancelledError) as error:
            self.write(error)
            raise
        self.write(answer)
        return answer

    def begin(self, **details: Any) -> None:
        """Write that work has begun. The answer to the request is not its outcome, and gets no line."""
        self.details.update(details)
        self._has_begun = True
        self._log.write("request", **self._fields, details=self.details, outcome="begun")

    def follow_operation(self, operation: Operation) -> None:
        self.begin(operation=operation.id)
        operation.on_end = lambda error: self._end(CANCELED if operation.status == "Canceled" else error)

    def write(self, result: Answer | BaseException | None) -> None:
        """Write the line for a handler's response or error, unless `begin` has been called."""
        if self._has_begun:
            return
        if isinstance(result, StreamResponse):
            self.begin()
            result.chunks = _FollowedChunks(result.chunks, self._end)
            return
        fields = {**self._fields, "details": self.details, **_outcome(result)}
        if fields["outcome"] in ("refused", "failed"):
            self._log.write_frequent("request", fields["name"], **fields)
        else:
            self._log.write("request", **fields)

    def _end(self, error: BaseException | None) -> None:
        """Write the outcome of work that has begun.

        Failed work may have been done in part, so this line is not subject to the rate limit of `write_frequent`.
        """
        self._log.write("request", **self._fields, details=self.details, **_outcome(error))


class _FollowedChunks(AsyncIterator[bytes]):
    """Reports how a streamed answer has ended. Unlike a generator, it does so even if it never ran."""

    def __init__(
        self, chunks: Iterator[bytes] | AsyncIterator[bytes], on_end: Callable[[BaseException | None], None]
    ) -> None:
        self._producer = chunks
        self._pieces = as_async(chunks)
        self._on_end = on_end

    async def __anext__(self) -> bytes:
        try:
            return await anext(self._pieces)
        except Exception as error:
            self._end(None if isinstance(error, StopAsyncIteration) else error)
            raise

    async def aclose(self) -> None:
        self._end(CANCELED)
        await close_chunks(self._producer)

    def _end(self, error: BaseException | None) -> None:
        on_end, self._on_end = self._on_end, lambda _: None
        on_end(error)


def _query_value(values: list[str]) -> str:
    text = without_users(", ".join(values))
    # Replace control characters, because JSON would escape each of them as six characters.
    shown = "".join(
        character if character.isprintable() else "?" for character in text[: limits.AUDIT_QUERY_VALUE_SIZE_MAX]
    )
    return shown if len(shown) == len(text) else shown + "…"


def _outcome(result: Answer | BaseException | None) -> dict[str, Any]:
    """Return the fields of a line that say how a request has ended."""
    if isinstance(result, Forbidden):
        return {"outcome": "refused", "status": result.status, "reason": result.message}
    if isinstance(result, asyncio.CancelledError | TimeoutError):
        return {"outcome": "unknown"}  # the cluster may still agree to what was proposed
    if isinstance(result, OperationCanceled):
        return {"outcome": "canceled"}
    if isinstance(result, PynoriError):
        return {"outcome": "failed", "status": result.status, "reason": result.code}
    if isinstance(result, BaseException):
        return {"outcome": "failed", "status": 500, "reason": type(result).__name__}
    if result is None or isinstance(result, Upgrade):
        return {"outcome": "done"}
    return {"outcome": "done" if result.status < 400 else "failed", "status": result.status}
