"""Decides when a session that keeps losing asks for precedence, and for what (`documents/precedence.py`)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from pynori.api.backend import Backend
from pynori.documents.guards import PrecedenceRequest
from pynori.errors import PynoriError

LOSSES_BEFORE_REQUEST: Final = 3
# An attempt that loses in spite of its precedence has read something new. Later ones ask for the whole database.
NARROW_REQUESTS_MAX: Final = 3
REQUESTS_MAX: Final = 8  # If so many have not helped, further ones would only hold up other writers.
NAMED_READS_MAX: Final = 50_000  # With more documents and queries, a request is for the whole database too.
DURATION_MS_MIN: Final = 1_000
DURATION_FACTOR: Final = 3  # times the longest attempt so far


class Precedence:
    """The losses of one transaction or one save. `id` is that of its present precedence, or ""."""

    def __init__(self, backend: Backend, is_nested: bool) -> None:
        self.id = ""
        self._backend = backend
        self._loss_count = 0
        self._is_renounced = False
        # What runs within another transaction's function could hold up that function.
        self._requests_left = 0 if is_nested else REQUESTS_MAX
        self._longest_ms = 0.0
        self._queries: set[str] = set()
        self._read_ids: set[str] = set()
        self._writes: Mapping[str, str] = {}

    def note_loss(self, queries: Iterable[str], read_ids: Iterable[str], writes: Mapping[str, str]) -> None:
        """Count a conflict. `writes` has the collection of each id that was to be written."""
        self._loss_count += 1
        if self._requests_left:
            self._queries.update(queries)
            self._read_ids.update(read_ids)
            self._writes = writes

    def note_duration(self, duration_ms: float) -> None:
        self._longest_ms = max(self._longest_ms, duration_ms)

    @property
    def is_due(self) -> bool:
        return self._loss_count >= LOSSES_BEFORE_REQUEST and self._requests_left > 0

    def take(self) -> None:
        """Ask for precedence, and wait for it. `id` stays empty if the database gives none."""
        self.id = self._backend.take_precedence(self._request())
        self._requests_left = self._requests_left - 1 if self.id else 0
        if self._is_renounced:  # by another thread, during the wait
            self.renounce()

    def _request(self) -> PrecedenceRequest:
        duration_ms = DURATION_MS_MIN + round(DURATION_FACTOR * self._longest_ms)
        wait_ms = self._backend.timeout_ms
        has_many_reads = len(self._queries) + len(self._read_ids) > NAMED_READS_MAX
        if has_many_reads or REQUESTS_MAX - self._requests_left >= NARROW_REQUESTS_MAX:
            return PrecedenceRequest(duration_ms, wait_ms, reads_everything=True)
        return PrecedenceRequest(
            duration_ms, wait_ms, queries=list(self._queries), read_ids=list(self._read_ids), writes=dict(self._writes)
        )

    def end(self) -> None:
        """Let the other writes go on. A successful commit has done that itself, and has cleared `id`."""
        id = self.id
        self.id = ""
        if id:
            with suppress(PynoriError):  # it then expires
                self._backend.end_precedence(id)

    def renounce(self) -> None:
        """End the precedence and ask for no other, as when the transaction's own function may have to wait for it."""
        self._is_renounced = True
        self._requests_left = 0
        self.end()
