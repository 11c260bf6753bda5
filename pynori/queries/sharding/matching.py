"""Finds the matches of a query on one shard, and gives each a sort key that compares with those of other shards.

A sort key is a string of bytes. It has a part for each key of `order by`, or for the score if there is no such clause,
and ends with the document's id.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from pynori_core.index import ORDER_BY_DIGITS, ORDER_BY_ID, Matches, sort_keys

from pynori.errors import LimitExceeded
from pynori.limits import QUERY_SORT_VALUES_MAX
from pynori.queries.match.digits import Digits
from pynori.queries.match.entries import NOTHING, Column, Ids
from pynori.queries.match.found import Found
from pynori.queries.match.long_texts import LongTexts
from pynori.queries.match.matcher import Matcher
from pynori.queries.match.order import HAS_NUMBERS, Orderer, has_high_nulls, is_field, is_sorted_by_index, key_of
from pynori.queries.match.vectors import searches_vectors
from pynori.queries.plan.grouping import order_of
from pynori.queries.sharding.facts import AskingQuery, may_compare_as_text, ranges_in
from pynori.queries.sharding.scoring import ShardLikeness, ShardVectors, ShardWords, Statistics
from pynori.queries.sharding.totals import OPTIONAL, Totals
from pynori.rql.ast import And, Call, Expression, Not, Order, is_call, is_id, walk

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot, SortKey

    from pynori.queries.match.names import IndexNames
    from pynori.queries.plan.planner import Page
    from pynori.queries.values import Scalar

BY_ID: Final = (0, False, ORDER_BY_ID | ORDER_BY_DIGITS)
_SIGN: Final = 1 << 63
_ALL_BITS: Final = (1 << 64) - 1
_pack_double = struct.Struct(">d").pack


class FieldKeys:
    """Makes the parts of sort keys that come from fields and ids, for one snapshot of an index."""

    def __init__(self, orders: Sequence[Order], names: IndexNames, snapshot: IndexSnapshot, totals: Totals) -> None:
        self._orders = orders
        self._totals = totals
        self._last = len(orders) - 1 if is_sorted_by_index(orders) else None
        self._keys: dict[int, SortKey | None] = {
            position: key_of(order, names, snapshot, self.anywhere)
            for position, order in enumerate(orders)
            if is_field(order) or is_id(order.expression)
        }

    def anywhere(self, name: str, is_here: bool) -> bool:
        """Return whether a fact about a field holds in any shard. Having numbers does not cause another round by
        itself.
        """
        return bool(self._totals.sum(OPTIONAL + name if name.startswith(HAS_NUMBERS) else name, is_here))

    def __contains__(self, position: int) -> bool:
        return position in self._keys

    def part(self, position: int, snapshot: IndexSnapshot, entries: Ids) -> list[bytes]:
        """Return for each entry the part for one key of the order."""
        if (key := self._keys[position]) is not None:
            return sort_keys(snapshot, entries, key, position == self._last)
        order = self._orders[position]
        # No entry of this shard has the field. One byte sorts them all as nulls, and is inverted for `desc`.
        no_value = 2 if has_high_nulls(order) else 0
        return [bytes([no_value ^ 0xFF if order.descending else no_value])] * len(entries)


def joined_keys(parts: Sequence[list[bytes]], snapshot: IndexSnapshot, entries: Ids) -> list[bytes]:
    """Return the sort keys of some entries from their parts."""
    return list(map(b"".join, zip(*parts, sort_keys(snapshot, entries, BY_ID, True), strict=True)))


def number_keys(numbers: Iterable[float]) -> list[bytes]:
    """Return strings that ascend as the numbers do."""
    all_bits = (int.from_bytes(_pack_double(number + 0.0)) for number in numbers)  # the addition makes -0.0 positive
    # Doubles sort as their bytes do once negative ones are inverted and the others get the sign bit.
    return [(bits ^ _ALL_BITS if bits & _SIGN else bits | _SIGN).to_bytes(8) for bits in all_bits]


class ShardQuery(AskingQuery):
    """One query over the index of one shard."""

    def __init__(self, totals: Totals, *arguments: Any, **options: Any) -> None:
        super().__init__(totals, *arguments, **options)
        self._orders = order_of(self.plan.query)
        self._statistics = Statistics(self.view.snapshot, totals)
        self._field_keys = FieldKeys(self._orders, self.names, self.view.snapshot, totals)

    @cached_property
    def words(self) -> ShardWords:
        return ShardWords(self._statistics, *self._word_arguments())

    @cached_property
    def matcher(self) -> ShardMatcher:
        index = self.view.snapshot
        vectors = ShardVectors(self._statistics, self.view, self.names, self.values, self.words)
        digits = None if self.view.reduced else Digits(index, self.documents, self.values)
        arguments = (index, self.names, self.values, self.words, self._places, self._patterns, vectors)
        return ShardMatcher(self._statistics, self.words, *arguments, LongTexts(self.view, self.documents), digits)

    @cached_property
    def orderer(self) -> ShardOrderer:
        arguments = (self.view.snapshot, self.names, self.values, self.words, self._places, self.values.now.isoformat)
        return ShardOrderer(self._totals, *arguments, self._sort, self._field_keys.anywhere)

    def _found_natively(self, page: Page) -> Found | None:
        """Use a native plan only where it shows that nothing has a score, since it knows no totals."""
        if self._totals.known or not is_sorted_by_index(self._orders):
            return None
        where = self.plan.query.where
        if where is not None and searches_vectors(where):  # Even a count needs the nearest entries over all shards.
            return None
        if may_compare_as_text(ranges_in(where), self.view.snapshot, self.names, self.values):
            return None
        found = super()._found_natively(page)
        return found if found is not None and found.total and found.entries is not None else None

    def _like(self, call: Call) -> ShardLikeness:
        from pynori.queries.match.more_like_this import read_call

        def match(condition: Expression) -> Matches:
            return self.matcher.match(condition, None, False)

        place = self._statistics.next_name()
        arguments = read_call(call, self.values, self.view.snapshot, match, self.load, needs_source=False)
        self._statistics.enter(place)
        return ShardLikeness(self._statistics, self.view.snapshot, arguments, self.words.tokens)

    def sort_keys(self, entries: Ids) -> list[bytes]:
        """Return the sort keys of some entries that `found` has given."""
        snapshot = self.view.snapshot
        parts = []
        for position in range(len(self._orders)):
            if position in self._field_keys:
                parts.append(self._field_keys.part(position, snapshot, entries))
            else:
                parts.append(number_keys(self.orderer.numbers(position, entries)))
        if not self._orders and (scores := self.words.scores(entries)) is not None:
            parts.append(number_keys(-score for score in scores))
        return joined_keys(parts, snapshot, entries)


class ShardMatcher(Matcher):
    """A matcher that never skips a condition, so that every shard contributes its share to the same totals."""

    def __init__(self, statistics: Statistics, words: ShardWords, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._statistics = statistics
        self._shard_words = words
        self._numbers: dict[int, int] = {}  # of the conditions, by the ids of their nodes
        self._visited: set[int] = set()
        self._found: Matches | None = None

    def where(self, node: Expression | None) -> Matches:
        if self._found is None:  # a further page must not add the weights of the words again
            self._numbers = {} if node is None else {id(inner): number for number, inner in enumerate(walk(node))}
            self._found = super().where(node)
            self._shard_words.finish_matching()
        return self._found

    def match(self, node: Expression, within: Matches | None, exact: bool) -> Matches:
        self._visited.add(id(node))
        self._statistics.enter(str(self._numbers.get(id(node))))
        return super().match(node, within, exact)

    def _and(self, node: And, within: Matches | None, exact: bool) -> Matches:
        matches = super()._and(node, within, exact)
        # The base class stops at the first empty set. Match the rest against nothing, so that they add their shares.
        for operand in node.operands:
            if id(operand) not in self._visited and not (isinstance(operand, Not) or searches_vectors(operand)):
                self.match(operand, NOTHING, exact)
        return matches


class ShardOrderer(Orderer):
    """Keeps the columns by which it has ordered the matches, whose numbers mean the same on all shards."""

    def __init__(self, totals: Totals, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._totals = totals
        self._matches = NOTHING
        self._columns: list[Column] = []

    def page(self, matches: Matches | None, orders: Sequence[Order], skip: int, take: int) -> Ids:
        self._columns = []
        return super().page(matches, orders, skip, take)

    def numbers(self, position: int, entries: Ids) -> list[float]:
        """Return the numbers of some entries in the column of one key of the order."""
        matches = memoryview(self._matches)
        column = self._columns[position]
        return [column[bisect_left(matches, entry)] for entry in entries]

    def _column(self, order: Order, matches: Matches) -> Column:
        if is_call(order.expression, "random"):
            column = self._random(order.expression, order, matches, salt=f" in {self._totals.shard_number}")
        else:
            column = super()._column(order, matches)
        self._matches = matches
        self._columns.append(column)
        return column

    def _coded(self, matches: Matches, field: int | None, highest: bool) -> tuple[list[Scalar], Sequence[int]]:
        """A shard without matches adds no null to the values, even if it lacks the field."""
        return super()._coded(matches, field, highest) if len(matches) else ([], [])

    def _ranks_by_sorter(self, name: str, values: list[Scalar]) -> list[float]:
        """Rank this shard's values among those gathered from all shards.

        A value that was indexed after the gathering gets a rank between those of its neighbours.
        """
        gathered = self._totals.gather(f"sorted {len(self._columns)}", list(values)) or []
        gathered_values = dict.fromkeys(map(_typed, gathered))
        if len(gathered_values) > QUERY_SORT_VALUES_MAX:
            raise LimitExceeded(
                f"a custom sorter takes at most {QUERY_SORT_VALUES_MAX} distinct values (QUERY_SORT_VALUES_MAX)"
            )
        all_values = list(gathered_values | dict.fromkeys(map(_typed, values)))
        ranks = {}
        rank = 0
        for position in self._sort(name, [value for value, _ in all_values]):
            is_shared = position < len(gathered_values)
            rank += is_shared
            ranks[all_values[position]] = rank if is_shared else rank + 0.5
        return [ranks[_typed(value)] for value in values]


def _typed(value: Scalar) -> tuple[Scalar, bool]:
    return value, isinstance(value, bool)  # True equals 1 as a key of a dictionary
