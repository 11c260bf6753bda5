"""Matches the `where` of a query on one snapshot of an index, turning a tree of conditions into a set of entries.

The sets belong to the engine, and are sorted by entry id. Of conditions joined by `and`, the one with the fewest
estimated matches goes first, and each later one searches only `within` what is left. The cost thus depends on the
smallest set.

This module handles comparisons of fields. It delegates full-text conditions to fulltext.py, geospatial ones to
places.py, vector searches to vectors.py, and conditions on ids to ids.py.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from pynori_core.index import Matches

from pynori.errors import InvalidQuery
from pynori.queries import memory
from pynori.queries.match import fulltext, ids
from pynori.queries.match.digits import Digits, long_numbers
from pynori.queries.match.entries import NOTHING
from pynori.queries.match.fulltext import FullText
from pynori.queries.match.long_texts import LongTexts
from pynori.queries.match.names import IndexNames
from pynori.queries.match.patterns import RegularExpressions
from pynori.queries.match.vectors import Vectors, searches_vectors
from pynori.queries.match.written import checked_part, fitting_part, written_as
from pynori.queries.values import Scalar, Values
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
    Path,
    is_call,
    is_id,
)
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot

    from pynori.queries.match.places import Places

# The share of all entries that a condition is guessed to match, where counting would cost as much as matching.
SHARE_OF_OTHERS = 0.5
ESTIMATE_LIMIT = 4_096  # entries that are counted to compare two conditions; beyond that both are "many"

RANGES = frozenset((">", ">=", "<", "<="))  # operators
OPEN_LOW, OPEN_HIGH = "*", "NULL"  # what clients send for an end of `between` that is null


class Matcher:
    """Matches the conditions of one query on one snapshot."""

    def __init__(
        self, snapshot: IndexSnapshot, names: IndexNames, values: Values, words: FullText,
        places: Callable[[], Places], patterns: RegularExpressions, vectors: Vectors, long_texts: LongTexts,
        digits: Digits | None = None,
    ) -> None:  # fmt: skip
        """`digits` checks long numbers against the documents. It is None if the entries are not documents."""
        self._digits = digits
        self._long_texts = long_texts
        self._is_verbatim = False  # within verbatim()
        self._snapshot = snapshot
        self._names = names
        self._values = values
        self._words = words
        self._places = places
        self._patterns = patterns
        self._vectors = vectors

    def where(self, node: Expression | None) -> Matches:
        """All entries that fulfil the condition."""
        matches = self._snapshot.all() if node is None else self.match(node, within=None, exact=False)
        memory.hold(len(matches) * memory.ENTRY_SIZE_BYTES)
        return matches

    def match(self, node: Expression, within: Matches | None, exact: bool) -> Matches:
        """Return the entries of `within` (None: of all) that fulfil a condition. `exact` makes it case-sensitive."""
        if isinstance(node, Comparison | Between | In):
            return self._terms(node, within, exact)
        if isinstance(node, And):
            return self._and(node, within, exact)
        if isinstance(node, Or):
            return self._or(node, within, exact)
        if isinstance(node, Not):
            with self._words.refused():
                return self._everything(within).minus(self.match(node.operand, within, exact))
        if isinstance(node, Call):
            return self._call(node, within, exact)
        if isinstance(node, Literal) and isinstance(node.value, bool):
            return self._everything(within) if node.value else NOTHING
        raise InvalidQuery(f"expected a condition at position {getattr(node, 'position', 0)}")

    def _or(self, node: Or, within: Matches | None, exact: bool) -> Matches:
        sets = []
        loans = []  # the memory of the sets counts against the query's limit while this list exists
        for operand in node.operands:
            sets.append(self.match(operand, within, exact))
            loans.append(memory.borrow(len(sets[-1]) * memory.ENTRY_SIZE_BYTES))
        return Matches.union_all(sets)

    def _everything(self, within: Matches | None) -> Matches:
        return self._snapshot.all() if within is None else within

    # ---- and: the rarest first

    def _and(self, node: And, within: Matches | None, exact: bool) -> Matches:
        if searches_vectors(node):
            return self._and_vectors(node, within, exact)
        positive = [operand for operand in node.operands if not isinstance(operand, Not)]
        negations = [operand for operand in node.operands if isinstance(operand, Not)]
        matches = within
        for operand in self._rarest_first(positive, exact):
            matches = self.match(operand, matches, exact)
            if not len(matches):
                return matches
        remaining = self._everything(matches)
        for negation in negations:
            with self._words.refused():
                remaining = remaining.minus(self.match(negation.operand, remaining, exact))
        return remaining

    def _and_vectors(self, node: And, within: Matches | None, exact: bool) -> Matches:
        """Match an `and` with vector searches.

        These run last, to find the nearest among what the others have matched.
        """
        others = tuple(operand for operand in node.operands if not searches_vectors(operand))
        searches = filter(searches_vectors, node.operands)
        candidates = self._and(And(others), within, exact) if others else within
        return Matches.intersect_all([self.match(operand, candidates, exact) for operand in searches])

    def _rarest_first(self, nodes: Sequence[Expression], exact: bool) -> Sequence[Expression]:
        """Sort conditions by their estimated number of matches."""
        if len(nodes) < 2:
            return nodes
        # Estimate equalities first, which is cheap. A range then need not be counted beyond the smallest of those.
        limit = ESTIMATE_LIMIT
        costs = []
        for node in sorted(nodes, key=_is_range):
            cost = self.estimate(node, exact, limit)
            limit = max(1, min(limit, int(cost)))
            costs.append((cost, node))
        return [node for _, node in sorted(costs, key=lambda pair: pair[0])]

    def estimate(self, node: Expression, exact: bool, limit: int = ESTIMATE_LIMIT) -> float:
        """About how many entries fulfil a condition. Ranges are counted up to `limit`, and guessed beyond it."""
        snapshot = self._snapshot
        if isinstance(node, Literal):
            return snapshot.entry_count
        if isinstance(node, Comparison | Between) or (isinstance(node, In) and not node.every):
            return self._estimate_terms(node, exact, limit)
        if isinstance(node, And):
            return min(self.estimate(operand, exact) for operand in node.operands)
        if isinstance(node, Or):
            return sum(self.estimate(operand, exact) for operand in node.operands)
        if is_call(node, "exact") or is_call(node, "verbatim"):
            return self.estimate(node.arguments[0], exact=True)
        return max(ESTIMATE_LIMIT + 1, snapshot.entry_count * SHARE_OF_OTHERS)

    def _estimate_terms(self, node: Comparison | Between | In, exact: bool, limit: int) -> float:
        snapshot = self._snapshot
        left = node.left if isinstance(node, Comparison) else node.value
        if is_id(left):
            return 1 if isinstance(node, In) or _is_equality(node) else snapshot.entry_count * SHARE_OF_OTHERS
        field = self._field(left, exact)
        if isinstance(node, Comparison) and node.operator == "!=":
            return snapshot.entry_count
        if field is None:
            return 0
        if isinstance(node, In):
            values = self._values.scalars(node.options)
            return sum(snapshot.count_of(field.number, value) for value in values) if len(values) < 16 else len(values)
        if isinstance(node, Between):
            bounds = bounds_of(node, self._values)
            if bounds is None:
                return 0
            low, high = bounds
        else:
            value = self._values.scalar(node.right)
            if node.operator == "=":
                return sum(snapshot.count_of(field.number, spelling) for spelling in written_as(value))
            if value is None:
                return 0
            low, high = (value, None) if node.operator in (">", ">=") else (None, value)
        count = snapshot.count_estimate(field.number, low, high, limit=limit)
        # At the limit counting has stopped: how many there really are is not known.
        return count if count < limit else max(count, snapshot.entry_count * SHARE_OF_OTHERS)

    # ---- fields and values

    def _field(self, expression: Expression, exact: bool) -> IndexField | None:
        return self._names.find_of(expression, exact=exact)

    def _terms(self, node: Comparison | Between | In, within: Matches | None, exact: bool) -> Matches:
        """Match a comparison, `between` or `in` by the index, and check exact digits and spellings in the documents."""
        if self._is_verbatim and isinstance(node, Comparison) and node.operator == "!=":
            return self._everything(within).minus(self._terms(replace(node, operator="="), within, exact))
        if isinstance(node, Comparison):
            left, matches = node.left, self._comparison(node, within, exact)
        elif isinstance(node, Between):
            left, matches = node.value, self._between(node, within, exact)
        else:
            left, matches = node.value, self._in(node, within, exact)
        if self._digits is None or not isinstance(left, Path):
            return matches
        if self._is_verbatim and (isinstance(node, In) or (isinstance(node, Comparison) and node.operator == "=")):
            matches = self._digits.verbatim(matches, node, left.without(self._names.alias))
        if not (numbers := long_numbers(node, self._values)):
            return matches
        field = self._field(left, exact)
        if field is None or field.text:
            return matches
        return self._digits.corrected(matches, node, numbers, field.number, left.without(self._names.alias), within)

    def _comparison(self, node: Comparison, within: Matches | None, exact: bool) -> Matches:
        if is_id(node.left):
            return _within(ids.compared(self._snapshot, node, self._values), within)
        value = self._values.scalar(node.right)
        field = self._field(node.left, exact)
        if node.operator == "!=":
            # An entry without the field is unequal to every value.
            with self._words.refused():
                equal = NOTHING if field is None else self._equal(field, value, within)
            return self._everything(within).minus(equal)
        if field is None:
            return NOTHING
        if node.operator == "=":
            return self._equal(field, value, within)
        if value is None:
            return NOTHING
        if node.operator in (">", ">="):
            return self._words.in_range(field, value, None, within, include_low=node.operator == ">=")
        return self._words.in_range(field, None, value, within, include_high=node.operator == "<=")

    def _equal(self, field: IndexField, value: Scalar, within: Matches | None) -> Matches:
        values = written_as(value)
        if field.text and isinstance(value, str):
            matches = self._words.equal_text(field, value, within)
            return matches.union(self._snapshot.in_(field.number, values[1:], within=within)) if values[1:] else matches
        if len(values) > 1:
            return self._words.equal_value(field, self._snapshot.in_(field.number, values, within=within))
        return self._words.equal_value(field, self._snapshot.equal(field.number, value, within=within))

    def _between(self, node: Between, within: Matches | None, exact: bool) -> Matches:
        bounds = bounds_of(node, self._values)
        if is_id(node.value):
            return NOTHING if bounds is None else _within(ids.between(self._snapshot, *bounds), within)
        field = self._field(node.value, exact)
        if field is None or bounds is None:
            return NOTHING
        return self._words.in_range(field, *bounds, within)

    def _in(self, node: In, within: Matches | None, exact: bool) -> Matches:
        values = self._values.scalars(node.options)
        if is_id(node.value):
            return _within(ids.among(self._snapshot, values), within)
        field = self._field(node.value, exact)
        if field is None or not values:
            return NOTHING
        if node.every:
            matches = self._everything(within)
            for value in values:
                matches = self._equal(field, value, matches)
            return matches
        if field.text:
            return Matches.union_all([self._equal(field, value, within) for value in values])
        values = [spelling for value in values for spelling in written_as(value)]
        return self._words.equal_value(field, self._snapshot.in_(field.number, values, within=within))

    # ---- functions

    def _call(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        method = CONDITIONS.get(call.name)
        if method is not None:
            return method(self, call, within, exact)
        if call.name in fulltext.CONDITIONS:
            return self._words.match(call, within, exact)
        return self._places().match(call, within)

    def _exact(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        return self.match(call.arguments[0], within, exact=True)

    def _verbatim(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        before = self._is_verbatim
        self._is_verbatim = True
        try:
            return self._exact(call, within, exact)
        finally:
            self._is_verbatim = before

    def _unaccented(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        with self._words.unaccented():
            return self.match(call.arguments[0], within, exact)

    def _boost(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        factor = self._values.number(call.arguments[1], "the factor of boost()")
        return self._words.weigh(lambda: self.match(call.arguments[0], within, exact), factor)

    def _nearest(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        return self._vectors.match(call, within, exact)

    def _exists(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        if is_id(call.arguments[0]):
            return self._everything(within)
        field = self._field(call.arguments[0], exact)
        return NOTHING if field is None else self._snapshot.exists(field.number, within=within)

    def _starts_with(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        text = self._text(call)
        if is_id(call.arguments[0]):
            return _within(self._snapshot.documents_with_prefix(text), within)
        field = self._field(call.arguments[0], exact)
        if field is None:
            return NOTHING
        part = fitting_part(text)
        if field.text:
            matches = self._words.prefix_text(field, part, within)
        else:
            matches = self._snapshot.prefix(field.number, part, within=within)
        # A text that is too long is an error only if its beginning matches. Otherwise the result is certainly empty.
        if len(matches):
            checked_part(text, "the string of startsWith()")
        return matches

    def _ends_with(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        text = checked_part(self._text(call), "the string of endsWith()")
        if is_id(call.arguments[0]):
            end = lower(text)
            return ids.chosen(
                self._snapshot, lambda lower_ids: [id.endswith(end) for id in lower_ids], self._everything(within)
            )
        field = self._field(call.arguments[0], exact)
        if field is None:
            return NOTHING
        end = text if field.exact and not field.text else lower(text)
        found = self._snapshot.suffix(field.number, end, within=within)
        return self._long_texts.corrected(found, field, within, lambda texts: any(each.endswith(end) for each in texts))

    def _regex(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        if is_id(call.arguments[0]):
            return self._patterns.matching_ids(self._text(call), self._everything(within))
        field = self._field(call.arguments[0], exact)
        if field is None:
            return NOTHING
        pattern = self._text(call)
        found = self._patterns.matching(field, pattern, within)
        return self._long_texts.corrected(found, field, within, partial(self._patterns.occurs, field, pattern))

    def _text(self, call: Call) -> str:
        return self._values.text(call.arguments[1], f"the string of {call.name}()")

    def _intersect(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        """Match `intersect()`: documents for which each condition holds in some entry, not necessarily the same one."""
        snapshot = self._snapshot
        if snapshot.entry_count == snapshot.document_count:
            return self._and(And(call.arguments), within, exact)
        documents: set[str] | None = None
        matches_by_condition = [self.match(item, within, exact) for item in call.arguments]
        for item in matches_by_condition:
            matched_documents = set(snapshot.documents(item))
            documents = matched_documents if documents is None else documents & matched_documents
        return snapshot.documents_in(sorted(documents or ())).intersect(Matches.union_all(matches_by_condition))


# The method that matches each function, except for full-text (fulltext.py) and geospatial ones (places.py).
CONDITIONS: Final[dict[str, Callable[[Matcher, Call, Matches | None, bool], Matches]]] = {
    "exact": Matcher._exact,
    "verbatim": Matcher._verbatim,
    "unaccented": Matcher._unaccented,
    "boost": Matcher._boost,
    "intersect": Matcher._intersect,
    "exists": Matcher._exists,
    "startsWith": Matcher._starts_with,
    "endsWith": Matcher._ends_with,
    "regex": Matcher._regex,
    "vector.search": Matcher._nearest,
}


def _is_range(node: Expression) -> bool:
    return isinstance(node, Between) or (isinstance(node, Comparison) and node.operator in RANGES)


def _is_equality(node: Expression) -> bool:
    return isinstance(node, Comparison) and node.operator == "="


def _within(found: Matches, within: Matches | None) -> Matches:
    return found if within is None else found.intersect(within)


def bounds_of(node: Between, values: Values) -> tuple[Scalar, Scalar] | None:
    """Return the bounds of a `between`, with None for an open end. Return None if no value can be between them."""
    low, high = values.scalar(node.low), values.scalar(node.high)
    if low is None or high is None:
        return None
    if high == OPEN_HIGH:
        return "" if low == OPEN_LOW else low, None
    if low == OPEN_LOW:
        return None, high
    return (low, high) if kind_of(low) == kind_of(high) else None


def kind_of(value: Scalar) -> int:
    """The kind of a value. A range holds values of one kind only."""
    if value is None:
        return 0
    if isinstance(value, bool):
        return 1
    return 2 if isinstance(value, int | float) else 3
