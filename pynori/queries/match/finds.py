"""The source of a query whose condition is `pynori.find(plan)`: the Python form of running a find.

Its argument is the JSON of a `FindPlan` (`documents/finds.py`), as a string in a parameter.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from pynori.documents.edits import PLAN_SIZE_BYTES_MAX
from pynori.documents.find_runs import begin_find, finish_find, parse_plan
from pynori.errors import InvalidQuery
from pynori.queries.match.found import Found
from pynori.queries.match.rows import Row
from pynori.queries.threads import leave_the_loop
from pynori.rql.ast import Parameter, find_of
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.encoding import Document

    from pynori.documents.database import Database
    from pynori.queries.plan.planner import Plan
    from pynori.queries.request import QueryRequest
    from pynori.queries.values import Values
    from pynori.rql.ast import Query


def find_plan_of(query: Query, parameters: Mapping[str, Any]) -> Document:
    """Return the plan that a request gives its find. Raises InvalidQuery."""
    argument = find_of(query)
    text = parameters.get(argument.name) if isinstance(argument, Parameter) else None
    if not isinstance(text, str) or len(text) > PLAN_SIZE_BYTES_MAX:
        raise InvalidQuery(f"the plan of a find must be a parameter with at most {PLAN_SIZE_BYTES_MAX} characters")
    return parse_plan(text)


def prepare_indexes(database: Database, plan: Plan, options: QueryRequest, values: Values) -> None:
    """Build the value index for which a find has wished often enough. Call it before the query opens its snapshot."""
    find_plan = find_plan_of(plan.query, values.parameters)
    database.value_indexes.prepare(collection_key_of(plan), find_plan, options.scans_first, leave_the_loop)


def run_find(plan: Plan, snapshot: DocumentSnapshot, values: Values) -> Found:
    find = finish_find(begin_find(snapshot, collection_key_of(plan), find_plan_of(plan.query, values.parameters)))
    ids = find.ids()
    page_ids = ids[plan.page.skip : plan.page.skip + plan.page.take]
    found = Found(find.total, (Row(snapshot, id) for id in page_ids))
    found.sort_keys = lambda: dict(zip(ids, find.sort_keys(), strict=True))
    return found


def collection_key_of(plan: Plan) -> bytes:
    return lower(plan.collection or "").encode(errors="replace")
