"""Lets a read of one shard wait for the batches that lock what it reads."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from pynori.documents.precedence import WHOLE_DATABASE
from pynori.errors import PynoriError
from pynori.http.core.barriers import accepts_stale, needs_cut
from pynori.http.core.request import Handler, Request
from pynori.http.core.response import Answer, Reply, settle
from pynori.http.handlers.queries import MERGED
from pynori.letters import to_lower
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX
from pynori.queries.serializable import collection_read_by
from pynori.server.sharding.isolation import wait_for_changes
from pynori.sharding.instance import ShardInstance

_LISTS: Final = ("/queries", "/docs")  # how the paths end that read documents without naming them


class _PostedIds(msgspec.Struct, rename="pascal"):
    ids: list[str | None] = []


_decode_posted = msgspec.json.Decoder(_PostedIds | list[str | None]).decode


def read_after_batches(run: Handler, request: Request) -> Reply:
    """Run a read on any database. In a shard with a log, this comes after the barrier, which may bring a lock."""
    opened, _ = request.listener.server.databases.look_up(to_lower(request.database_name))
    shard = None if opened is None else opened.shard.instance
    if shard is None or not shard.notes.may_have_locks() or not shard.notes.lock_names() or accepts_stale(request):
        return run(request)
    return _read_later(shard, run, request)


async def _read_later(shard: ShardInstance, run: Handler, request: Request) -> Answer:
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
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:  # The handler judges the body.
        return []
    return list(filter(None, posted.ids if isinstance(posted, _PostedIds) else posted))
