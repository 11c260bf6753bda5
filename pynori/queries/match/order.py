"""Orders the matching entries by `order by`, and returns those of the requested page.

The index can itself sort by fields and ids. It cannot sort by scores, distances, `random()` or a custom sorter. If the
query uses one of those, each key becomes a *column* with one number for each entry, and the entries are sorted by these
columns.

Without `order by`, entries are ordered by score if the query has one, and otherwise in the order in which they were
added to the index.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from pynori_core.base import xxh3_64_of
from pynori_core.index import (
    ORDER_BY_DIGITS,
    ORDER_BY_ID,
    ORDER_BY_TEXT,
    ORDER_KEYS_MAX,
    ORDER_NULLS_HIGH,
    ORDER_ONLY_NUMBERS,
    ORDER_UNACCENTED,
    Matches,
    set_plain_letters,
)
from pynori_core.scoring import fill_randomly, order_by_columns, scale_column

from pynori.errors import InvalidQuery, LimitExceeded, SorterDoesNotExist
from pynori.limits import QUERY_SORT_VALUES_MAX, QUERY_SORTED_STEP
from pynori.queries import memory
from pynori.queries.match.entries import Column, Ids, column_of, filled
from pynori.queries.match.fulltext import FullText
from pynori.queries.match.names import IndexNames
from pynori.queries.match.vectors import fused_ranks
from pynori.queries.plan.grouping import GROUP_FIELDS
from pynori.queries.values import Scalar, Values
from pynori.rql.ast import Call, Order, OrderKind, Path, is_call, is_id
from pynori.text.filters import fold

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot, SortKey

    from pynori.queries.match.places import Places

# Takes the name of a registered sorter and values; gives the positions of the values in its order.
Sort = Callable[[str, list[Any]], Sequence[int]]
# Takes the name of a fact about a field, and whether it holds in this index. Returns whether it holds in any shard.
Anywhere = Callable[[str, bool], bool]
HAS_NUMBERS: Final = "has numbers"


def only_here(name: str, is_here: bool) -> bool:
    """The `Anywhere` of a database that is not sharded."""
    return is_here


def no_sorters(name: str, values: list[Any]) -> Sequence[int]:
    """The `Sort` where no sorter is registered."""
    raise SorterDoesNotExist(f"There is no sorter with '{name}' name")


class Orderer:
    """Orders the matches of one query."""

    def __init__(
        self,
        snapshot: IndexSnapshot,
        names: IndexNames,
        values: Values,
        words: FullText,
        places: Callable[[], Places],
        random_seed: Callable[[], str],
        sort: Sort,
        anywhere: Anywhere = only_here,
    ) -> None:
        self._anywhere = anywhere
        self._snapshot = snapshot
        self._names = names
        self._values = values
        self._words = words
        self._places = places
        self._random_seed = random_seed
        self._sort = sort

    def page(self, matches: Matches | None, orders: Sequence[Order], skip: int, take: int) -> Ids:
        """Return at most `take` entries in order, after skipping `skip`. If `matches` is None, order all entries."""
        keys = keys_of(orders, self._names, self._snapshot, self._anywhere) if orders else None
        if keys:
            return self._snapshot.sort(matches, keys, skip=skip, limit=take)
        if matches is None:
            matches = self._snapshot.all()
        if not orders:
            scores = self._words.scores(matches)
            if scores is None:
                return matches[skip : skip + take]
            ranks = filled(len(matches))
            ranks[:] = scores
            return order_by_columns(matches, (_best_first(ranks),), skip, take, scores)
        if keys is not None:
            return matches[skip : skip + take]
        return order_by_columns(matches, self.columns(matches, orders), skip, take)

    # ---- columns

    def columns(self, matches: Matches, orders: Sequence[Order]) -> tuple[Column, ...]:
        """Return the columns by which entries are sorted. Without keys, that is the score if there is one."""
        if orders:
            return tuple(self._column(order, matches) for order in orders)
        scores = self._words.scores(matches)
        return () if scores is None else (_best_first(scores),)

    def _column(self, order: Order, matches: Matches) -> Column:
        """One number for each entry, ascending in the order that the query asks for."""
        memory.hold(len(matches) * memory.ENTRY_SIZE_BYTES)
        expression = order.expression
        if isinstance(expression, Call) and expression.name in COLUMNS:
            return COLUMNS[expression.name](self, expression, order, matches)
        return self._ranks(expression, order, matches)

    def _ranks(self, expression: Path | Call, order: Order, matches: Matches) -> Column:
        key = key_of(order, self._names, self._snapshot, self._anywhere)
        return filled(len(matches)) if key is None else self._snapshot.ranks(matches, key)

    def _score(self, call: Call, order: Order, matches: Matches) -> Column:
        scores = self._words.scores(matches)
        column = filled(len(matches)) if scores is None else scores
        # The highest score comes first, unless the query says `desc`.
        return column if order.descending else _best_first(column)

    def _hybrid(self, call: Call, order: Order, matches: Matches) -> Column:
        share = self._values.number(call.arguments[0], "the weight of vectors in hybrid()") if call.arguments else 0.5
        if not 0 <= share <= 1:
            raise InvalidQuery(f"the weight of vectors in hybrid() must be from 0 to 1, got {share}")
        fused = fused_ranks(self._words, matches, share)
        return fused if order.descending else _best_first(fused)

    def _distance(self, call: Call, order: Order, matches: Matches) -> Column:
        distances = self._places().distances(call, matches)
        # An entry without a location sorts like null.
        nulls = order.nulls or ("last" if order.descending else "first")
        scale_column(distances, -1 if order.descending else 1, -math.inf if nulls == "first" else math.inf)
        return distances

    def _custom(self, call: Call, order: Order, matches: Matches) -> Column:
        """`custom(field, 'sorter')`: a registered sorter orders the field's values. A missing value is null."""
        name = self._values.text(call.arguments[1], "the name of the sorter")
        field = self._names.find_of(call.arguments[0])
        values, codes = self._coded(matches, None if field is None else field.number, order.descending)
        ranks = [-rank if order.descending else rank for rank in self._ranks_by_sorter(name, values)]
        if order.nulls is not None and None in values:
            ranks[values.index(None)] = -math.inf if order.nulls == "first" else math.inf
        return column_of(map(ranks.__getitem__, codes))

    def _ranks_by_sorter(self, name: str, values: list[Scalar]) -> list[float]:
        ranks = [0.0] * len(values)
        for rank, position in enumerate(self._sort(name, values)):
            ranks[position] = rank
        return ranks

    def _coded(self, matches: Matches, field: int | None, highest: bool) -> tuple[list[Scalar], Sequence[int]]:
        """Return a field's distinct values, and for each entry the position of its lowest or highest one."""
        codes = array("q", (0,)) * len(matches)
        if field is None:
            return [None], codes
        code_by_value: dict[tuple[Scalar, bool], int] = {}  # True equals 1 as a key of a dictionary
        for start in range(0, len(matches), QUERY_SORTED_STEP):
            part = matches[start : start + QUERY_SORTED_STEP]
            count_before = len(code_by_value)
            for position, entry_values in enumerate(self._snapshot.values(part, field), start):
                value = entry_values[-1 if highest else 0] if entry_values else None
                codes[position] = code_by_value.setdefault((value, isinstance(value, bool)), len(code_by_value))
            memory.hold((len(code_by_value) - count_before) * memory.VALUE_SIZE_BYTES)
            if len(code_by_value) > QUERY_SORT_VALUES_MAX:
                raise LimitExceeded(
                    f"a custom sorter takes at most {QUERY_SORT_VALUES_MAX} distinct values (QUERY_SORT_VALUES_MAX)"
                )
        return [value for value, _ in code_by_value], codes

    def _random(self, call: Call, order: Order, matches: Matches, salt: str = "") -> Column:
        seed = self._values.text(call.arguments[0], "the seed of random()") if call.arguments else self._random_seed()
        column = filled(len(matches))
        fill_randomly(column, xxh3_64_of((seed + salt).encode()))
        return column


# The method that computes the column for each function of `order by`, except for those of a grouping.
COLUMNS: Final[dict[str, Callable[[Orderer, Call, Order, Matches], Column]]] = {
    "random": Orderer._random,
    "score": Orderer._score,
    "hybrid": Orderer._hybrid,
    "spatial.distance": Orderer._distance,
    "id": Orderer._ranks,
    "custom": Orderer._custom,
}


def _best_first(scores: Column) -> Column:
    """Negate scores in place, so that an ascending sort puts the highest first."""
    scale_column(scores, -1, -math.inf)
    return scores


def place_order(orders: Sequence[Order]) -> Call | None:
    """The first key that orders by distance, if one does."""
    return next((order.expression for order in orders if is_call(order.expression, "spatial.distance")), None)


def is_sorted_by_index(orders: Sequence[Order]) -> bool:
    """Return whether the index can order by all keys in one call."""
    return len(orders) <= ORDER_KEYS_MAX and all(is_field(order) or is_id(order.expression) for order in orders)


def keys_of(
    orders: Sequence[Order], names: IndexNames, snapshot: IndexSnapshot, anywhere: Anywhere = only_here
) -> list[SortKey] | None:
    """The keys as the index takes them; None when it cannot order by all of them in one call."""
    if not is_sorted_by_index(orders):
        return None
    return [key for order in orders if (key := key_of(order, names, snapshot, anywhere)) is not None]


def key_of(order: Order, names: IndexNames, snapshot: IndexSnapshot, anywhere: Anywhere) -> SortKey | None:
    """Return one key as the index takes it, or None for a field that no entry has."""
    collation = ORDER_BY_DIGITS if order.kind is OrderKind.ALPHANUMERIC else 0
    if is_id(order.expression):
        return 0, order.descending, collation | ORDER_BY_ID
    field = names.find_of(order.exact_path or order.expression, exact=order.exact_path is not None)
    if field is None:
        return None
    if order.kind is OrderKind.STRING and anywhere(f"needs texts {field.name}", _has_numbers(snapshot, field.number)):
        collation |= ORDER_BY_TEXT
    if order.kind in (OrderKind.LONG, OrderKind.DOUBLE) and _is_mixed(snapshot, field, anywhere):
        collation |= ORDER_ONLY_NUMBERS
    if order.kind is OrderKind.UNACCENTED:
        _prepare_plain_letters()
        collation |= ORDER_UNACCENTED
    if has_high_nulls(order):
        collation |= ORDER_NULLS_HIGH
    return field.number, order.descending, collation


@cache
def _prepare_plain_letters() -> None:
    """Give the engine its table of letters without accents. It takes milliseconds, so it waits for the first use."""
    set_plain_letters(fold)


def has_high_nulls(order: Order) -> bool:
    """Return whether null and no value count as greater than all values."""
    return order.nulls == ("first" if order.descending else "last")


def _has_numbers(snapshot: IndexSnapshot, field: int) -> bool:
    """Return whether a field has numbers, durations or booleans, whose terms do not sort like their strings."""
    return any(snapshot.count_estimate(field, *ends, limit=1) for ends in ((0, None), (None, 0), (False, True)))


def _is_mixed(snapshot: IndexSnapshot, field: IndexField, anywhere: Anywhere) -> bool:
    """Return whether a field has numbers as well as strings or booleans. Terms sort by kind, so few lookups tell."""
    above = snapshot.terms(field.number, after=math.inf, limit=1)
    has_others = bool(above or snapshot.count_estimate(field.number, False, True, limit=1))
    if not has_others and anywhere is only_here:
        return False
    first = snapshot.terms(field.number, after=True, limit=1)
    has_numbers = anywhere(f"{HAS_NUMBERS} {field.name}", bool(first) and isinstance(first[0][0], int | float))
    return anywhere(f"has others {field.name}", has_others) and has_numbers


def is_field(order: Order) -> bool:
    """Whether a key of `order by` is a field of the index. Keys, sums and counts of groups are."""
    return isinstance(order.expression, Path) or order.exact_path is not None or order.expression.name in GROUP_FIELDS
