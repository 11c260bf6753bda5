"""Chooses what a shard keeps as its part of a group: one partial result, or all rows that the maps produced.

A query reduces the parts of all shards again (`group_parts.py`). A single partial result is enough for that if the
reduce accepts its own results as input, as a reduce should. Some do not, such as one that counts with
`g.values.length`. An unsharded index still gets those right for groups of up to UNDIVIDED_ROWS_MAX rows, because it
reduces them in one call. To give the same results, a shard must keep all rows of such a group.

Keeping all rows for every reduce would make each merge many times larger. So the shard tests whether the partial result
can replace the rows: reducing either must give the same outcome, both alone and with one more row whose numbers differ.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Final

from pynori.indexes.reducers import Reducer

if TYPE_CHECKING:
    from pynori_core.reduce import ReducedGroup, ReduceStore

UNDIVIDED_ROWS_MAX: Final = 256  # the engine reduces so many rows of a group in one call
UNTESTED_ROWS_MAX: Final = 2  # Keeping this few rows is cheaper than testing.
GROUPS_STEP: Final = 32  # How many groups are tested together.


class PartRows:
    """Chooses the parts of the groups of one index."""

    def __init__(self, reducer: Reducer) -> None:
        self._reducer = reducer
        # Ids of groups with too many rows to keep, to avoid reading those rows again.
        self._large_groups: set[str] = set()

    def of_each(self, store: ReduceStore, groups: Iterable[ReducedGroup]) -> Iterator[tuple[ReducedGroup, list[bytes]]]:
        """Yield each of some groups that were just reduced, with the rows of its part."""
        waiting = iter(groups)
        while step := list(islice(waiting, GROUPS_STEP)):
            parts = [self._safe_rows(store, group) for group in step]
            tested = [
                (position, group.result)
                for position, group in enumerate(step)
                if group.result is not None and len(parts[position]) > UNTESTED_ROWS_MAX
            ]
            verdicts = self._can_replace([(result, parts[position]) for position, result in tested])
            for (position, result), can_replace in zip(tested, verdicts, strict=True):
                if can_replace:
                    parts[position] = [result]
            yield from zip(step, parts, strict=True)

    def _safe_rows(self, store: ReduceStore, group: ReducedGroup) -> list[bytes]:
        """Return a part that is correct without a test: the group's rows, or its result where that is sufficient."""
        if group.error is not None:
            return store.rows(group.key)
        if group.result is None:
            self._large_groups.discard(group.entry_id)
            return []
        if self._reducer.takes_own_results or group.entry_id in self._large_groups:
            return [group.result]
        rows = store.rows(group.key)
        if len(rows) <= UNDIVIDED_ROWS_MAX:
            return rows
        self._large_groups.add(group.entry_id)
        return [group.result]

    def _can_replace(self, groups: Sequence[tuple[bytes, list[bytes]]]) -> list[bool]:
        """For each (partial result, rows), return whether the reduce gives the same outcome for either."""
        trials: list[list[bytes]] = []
        for result, rows in groups:
            further = self._reducer.with_other_numbers(rows[0])
            trials += [rows, [result], [*rows, further], [result, further]]
        outcomes = self._reducer.try_each(trials) if trials else []
        # Each group has made two pairs of trials: rows against result, alone and then beside the further row.
        are_same = [
            of_rows is not None and of_rows == of_result
            for of_rows, of_result in zip(outcomes[::2], outcomes[1::2], strict=True)
        ]
        return [alone and beside for alone, beside in zip(are_same[::2], are_same[1::2], strict=True)]
