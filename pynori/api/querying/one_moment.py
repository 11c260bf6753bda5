"""Makes all queries of one reading call see the same documents.

A call first runs its queries in the ordinary way. Each response has a *stamp*, which is equal for two of them only if
they have read the same documents. A call that needs one query, or during which nothing is written, is done with that.

At the first stamp that differs, the call begins again on a moment that the database *holds* for it
(`queries/pipeline/held.py`). Writes cannot disturb that, so a steady writer cannot starve the call. It begins once more
only if it turns out to need another index, or if the moment is lost, as in a failover. While the database
refuses to hold a moment, the call waits for up to its timeout. The time that it spends reading does not count.

A sharded database has a moment for each shard. Its stamp is a list, with spaces between those of the shards that the
query has read, or a digest of a long list.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TypeVar

from pynori import limits
from pynori.api.backend import Backend, Query, pause_ms
from pynori.api.query_guards import QueryGuards, guard_of
from pynori.api.records import Response
from pynori.documents.guards import QueryGuard
from pynori.errors import OperationFailed, PreconditionFailed, PynoriError, RequestTimeout
from pynori.runtime.scheduling.threads import sleep
from pynori.runtime.time.clock import SystemClock

T = TypeVar("T")
TRIES_WITHOUT_PAUSE = 4
_now_ms = SystemClock().monotonic_ms


class _OtherMoment(Exception):
    """A query could not read the documents that the earlier ones have read."""


class OneMoment:
    """Sends the queries of one call. With `is_latest`, they go where `Backend.ask_latest` sends them.

    `guards` is that of the call's transaction, and gets the queries of the last attempt. A call that `allows_stale`
    results is not kept to one moment.
    """

    __slots__ = (
        "_allows_stale",
        "_backend",
        "_guards",
        "_held_id",
        "_is_latest",
        "_new_guards",
        "_queries",
        "_stamp",
    )

    def __init__(
        self, backend: Backend, is_latest: bool, guards: QueryGuards | None = None, allows_stale: bool = False
    ) -> None:
        self._allows_stale = allows_stale
        self._guards = guards
        self._new_guards: list[QueryGuard] = []
        self._backend = backend
        self._is_latest = is_latest
        self._queries: dict[str, Query] = {}  # one for each text, from which the database learns the needed indexes
        self._stamp: str | None = None  # of the attempt's first response
        self._held_id = ""

    @property
    def is_kept(self) -> bool:
        """Whether the database keeps the queries to one moment. This is known after the first response."""
        return bool(self._held_id or self._stamp) and not self._allows_stale

    def run(self, read: Callable[[], T]) -> T:
        """Return the result of a function that reads through `ask`. It may run again, so it must have no effects."""
        try:
            return self._run(read)
        finally:  # a transaction may also act on an error that a value has caused
            if self._guards is not None:
                self._guards.add(self._new_guards)

    def _run(self, read: Callable[[], T]) -> T:
        try:
            return read()
        except _OtherMoment as error:
            reason: Exception = error
        paused_ms = 0.0
        for attempt in range(limits.UPDATE_TRIES_MAX):
            paused_ms += self._pause(attempt, paused_ms, reason)
            try:
                return self._run_on_held_moment(read)
            except _OtherMoment as error:
                reason = error
        raise OperationFailed(f"the read could not keep a snapshot in {limits.UPDATE_TRIES_MAX} attempts: {reason}")

    def _run_on_held_moment(self, read: Callable[[], T]) -> T:
        self._new_guards = []
        self._held_id = self._hold()
        try:
            return read()
        finally:
            with suppress(PynoriError):  # the database then releases it after a while
                self._backend.release_moment(self._held_id)

    def _hold(self) -> str:
        """Ask the database to hold a moment until it does, and return its id. Raises RequestTimeout."""
        began_ms = _now_ms()
        attempt = 0
        while True:
            try:
                return self._backend.hold_moment(list(self._queries.values()), self._is_latest)
            except PreconditionFailed as error:
                attempt += 1
                self._pause(attempt, _now_ms() - began_ms, error)

    def _pause(self, attempt: int, waited_ms: float, reason: Exception) -> float:
        """Sleep before an attempt, and return for how many milliseconds. Raises RequestTimeout if no time is left."""
        timeout_ms = self._backend.timeout_ms
        if waited_ms >= timeout_ms:
            raise RequestTimeout(
                f"the read got no usable snapshot within the timeout of {timeout_ms / 1_000:g} seconds: {reason}"
            ) from reason
        if attempt <= TRIES_WITHOUT_PAUSE:
            return 0
        duration_ms = min(pause_ms(attempt - TRIES_WITHOUT_PAUSE), timeout_ms - waited_ms)
        sleep(duration_ms)
        return duration_ms

    def ask(self, text: str, query: Query) -> Response:
        """Return the response to a query, whose RQL is `text`."""
        if self._held_id:
            try:
                response = self._backend.ask_held(self._held_id, query)
            except PreconditionFailed as error:
                self._queries[text] = query
                raise _OtherMoment(error.message) from error
            if self._guards is not None:
                self._new_guards.append(guard_of(query, response, ""))
            return response
        return self._accept(text, query, *self._backend.ask_stamped(query, self._is_latest))

    def ask_together(self, queries: Sequence[tuple[str, Query]]) -> dict[bytes, Response]:
        """Return the responses to some queries by their bodies, from one request. On a held moment, ask nothing."""
        if self._held_id:
            return {}
        stamped = self._backend.ask_all_stamped([query for _, query in queries], self._is_latest)
        self._queries.update(queries)
        pairs = zip(queries, stamped, strict=True)
        return {query.body: self._accept(text, query, response, stamp) for (text, query), (response, stamp) in pairs}

    def _accept(self, text: str, query: Query, response: Response, stamp: str) -> Response:
        """Return a response, unless it is of other documents than the earlier ones."""
        if self._guards is not None:
            self._new_guards.append(guard_of(query, response, stamp))
        self._queries[text] = query
        if self._stamp is None:
            self._stamp = stamp
        elif self._stamp and not self._allows_stale and not _is_part_of(stamp, self._stamp):
            raise _OtherMoment("the documents have changed")
        return response


def _is_part_of(stamp: str, first_stamp: str) -> bool:
    """Return whether a query has read the same documents as the first, though perhaps only in some of the shards."""
    return stamp == first_stamp or set(stamp.split(" ")) <= set(first_stamp.split(" "))
