"""Turns the calls of `now()`, `today()` and `cmpxchg()` in conditions into parameters, which native plans can take.

For example, `where Due < now()` becomes `where Due < $p`, so that one plan serves all requests. Each request computes
these parameters before the plan is bound. The seed of `order by random()` is passed in the same way, and so
is the snapshot in which `moreLikeThis()` finds its source.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from pynori.queries.match.native import DOCUMENTS_PARAMETER, SEED_PARAMETER
from pynori.queries.values import FUNCTIONS, Values
from pynori.rql.ast import Between, Call, Comparison, Expression, In, Parameter, Query, is_call, with_children

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot


class ComputedParameters:
    """The calls in the `where` of one query. `query` is that query with parameters in their places."""

    def __init__(self, query: Query) -> None:
        self._calls: dict[str, Call] = {}  # by the name of the parameter
        where = query.where
        if where is not None and not query.called_names.isdisjoint(FUNCTIONS):
            where = self._replace_calls(where, is_compared=False)
        self.query = replace(query, where=where) if self._calls else query
        self._needs_seed = any(is_call(order.expression, "random") for order in query.order_by)
        self._needs_documents = "moreLikeThis" in query.called_names
        self.adds_parameters = bool(self._calls) or self._needs_seed or self._needs_documents

    def _replace_calls(self, node: Expression, is_compared: bool) -> Expression:
        """Return the node with parameters in place of calls. `is_compared`: it is an operand of a comparison."""
        if is_compared and isinstance(node, Call) and node.name in FUNCTIONS:
            name = f"{node.name}() {len(self._calls)}"  # no query can spell this name
            self._calls[name] = node
            return Parameter(name, node.position)
        is_comparison = isinstance(node, Comparison | Between | In)
        return with_children(node, partial(self._replace_calls, is_compared=is_comparison))

    def parameters_for(self, values: Values, documents: DocumentSnapshot) -> dict[str, Any]:
        """Return the parameters of a request, with the computed ones."""
        parameters = dict(values.parameters)
        if not self.adds_parameters:
            return parameters
        for name, call in self._calls.items():
            parameters[name] = values.of(call)
        if self._needs_seed:
            parameters[SEED_PARAMETER] = values.now.isoformat()
        if self._needs_documents:
            parameters[DOCUMENTS_PARAMETER] = documents
        return parameters
