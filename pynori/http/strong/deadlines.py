"""Gives a short write one deadline for its forwarding, its barrier and its commit.

A write is *short* if its request bounds its work. Any other has a deadline only for its barrier, and otherwise ends
when the writer makes no progress (`pynori/strong/stalls.py`).
"""

from __future__ import annotations

import asyncio
import re
from typing import Final

from pynori import limits
from pynori.http.core.request import Handler, Request, StrongRule
from pynori.http.core.response import Answer, Deferred, Reply, Response, settle
from pynori.http.strong.forwarding import at_leader, find_target
from pynori.server.parts.strong.instance import StrongInstance
from pynori.strong.deadlines import late_before_write, late_in_write

_DELETES_BY_PREFIX: Final = re.compile(rb'"IdPrefixed"\s*:\s*true')
_HAS_QUERY: Final = b'"Query"'  # as an edit by condition does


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
    target = find_target(request, instance.leader_tag)
    write = _Write(run, is_forwarded=target is not None)
    reply = at_leader(request, instance, target, lambda: rule(request, instance, write), may_repeat)
    if type(reply) is Response or not _is_short(request):
        return reply
    if type(reply) is Deferred and write.may_be_stored and type(reply.future) is asyncio.Future:  # needs no task
        instance.member.deadlines.bound(reply.future, late_in_write)
        return reply
    return _settle_in_time(reply, write)


def _is_short(request: Request) -> bool:
    body = request.body
    if request.stream is not None or len(body) > limits.LOOP_BODY_SIZE_BYTES_MAX:
        return False
    return _HAS_QUERY not in body and _DELETES_BY_PREFIX.search(body) is None


async def _settle_in_time(reply: Reply, write: _Write) -> Answer:
    deadline = asyncio.timeout(limits.STRONG_REQUEST_MS_MAX / 1_000)
    try:
        async with deadline:
            return await settle(reply)
    except TimeoutError:
        if not deadline.expired():  # Some errors of the write itself are timeouts too.
            raise
    raise late_in_write() if write.may_be_stored else late_before_write()
