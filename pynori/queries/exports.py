"""An *export* selects plain fields of a whole collection. A large one leaves as columns (`column_batches.py`)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from functools import partial
from io import BytesIO
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
from pynori_core import reports

from pynori.documents.column_batches import PART_MARK, Head, frame_of
from pynori.limits import REPORT_THREADS_MAX, TABLE_COLUMNS_MAX
from pynori.queries.export_batches import BatchReader
from pynori.queries.json_text import cut, fields_of
from pynori.queries.match.without_index import without_index
from pynori.queries.plan.planner import Access, Page, Plan
from pynori.queries.request import PAGE_SIZE_MAX, ProjectionBehavior, QueryRequest
from pynori.queries.results.names import names_of
from pynori.queries.scan_threads import run_step
from pynori.queries.serializable import read_response
from pynori.rql.ast import Expression, Path, is_id
from pynori.rql.members import computed_name
from pynori.runtime.scheduling.threads import Pool

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.queries.context import QueryContext
    from pynori.queries.pipeline.planned import PlannedQuery

DOCUMENTS_MIN: Final = 5_000  # The engine mostly writes the JSON of fewer at once.


class Field(NamedTuple):
    path: tuple[str, ...]  # empty for the id
    omits_missing: bool = False


def exported_fields(plan: Plan, options: QueryRequest) -> dict[str, Field] | None:
    """Return the fields of an export by their names in the results, or None for any other query."""
    query = plan.query
    select = query.select
    if plan.access is not Access.COLLECTION or not plan.collection or plan.page.skip or plan.page.take < PAGE_SIZE_MAX:
        return None
    if query.where or query.filter or query.order_by or query.loads or query.includes or query.declarations:
        return None
    if select is None or select.distinct or options.projection is not ProjectionBehavior.DEFAULT:
        return None
    fields = [field for selected in select.fields if (field := _field_of(selected.expression, query.source.alias))]
    if not 0 < len(fields) == len(select.fields) <= TABLE_COLUMNS_MAX:
        return None
    names = names_of(select.fields, query)
    return dict(zip(names, fields, strict=True)) if all(map(_is_plain, names)) else None


def _field_of(node: Expression, alias: str | None) -> Field | None:
    if is_id(node):
        return Field(())
    if not isinstance(node, Path) or node.parts == (alias,):
        return None
    path = node.without(alias)
    if path.names != path.parts or not all(map(_is_plain, path.parts)) or any(map(computed_name, path.parts[1:])):
        return None
    return Field(path.parts, omits_missing=path is not node)


def _is_plain(name: str) -> bool:
    return name.isprintable() and not any(character in name for character in "[]@")


def _count_results(documents: DocumentSnapshot, plan: Plan) -> int:
    return without_index(plan, documents, Page(0, 0)).total


def is_large(database: Database, plan: Plan) -> bool:
    with closing(database.snapshot()) as documents:
        return _count_results(documents, plan) >= DOCUMENTS_MIN


def write_part(context: QueryContext, fields: dict[str, Field]) -> Iterator[bytes]:
    """Yield the columnar response to an export in pieces. This blocks."""
    columns = [Field(()), *fields.values()]

    def cut_field(json: bytes, position: int) -> bytes | None:
        return cut(fields_of(json), columns[position].path)

    context.result_count = _count_results(context.documents, context.plan)
    context.matched_ms = context.clock.monotonic_ms()
    new_scan = partial(reports.ColumnScan, context.documents, context.plan.collection or "", columns, cut_field)
    yield PART_MARK + frame_of([msgspec.json.encode(Head(list(fields), context.facts.index_name))])
    with Pool(REPORT_THREADS_MAX, "pynori-export") as further_threads:
        reader = BatchReader(new_scan, further_threads)
        while not reader.has_ended:
            context.job.check()
            yield from run_step(reader.step, context.result_count)
    yield frame_of([])


def read_columns_or_json(database: Database, planned: PlannedQuery) -> tuple[bytes, int]:
    """As `read_response`, but the response to a large export is columnar."""
    fields = exported_fields(planned.plan, planned.shape.options)
    if fields is None or not is_large(database, planned.plan):
        return read_response(planned)
    body = BytesIO()  # unlike a join, it does not need the memory twice
    with closing(planned.open()) as context:
        body.writelines(write_part(context, fields))
    return body.getvalue(), context.facts.last_etag
