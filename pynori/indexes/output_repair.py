"""Makes an output collection equal to its index's results, when the index gets a new route to write them.

Until then another member has written them, or nobody has (`documents/output_routes.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count
from typing import TYPE_CHECKING

from pynori_core.reduce import ReduceStore

from pynori.indexes.output import OutputPermit, OutputWriter, result_id
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot, IndexStore

    from pynori.documents.database import Database
    from pynori.documents.output_routes import OutputRoute


class OutputRepair:
    """The repairs of one index. Used by the thread of its batch, but any thread may read `is_due`."""

    def __init__(self, database: Database, output: OutputWriter, permit: OutputPermit) -> None:
        self._database = database
        self._output = output
        self._permit = permit
        self._taken_route: OutputRoute | None = None
        self._taken_etag = 0  # An index that has not reached it may have older results than the stored ones.

    @property
    def is_due(self) -> bool:
        route = self._database.output_routes.latest
        return not (route.is_closed or self._permit.is_revoked or route is self._permit.route_of(self._database))

    def run_if_due(self, store: IndexStore, read_etag: int) -> list[tuple[str, str]]:
        """Repair from an index that has all documents up to an etag. Return what `OutputWriter.write` does."""
        route = self._database.output_routes.latest
        if not self.is_due:
            return []
        if route is not self._taken_route:
            route.take_over()
            self._taken_route = route
            self._taken_etag = self._output.last_etag()
        if read_etag < self._taken_etag or route.is_closed:
            return []
        with store.write() as writer:
            group_ids = list(ReduceStore(writer).group_ids())
            writer.abort()
        closed_route = self._permit.route
        self._permit.route = route
        try:
            with store.read() as entries:
                return self._output.replace_all(_results_of(entries, group_ids))
        except BaseException:
            self._permit.route = closed_route
            raise


def _results_of(entries: IndexSnapshot, group_ids: list[tuple[str, str]]) -> Iterator[tuple[str, bytes]]:
    for entry_id, group_id in group_ids:
        jobs.check()
        for number in count():
            stored = entries.stored(entries.documents_in([result_id(entry_id, number)]))
            if not stored or stored[0] is None:
                break
            yield result_id(group_id, number), stored[0]
