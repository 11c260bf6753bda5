"""Turns the calls of `now()`, `today()` and `cmpxchg()` in conditions into parameters, which native plans can take.

For example, `where Due < now()` becomes `where Due < $p`, so that one plan serves all requests. Each request computes
these parameters before the plan is bound. The seed of `order by random()` is passed in the same way.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any

from pynori.queries.match.native import SEED_PARAMETER
from pynori.queries.values import FUNCTIONS, Values
from pynori.rql.ast import Between, Call, Comparison, Expression, In, Parameter, Query, is_call, with_children


class ComputedParameters:
    """The calls in the `where` of one query. `query` is that query with parameters in their places."""

    def __init__(self, query: Query) -> None:
        self._calls: dict[str, Call] = {}  # by the name of the parameter
        where = None if query.where is None else self._replace_calls(query.where, is_compared=False)
        self.query = replace(query, where=where) if self._calls else query
        self._needs_seed = any(is_call(order.expression, "random") for order in query.order_by)

    def _replace_calls(self, node: Expression, is_compared: bool) -> Expression:
        """Return the node with parameters in place of calls. `is_compared`: it is an operand of a comparison."""
        if is_compared and isinstance(node, Call) and node.name in FUNCTIONS:
            name = f"{node.name}() {len(self._calls)}"  # no query can spell this name
            self._calls[name] = node
            return Parameter(name, node.position)
        is_comparison = isinstance(node, Comparison | Between | In)
        return with_children(node, partial(self._replace_calls, is_compared=is_comparison))

    def add_to(self, values: Values) -> Values:
        """Return the values with the results of the calls among their parameters."""
        if not (self._calls or self._needs_seed):
            return values
        computed: dict[str, Any] = {name: values.of(call) for name, call in self._calls.items()}
        if self._needs_seed:
            computed[SEED_PARAMETER] = values.now.isoformat()
        return Values({**values.parameters, **computed}, values.now, values.compare_exchange)
