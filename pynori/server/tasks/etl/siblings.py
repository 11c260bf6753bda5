"""Tells a script of an ETL task how far it and the other scripts have come, so that its deletions do not overtake them.

A position does not show that, since a document that changes again moves past it. A script has sent the state of an etag
once it has written a batch that left no change behind, from a snapshot that had the etag.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from pynori.documents.stream.readers import Departure
from pynori.etl.definitions import Transform
from pynori.etl.script import Entry
from pynori.etl.targets.base import HELD_DELETION, Unsent
from pynori.server.tasks.etl.pipeline import Failure, Pipeline

PATIENCE_MS: Final = 250  # scripts that keep up need less, and then no deletion is listed as waiting
POLL_INTERVAL_MS: Final = 5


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
        self._marks: dict[str, int] = {}  # by id, an etag after a deletion that is tried again and has none

    def announce(self, etag: int) -> None:
        """Let the others know that this script has sent the state of an etag."""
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

    def unsent(self, entries: Sequence[Entry], failures: Sequence[Failure], has_backlog: bool) -> list[Unsent]:
        """Return what this script, and then each of the others, still owes to these entries.

        failures: those of this script. has_backlog: it may have later changes, and is going to read them.
        """
        last_etag = self._pipeline.site.database.last_etag
        listed = {failure.document_id for failure in failures} - {change.id for change, _ in entries if change.etag}
        self._marks = {id: self._marks.get(id, last_etag) for id in listed}
        etags = {change.id: change.etag or self._marks.get(change.id, last_etag) for change, _ in entries}
        early_ids = self._early_ids(self._pipeline.name, etags) if has_backlog else frozenset()
        own = Unsent(self._own_tables, early_ids, tuple(failure.document_id for failure in failures), ())
        return [own, *(self._unsent_of(name, etags) for name in self._tables)]

    def _early_ids(self, name: str, etags: dict[str, int]) -> frozenset[str]:
        caught_up_etag = self._caught_up_etag(name)
        return frozenset(id for id, etag in etags.items() if etag > caught_up_etag)

    def _unsent_of(self, name: str, etags: dict[str, int]) -> Unsent:
        failures = self._pipeline.stored_of(name).failures
        failed_ids = tuple(failure.document_id for failure in failures if failure.error != HELD_DELETION)
        held_ids = tuple(failure.document_id for failure in failures if failure.error == HELD_DELETION)
        return Unsent(self._tables[name], self._early_ids(name, etags), failed_ids, held_ids)

    def _caught_up_etag(self, name: str) -> int:
        """After a reset, a script has everything to send again."""
        generation, etag = self._pipeline.site.caught_up.get((self._pipeline.first_id, name), (0, 0))
        return etag if generation == self._pipeline.generation_of(name) else 0
