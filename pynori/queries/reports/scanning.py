"""Runs a plan on a snapshot. The engine scans in short steps, between which the job can end.

The documents that the engine leaves undecided are evaluated here. A plan for field expressions is *declined* instead,
because only the client has the classes that say what they mean.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final

from pynori_core.base import EngineError
from pynori_core.reports import Scan

from pynori.documents.scan_plans import ScanPlan
from pynori.errors import InvalidQuery
from pynori.limits import GIL_STEP_ITEMS, ID_SIZE_BYTES_MAX, MIB
from pynori.queries import memory
from pynori.queries.reports.evaluation import evaluator_of, key_evaluator_of, rows_of
from pynori.queries.reports.groups import Budget, Group, GroupTable
from pynori.queries.reports.row_aggregates import RowAggregates
from pynori.queries.reports.values import MISSING, from_json, normalized
from pynori.queries.scan_threads import run_step
from pynori.runtime.scheduling import jobs
from pynori.runtime.threadsafe.cache import LruCache
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.queries.context import QueryContext

LOADED_SIZE_BYTES_MAX: Final = 8 * MIB  # of the JSON of the referenced documents that Python keeps


def scan_groups(context: QueryContext, plan: ScanPlan, are_partial: bool = False) -> list[Group] | None:
    """Return the groups of the query's collection, or None if the plan is declined. This blocks."""
    documents = context.documents
    collection = context.plan.collection or ""
    try:
        scan = Scan(documents, collection, plan)
    except (ValueError, EngineError) as error:
        raise InvalidQuery(f"the report cannot be run: {error}") from None
    document_count = sum(count for name, count, _, _ in documents.collections() if lower(name) == lower(collection))
    budget = Budget()
    table = GroupTable(plan, budget)
    undecided_ids = _run(scan, budget, document_count)
    if plan.objects is not None:
        is_too_large = plan.objects.documents_max is not None and document_count > plan.objects.documents_max
        if is_too_large or any(undecided_ids) or scan.is_inexact:
            return None
    else:
        if not context.options.native_stages:
            heads = jobs.checked(iter(documents.of_collection(collection).next_head, None))
            undecided_ids = (head.id for head in heads if "Archived" not in head.flags)
        context.python_stage_count += _fold_in_python(documents, plan, undecided_ids, table) > 0
    groups = _groups_of(scan, plan, budget, are_partial or bool(table))
    if not table:
        return groups
    for group in jobs.checked(groups):
        table.merge(group)
    return list(table.groups(are_partial))


def _run(scan: Scan, budget: Budget, document_count: int) -> Iterator[str]:
    """Run a scan to its end, and yield the ids of the undecided documents."""
    while not scan.has_ended:
        jobs.check()
        size_before = scan.size_bytes
        ids, cpu_ms = run_step(scan.step, document_count)
        jobs.charge(cpu_ms)
        budget.hold(scan.size_bytes - size_before)
        yield from ids


def _groups_of(scan: Scan, plan: ScanPlan, budget: Budget, are_partial: bool) -> list[Group]:
    """Return the groups of the engine as objects, which take about as much memory again."""
    budget.hold(scan.size_bytes + scan.group_count * memory.VALUE_SIZE_BYTES)
    key_count = len(plan.keys)
    columns = plan.distinct_columns
    groups = _in_steps(scan.groups, scan.group_count)
    if not (are_partial and columns):
        return list(groups)
    partial_groups: list[Group] = [
        [[] if column in columns else value for column, value in enumerate(group)] for group in groups
    ]
    for number, position, value in _in_steps(scan.distinct_values, scan.distinct_count):
        partial_groups[number][key_count + position].append(value)
    return partial_groups


def _in_steps(read: Callable[[int, int], list[Any]], count: int) -> Iterator[Any]:
    for start in range(0, count, GIL_STEP_ITEMS):
        jobs.check()
        yield from read(start, GIL_STEP_ITEMS)


def _fold_in_python(documents: DocumentSnapshot, plan: ScanPlan, ids: Iterator[str], table: GroupTable) -> int:
    """Add the rows of some documents to a table, and return the number of the documents."""
    loaded = LruCache[str, Any](LOADED_SIZE_BYTES_MAX)

    def load(id: str) -> Any:
        if not 0 < len(id.encode()) <= ID_SIZE_BYTES_MAX:
            return MISSING
        if (document := loaded.get(id)) is None:
            stored = documents.get(id)
            document = MISSING if stored is None else from_json(stored.json.decode())
            loaded.put(id, document, memory.VALUE_SIZE_BYTES if stored is None else len(stored.json))
        return document

    loops = [evaluator_of(tree, load) for tree in plan.loops]
    holds = evaluator_of(plan.where, load)
    keys = [key_evaluator_of(tree, load) for tree in plan.keys]
    aggregates = RowAggregates(plan, load)
    count = 0
    for id in ids:
        jobs.check()
        stored = documents.get(id)
        assert stored is not None, "the scan has read the same snapshot"
        for row in filter(holds, rows_of(loops, (from_json(stored.json.decode()),))):
            table.merge([normalized(key(row)) for key in keys] + aggregates.of_row(row))
        count += 1
    return count
