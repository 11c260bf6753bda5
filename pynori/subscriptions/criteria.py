"""Parses the query of a subscription, and splits its condition into a part for the engine and a part for Python.

A subscription scans documents and uses no index, so its `where` is tested like the `filter` of an ordinary query.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import lru_cache

from pynori_core.expressions import Program

from pynori import limits
from pynori.errors import InvalidQuery
from pynori.queries.json_text import METADATA
from pynori.queries.values import FUNCTIONS
from pynori.rql.ast import (
    And,
    Call,
    Expression,
    FunctionDeclaration,
    Parameter,
    Path,
    Query,
    SourceKind,
    declared_functions,
    is_call,
    walk,
    with_children,
)
from pynori.rql.calls import check_calls
from pynori.rql.parser import parse

_INCLUDED = ("counters", "timeseries")


@dataclass(frozen=True, slots=True)
class Criteria:
    """What a subscription selects, and what it sends of that."""

    collection: str  # "": all
    condition: Program | None  # the part of the condition that the scan tests
    query: Query  # its `filter` is the rest of the condition

    @property
    def is_plain(self) -> bool:
        """Whether the engine's scan can write the messages itself, with no work left for Python."""
        query = self.query
        return not (query.filter or query.select or query.includes or query.source.revisions)


@lru_cache(maxsize=limits.RQL_CACHED_QUERIES)
def criteria_of(text: str) -> Criteria:
    """Parse and check the query of a subscription, and split its condition. Raise InvalidQuery if it is wrong."""
    query = parse(text)
    _refuse_clauses(query)
    query = _with_call_methods(query)
    operands: list[Expression] = []  # all of them must hold
    for clause in (query.where, query.filter):
        if clause is not None:
            clause = _without_intersect(clause)
            operands += clause.operands if isinstance(clause, And) else [clause]
    query = replace(query, where=None, filter=_all_of(operands))
    check_calls(query)
    for node in (node for operand in operands for node in walk(operand)):
        if isinstance(node, Parameter):
            raise InvalidQuery(
                f"a subscription cannot have parameters, got ${node.name}. Write the value in its place."
            )
    native_operands = [operand for operand in operands if _is_native(operand, query)]
    native_condition = _all_of(native_operands)
    condition = None if native_condition is None else _compile(native_condition, query)
    python_condition = _all_of([operand for operand in operands if operand not in native_operands])
    collection = "" if query.source.kind is SourceKind.ALL_DOCUMENTS else query.source.name
    return Criteria(collection, condition, replace(query, filter=python_condition))


def _compile(condition: Expression, query: Query) -> Program:
    """Compile a condition for the engine. The compiler is imported here because it would slow every server's start."""
    from pynori.expr.compile import compile
    from pynori.rql.lower import Lowering

    return compile(Lowering(query.source.alias, query.loads).condition(condition))


def _refuse_clauses(query: Query) -> None:
    """Raise InvalidQuery if the query has a clause that a subscription cannot use."""
    refused = {
        "an index": query.source.kind is SourceKind.INDEX,
        "group by": query.group_by,
        "order by": query.order_by,
        "update": query.update,
        "when()": query.when_tests,
        "distinct": query.select is not None and query.select.distinct,
        "limit": query.skip or query.take or query.filter_limit,
        **{f"include {call.name}()": call.name not in _INCLUDED for call in query.includes if isinstance(call, Call)},
    }
    for clause, is_used in refused.items():
        if is_used:
            raise InvalidQuery(f"the query of a subscription cannot use {clause}")


def _with_call_methods(query: Query) -> Query:
    """Replace each `predicate.call(doc)`, which the .NET client writes in `where`, with a declared function."""
    methods = {f"{name}.call": name for name in declared_functions(query)}
    added: dict[str, FunctionDeclaration] = {}

    def changed(node: Expression) -> Expression:
        if isinstance(node, Call) and node.name in methods:
            body = f"{{ return !!{node.name}(self, ...rest); }}"
            node = replace(node, name=f"__call_{methods[node.name]}")
            added[node.name] = FunctionDeclaration(node.name, ("self", "...rest"), body)
        return with_children(node, changed)

    where = None if query.where is None else changed(query.where)
    return replace(query, where=where, declarations=(*query.declarations, *added.values()))


def _without_intersect(node: Expression) -> Expression:
    """Replace each `intersect(a, b)` with `a and b`, which means the same for a single document."""
    if is_call(node, "intersect") and len(node.arguments) > 1:
        return And(tuple(map(_without_intersect, node.arguments)))
    return with_children(node, _without_intersect)


def _all_of(operands: list[Expression]) -> Expression | None:
    """Return the conjunction of the operands, or None if there are none."""
    return And(tuple(operands)) if len(operands) > 1 else next(iter(operands), None)


def _is_native(condition: Expression, query: Query) -> bool:
    """Return whether the engine can test a condition: it needs no script, clock or metadata that the server adds."""
    python_functions = declared_functions(query) | {"regex", *FUNCTIONS}
    return not query.source.revisions and not any(
        (isinstance(node, Call) and node.name in python_functions) or (isinstance(node, Path) and METADATA in node.text)
        for expression in (condition, *(load.path for load in query.loads))
        for node in walk(expression)
    )
