"""Lets a shard ask the others before a decision that depends on something being absent from its index.

An unsharded index makes two such decisions. A range of timestamps or durations is compared with strings as text if the
field has no value of that kind. And a name resolves to a field in another case if no field has exactly its spelling. A
shard sees only its own entries, so it could decide differently from the whole index. Before it does either, it asks
whether any shard has such a value or field. That is a *fact*, exchanged through `totals.py`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from functools import cached_property, lru_cache
from typing import TYPE_CHECKING, Any, Final

from pynori_core.index import IndexStore, Matches

from pynori.letters import to_lower
from pynori.queries.match.entries import NOTHING
from pynori.queries.match.fulltext import FullText
from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.matcher import RANGES, bounds_of
from pynori.queries.match.names import IndexNames
from pynori.queries.sharding.totals import Totals
from pynori.rql.ast import Between, Comparison, Expression, Query, is_id, walk

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot

    from pynori.queries.match.view import IndexView
    from pynori.queries.values import Scalar, Values

# A fact is one of these words, a space, and the name of a field.
FIELD: Final = "field"
TIMESTAMPS: Final = "timestamps"
DURATIONS: Final = "durations"

BOUNDS_CACHED: Final = 1_024
_TIME_LENGTHS: Final = range(8, 64)
# Terms ascend by kind: strings, timestamps, durations. One timestamp has a term for each of its spellings.
_LAST_STRING: Final = "\U0010ffff" * 128
_LAST_TIMESTAMP: Final = "9999-12-31T23:59:59.9999999Z"
_SPELLINGS: Final = 3

Range = Between | Comparison


def ranges_in(condition: Expression | None) -> list[Range]:
    """Return the parts of a condition that are ranges."""
    nodes = () if condition is None else walk(condition)
    return [
        node
        for node in nodes
        if isinstance(node, Between) or (isinstance(node, Comparison) and node.operator in RANGES)
    ]


def time_ranges(ranges: list[Range], names: IndexNames, values: Values) -> Iterator[tuple[IndexField, str]]:
    """Yield the field and the kind of each range of timestamps or durations, in `exact()` or not."""
    for node in ranges:
        if isinstance(node, Between):
            path, bounds = node.value, bounds_of(node, values) or (None, None)
        else:
            path, bounds = node.left, (values.scalar(node.right), None)
        if is_id(path) or not (kind := _kind_of_range(*bounds)):
            continue
        for exact in (False, True):
            if (field := names.find_of(path, exact=exact)) is not None and not field.text:
                yield field, kind


def may_compare_as_text(ranges: list[Range], snapshot: IndexSnapshot, names: IndexNames, values: Values) -> bool:
    """Return whether a native plan, which cannot ask other shards, might compare strings with a time."""
    return any(
        has_strings(snapshot, field) and not _has_times(snapshot, field, kind)
        for field, kind in time_ranges(ranges, names, values)
    )


def has_strings(snapshot: IndexSnapshot, field: IndexField) -> bool:
    """Return whether a field has a string that is not a timestamp or a duration."""
    first = snapshot.terms(field.number, after=float("inf"), limit=1)
    return first != snapshot.terms(field.number, after=_LAST_STRING, limit=1)


def _has_times(snapshot: IndexSnapshot, field: IndexField, kind: str) -> bool:
    """Return whether this shard's field has a term of a kind, which is TIMESTAMPS or DURATIONS."""
    after = _LAST_STRING if kind == TIMESTAMPS else _LAST_TIMESTAMP
    terms = snapshot.terms(field.number, after=after, limit=_SPELLINGS)
    # A timestamp has a hyphen after its year, and a duration has none there.
    return any((str(term)[4:5] == "-") == (kind == TIMESTAMPS) for term, _ in terms)


def _kind_of_range(low: Scalar, high: Scalar) -> str:
    """Return TIMESTAMPS or DURATIONS if all bounds of a range spell that kind, or else an empty string."""
    kinds = {_kind_of(bound) for bound in (low, high) if bound is not None}
    return kinds.pop() if len(kinds) == 1 else ""


def _kind_of(bound: Scalar) -> str:
    """Return TIMESTAMPS or DURATIONS if a bound looks like one, and otherwise an empty string."""
    if not isinstance(bound, str) or len(bound) not in _TIME_LENGTHS or bound[0] > "9":
        return ""
    kind = TIMESTAMPS if bound[4] == "-" else DURATIONS
    return kind if kind == TIMESTAMPS or ":" in bound else ""


@lru_cache(BOUNDS_CACHED)
def _is_time(bound: str) -> bool:
    """Return whether the engine takes a string for a time. `_kind_of` only looks at its shape."""
    with closing(IndexStore.create(None)) as store:
        with store.write() as writer:
            number = writer.field("bound", typed=True)
            writer.put("bound", [{number: [bound]}])
        with store.read() as snapshot:
            return bool(snapshot.terms(number, after=_LAST_STRING, limit=1))


class ShardNames(IndexNames):
    """The fields of one shard's index. It tells the other shards the facts for which they have asked."""

    def __init__(self, totals: Totals, query: Query, view: IndexView) -> None:
        super().__init__(view.snapshot, query, auto=view.auto, declared=view.declared)
        self._totals = totals
        for fact in totals.asked_facts():
            kind, _, name = fact.partition(" ")
            field = self._fields.get(name)
            totals.tell(fact, field is not None and (kind == FIELD or _has_times(view.snapshot, field, kind)))

    def _find_otherwise(self, text: str) -> IndexField | None:
        field = super()._find_otherwise(text)
        if field is None or to_lower(field.name) != to_lower(text):
            return field
        may_exist = self._declared is None or text in self._declared
        return None if may_exist and self._totals.ask(f"{FIELD} {text}") else field


class ShardRanges(FullText):
    """Compares strings with a time only if no shard has a time of that kind in the field."""

    def __init__(self, totals: Totals, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._totals = totals

    def in_range(self, field: IndexField, low: Scalar, high: Scalar, within: Matches | None, **ends: bool) -> Matches:
        matches = super().in_range(field, low, high, within, **ends)
        kind = _kind_of_range(low, high)
        if not kind or field.text or not len(matches) or _has_times(self._snapshot, field, kind):
            return matches
        if not self._totals.ask(f"{kind} {field.name}"):
            return matches
        # Another shard has such times, so an unsharded index would not have compared these strings as text.
        return NOTHING if all(_is_time(bound) for bound in (low, high) if bound is not None) else matches


class AskingQuery(IndexedQuery):
    """A query over the index of one shard, which asks the others for facts."""

    def __init__(self, totals: Totals, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._totals = totals
        self.names = ShardNames(totals, self.plan.query, self.view)

    @cached_property
    def words(self) -> ShardRanges:
        return ShardRanges(self._totals, *self._word_arguments())
