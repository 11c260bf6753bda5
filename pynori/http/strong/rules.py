"""The ways in which a route can serve a strong database. Each gets the handler as `run`."""

from __future__ import annotations

from functools import partial

from pynori.http.core.conditions import needs_version
from pynori.http.core.request import Handler, Request
from pynori.http.core.response import Answer, Reply, settle
from pynori.http.strong.barriers import accepts_stale, after_barrier
from pynori.server.parts.strong.instance import StrongInstance


def read(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Run a read after a barrier. That of a multi-get serves all reads in it."""
    if request.is_inner or accepts_stale(request):
        return run(request)
    return after_barrier(request, instance, partial(run, request))


def write(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Run a write after a barrier, because it may read before it reaches the writer."""
    return after_barrier(request, instance, partial(run, request))


def save(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Run a write that only the writer decides. A batch of another kind passes a barrier when it has been parsed."""
    if needs_version(request):
        return write(request, instance, run)
    return run(request)


async def change(request: Request, instance: StrongInstance, run: Handler) -> Answer:
    """Run a write that may change the database's record, and have all members follow the record from then on."""
    records = request.server.state.records
    name = request.database_name
    etag_before = records.shared(name)["Etag"]
    await instance.member.read_barrier()
    answer = await settle(run(request))
    if (etag := records.shared(name)["Etag"]) != etag_before:
        await instance.member.publish_record(etag)
    return answer
