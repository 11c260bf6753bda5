"""The ways in which a route can serve a strong database. Each gets the handler as `run`."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from pynori.documents.wire import STAGED_KEY
from pynori.errors import OutcomeNotKnown, PynoriError
from pynori.http.core.barriers import REPORT_WAIT_S, accepts_stale, after_barrier
from pynori.http.core.conditions import needs_version
from pynori.http.core.expiry import GUARDED_START, PRECEDENCE
from pynori.http.core.read_fields import READ_CONSISTENCY
from pynori.http.core.request import Handler, Request
from pynori.http.core.response import Answer, Reply, settle
from pynori.http.handlers.save_waits import WAIT_FOR_INDEXES
from pynori.http.strong.deadlines import write_at_leader
from pynori.http.strong.forwarding import find_relay, relay
from pynori.server.parts.strong.instance import StrongInstance

# This finds a part of a transaction's commit, as `pynori.open` writes it. It only chooses the node that runs it.
_SCAN_GUARD: Final = b'"Digest":""'


def local(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Run a request that needs no other member."""
    return run(request)


def read(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Run a read after a barrier. That of a multi-get serves all reads in it."""
    if request.is_inner or accepts_stale(request):
        return run(request)
    return after_barrier(request, instance, partial(run, request))


async def report(request: Request, instance: StrongInstance, run: Handler) -> Answer:
    """Run a read of statistics after a barrier, or without one if no majority responds."""
    if READ_CONSISTENCY in request.fields:
        return await settle(read(request, instance, run))
    with suppress(PynoriError, TimeoutError):
        async with asyncio.timeout(REPORT_WAIT_S):
            await instance.member.read_barrier()
    return await settle(run(request))


async def read_with_state(request: Request, instance: StrongInstance, run: Handler) -> Answer:
    """As `read`, for a route that also reads what the cluster's state has beside the record, such as identities."""
    if not accepts_stale(request):
        await request.server.state.driver.read_barrier()
    return await settle(read(request, instance, run))


async def report_with_state(request: Request, instance: StrongInstance, run: Handler) -> Answer:
    """As `report`, for such a route."""
    if READ_CONSISTENCY in request.fields:
        return await read_with_state(request, instance, run)
    with suppress(PynoriError, TimeoutError):
        async with asyncio.timeout(REPORT_WAIT_S):
            await request.server.state.driver.read_barrier()
    return await report(request, instance, run)


def write_here(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Run a write after a barrier, because it may read before it reaches the writer."""
    if target := find_relay(request, instance):
        return relay(request, instance, target)
    return after_barrier(request, instance, partial(run, request))


def write(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Do the same on the leader."""
    return write_at_leader(request, instance, write_here, run)


def write_repeatably(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """As `write`, for a request that may run here too if the leader's response is lost."""
    return write_at_leader(request, instance, write_here, run, may_repeat=True)


def save(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """Run a write that only the writer decides. A batch of another kind passes a barrier when it has been parsed."""
    record = request.server.state.records.shared(request.database_name)
    reads_first = request.stream is not None or needs_version(request) or record.get("SchemaValidation")
    rule = write_here if reads_first else local
    run_here = partial(rule, request, instance, run)
    if request.query_text and WAIT_FOR_INDEXES in request.query:  # The client will query this node's indexes.
        return run_here()
    if not request.body and STAGED_KEY in request.query:  # Only this node has the body.
        return run_here()
    if request.body.startswith(GUARDED_START):
        # Only the instance that has run a query knows, without running it again, that its collection is unchanged.
        if precedence := PRECEDENCE.search(request.body):
            return _commit_with_precedence(request, run_here, precedence[1].decode())
        if _SCAN_GUARD in request.body:
            return run_here()
    return write_at_leader(request, instance, rule, run)


async def _commit_with_precedence(request: Request, commit: partial[Reply], id: str) -> Answer:
    """Commit here, and then let the writes go on that the leader has held back for the transaction."""
    try:
        return await settle(commit())
    finally:
        path = f"{request.path.rstrip('/')}/precedence"
        route, name = request.listener.find("DELETE", path)
        ending = Request(request.listener, request.caller, "DELETE", path, f"id={id}", {}, route, name, b"")
        with suppress(PynoriError):  # It also ends with its time.
            await settle(route.call(ending, is_admitted=True))


def end_precedence(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """End a precedence here and on the leader, since either may have given it."""
    response = run(request)
    return write_at_leader(request, instance, local, lambda _: response, may_repeat=True)


async def change(request: Request, instance: StrongInstance, run: Handler) -> Answer:
    """Run a write that may change the database's record, and have all members follow the record from then on."""
    records = request.server.state.records
    name = request.database_name
    etag_before = records.shared(name)["Etag"]
    answer = await settle(write_here(request, instance, run))
    # A definition that is there already may be that of a request which has failed before this step.
    is_definition = request.route.is_audited and request.stream is None
    try:
        if is_definition or records.shared(name)["Etag"] != etag_before:
            await _publish_record(request, records.shared(name)["Etag"])
    except PynoriError as error:
        raise OutcomeNotKnown(f"the change is made, but other nodes may not follow it yet: {error}") from error
    return answer


async def _publish_record(request: Request, etag: int) -> None:
    if (instance := request.open_database().strong) is not None:
        await instance.wait_for_record(etag)
        await instance.member.publish_record(etag)
