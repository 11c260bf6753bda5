"""Tells a script of an ETL task how far it and the other scripts have come, so that its deletions do not overtake them.

A script's position in the stream of changes is not enough for that. A document that changes again gets a later etag, so
the position can pass its earlier change although the document has not been sent. Each script therefore announces a
*caught-up etag*: whenever it has written all changes of a snapshot, it announces the last etag of that snapshot.

The order matters where a deletion cascades in the target. Suppose that one script writes customers and another writes
orders, and that a user moves an order to another customer and then deletes the first one. If the deletion arrived
before the order's change, the target's foreign key would delete the order's row too. So the target holds such a
deletion back while a script has something `Unsent` that came before it.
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
from pynori.letters import to_lower
from pynori.server.tasks.etl.pipeline import Failure, Pipeline

PATIENCE_MS: Final = 250  # scripts that keep up need less, and then no deletion is listed as waiting
POLL_INTERVAL_MS: Final = 5


class _ScriptState(NamedTuple):
    """The data for a script's `Unsent`. Its `early_ids` are computed later, from `caught_up_etag`."""

    tables: frozenset[str]  # the tables that it loads to, in lower case
    caught_up_etag: float  # infinite if the deletions need not wait for its backlog
    failed_ids: tuple[str, ...]  # its failed documents
    held_ids: tuple[str, ...]  # the documents whose deletion it is holding back


class Siblings:
    """The other enabled scripts of a pipeline's task. They run on the same node."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        # By the name of each other script, the tables that it loads to.
        self._sibling_tables = {
            script["Name"]: frozenset(map(to_lower, Transform.of(script).loaded()))
            for script in pipeline.task["Transforms"]
            if not script["Disabled"] and script["Name"] != pipeline.name
        }
        own_script = next(script for script in pipeline.task["Transforms"] if script["Name"] == pipeline.name)
        self._own_tables = frozenset(map(to_lower, Transform.of(own_script).loaded()))
        # A deletion that is retried has no etag. For each such id, this holds an etag known to be later than it.
        self._retry_etags: dict[str, int] = {}

    def announce(self, etag: int) -> None:
        """Let the other scripts know that this one has sent the database as it was at an etag."""
        pipeline = self._pipeline
        pipeline.site.caught_up[pipeline.first_id, pipeline.name] = pipeline.generation, etag

    async def wait_briefly(self, entries: Sequence[Entry]) -> None:
        """Wait up to PATIENCE_MS for the other scripts to catch up with the deletions among the entries."""
        if not self._sibling_tables:
            return
        last_deletion_etag = max((change.etag for change, _ in entries if isinstance(change, Departure)), default=0)
        for _ in range(PATIENCE_MS // POLL_INTERVAL_MS):
            if min(map(self._caught_up_etag, self._sibling_tables)) >= last_deletion_etag:
                return
            await asyncio.sleep(POLL_INTERVAL_MS / 1_000)

    def unsent(
        self, entries: Sequence[Entry], failures: Sequence[Failure], has_backlog: bool
    ) -> Callable[[], list[Unsent]]:
        """Return a function that lists what each script has yet to send before `entries`, with this script first.

        The function reports the state at the time of this call, and any thread may call it. The target calls it only
        for a batch that deletes rows.

        failures: the failed documents of this script.
        has_backlog: whether this script may have changes after the batch, which it is going to read.
        """
        last_etag = self._pipeline.site.database.last_etag
        retry_ids = {failure.document_id for failure in failures}
        if retry_ids:  # a new change of a failed document has an etag of its own
            retry_ids -= {change.id for change, _ in entries if change.etag}
        self._retry_etags = {id: self._retry_etags.get(id, last_etag) for id in retry_ids}

        own_etag = self._caught_up_etag(self._pipeline.name) if has_backlog else math.inf
        failed_ids = tuple(failure.document_id for failure in failures)
        own_state = _ScriptState(self._own_tables, own_etag, failed_ids, held_ids=())
        scripts = [own_state, *map(self._state_of, self._sibling_tables)]
        return partial(_collect_unsent, scripts, entries, self._retry_etags, last_etag)

    def _state_of(self, name: str) -> _ScriptState:
        failures = self._pipeline.stored_of(name).failures
        failed_ids = tuple(failure.document_id for failure in failures if failure.error != HELD_DELETION)
        held_ids = tuple(failure.document_id for failure in failures if failure.error == HELD_DELETION)
        return _ScriptState(self._sibling_tables[name], self._caught_up_etag(name), failed_ids, held_ids)

    def _caught_up_etag(self, name: str) -> int:
        """Return a script's caught-up etag. It is 0 after a reset, since the script has everything to send again."""
        generation, etag = self._pipeline.site.caught_up.get((self._pipeline.first_id, name), (0, 0))
        return etag if generation == self._pipeline.generation_of(name) else 0


def _collect_unsent(
    scripts: list[_ScriptState], entries: Sequence[Entry], retry_etags: dict[str, int], last_etag: int
) -> list[Unsent]:
    """Build each script's `Unsent`. A retried deletion has no etag, and takes the one in `retry_etags`."""
    etags = {change.id: change.etag or retry_etags.get(change.id, last_etag) for change, _ in entries}
    unsent = []
    for script in scripts:
        # These entries come too early: the script has not caught up with their etags.
        early_ids = frozenset(id for id, etag in etags.items() if etag > script.caught_up_etag)
        unsent.append(Unsent(script.tables, early_ids, script.failed_ids, script.held_ids))
    return unsent
