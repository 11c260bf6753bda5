"""Lets a load or a query see all or nothing of each batch that has both documents and compare-exchange values.

The cluster changes the values when it decides such a batch, and the documents follow. A member's barrier brings the
documents of all earlier decisions. So a read after it is consistent if there is no further decision until its end.
Otherwise it is repeated, while the members hold back such batches.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from pynori.cluster.state.pending_commits import read_last_decision
from pynori.errors import Overloaded
from pynori.http.core.barriers import accepts_stale, may_read_values, run_after
from pynori.http.core.request import Handler, Request
from pynori.http.core.response import Answer, Reply, StreamResponse
from pynori.http.core.stream import close_chunks, read_ahead
from pynori.http.strong import rules
from pynori.limits import WHOLE_ANSWER_SIZE_BYTES_MAX
from pynori.server.parts.strong.instance import StrongInstance
from pynori.strong.turns import READER

_TRIES_MAX: Final = 20


def read(request: Request, instance: StrongInstance, run: Handler) -> Reply:
    """As `rules.read`, for a route that may include values and can be repeated."""
    if may_read_values(request) and not accepts_stale(request):
        return _read_between_decisions(request, instance, run)
    return rules.read(request, instance, run)


async def _read_between_decisions(request: Request, instance: StrongInstance, run: Handler) -> Answer:
    state = request.server.state
    loop = asyncio.get_running_loop()
    await state.driver.read_barrier()
    for try_number in range(1, _TRIES_MAX + 1):
        began_s = loop.time()
        decision = read_last_decision(state, instance.sequence)
        answer = await run_after(request, instance, partial(run, request))
        if isinstance(answer, StreamResponse):
            answer = await read_ahead(answer, WHOLE_ANSWER_SIZE_BYTES_MAX)
        is_consistent = False
        try:
            await state.driver.read_barrier()
            is_consistent = read_last_decision(state, instance.sequence) == decision
        finally:
            if not is_consistent and isinstance(answer, StreamResponse):
                await close_chunks(answer.chunks)
        if is_consistent:
            return answer
        if not request.open_database().mode.is_switching and request.open_database().strong is instance:
            await instance.member.claim_pause(READER, (loop.time() - began_s) * 2 * try_number)
    raise Overloaded(f"batches with compare-exchange values have disturbed the read {_TRIES_MAX} times. Try again.")
