"""Resolves the calls of `when(test, clause)` in a query, before it is planned.

A test compares only parameters and literals, so it can be evaluated in advance. If it holds, the call is replaced by
its clause. Otherwise the clause is removed, together with a `not` or a call around it. A removed clause is thus neither
true nor false: both `a and when(...)` and `a or when(...)` become `a`. If nothing is left of a `where`, the query has
no condition.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, Final

from pynori.errors import InvalidQuery
from pynori.letters import to_upper
from pynori.rql.ast import And, Between, Call, Comparison, Expression, In, Literal, Not, Or, Parameter, Query
from pynori.rql.functions import misused

Outcomes = tuple[bool, ...]  # one for each of `Query.when_tests`

_OPERATORS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge,
}  # fmt: skip


def evaluate_tests(query: Query, parameters: Mapping[str, Any]) -> Outcomes:
    """Return whether each test holds. A parameter that was not given is null. Raises InvalidQuery."""
    return tuple(_holds(test, parameters) for test in query.when_tests)


def choose_clauses(query: Query, outcomes: Outcomes) -> Query:
    """Return the query without its calls of `when()`."""
    passed = {test for test, outcome in zip(query.when_tests, outcomes, strict=True) if outcome}
    where = None if query.where is None else _choose(query.where, passed)
    filter = None if query.filter is None else _choose(query.filter, passed)
    filter_limit = None if filter is None else query.filter_limit
    return replace(query, where=where, filter=filter, filter_limit=filter_limit, when_tests=())


def _choose(node: Expression, passed: set[Expression]) -> Expression | None:
    """Return what remains of a condition, or None if nothing does."""
    if isinstance(node, And | Or):
        operands = _choose_each(node.operands, passed)
        return replace(node, operands=operands) if len(operands) > 1 else next(iter(operands), None)
    if isinstance(node, Not):
        operand = _choose(node.operand, passed)
        return None if operand is None else replace(node, operand=operand)
    if not isinstance(node, Call):
        return node
    if node.name == "when":
        if len(node.arguments) != 2:  # `check_calls` does not look into every argument
            raise misused(node)
        test, clause = node.arguments
        return _choose(clause, passed) if test in passed else None
    arguments = _choose_each(node.arguments, passed)
    needed_count = 1 if node.name == "intersect" else len(node.arguments)
    return replace(node, arguments=arguments) if len(arguments) >= needed_count else None


def _choose_each(nodes: tuple[Expression, ...], passed: set[Expression]) -> tuple[Expression, ...]:
    chosen = (_choose(node, passed) for node in nodes)
    return tuple(node for node in chosen if node is not None)


def _holds(test: Expression, parameters: Mapping[str, Any]) -> bool:
    """Evaluate the test of a `when()`. Raises InvalidQuery if its values cannot be compared."""
    if isinstance(test, And | Or):
        combine = all if isinstance(test, And) else any
        return combine(_holds(operand, parameters) for operand in test.operands)
    if isinstance(test, Not):
        return not _holds(test.operand, parameters)
    if isinstance(test, Comparison):
        return _compare(test.operator, _value(test.left, parameters), _value(test.right, parameters))
    if isinstance(test, Between):
        value, low, high = (_value(node, parameters) for node in (test.value, test.low, test.high))
        return _compare(">=", value, low) and _compare("<=", value, high)
    if isinstance(test, In):
        options = [item for option in test.options for item in _items(_value(option, parameters))]
        return _is_in(_value(test.value, parameters), options, test.every)
    flag = _value(test, parameters)
    if not isinstance(flag, bool | None):
        raise InvalidQuery(f"the test of when() must be true or false, got {flag!r:.80}")
    return bool(flag)


def _value(node: Expression, parameters: Mapping[str, Any]) -> Any:
    if isinstance(node, Parameter):
        return parameters.get(node.name)
    assert isinstance(node, Literal), "the parser allows nothing else in a test"
    return node.value


def _items(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _compare(comparison: str, left: Any, right: Any) -> bool:
    """Null equals only null, and is neither less nor greater than any value."""
    if comparison == "!=":
        return not _compare("=", left, right)
    if left is None or right is None:
        return comparison == "=" and left is right
    (left_kind, left_key), (right_kind, right_key) = _key(left), _key(right)
    if isinstance(left, str) and isinstance(right, str):
        return _OPERATORS[comparison](to_upper(left), to_upper(right))
    if left_kind != right_kind or left_kind == "other":
        raise InvalidQuery(f"the test of when() cannot compare {left!r:.80} with {right!r:.80}")
    return _OPERATORS[comparison](left_key, right_key)


def _key(value: Any) -> tuple[str, Any]:
    """Return the kind of a value and what it is compared by. A string that spells a number counts as that number."""
    if value is None or isinstance(value, bool):
        return "constant", value
    if isinstance(value, int | float):
        return "number", value
    if not isinstance(value, str):
        return "other", repr(value)
    for number_type in (int, float):
        try:
            return "number", number_type(value)
        except ValueError:
            continue
    return "string", to_upper(value)


def _is_in(value: Any, options: list[Any], every: bool) -> bool:
    """As in RavenDB, `all in` asks whether each item of an array is an option, or each option is a single value."""
    strings = {to_upper(option) for option in options if isinstance(option, str)}
    keys = set(map(_key, options))
    keys_of_others = {_key(option) for option in options if not isinstance(option, str)}

    def is_option(item: Any) -> bool:
        if isinstance(item, str):
            return to_upper(item) in strings or _key(item) in keys_of_others
        return _key(item) in keys

    if isinstance(value, list):
        return all(map(is_option, value)) if every else any(map(is_option, value))
    return is_option(value) and (not every or len(keys) == 1)
