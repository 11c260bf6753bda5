"""Translates a query into a `Sieve`, which chooses the documents for its temporary index (`scans.py`).

Each leaf asks what `matcher.py` asks of an index. Where that does more than to look up terms, the leaf is MAYBE.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from pynori_core.sieve import Sieve

from pynori.errors import InvalidQuery
from pynori.queries.match.digits import Terms, long_numbers
from pynori.queries.match.matcher import RANGES, bounds_of
from pynori.queries.match.order import is_sorted_by_index
from pynori.queries.match.written import fitting_part, written_as
from pynori.queries.plan.planner import Plan, has_result_for_each_match, selects_by_terms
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
    OrderKind,
    as_path,
    is_id,
)

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.queries.values import Scalar, Values

Tree = tuple[Any, ...]
ALWAYS: Final[Tree] = ("and",)
NEVER: Final[Tree] = ("or",)
MAYBE: Final[Tree] = ("maybe",)
DEPTH_MAX: Final = 100_000  # A page that ends later gets all matches, since each step would have a large heap to keep.
NODES_MAX: Final = 1_024  # A larger condition has no sieve, since each node takes over 4 KB.


class _NeedsAll(Exception):
    """The result may depend on documents that do not match, as a score does, or a sieve would be too large."""


def sieve_for(plan: Plan, values: Values, documents: DocumentSnapshot) -> Sieve | None:
    """Return the sieve of a query, or None if its index needs all documents."""
    query = plan.query
    if query.group_by or selects_by_terms(query) or not is_sorted_by_index(query.order_by):
        return None
    assert plan.collection is not None
    translator = _Translator(query.source.alias, values)
    try:
        condition = ALWAYS if query.where is None else translator.condition(query.where)
        keys = [translator.sort_key(order) for order in query.order_by]
        first_key = keys[0] if keys else None
        depth = _depth_of(plan, can_rank=not keys or first_key is not None)
        return Sieve(documents, plan.collection, list(translator.fields), condition, depth, first_key)
    except _NeedsAll, InvalidQuery, ValueError:  # Whether a wrong value is an error is for the matcher to say.
        return None


def _depth_of(plan: Plan, can_rank: bool) -> int | None:
    """Return how many of the first matches the page can need, or None if it may need all."""
    page = plan.matched_page
    if not has_result_for_each_match(plan.query):
        return None
    if page.take == 0:
        return 0
    depth = page.skip + page.take + 1  # The next match shows whether the page ends within a tie.
    return depth if can_rank and depth <= DEPTH_MAX else None


class _Translator:
    """Translates the clauses of one query, and numbers their fields."""

    def __init__(self, alias: str | None, values: Values) -> None:
        self._alias = alias
        self._values = values
        self._node_count = 0
        self.fields: dict[tuple[str, bool], int] = {}  # by path, and whether it is case-sensitive

    def sort_key(self, order: Order) -> tuple[int, bool] | None:
        """Return a key as the sieve takes it, or None if it does not sort as its terms do."""
        if is_id(order.expression):
            return None
        if order.kind not in (OrderKind.IMPLICIT, OrderKind.ALPHANUMERIC):  # `key_of` looks at all values of the field
            raise _NeedsAll
        field = self._field(order.exact_path or order.expression, order.exact_path is not None)
        return (field, order.descending) if order.kind is OrderKind.IMPLICIT and order.nulls is None else None

    def condition(self, node: Expression, exact: bool = False, verbatim: bool = False) -> Tree:
        self._count_nodes(1)
        if isinstance(node, And | Or):
            operands = [self.condition(operand, exact, verbatim) for operand in node.operands]
            return ("and" if isinstance(node, And) else "or", *operands)
        if isinstance(node, Not):
            return ("not", self.condition(node.operand, exact, verbatim))
        if isinstance(node, Comparison) and node.operator == "!=":
            return ("not", self.condition(replace(node, operator="="), exact, verbatim))
        if isinstance(node, Comparison | Between | In):
            terms = self._terms(node, exact)
            return ("and", terms, MAYBE) if verbatim else terms
        if isinstance(node, Call):
            return self._call(node, exact, verbatim)
        assert isinstance(node, Literal), "planning has refused anything else"
        return ALWAYS if node.value else NEVER

    def _terms(self, node: Terms, exact: bool) -> Tree:
        left = node.left if isinstance(node, Comparison) else node.value
        if is_id(left):
            return MAYBE
        field = self._field(left, exact)
        if long_numbers(node, self._values):
            return MAYBE
        leaves = [(name, field, *arguments) for name, *arguments in term_tests(node, self._values)]
        if len(leaves) == 1:
            return leaves[0]
        self._count_nodes(len(leaves))
        return ("and", *leaves)

    def _call(self, call: Call, exact: bool, verbatim: bool) -> Tree:
        if call.name in ("exact", "verbatim"):
            return self.condition(call.arguments[0], True, verbatim or call.name == "verbatim")
        if call.name not in ("exists", "startsWith", "endsWith", "regex"):
            raise _NeedsAll
        if is_id(call.arguments[0]) or call.name == "regex":
            return MAYBE
        field = self._field(call.arguments[0], exact)
        if call.name == "exists":
            return ("exists", field)
        text = self._values.text(call.arguments[1], f"the string of {call.name}()")
        if fitting_part(text) != text:
            raise _NeedsAll
        return (call.name, field, text)

    def _count_nodes(self, count: int) -> None:
        self._node_count += count
        if self._node_count > NODES_MAX:
            raise _NeedsAll

    def _field(self, expression: Expression, exact: bool) -> int:
        path = as_path(expression)
        if path is None:
            raise _NeedsAll
        return self.fields.setdefault((path.without(self._alias).auto_name, exact), len(self.fields))


def term_tests(node: Terms, values: Values) -> list[Tree]:
    """Return leaves without their field. The condition holds if each finds some term. It must not be "!="."""
    if isinstance(node, Between):
        bounds = bounds_of(node, values)
        return [_among([]) if bounds is None else ("range", *bounds, True, True)]
    if isinstance(node, In):
        options = values.scalars(node.options)
        return [_among([option]) for option in options] if node.every and options else [_among(options)]
    value = values.scalar(node.right)
    if node.operator not in RANGES:
        return [_among([value])]
    if value is None:
        return [_among([])]
    if node.operator in (">", ">="):
        return [("range", value, None, node.operator == ">=", True)]
    return [("range", None, value, True, node.operator == "<=")]


def _among(values: list[Scalar]) -> Tree:
    return ("in", [spelling for value in values for spelling in written_as(value)])
