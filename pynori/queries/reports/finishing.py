"""Turns the groups of a report into the rows of its page: filters them, orders them, and computes `select`."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from pynori.documents.scan_plans import ScanPlan, Tree, packed
from pynori.limits import GIL_STEP_ITEMS
from pynori.queries.match.found import Found
from pynori.queries.match.rows import Row
from pynori.queries.reports.compiler import Report, compile_report
from pynori.queries.reports.evaluation import Evaluate, evaluator_of, values_in_groups
from pynori.queries.reports.groups import Group, empty_group
from pynori.queries.reports.scanning import scan_groups
from pynori.queries.reports.values import NUMBERS, normalized, rank_of, to_json
from pynori.rql.ast import Order, Path
from pynori.runtime.scheduling import gil, jobs
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori.queries.context import QueryContext

FindGroups = Callable[["QueryContext", ScanPlan], list[Group] | None]
SortKey = tuple[Callable[[Group], Any], bool]  # with whether it descends
DECLINED: Final = b'{"Group":null}'  # the only result of a plan that is declined
_METADATA: Final = {"@metadata": {"@projection": True}}
_ASCENDING: Final = Order(Path(()))
_LAST_RANK: Final = (9,)


class ReportResults:
    """The projector of a report, whose rows are their results."""

    def render(self, rows: Sequence[Row]) -> list[bytes | None]:
        return [row.json for row in rows]


def run_report(context: QueryContext, find_groups: FindGroups | None) -> Found:
    """Return the page of a report. Without `find_groups`, it scans the context's snapshot. This blocks."""
    assert context.plan.report is not None
    report = compile_report(context.plan.report, context.values)
    groups = (find_groups or scan_groups)(context, report.plan)
    if groups is None:
        return Found(1, iter([Row(context.documents, "", json=DECLINED)]))
    if not groups and not report.plan.keys:
        groups = [empty_group(report.plan)]
    for holds in map(evaluator_of, report.having):
        groups = [group for group in jobs.checked(groups) if holds((group,))]
    page = context.plan.page
    on_page = _first(groups, report, page.skip + page.take)[page.skip :]
    return Found(len(groups), (Row(context.documents, "", json=json) for json in _results(report, on_page)))


def _results(report: Report, groups: list[Group]) -> Iterator[bytes]:
    if report.plan.objects is not None:
        return (to_json({"Group": list(map(packed, group))}) for group in groups)
    result_of = _object_evaluator(report.columns)
    return (to_json(result_of((group,)) | _METADATA) for group in groups)


def _object_evaluator(trees: dict[str, Tree]) -> Evaluate:
    members = {name: (_object_evaluator if type(tree) is dict else evaluator_of)(tree) for name, tree in trees.items()}
    return lambda slots: {name: normalized(evaluate(slots)) for name, evaluate in members.items()}


# ---- order


def _sort_keys(report: Report) -> list[SortKey]:
    """Return the keys of `order by`, and then those of the groups, so that no two groups tie."""
    keys = [(_rank_reader(tree, order), order.descending) for tree, order in report.order]
    own_ranks = [_rank_reader(("column", position), _ASCENDING) for position in range(len(report.plan.keys))]
    key_count = len(own_ranks)

    def rank_of_keys(group: Group) -> list[Any]:
        return [rank(group) for rank in own_ranks] + [key for key in group[:key_count] if type(key) is str]

    return [*keys, (rank_of_keys, False)]


def _rank_reader(tree: Tree, order: Order) -> Callable[[Group], tuple[Any, ...]]:
    evaluate = evaluator_of(tree)
    null_rank = _LAST_RANK if order.nulls == ("first" if order.descending else "last") else rank_of(None)
    ignores_case = order.exact_path is None

    def read(group: Group) -> tuple[Any, ...]:
        value = evaluate((group,))
        if value is None:
            return null_rank
        rank = rank_of(value)
        return (*rank[:-1], lower(value)) if ignores_case and type(value) is str else rank

    return read


def _first(groups: list[Group], report: Report, count: int) -> list[Group]:
    """Return the first groups in an order. Only those that the first key does not rule out are sorted."""
    if count == 0:
        return []
    keys = _sort_keys(report)
    if count < len(groups) and count <= GIL_STEP_ITEMS:
        read_rank, descends = keys[0]
        ranks = _leading_numbers(groups, report) or list(map(read_rank, jobs.checked(groups)))
        last = (heapq.nlargest if descends else heapq.nsmallest)(count, jobs.checked(ranks))[-1]
        pairs = zip(groups, ranks, strict=True)
        groups = [group for group, rank in pairs if (rank >= last if descends else rank <= last)]
    for key in reversed(keys):
        groups = _sorted(groups, *key)
    return groups[:count]


def _leading_numbers(groups: list[Group], report: Report) -> list[Any] | None:
    """Return the values of the first key of `order by` if all are numbers, which need no ranks."""
    if not report.order:
        return None
    tree, _ = report.order[0]
    values = list(jobs.checked(values_in_groups(tree, groups)))
    return values if set(map(type, values)).issubset(NUMBERS) else None


def _sorted(groups: list[Group], read_rank: Callable[[Group], Any], descends: bool) -> list[Group]:
    """Sort stably, in runs, because one long sort would keep the GIL and could not be cancelled."""
    rank_at = list(map(read_rank, jobs.checked(groups))).__getitem__
    runs = [sorted(step, key=rank_at, reverse=descends) for step in gil.in_steps(jobs.checked(range(len(groups))))]
    return [groups[position] for position in jobs.checked(heapq.merge(*runs, key=rank_at, reverse=descends))]
