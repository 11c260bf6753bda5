"""Requests as lines of the audit log.

A line takes only what is known to be no secret: the route, some keys of the query string, and what the handler notes.
It has the kind of an error without its message, which may quote the body.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from pynori.errors import Forbidden, PynoriError
from pynori.http.access import Caller
from pynori.http.response import Answer, Deferred, Reply, Upgrade
from pynori.http.secrets import without_secrets
from pynori.server.audit import AuditLog

QUERY_KEYS = frozenset((
    "name", "database", "collection", "indexname", "id", "operationid", "taskid", "taskname", "type", "thumbprint",
    "node", "nodetag", "tag", "url", "mentor", "watcher", "replicationfactor", "disable", "enabled", "value",
))  # fmt: skip


def address_of(transport: asyncio.BaseTransport) -> str:
    """Host and port of the peer."""
    host, port, *_ = transport.get_extra_info("peername") or ("unknown", 0)
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def about_caller(caller: Caller) -> dict[str, Any]:
    return {"name": caller.name, "thumbprint": caller.thumbprint, "address": caller.address}


class AuditLine:
    """The line of one request, until its outcome is known."""

    def __init__(self, log: AuditLog, caller: Caller, action: str, database: str, query: dict[str, list[str]]) -> None:
        self.details: dict[str, Any] = {}
        self._log = log
        named = {key: without_secrets(", ".join(values)) for key, values in query.items() if key in QUERY_KEYS}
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

    def write(self, result: Answer | BaseException | None) -> None:
        fields = {**self._fields, "details": self.details, **_outcome(result)}
        if fields["outcome"] in ("refused", "failed"):
            self._log.write_frequent("request", fields["name"], **fields)
        else:
            self._log.write("request", **fields)


def _outcome(result: Answer | BaseException | None) -> dict[str, Any]:
    if isinstance(result, Forbidden):
        return {"outcome": "refused", "status": result.status, "reason": result.message}
    if isinstance(result, asyncio.CancelledError | TimeoutError):
        return {"outcome": "unknown"}  # the cluster may still agree to what was proposed
    if isinstance(result, PynoriError):
        return {"outcome": "failed", "status": result.status, "reason": result.code}
    if isinstance(result, BaseException):
        return {"outcome": "failed", "status": 500, "reason": type(result).__name__}
    if result is None or isinstance(result, Upgrade):
        return {"outcome": "done"}
    return {"outcome": "done" if result.status < 400 else "failed", "status": result.status}
