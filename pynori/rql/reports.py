"""Tells *reports* from other queries. A report is a grouping that no automatic index can hold, so it scans.

Only what RavenDB's groupings lack makes a query a report. `queries/reports/compiler.py` implements these functions.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from pynori.letters import to_lower
from pynori.rql.ast import (
    Between,
    Call,
    Comparison,
    Expression,
    In,
    Path,
    Query,
    SourceKind,
    as_path,
    children,
    is_call,
    walk,
)
from pynori.rql.functions import OPERATORS, REPORT_AGGREGATES, REPORT_VALUES

_OF_INDEXES: Final = ("count", "sum")
_FIELD_TESTS: Final = ("exists", "startsWith", "endsWith")


def is_report(query: Query) -> bool:
    """Return whether a query is a report. It need not be a valid one."""
    if query.source.kind is SourceKind.INDEX or query.declarations or not (query.group_by or query.called_names):
        return False
    selected = [field.expression for field in query.select.fields] if query.select is not None else []
    if not query.group_by:
        return plan_argument(query) is not None or any(map(has_aggregate, selected))
    keys = [key.expression for key in query.group_by]
    clauses = [clause for clause in (query.where, query.filter) if clause is not None]
    roots = [*keys, *selected, *clauses, *(order.expression for order in query.order_by)]
    calls = [call for root in roots for call in _calls_in(root)]
    summed = [argument for call in calls if call.name == "sum" for argument in call.arguments]
    return any(map(_is_extension, calls)) or _tests_documents(query, summed) or _reads_loads(query, [*keys, *summed])


def plan_argument(query: Query) -> Expression | None:
    """Return the argument of `select pynori.report(plan)`, by which the Python API aggregates field expressions."""
    if query.select is None or len(query.select.fields) != 1:
        return None
    call = query.select.fields[0].expression
    return call.arguments[0] if is_call(call, "pynori.report") and len(call.arguments) == 1 else None


def has_aggregate(node: Expression) -> bool:
    return any(call.name.lower() in REPORT_AGGREGATES for call in _calls_in(node))


def _calls_in(node: Expression) -> Iterator[Call]:
    """Yield the calls in an expression, except those within functions such as `facet()`, which have their own."""
    if isinstance(node, Call):
        yield node
        if not (_is_extension(node) or node.name in (*_OF_INDEXES, *_FIELD_TESTS, "exact", "when")):
            return
    for child in children(node):
        yield from _calls_in(child)


def _is_extension(call: Call) -> bool:
    name = to_lower(call.name)
    return name in OPERATORS or name in REPORT_VALUES or (name in REPORT_AGGREGATES and name not in _OF_INDEXES)


def _tests_documents(query: Query, summed: list[Expression]) -> bool:
    """Return whether `where` compares two fields, or a field that groups do not have."""
    if query.where is None or (query.select is not None and query.select.script is not None):
        return False
    alias = query.source.alias
    fields = query.select.fields if query.select is not None else ()
    paths = map(as_path, [*summed, *(node for key in query.group_by for node in walk(key.expression))])
    names = {path.without(alias).text for path in paths if path is not None}
    names |= {f"{field.alias}.{name}" for field in fields if is_call(field.expression, "key") for name in names}
    names |= {"Count", "count", *(field.alias or "" for field in fields), *(key.alias or "" for key in query.group_by)}
    if any(isinstance(node, Comparison) and isinstance(node.right, Path) for node in walk(query.where)):
        return True
    return any(path.without(alias).text not in names for path in tested_paths(query.where))


def _reads_loads(query: Query, grouped: list[Expression]) -> bool:
    """Return whether a key or a sum reads a loaded document. In `load c.id as c`, the name is a field's too."""
    aliases = {
        load.alias for load in query.loads if not (isinstance(load.path, Path) and _root_of(load.path) == load.alias)
    }
    paths = (node for root in grouped for node in walk(root) if isinstance(node, Path))
    return any(_root_of(path) in aliases for path in paths)


def _root_of(path: Path) -> str:
    return path.parts[0].partition("[")[0]


def tested_paths(condition: Expression) -> Iterator[Path]:
    """Yield the fields that a condition tests as an index can: not in a computed value, nor against another field."""
    for node in walk(condition):
        if isinstance(node, Comparison) and isinstance(node.right, Path):
            continue
        if isinstance(node, Comparison | Between | In) or any(is_call(node, name) for name in _FIELD_TESTS):
            yield from (path for path in children(node)[:1] if isinstance(path, Path))
