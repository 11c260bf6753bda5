"""Conditions that one native call answers together with the order: values and ranges of plain fields, joined by `and`.

Most queries of applications are like this. For any other query, matcher.py answers the conditions and order.py the
order. Both ways give the same.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from pynori_core.index import CONDITIONS_MAX

from pynori.indexes.entries import BOOST
from pynori.queries.match.digits import long_numbers
from pynori.queries.match.matcher import RANGES, bounds_of
from pynori.queries.match.written import has_written_truths, written_as
from pynori.queries.values import Values
from pynori.rql.ast import And, Between, Comparison, Expression, Path

if TYPE_CHECKING:
    from pynori_core.index import Condition, IndexSnapshot

    from pynori.queries.match.names import IndexNames

# A condition with expressions in the place of its values.
Shape = tuple[int, Expression] | tuple[int, Expression | None, Expression | None, bool, bool]


def conditions_of(
    where: Expression | None, names: IndexNames, values: Values, snapshot: IndexSnapshot
) -> list[Condition] | None:
    """The conditions of a `where`; None when one of them is of another kind, or counts for the score."""
    if where is None or len(nodes := parts_of(where)) > CONDITIONS_MAX:
        return None
    shapes = [shape for node in nodes if (shape := shape_of(node, names))]
    if len(shapes) != len(nodes):
        return None
    found = [each for pair in zip(nodes, shapes, strict=True) if (each := _condition(*pair, values, snapshot))]
    return found if len(found) == len(shapes) else None


def parts_of(where: Expression) -> Sequence[Expression]:
    """The conditions that must all hold."""
    return where.operands if isinstance(where, And) else (where,)


def shape_of(node: Expression, names: IndexNames) -> Shape | None:
    """One condition before its values are known; None when it is of another kind."""
    if not isinstance(node, Comparison | Between):
        return None
    path = node.left if isinstance(node, Comparison) else node.value
    field = names.find_of(path) if isinstance(path, Path) else None
    if field is None:
        return None
    if isinstance(node, Between):
        return field.number, node.low, node.high, True, True
    if node.operator == "=":
        return None if field.text or names.has(field.name + BOOST) else (field.number, node.right)
    if node.operator in (">", ">="):
        return field.number, node.right, None, node.operator == ">=", True
    return (field.number, None, node.right, True, node.operator == "<=") if node.operator in RANGES else None


def _condition(node: Expression, shape: Shape, values: Values, snapshot: IndexSnapshot) -> Condition | None:
    if isinstance(node, Comparison | Between) and long_numbers(node, values):
        return None
    if len(shape) == 2:
        value = values.scalar(shape[1])
        has_others = has_written_truths(snapshot, shape[0]) if isinstance(value, bool) else len(written_as(value)) > 1
        return None if has_others else (shape[0], value)
    if isinstance(node, Between):
        low, high = bounds_of(node, values) or (None, None)
    else:
        low, high = (None if end is None else values.scalar(end) for end in shape[1:3])
    return None if low is None and high is None else (shape[0], low, high, *shape[3:])
