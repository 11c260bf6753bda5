"""Admits a request to a strong shard after its barrier, which may have brought a fence or a lock."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

import msgspec

from pynori.cluster.model.sharding import State
from pynori.documents.precedence import WHOLE_DATABASE
from pynori.errors import PynoriError
from pynori.http.core.barriers import accepts_stale, needs_cut
from pynori.http.core.request import Handler, Request, StrongRule
from pynori.http.core.response import Answer, Reply, settle
from pynori.http.handlers.queries import MERGED
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX
from pynori.queries.serializable import collection_read_by
from pynori.server.parts.strong.instance import StrongInstance
from pynori.server.sharding.isolation import wait_for_changes
from pynori.sharding.strong.instance import StrongShard

_LISTS: Final = ("/queries", "/docs")  # how the paths end that read documents without naming them


class _PostedIds(msgspec.Struct, rename="pascal"):
    ids: list[str | None] = []


_decode_posted = msgspec.json.Decoder(_PostedIds | list[str | None]).decode


def serve(rule: StrongRule, request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Apply a route's rule. An unsharded database may turn out to have been divided."""
    reply = rule(request, instance, partial(_run_if_serving, instance, run))
    # An orchestrator sees the errors of a coroutine, but not those with which a deferred response is rendered.
    return reply if instance.shard is None else settle(reply)


def _run_if_serving(instance: StrongInstance, run: Handler, request: Request) -> Reply:
    shard = instance.shard
    if shard is None or request.route.sharding is None or not request.route.sharding.is_gated:
        return run(request)
    if request.is_write and (request.stream is not None or shard.shard.state is State.RETIRED):
        return run(request)  # Its batches find the successors by themselves.
    shard.admit()
    if request.is_write or not shard.notes.lock_names() or accepts_stale(request):
        return run(request)
    return _read_after_batches(shard, run, request)


async def _read_after_batches(shard: StrongShard, run: Handler, request: Request) -> Answer:
    """Wait for the batches that lock what a request reads, since other shards may already show their parts.

    Includes may name any document. Only a load that is addressed to the shard itself has them here.
    """
    ids = [*request.texts("id"), *request.texts("docid"), *_posted_ids(request)]
    if ids:
        await shard.wait_for_batches(None if "include" in request.query else ids)
    elif request.route.path.endswith(_LISTS) and needs_cut(request) and not request.flag(MERGED):
        await wait_for_changes(request.open_database(), [_collection_read_by(request)])
    return await settle(run(request))


def _collection_read_by(request: Request) -> bytes:
    if request.method == "POST" and len(request.body) <= LOOP_BODY_SIZE_BYTES_MAX:
        with suppress(PynoriError, UnicodeDecodeError):  # The handler judges the body.
            return collection_read_by(request.body.decode())
    return WHOLE_DATABASE


def _posted_ids(request: Request) -> list[str]:
    try:
        posted = _decode_posted(request.body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):  # The handler judges the body.
        return []
    return list(filter(None, posted.ids if isinstance(posted, _PostedIds) else posted))
