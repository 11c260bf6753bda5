"""Compiles the conditions and the order of a query to a native plan (`pynori_core.plans`), with slots for its values.

A plan takes any tree of `and`, `or` and `not` over values, ranges, lists, prefixes, `exists`, `search` and circles. For
any other query, matcher.py answers the conditions and order.py the order. Both give the same.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from pynori_core.plans import Plan

from pynori.errors import PynoriError
from pynori.indexes.entries import BOOST
from pynori.queries.match.digits import written_number
from pynori.queries.match.fulltext import needs_every_word
from pynori.queries.match.names import IndexNames
from pynori.queries.match.order import keys_of
from pynori.queries.match.written import long_number, written_as
from pynori.queries.plan.grouping import order_of
from pynori.queries.plan.requirements import spatial_name
from pynori.queries.values import Scalar
from pynori.rql.ast import (
    And,
    Between,
    Call,
    Comparison,
    Expression,
    In,
    Literal,
    Not,
    Or,
    Order,
    Parameter,
    Path,
    Query,
    is_call,
    is_id,
    walk,
)

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot
    from pynori_core.plans import Condition, Distance, Point, Slot

    from pynori.queries.match.view import IndexView
    from pynori.spatial.options import SpatialOptions


class NotNative(LookupError):
    """The query needs the general path."""


# What compiling and running a plan raise beyond the plain case. The general path words the errors among them.
DECLINED: Final = (PynoriError, LookupError, OverflowError, TypeError, ValueError)


def require(condition: object) -> None:
    if not condition:
        raise NotNative


def slot_of(value: Expression | None) -> Slot:
    if isinstance(value, Parameter):
        return value.name
    if isinstance(value, Literal) and written_number(value) is None:
        return (value.value,)
    require(value is None)
    return None


class Compiler:
    """Of one query, for the fields that an index has in one snapshot. Everything raises one of DECLINED."""

    def __init__(self, query: Query, names: IndexNames, view: IndexView) -> None:
        self._names = names
        self._analyzer, self._spatial, self._is_reduced = view.analyzer, view.spatial, view.reduced
        self._orders = order_of(query)
        where, self._values_first = (None, 0) if query.where is None else _in_scoring_order(query.where)
        self._condition = None if where is None else self._of(where, False)

    def plan(self, snapshot: IndexSnapshot) -> Plan:
        """The plan for one commit, since the keys of an order depend on the kinds of values that a field has."""
        orders = self._orders
        if all(is_call(each.expression, "score") and not each.descending for each in orders):
            return Plan(self._condition, _written_as, self._values_first)
        if len(orders) == 1 and is_call(call := orders[0].expression, "spatial.distance"):
            return Plan(self._condition, _written_as, self._values_first, distance=self._distance(call, orders[0]))
        keys = keys_of(orders, self._names, snapshot)
        require(keys is not None)
        return Plan(self._condition, _written_as, self._values_first, keys)

    def unordered(self, condition: Expression) -> Plan:
        """The plan of another condition."""
        return Plan(self._of(condition, False), _written_as)

    def _of(self, node: Expression, exact: bool) -> Condition:
        if isinstance(node, And | Or):
            return "all" if isinstance(node, And) else "any", tuple(self._of(each, exact) for each in node.operands)
        if isinstance(node, Not):
            return "not", self._of(node.operand, exact)
        if isinstance(node, Comparison):
            return self._comparison(node, exact)
        if isinstance(node, Between):
            return "range", self._field(node.value, exact).number, slot_of(node.low), slot_of(node.high), True, True
        if isinstance(node, In):
            return "all in" if node.every else "in", self._plain(node.value, exact), tuple(map(slot_of, node.options))
        if isinstance(node, Call):
            return self._call(node, exact)
        if isinstance(node, Literal) and isinstance(node.value, bool):
            return "all" if node.value else "any", ()
        raise NotNative

    def _comparison(self, node: Comparison, exact: bool) -> Condition:
        value = slot_of(node.right)
        if node.operator in ("=", "!="):
            equal = "equal", self._plain(node.left, exact), value
            return equal if node.operator == "=" else ("not", equal)
        field = self._field(node.left, exact).number
        if node.operator in (">", ">="):
            return "range", field, value, None, node.operator == ">=", True
        return "range", field, None, value, True, node.operator == "<="

    def _call(self, call: Call, exact: bool) -> Condition:
        if call.name == "exact":
            return self._of(call.arguments[0], True)
        if call.name == "exists":
            return "exists", self._field(call.arguments[0], exact).number
        if call.name == "startsWith":
            return "prefix", self._plain(call.arguments[0], exact), slot_of(call.arguments[1])
        if call.name == "search":
            field = self._field(call.arguments[0], exact, search=True)
            require(field.text and not self._names.has(field.name + BOOST) and not self._is_reduced)
            require((analyzer := self._analyzer(field.name).native) is not None)
            return "search", field.number, analyzer, slot_of(call.arguments[1]), needs_every_word(call)
        if call.name in ("spatial.within", "spatial.intersects") and is_call(call.arguments[1], "spatial.circle"):
            radius, latitude, longitude, *units = call.arguments[1].arguments
            cells, point, options = self._points(call.arguments[0], latitude, longitude)
            require(all(isinstance(each, Literal | Parameter) for each in call.arguments[2:]))
            return "circle", cells, point, slot_of(radius), slot_of(units[0]) if units else (options.units.value,)
        raise NotNative

    def _field(self, path: Expression, exact: bool, search: bool = False) -> IndexField:
        field = None if is_id(path) else self._names.find_of(path, exact=exact, search=search)
        if field is None:
            raise NotNative
        return field

    def _plain(self, path: Expression, exact: bool) -> int:
        """The number of a field that is neither cut into words nor boosted."""
        field = self._field(path, exact)
        require(not field.text and not self._names.has(field.name + BOOST))
        return field.number

    def _points(
        self, path: Expression, latitude: Expression, longitude: Expression
    ) -> tuple[int, Point, SpatialOptions]:
        """Of a geospatial field that has only points on the sphere: its cells, a point beside them, its options."""
        from pynori.spatial import SHAPE, X, Y
        from pynori.spatial.shapes import WORLD

        names = self._names
        field = self._field(Path((spatial_name(path, names.alias),)) if isinstance(path, Call) else path, False)
        options = self._spatial(field.name)
        require(options.geographic and options.bounds == WORLD and not names.has(field.name + SHAPE))
        point = names.number(field.name + X), names.number(field.name + Y), slot_of(latitude), slot_of(longitude)
        return field.number, point, options

    def _distance(self, call: Call, order: Order) -> Distance:
        path, origin, *step = call.arguments
        if not is_call(origin, "spatial.point") or order.nulls is not None or self._is_reduced:
            raise NotNative
        _, point, options = self._points(path, *origin.arguments)
        return point, slot_of(step[0] if step else None), options.units.from_km(1.0), order.descending


def _written_as(value: Scalar) -> list[Scalar]:
    require(long_number(value) is None)  # the documents decide about its digits
    return written_as(value)


def _in_scoring_order(where: Expression) -> tuple[Expression, int]:
    """The condition with its parts in the order in which matcher.py adds to scores, and `values_first` of a Plan.

    There a search adds its words when it is matched, and a prefix counts by what the conditions before it have left.
    """
    parts = where.operands if isinstance(where, And) else (where,)
    searches = [each for each in parts if _is_scored(each)]
    if not searches:
        return where, 0
    require(all(is_call(each, "search") for each in searches) or (len(searches) == 1 and _is_always_reached(*searches)))
    refused = [each for each in parts if isinstance(each, Not)]
    others = [each for each in parts if not isinstance(each, Not) and not _is_scored(each)]
    are_values = all(isinstance(each, Comparison) and each.operator == "=" for each in others)
    return And((*others, *searches, *refused)) if len(parts) > 1 else where, len(others) if are_values else -1


def _is_scored(node: Expression) -> bool:
    if isinstance(node, And | Or):
        return any(map(_is_scored, node.operands))
    return not isinstance(node, Not) and any(is_call(each, "search") for each in walk(node))


def _is_always_reached(node: Expression) -> bool:
    """Whether no `and` can end before one of its searches."""
    if isinstance(node, Or):
        return all(map(_is_always_reached, node.operands))
    return is_call(node, "search") or not _is_scored(node)
