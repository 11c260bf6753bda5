"""Tells a script of an ETL task how far it and the other scripts have come, so that its deletions do not overtake them.

A position does not show that, since a document that changes again moves past it. A script has sent the state of an etag
once it has written a batch that left no change behind, from a snapshot that had the etag.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from pynori.documents.stream.readers import Departure
from pynori.etl.definitions import Transform
from pynori.etl.script import Entry
from pynori.etl.targets.base import HELD_DELETION, Unsent
from pynori.server.tasks.etl.pipeline import Failure, Pipeline

PATIENCE_MS: Final = 250  # scripts that keep up need less, and then no deletion is listed as waiting
POLL_INTERVAL_MS: Final = 5


class _ScriptState(NamedTuple):
    """As `Unsent`, but with the etag whose state the script has sent in place of the ids that are ahead of it."""

    tables: frozenset[str]
    caught_up_etag: float
    failed_ids: tuple[str, ...]
    held_ids: tuple[str, ...]


class Siblings:
    """The other enabled scripts of a pipeline's task. They run on the same node."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self._tables = {
            script["Name"]: frozenset(map(str.lower, Transform.of(script).loaded()))
            for script in pipeline.task["Transforms"]
            if not script["Disabled"] and script["Name"] != pipeline.name
        }
        own_script = next(script for script in pipeline.task["Transforms"] if script["Name"] == pipeline.name)
        self._own_tables = frozenset(map(str.lower, Transform.of(own_script).loaded()))
        # A deletion that is retried has no etag. For each such id, this holds an etag known to be later than it.
        self._retry_etags: dict[str, int] = {}

    def announce(self, etag: int) -> None:
        """Let the other scripts know that this one has sent the database as it was at an etag."""
        pipeline = self._pipeline
        pipeline.site.caught_up[pipeline.first_id, pipeline.name] = pipeline.generation, etag

    async def wait_briefly(self, entries: Sequence[Entry]) -> None:
        """Give the others some time to pass the deletions among the entries."""
        if not self._tables:
            return
        etag = max((change.etag for change, _ in entries if isinstance(change, Departure)), default=0)
        for _ in range(PATIENCE_MS // POLL_INTERVAL_MS):
            if min(map(self._caught_up_etag, self._tables)) >= etag:
                return
            await asyncio.sleep(POLL_INTERVAL_MS / 1_000)

    def unsent(
        self, entries: Sequence[Entry], failures: Sequence[Failure], has_backlog: bool
    ) -> Callable[[], list[Unsent]]:
        """Return a function that tells what this script, and then each of the others, has not sent before a batch.

        It describes the present moment, and any thread may call it. Only a batch that deletes rows does so.
        failures: those of this script. has_backlog: it may have later changes, and is going to read them.
        """
        last_etag = self._pipeline.site.database.last_etag
        still_listed = {failure.document_id for failure in failures}
        if still_listed:
            still_listed -= {change.id for change, _ in entries if change.etag}
        self._retry_etags = {id: self._retry_etags.get(id, last_etag) for id in still_listed}

        own_etag = self._caught_up_etag(self._pipeline.name) if has_backlog else math.inf
        own = _ScriptState(self._own_tables, own_etag, tuple(failure.document_id for failure in failures), ())
        scripts = [own, *map(self._state_of, self._tables)]
        return partial(_collect_unsent, scripts, entries, self._retry_etags, last_etag)

    def _state_of(self, name: str) -> _ScriptState:
        failures = self._pipeline.stored_of(name).failures
        failed_ids = tuple(failure.document_id for failure in failures if failure.error != HELD_DELETION)
        held_ids = tuple(failure.document_id for failure in failures if failure.error == HELD_DELETION)
        return _ScriptState(self._tables[name], self._caught_up_etag(name), failed_ids, held_ids)

    def _caught_up_etag(self, name: str) -> int:
        """Return the last etag whose state a script has sent. After a reset, it has everything to send again."""
        generation, etag = self._pipeline.site.caught_up.get((self._pipeline.first_id, name), (0, 0))
        return etag if generation == self._pipeline.generation_of(name) else 0


def _collect_unsent(
    scripts: list[_ScriptState], entries: Sequence[Entry], retry_etags: dict[str, int], last_etag: int
) -> list[Unsent]:
    etags = {change.id: change.etag or retry_etags.get(change.id, last_etag) for change, _ in entries}
    unsent = []
    for script in scripts:
        early_ids = frozenset(id for id, etag in etags.items() if etag > script.caught_up_etag)
        unsent.append(Unsent(script.tables, early_ids, script.failed_ids, script.held_ids))
    return unsent
