"""Computes the aggregates of single rows in Python. Those that all rows of a document share are computed once.

In `group by a[] select max(b[])`, each item of `a` is a row that has all items of `b`. Reading those for each row would
cost the product of the two lengths.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from pynori.documents.scan_plans import ScanPlan, Tree
from pynori.queries.reports.evaluation import ANY_ROW, DependsOnRow, Load, Slots, input_evaluator_of
from pynori.queries.reports.groups import aggregate_of


class RowAggregates:
    """The aggregates of a plan, for one row after another."""

    def __init__(self, plan: ScanPlan, load: Load) -> None:
        self._plan = plan
        self._inputs = [input_evaluator_of(tree, load) for tree, _ in plan.inputs]
        loop_count = len(plan.loops)
        self._shareable = [
            position
            for position, (tree, _) in enumerate(plan.inputs)
            if loop_count and not _reads_row(tree, loop_count)
        ]
        self._document: Any = None  # of the last row
        self._shared: dict[int, Any] = {}  # the aggregates of all rows of that document, by their positions

    def of_row(self, row: Slots) -> list[Any]:
        """Return the aggregates of a partial group that has only this row."""
        if self._shareable and row[0] is not self._document:
            self._share(row[0])
        aggregates = self._shared.copy()
        for position in range(len(self._inputs)):
            self._add_aggregates(aggregates, position, row)
        return [aggregates[column] for column in range(len(aggregates))]

    def _share(self, document: Any) -> None:
        self._document = document
        self._shared = {}
        any_row = (document, *[ANY_ROW, ANY_ROW] * len(self._plan.loops))
        for position in self._shareable:
            with suppress(DependsOnRow):
                self._add_aggregates(self._shared, position, any_row)

    def _add_aggregates(self, aggregates: dict[int, Any], input_position: int, row: Slots) -> None:
        """Compute the aggregates of one input, unless they are there."""
        values = None
        for column, (function, position) in enumerate(self._plan.aggregates):
            if position == input_position and column not in aggregates:
                if values is None:
                    values = self._inputs[position](row)
                aggregates[column] = aggregate_of(function, values)


def _reads_row(tree: Tree, loop_count: int) -> bool:
    """Return whether a tree names the item of one of the outermost loops."""
    if tree[0] == "slot":
        return bool(0 < tree[1] <= loop_count)
    return any(_reads_row(operand, loop_count) for operand in tree[1:] if isinstance(operand, tuple))
