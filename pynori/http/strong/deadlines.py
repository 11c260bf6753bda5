"""Gives a short write one deadline for its forwarding, its barrier and its commit.

A write is *short* if its request bounds its work. Any other has a deadline only for its barrier, and otherwise ends
when the writer makes no progress (`pynori/strong/stalls.py`).
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from pynori import limits
from pynori.documents.edits import Edit
from pynori.errors import PynoriError
from pynori.http.batch.command_list import parse
from pynori.http.batch.planning import classify
from pynori.http.core.request import Handler, Request, StrongRule
from pynori.http.core.response import Answer, Deferred, Reply, Response, settle
from pynori.http.strong.forwarding import at_leader, find_target
from pynori.server.parts.strong.instance import StrongInstance
from pynori.strong.deadlines import late_before_write, late_in_write

_BATCH_PATH: Final = "/databases/{db}/bulk_docs"
_EDIT_PATH: Final = "/databases/{db}/bulk_docs/edit"


class _Write:
    """A handler that notes when its request may have reached a writer."""

    __slots__ = ("_run", "may_be_stored")

    def __init__(self, run: Handler, is_forwarded: bool) -> None:
        self._run = run
        self.may_be_stored = is_forwarded

    def __call__(self, request: Request) -> Reply:
        self.may_be_stored = True
        return self._run(request)


def write_at_leader(
    request: Request, instance: StrongInstance, rule: StrongRule, run: Handler, may_repeat: bool = False
) -> Reply:
    """Return the leader's response, or else run a write here by `rule`. With `may_repeat`, it may run twice."""
    instance.refuse_during_recovery()
    target = find_target(request, instance.leader_tag)
    write = _Write(run, is_forwarded=target is not None)
    reply = at_leader(request, instance, target, lambda: rule(request, instance, write), may_repeat)
    if type(reply) is Response or request.stream is not None or len(request.body) > limits.LOOP_BODY_SIZE_BYTES_MAX:
        return reply
    # Such a future is a barrier or a prepared commit. A write that searches for its documents does so after a barrier.
    if type(reply) is Deferred and write.may_be_stored and type(reply.future) is asyncio.Future:  # needs no task
        instance.member.deadlines.bound(reply.future, late_in_write)
        return reply
    return _settle_in_time(request, reply, write)


def _is_short(request: Request) -> bool:
    """Return whether a body that the event loop may parse names all documents that its route reads and writes."""
    with suppress(PynoriError, msgspec.DecodeError, UnicodeError, RecursionError):  # Its handler refuses it.
        if request.route.path == _EDIT_PATH:
            return not msgspec.json.decode(request.body, type=Edit).find
        if request.route.path == _BATCH_PATH:
            batch = classify(parse(request.body))
            return not batch.deletes_prefix and (batch.guards is None or not batch.guards.queries)
    return True


async def _settle_in_time(request: Request, reply: Reply, write: _Write) -> Answer:
    """Await a reply. The body is parsed only when the time is up, so that a punctual write pays nothing for that."""
    deadline = asyncio.timeout(None)

    def end_if_short() -> None:
        if _is_short(request):
            deadline.reschedule(0)

    timer = asyncio.get_running_loop().call_later(limits.STRONG_REQUEST_MS_MAX / 1_000, end_if_short)
    try:
        async with deadline:
            return await settle(reply)
    except TimeoutError:
        if not deadline.expired():  # Some errors of the write itself are timeouts too.
            raise
    finally:
        timer.cancel()
    raise late_in_write() if write.may_be_stored else late_before_write()
