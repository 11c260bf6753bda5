"""Runs a report over all shards. Each scans its own documents, and one merges their partial groups."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import Any, Final

import msgspec

from pynori.documents.scan_plans import ScanPlan, packed, unpacked
from pynori.errors import ShardMoved
from pynori.indexes.moment import Moment
from pynori.queries import memory
from pynori.queries.context import QueryContext
from pynori.queries.facts import etag_number
from pynori.queries.pipeline.held import joint_stamp, stamp_of
from pynori.queries.pipeline.planned import PlannedQuery, plan_query
from pynori.queries.pipeline.stages import NO_OVERRIDES, Overrides, Pipeline
from pynori.queries.reports.compiler import compile_report
from pynori.queries.reports.groups import Budget, Group, GroupTable, empty_group
from pynori.queries.reports.scanning import scan_groups
from pynori.queries.request import QueryRequest
from pynori.queries.results.execution import Execution
from pynori.queries.values import Values
from pynori.runtime.net.calls import Streamed
from pynori.runtime.scheduling.jobs import Job
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.partial_results import Host, Question, ask_all, batches_of, fold, from_threads, rows_in

DISTINCT_VALUES_PER_ROW: Final = 1_024


class Scanned(msgspec.Struct, array_like=True):
    """What a shard says before it sends its partial groups."""

    stamp: str
    is_declined: bool


async def serve(server: Host, opened: OpenDatabase, question: Question, values: Values) -> Streamed:
    """Scan this shard. Return `Scanned`, followed by batches of partial groups."""
    request = question.request
    if request.moment_id:
        planned = await opened.held_moments.plan(request.moment_id, request)
    else:
        planned = await plan_query(opened.pipelines, request)

    def scan() -> tuple[Scanned, Iterator[list[Any]]]:
        assert planned.plan.report is not None
        plan = compile_report(planned.plan.report, values).plan
        with closing(planned.open(Overrides(reads_other_shards=True))) as context:
            groups = scan_groups(context, plan, are_partial=True)
        stamp = stamp_of(opened.database, context.facts.last_etag)
        return Scanned(stamp, groups is None), (list(map(packed, row)) for row in _short_rows(groups or [], plan))

    scanned, rows = await server.query_threads.run(scan, planned.job)
    return Streamed(scanned, from_threads(server, Job(opened.database.id), batches_of(rows)))


def _short_rows(groups: list[Group], plan: ScanPlan) -> Iterator[Group]:
    """Yield the partial groups. One with many distinct values is split into several, so that each fits a frame."""
    key_count = len(plan.keys)
    columns = plan.distinct_columns
    for group in groups:
        value_count = max((len(group[column]) for column in columns), default=0)
        for start in range(0, value_count or 1, DISTINCT_VALUES_PER_ROW):
            row = [*group[:key_count], *empty_group(plan)] if start else list(group)
            for column in columns:
                row[column] = group[column][start : start + DISTINCT_VALUES_PER_ROW]
            yield row


class MergedReport(PlannedQuery):
    """A report whose groups come from all shards."""

    _scans: list[Scanned]
    _groups: list[Group]
    _budget: Budget

    async def ask_shards(self, server: Host, opened: OpenDatabase, request: QueryRequest) -> None:
        if opened.shard.instance is None:
            raise ShardMoved(f"database '{opened.name}' is not sharded any more")
        question = Question(request, self.values.now)
        async with ask_all(opened.shard.instance.shards, question, Scanned) as (self._scans, streams):
            if self._is_declined:
                return
            in_thread = partial(server.query_threads.run, job=Job(opened.database.id))
            self._budget = Budget()
            table = await in_thread(self._make_table)
            await fold(dict(enumerate(streams)), lambda _, batch: _merge_batch(table, batch), in_thread)
        self._groups = await in_thread(lambda: list(table.groups(are_partial=False)))

    def _make_table(self) -> GroupTable:
        assert self.plan.report is not None
        return GroupTable(compile_report(self.plan.report, self.values).plan, self._budget)

    @property
    def _is_declined(self) -> bool:
        return any(scan.is_declined for scan in self._scans)

    @property
    def stamp_of_shards(self) -> str:
        return joint_stamp([scan.stamp for scan in self._scans])

    def respond(self, context: QueryContext) -> Execution:
        return self.execute(context, NO_OVERRIDES)

    def execute(self, context: QueryContext, overrides: Overrides) -> Execution:
        return super().execute(context, Overrides(report_groups=self._find_groups))

    def _result_etag(self, pipeline: Pipeline, last_etag: int, moment: Moment | None) -> int:
        return etag_number(super()._result_etag(pipeline, 0, moment), self.stamp_of_shards)

    def _find_groups(self, context: QueryContext, plan: ScanPlan) -> list[Group] | None:
        if self._is_declined:
            return None
        memory.hold(self._budget.size_bytes)  # The query had no account while they were merged.
        return list(self._groups)


def _merge_batch(table: GroupTable, batch: bytes) -> None:
    for row in rows_in(batch, list[Any]):
        table.merge(list(map(unpacked, row)))
