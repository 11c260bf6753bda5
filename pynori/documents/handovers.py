"""Orders the writes that were refused because their unique values become free only by other writes of the same job.

Imports, reverts, ETL and CDC use many transactions, so a document may come before the one that *hands over* its value.
Such a job postpones each write that is refused as a duplicate, and gives them all to `Handovers` at its end.

A refusal names the document that owns the value. If that has a postponed write too, it goes first. Writes that wait for
each other go into one transaction. These are the strongly connected components of a graph whose edges the writer
reveals. No rule is ever suspended, and what is still refused is a real duplicate.

A refusal reveals one edge, however large the transaction is, so growing a component by its refusals would take
quadratic work. Instead, each round first *probes* every write, followed only by those that it is known to need. The
writer checks documents in their order, so that reveals a further edge of the write if it has one. The round then tries
the components. A document has at most one edge for each rule, so there are about as many rounds as rules.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from pynori_core.documents import key_of

_AT_ONCE_MAX: Final = 8_192  # So many writes are first tried as one transaction, which is enough for valid input.


class Handovers[T]:
    """Yields groups of writes, which are given by the `key_of` their ids.

    The caller writes each group as one transaction. If that is refused, it calls `will_retry` before it takes the next.
    `fits_at_once` says that all writes together are within the job's limit for the size of a transaction.
    """

    def __init__(self, writes: Mapping[bytes, T], *, fits_at_once: bool = True) -> None:
        self._writes = writes
        self._fits_at_once = fits_at_once
        # For each write that is neither stored nor given up, those that it is known to need.
        self._needs: dict[bytes, list[bytes]] = {key: [] for key in writes}
        self._group: list[bytes] = []  # that the caller has
        self._is_refused = False
        self._is_waiting = False  # The refusal has named a pending write outside the group.

    def __iter__(self) -> Iterator[list[T]]:
        if self._fits_at_once and 1 < len(self._writes) <= _AT_ONCE_MAX:
            yield from self._offer(list(self._writes))
        while self._needs:
            for key in list(self._needs):
                if key in self._needs:
                    yield from self._offer([key, *self._pending_needs(key)])
            for component in _components({key: self._pending_needs(key) for key in self._needs}):
                yield from self._offer(component)
                if self._is_refused and not self._is_waiting and len(component) > 1:
                    yield from self._offer_singly(component)

    def will_retry(self, owner_id: str) -> bool:
        """Note a refusal, and return False if it is final for the group, which then has a single write.

        `owner_id` is the document that has the value, or "" after another kind of error.
        """
        self._is_refused = True
        first = self._group[0]  # It needs all others of its group, and so whatever they need.
        owner = key_of(owner_id) if owner_id else b""
        self._is_waiting = first in self._needs and owner in self._needs and owner not in self._group
        if self._is_waiting and owner not in self._needs[first]:
            self._needs[first].append(owner)
        return self._is_waiting or len(self._group) > 1

    def _pending_needs(self, key: bytes) -> list[bytes]:
        return [needed for needed in self._needs[key] if needed in self._needs]

    def _offer_singly(self, keys: list[bytes]) -> Iterator[list[T]]:
        """Each write of a refused component needs the others, so all fail. Let each get an error of its own."""
        for key in keys:
            del self._needs[key]
            yield from self._offer([key])

    def _offer(self, keys: list[bytes]) -> Iterator[list[T]]:
        """Yield one group, and forget its writes if they are stored or their refusal is final."""
        self._group = keys
        self._is_refused = False
        self._is_waiting = False
        yield [self._writes[key] for key in keys]
        if not self._is_refused or (len(keys) == 1 and not self._is_waiting):
            for key in keys:
                self._needs.pop(key, None)


def _components(edges: Mapping[bytes, list[bytes]]) -> Iterator[list[bytes]]:
    """Yield the strongly connected components of a graph, each after those it leads to, by the path-based search."""
    unvisited = set(edges)
    path: list[bytes] = []  # The visited keys that have not been yielded.
    positions: dict[bytes, int] = {}  # of the keys on the path
    component_starts: list[int] = []  # positions in the path
    visits = [(-1, iter(edges))]  # The position of each key and its remaining edges, below a root that leads to all.
    while visits:
        position, successors = visits[-1]
        key = next(successors, None)
        if key is None:
            visits.pop()
            if component_starts and component_starts[-1] == position:
                component = path[component_starts.pop() :]
                for _ in component:
                    del positions[path.pop()]
                yield component
        elif key in unvisited:
            unvisited.remove(key)
            positions[key] = len(path)
            component_starts.append(len(path))
            visits.append((len(path), iter(edges[key])))
            path.append(key)
        elif key in positions:
            while positions[key] < component_starts[-1]:
                component_starts.pop()
