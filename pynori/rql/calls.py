"""Checks that each function in a query is called in a position where it is allowed, with the right argument count.

The parser accepts calls of any name. This check runs once for each query, before it is planned, and uses the table in
functions.py. The values of the arguments are checked later, by the code that implements each function.
"""

from __future__ import annotations

from pynori.errors import InvalidQuery
from pynori.rql.ast import (
    And,
    Between,
    Call,
    Comparison,
    Expression,
    In,
    Not,
    Or,
    Query,
    declared_functions,
    field_filter_of,
)
from pynori.rql.functions import FUNCTIONS, OPERATORS, Argument, Role, is_a, misused, refused

# For each kind of argument, the role that a call must have to be passed there. Arguments of other kinds are checked by
# the function's implementation.
_ROLES = {
    Argument.VALUE: Role.VALUE,
    Argument.FIELD: Role.FIELD,
    Argument.WORDS: Role.FIELD,
    Argument.WHOLE_OR_WORDS: Role.FIELD,
    Argument.SUGGESTED: Role.FIELD,
    Argument.HIGHLIGHTED: Role.FIELD,
    Argument.PLACE: Role.PLACE,
    Argument.DISTANT: Role.PLACE,
    Argument.SHAPE: Role.SHAPE,
    Argument.VECTORS: Role.VECTORS,
    Argument.QUESTION: Role.QUESTION,
}
_CONDITIONS = (Argument.CONDITION, Argument.EXACT, Argument.SOURCE)


def check_calls(query: Query) -> None:
    """Raises InvalidQuery for the first call in a wrong place, or with too few or too many arguments."""
    if not query.called_names.isdisjoint(OPERATORS):
        raise InvalidQuery(
            "arithmetic is allowed only in a report, which aggregates a collection and declares no functions. "
            "Elsewhere, use JavaScript, as in `select { Total: o.Price * o.Quantity }`."
        )
    declared = declared_functions(query)
    if query.where is not None:
        _check_condition(query.where)
    if query.filter is not None and field_filter_of(query) is None:
        _check_condition(query.filter, declared)
    for key in query.group_by:
        _check(key.expression, Role.GROUP_KEY)
    for order in query.order_by:
        _check(order.exact_path or order.expression, Role.ORDER)
    selectable = {each.name for each in query.declarations}
    for selected in query.select.fields if query.select is not None else ():
        call = selected.expression
        if not isinstance(call, Call) or (call.name in selectable and not query.group_by):
            continue
        if not is_a(call, Role.TERMS) and not is_a(call, Role.GROUP_FIELD if query.group_by else Role.SELECT):
            raise refused(call.name, Role.GROUP_FIELD if query.group_by else Role.SELECT, selectable - {call.name})
        check_arguments(call)
    for include in query.includes:
        _check(include, Role.INCLUDE)


def _check_condition(node: Expression, declared: frozenset[str] = frozenset()) -> None:
    """Check the calls in a condition. `declared` are the query's own functions, which are allowed anywhere in it."""
    if isinstance(node, And | Or):
        for operand in node.operands:
            _check_condition(operand, declared)
    elif isinstance(node, Not):
        _check_condition(node.operand, declared)
    elif isinstance(node, Comparison):
        _check(node.left, Role.FIELD, declared)
        _check(node.right, Role.VALUE, declared)
    elif isinstance(node, Between):
        _check(node.value, Role.FIELD, declared)
        _check(node.low, Role.VALUE, declared)
        _check(node.high, Role.VALUE, declared)
    elif isinstance(node, In):
        _check(node.value, Role.FIELD, declared)
        for option in node.options:
            _check(option, Role.VALUE, declared)
    else:
        _check(node, Role.CONDITION, declared)


def _check(node: Expression, role: Role, declared: frozenset[str] = frozenset()) -> None:
    """Check a node that must have this role if it is a call."""
    if isinstance(node, Call) and node.name not in declared:
        if not is_a(node, role):
            raise refused(node.name, role)
        check_arguments(node)


def check_arguments(call: Call) -> None:
    function = FUNCTIONS[call.name]
    if not function.accepts(len(call.arguments)):
        raise misused(call)
    for index, argument in enumerate(call.arguments):
        kind = function.argument(index)
        if kind in _CONDITIONS:
            _check_condition(argument)
        elif kind in _ROLES:
            _check(argument, _ROLES[kind])
