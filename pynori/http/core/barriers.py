"""Lets a handler read a strong database only when its instance has every commit that was agreed before."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from pynori.cluster.model.strong import is_strong
from pynori.errors import DatabaseClosed, InvalidArgument, PynoriError
from pynori.http.core.read_fields import GUARDED_READ, READ_CONSISTENCY
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Deferred, Reply, settle
from pynori.letters import to_lower
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX
from pynori.server.parts.strong.instance import StrongInstance
from pynori.strong.host import SequenceEnded

REPORT_WAIT_S: Final = 1.0  # after which statistics and records are those of this node alone


def accepts_stale(request: Request) -> bool:
    """Return whether a read asks for what this instance has, without a word with the other members."""
    value = request.fields.get(READ_CONSISTENCY)
    if value is None or value.lower() == b"strong":
        return False
    if value.lower() != b"stale":
        given = value[:100].decode("latin-1")
        raise InvalidArgument(f"the header 'Pynori-Read-Consistency' must be 'stale' or 'strong', got '{given}'")
    return True


def needs_cut(request: Request) -> bool:
    """Return whether a read has to see all shards at one instant. A commit confirms its queries by itself."""
    return not accepts_stale(request) and GUARDED_READ not in request.fields


def after_barrier(request: Request, instance: StrongInstance, run: Callable[[], Reply]) -> Reply:
    """Return the reply of `run`, which is called after a read barrier."""
    if may_read_values(request):
        return _run_after_cluster(request, instance, run)
    if request.audit_line is not None:  # The audit log would take the end of a deferred future for the outcome.
        return run_after(request, instance, run)
    recover = partial(_run_after_conversion, request, instance, run)
    try:
        return Deferred(instance.member.request_barrier(), lambda _: run(), recover)
    except DatabaseClosed as error:
        return recover(error)


def may_read_values(request: Request) -> bool:
    """Return whether a load, a query or a script may read compare-exchange values, which the cluster's state has."""
    if "cmpxchg" in request.query_text.lower():
        return True
    if not (body := request.body):
        return False
    return b"cmpxchg" in (body if len(body) > LOOP_BODY_SIZE_BYTES_MAX else to_lower(body))


async def _run_after_cluster(request: Request, instance: StrongInstance, run: Callable[[], Reply]) -> Answer:
    async def run_with_latest_values() -> Answer:
        await request.server.state.driver.read_barrier()
        return await settle(run())

    return await run_after(request, instance, run_with_latest_values)


async def run_after(request: Request, instance: StrongInstance, run: Callable[[], Reply]) -> Answer:
    """Return the response of `run`, which is called after the member's barrier alone."""
    try:
        await instance.member.request_barrier()
    except PynoriError as error:
        return await _run_after_conversion(request, instance, run, error)
    return await settle(run())


async def _run_after_conversion(
    request: Request, instance: StrongInstance, run: Callable[[], Reply], error: BaseException
) -> Answer:
    """Raise the error of a barrier, unless a conversion has caused it. The request then runs in the new mode."""
    if not isinstance(error, SequenceEnded | DatabaseClosed):
        raise error
    opened = request.open_database()
    await opened.mode.wait_for_switch()
    if opened.strong is instance:
        instance.refuse_during_recovery()
        raise error
    return await settle(run() if opened.strong is None else after_barrier(request, opened.strong, run))


def with_latest_record(request: Request, name: str, run: Callable[[], Reply]) -> Reply:
    """Return the reply of `run`. If a database may be strong, this node first catches up with the cluster."""
    records = request.server.state.records
    may_be_strong = request.listener.strong_groups and (not records.has(name) or is_strong(records.shared(name)))
    return _run_with_latest_record(request, run) if may_be_strong and not accepts_stale(request) else run()


async def _run_with_latest_record(request: Request, run: Callable[[], Reply]) -> Answer:
    driver = request.server.state.driver
    if READ_CONSISTENCY in request.fields:
        await driver.read_barrier()
    else:
        with suppress(PynoriError, TimeoutError):  # Whoever repairs a cluster needs the record.
            async with asyncio.timeout(REPORT_WAIT_S):
                await driver.read_barrier()
    return await settle(run())
