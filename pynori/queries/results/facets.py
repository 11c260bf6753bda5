"""Facets count the matching entries by each term of a field, or by each of several ranges, and can aggregate fields.

`facets_of` reads the facets from the query, or from a *setup document* that stores their definitions. `Facets` computes
them from one snapshot of an index and the matching entries. Terms are returned as the index keeps them, and the index
itself aggregates numbers, so no other documents are read.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from functools import partial
from itertools import islice
from operator import itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple

from pynori_core.base import let_go
from pynori_core.plans import matches_by_value

from pynori.errors import InvalidQuery, LimitExceeded
from pynori.indexes.long_terms import LongTerm, may_be_cut, terms_with_text
from pynori.limits import QUERY_FACET_VALUES_MAX, QUERY_FACETS_MAX, SHARD_MERGE_ROWS_MAX
from pynori.queries import memory
from pynori.queries.options import Options
from pynori.queries.request import PAGE_SIZE_MAX
from pynori.queries.values import Scalar, Values
from pynori.rql.ast import (
    And,
    Between,
    Call,
    Comparison,
    Expression,
    Literal,
    Named,
    Parameter,
    Path,
    Query,
    as_path,
    is_call,
    is_id,
)
from pynori.rql.calls import check_calls
from pynori.rql.functions import Role, misused, refused
from pynori.rql.parser import parse
from pynori.runtime.scheduling import gil, jobs

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot, Matches

ALL_RESULTS = "@AllResults"  # name of the facet, and of its range, that is about no field
NULL_TERM = "NULL_VALUE"
EMPTY_TERM = "EMPTY_STRING"
AGGREGATES = {"sum": "Sum", "avg": "Average", "average": "Average", "min": "Min", "max": "Max"}
BUCKETS_STEP = 256  # terms whose matches are in memory at the same time


class CutText(NamedTuple):
    """The term of a very long string. Its text is only the string's beginning, so other terms may share it."""

    text: str
    position: int  # Its position among the terms with this text.


Load = Callable[[str], Mapping[str, Any] | None]  # a document by its id
Term = tuple[str, int, Scalar | CutText]  # its text, its count, and itself
Numbers = tuple[int, float, float, float]  # the count, sum, minimum and maximum of a field's numbers
NO_NUMBERS: Numbers = (0, 0.0, 0.0, 0.0)
Find = Callable[[Path], "IndexField | None"]
Match = Callable[[Expression, "Matches"], "Matches"]


class TermSort(Enum):
    """The order of the terms of a facet. Terms with equal counts come in the order of their texts."""

    VALUE_ASCENDING = "ValueAsc"
    VALUE_DESCENDING = "ValueDesc"
    COUNT_ASCENDING = "CountAsc"
    COUNT_DESCENDING = "CountDesc"


@dataclass(frozen=True, slots=True)
class FacetOptions:
    """The order and the page of a facet's terms. With `remaining`, the terms after the page are listed too."""

    sort: TermSort = TermSort.VALUE_ASCENDING
    start: int = 0
    page_size: int = PAGE_SIZE_MAX
    remaining: bool = False

    @property
    def end(self) -> int:
        """The position after the page. A page that is too large ends just after the limit."""
        return self.start + min(self.page_size, QUERY_FACET_VALUES_MAX + 1)


@dataclass(frozen=True, slots=True)
class Aggregates:
    """Aggregations of one field under one name. kinds: some of Sum, Average, Min, Max."""

    path: Path
    name: str
    kinds: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class FacetRange:
    """One range: its condition, and its text with the values of parameters in their places."""

    condition: Expression
    text: str


@dataclass(frozen=True, slots=True)
class Facet:
    """One facet. path: the field whose terms are counted; None with ranges, and for all results."""

    name: str
    path: Path | None = None
    ranges: tuple[FacetRange, ...] = ()
    aggregates: tuple[Aggregates, ...] = ()
    options: FacetOptions = field(default_factory=FacetOptions)


# ---------------------------------------------------------------- what is asked for


def facets_of(query: Query, values: Values, load: Load) -> list[Facet]:
    """The facets that a query selects. Raises InvalidQuery."""
    assert query.select is not None
    if query.filter is not None:
        raise InvalidQuery("Facet query does not support a filter clause. Move the condition to where.")
    facets: list[Facet] = []
    names: set[str] = set()
    for selected in query.select.fields:
        call = selected.expression
        if not is_call(call, "facet"):
            raise InvalidQuery("a query that selects facets can select nothing else")
        first = call.arguments[0] if call.arguments else None
        if first is not None and is_id(first):
            facets += _facets_of_setup(_setup_id(call, values), load, values)
        else:
            facets.append(_facet_of_call(call, selected.alias, query.source.alias, values))
            if (name := facets[-1].name) in names and name != ALL_RESULTS:
                raise InvalidQuery(
                    f"Duplicate alias '{name}' detected: two facets have this name. Rename one with `as`."
                )
            names.add(name)
    if len(facets) > QUERY_FACETS_MAX:
        raise LimitExceeded(f"a query takes at most {QUERY_FACETS_MAX} facets (QUERY_FACETS_MAX), got {len(facets)}")
    return facets


def _facet_of_call(call: Call, name: str | None, alias: str | None, values: Values) -> Facet:
    """Read a call such as `facet(field, sum(a), $options)`, `facet(a < 1, a >= 1, sum(b))` or `facet(sum(a))`."""
    path: Path | None = None
    ranges: list[FacetRange] = []
    aggregations: list[tuple[str, Path, str]] = []
    options = FacetOptions()
    for position, argument in enumerate(call.arguments):
        inner = argument.expression if isinstance(argument, Named) else argument
        if isinstance(inner, Call) and inner.name in AGGREGATES:
            field_path = _aggregated_path(inner).without(alias)
            display_name = argument.name if isinstance(argument, Named) else field_path.text
            aggregations.append((AGGREGATES[inner.name], field_path, display_name))
        elif isinstance(inner, Comparison | And | Between):
            ranges.append(FacetRange(inner, range_text(inner, values, alias)))
        elif position == 0 and as_path(inner) is not None:
            path = _path_of(inner).without(alias)
        elif isinstance(inner, Parameter | Literal):
            options = read_options(values.of(inner))
        elif isinstance(inner, Call):
            raise refused(inner.name, Role.FACET)
        else:
            raise misused(call)
    if path is not None and ranges:
        raise InvalidQuery("facet() takes either a field or ranges")
    return Facet(
        name or _default_name(path, ranges, alias), path, tuple(ranges), _join_aggregations(aggregations), options
    )


def _path_of(expression: Expression) -> Path:
    path = as_path(expression)
    if path is None:
        raise InvalidQuery("facet() needs a field here")
    return path


def _aggregated_path(call: Call) -> Path:
    if len(call.arguments) != 1:
        raise InvalidQuery(f"{call.name}() within facet() takes one field")
    return _path_of(call.arguments[0])


def _join_aggregations(aggregations: Iterable[tuple[str, Path, str]]) -> tuple[Aggregates, ...]:
    """Join the aggregations that have the same field and the same name."""
    kinds: dict[tuple[Path, str], dict[str, None]] = {}
    for kind, path, name in aggregations:
        kinds.setdefault((path, name), {})[kind] = None
    return tuple(Aggregates(path, name, tuple(field_kinds)) for (path, name), field_kinds in kinds.items())


def _default_name(path: Path | None, ranges: Sequence[FacetRange], alias: str | None) -> str:
    """The name of a facet without an alias: its field, or the field of its ranges."""
    if path is not None:
        return path.text
    names = {compared.without(alias).text for facet_range in ranges for compared in _fields(facet_range.condition)}
    if len(names) > 1:
        raise InvalidQuery(f"the ranges of one facet must use one field, got {', '.join(sorted(names))}")
    return names.pop() if names else ALL_RESULTS


def _fields(condition: Expression) -> list[Path]:
    """The fields that a range compares."""
    if isinstance(condition, And):
        return [path for operand in condition.operands for path in _fields(operand)]
    if isinstance(condition, Comparison):
        return [_path_of(condition.left)]
    if isinstance(condition, Between):
        return [_path_of(condition.value)]
    raise InvalidQuery("a facet range must be comparisons joined by `and`")


def range_text(condition: Expression, values: Values, alias: str | None = None) -> str:
    """A range as its result names it: `total >= 100 and total < 500`, parameters replaced by their values."""
    if isinstance(condition, And):
        return " and ".join(range_text(operand, values, alias) for operand in condition.operands)
    if isinstance(condition, Comparison):
        name = _path_of(condition.left).without(alias).text
        return f"{name} {condition.operator} {_end_text(condition.right, values)}"
    if isinstance(condition, Between):
        name = _path_of(condition.value).without(alias).text
        low, high = _end_text(condition.low, values), _end_text(condition.high, values)
        return f"{name} between {low} and {high}"
    raise InvalidQuery("a facet range must be comparisons joined by `and`")


def _end_text(end: Expression, values: Values) -> str:
    return end.digits if isinstance(end, Literal) and end.digits else _value_text(values.scalar(end))


def _value_text(value: Scalar) -> str:
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value)


def read_options(value: Any) -> FacetOptions:
    """FacetOptions from what a client sends."""
    options = Options(value, "facet()")
    return FacetOptions(
        options.choice("TermSortMode", TermSort, TermSort.VALUE_ASCENDING),
        options.count("Start", 0),
        min(options.count("PageSize", PAGE_SIZE_MAX), PAGE_SIZE_MAX),
        options.flag("IncludeRemainingTerms", False),
    )


# ---------------------------------------------------------------- set-ups in documents


def _setup_id(call: Call, values: Values) -> str:
    inner = call.arguments[0]
    if len(call.arguments) != 1 or not isinstance(inner, Call) or len(inner.arguments) != 1:
        raise InvalidQuery("facet(id('...')) takes the id of one document and nothing else")
    return values.text(inner.arguments[0], "the id of a facet setup")


def _facets_of_setup(id: str, load: Load, values: Values) -> list[Facet]:
    """The facets of a set-up document: `{Facets: [...], RangeFacets: [...]}`."""
    document = load(id)
    if document is None:
        raise InvalidQuery(f"the facet setup '{id}' does not exist")
    what = f"the facet setup '{id}'"
    setup = Options(document, what)
    facets = []
    for definition in _objects(setup.get("Facets"), what):
        part = Options(definition, what)
        name = part.text("FieldName")
        path = Path(tuple(name.split("."))) if name else None
        display_name = part.text("DisplayFieldName") or name or ALL_RESULTS
        facets.append(Facet(display_name, path, (), _setup_aggregates(part), _setup_options(part)))
    for definition in _objects(setup.get("RangeFacets"), what):
        part = Options(definition, what)
        ranges = tuple(_setup_range(text, values) for text in part.texts("Ranges"))
        display_name = part.text("DisplayFieldName") or _default_name(None, ranges, None)
        facets.append(Facet(display_name, None, ranges, _setup_aggregates(part), _setup_options(part)))
    return facets


def _objects(value: Any, what: str) -> list[Any]:
    if value is None:
        return []
    if not isinstance(value, list):
        raise InvalidQuery(f"{what} must have arrays of facets")
    return value


def _setup_options(part: Options) -> FacetOptions:
    value = part.get("Options")
    return FacetOptions() if value is None else read_options(value)


def _setup_range(text: str, values: Values) -> FacetRange:
    """A range as set-ups write it: a condition with its values in place."""
    query = parse(f"from @all_docs where {text}")
    check_calls(query)
    condition = query.where
    assert condition is not None
    return FacetRange(condition, range_text(condition, values))


def _setup_aggregates(part: Options) -> tuple[Aggregates, ...]:
    """`{Sum: "field"}`, `{Sum: ["field"]}`, `{Sum: [{Name, DisplayName}]}`."""
    value = part.get("Aggregations")
    aggregations: list[tuple[str, Path, str]] = []
    for kind, targets in value.items() if isinstance(value, Mapping) else ():
        kind_name = AGGREGATES.get(kind.lower())
        if kind_name is None:
            raise InvalidQuery(f"{part.what} can aggregate by Sum, Average, Min or Max, got '{kind}'")
        for target in targets if isinstance(targets, list) else [targets]:
            inner = Options({"Name": target} if isinstance(target, str) else target, part.what)
            name = inner.text("Name")
            if name:
                aggregations.append((kind_name, Path(tuple(name.split("."))), inner.text("DisplayName") or name))
    return _join_aggregations(aggregations)


# ---------------------------------------------------------------- the answer


class Facets:
    """Computes facets over the entries that matched.

    `find` returns the field for a path, or None if no entry has it. `match` matches a condition within some entries.
    """

    def __init__(self, snapshot: IndexSnapshot, find: Find, match: Match) -> None:
        self._snapshot = snapshot
        self._find = find
        self._match = match

    def answer(self, facet: Facet, matches: Matches) -> dict[str, Any]:
        """One result: `{Name, Values, RemainingTerms, RemainingTermsCount, RemainingHits}`."""
        if facet.path is None:
            return result_of_ranges(facet, self._count_ranges(facet, matches))
        index_field = self._find(facet.path)
        first_terms = FirstTerms.for_page(facet.options)
        if index_field is not None and len(matches):
            cut_text_counts: Counter[str] = Counter()

            def take(step: list[tuple[Scalar, int]]) -> None:
                first_terms.add(_with_cut_texts(step, cut_text_counts) if facet.aggregates else step)

            # The engine passes full steps to the callback, and returns the last one.
            take(self._snapshot.term_counts(index_field.number, matches, take))
        return result_of_terms(facet, first_terms, partial(self._numbers_of_terms, facet, index_field, matches))

    def all_values(self, facet: Facet, matches: Matches) -> Iterator[tuple[Scalar, int, list[Numbers], bytes | None]]:
        """Yield every term of a facet, or the position of every range, with its count, its numbers and its key.

        The key is that of a `LongTerm`, and empty for any other term.
        """
        if facet.path is None:
            yield from ((position, *value, b"") for position, value in enumerate(self._count_ranges(facet, matches)))
            return
        index_field = self._find(facet.path)
        if index_field is None or not len(matches):
            return
        counts: list[tuple[Scalar, int]] = []

        def take(step: list[tuple[Scalar, int]]) -> None:
            counts.extend(step[: SHARD_MERGE_ROWS_MAX + 1 - len(counts)])  # one too many, and the query is refused

        take(self._snapshot.term_counts(index_field.number, matches, take))
        whole_counts = [(term, count) for term, count in counts if not may_be_cut(term)]
        numbers = self._numbers_of_terms(facet, index_field, matches, [term for term, _ in whole_counts])
        for term, count in whole_counts:
            yield term, count, next(numbers) if facet.aggregates else [], b""
        for text in dict.fromkeys(term for term, _ in counts if may_be_cut(term)):
            for key, entries in terms_with_text(self._snapshot, index_field.number, text, matches):
                yield text, len(entries), self._numbers(facet, entries), key

    def _count_ranges(self, facet: Facet, matches: Matches) -> Iterator[tuple[int, list[Numbers]]]:
        """Yield the count and the aggregated numbers of each range, or those of all matches if there are no ranges."""
        for facet_range in facet.ranges:
            within = self._match(facet_range.condition, matches) if len(matches) else matches
            yield len(within), self._numbers(facet, within)
        if not facet.ranges:
            yield len(matches), self._numbers(facet, matches)

    def _numbers_of_terms(
        self, facet: Facet, index_field: IndexField | None, matches: Matches, terms: Sequence[Scalar | CutText]
    ) -> Iterator[list[Numbers]]:
        """Yield the aggregated numbers of each term, in the order of `terms`."""
        long_terms: dict[str, list[LongTerm]] = {}
        for start in range(0, len(terms), BUCKETS_STEP):
            assert index_field is not None, "it has terms"
            step = terms[start : start + BUCKETS_STEP]
            whole_terms = [term for term in step if not isinstance(term, CutText)]
            buckets = iter(matches_by_value(self._snapshot, index_field.number, whole_terms, matches))
            for term in step:
                if not isinstance(term, CutText):
                    yield self._numbers(facet, next(buckets))
                    continue
                if term.text not in long_terms:
                    long_terms[term.text] = terms_with_text(self._snapshot, index_field.number, term.text, matches)
                yield self._numbers(facet, long_terms[term.text][term.position].entries)

    def _numbers(self, facet: Facet, within: Matches) -> list[Numbers]:
        """Aggregate each of the facet's aggregated fields over some entries."""
        fields = [self._find(aggregates.path) for aggregates in facet.aggregates]
        return [
            NO_NUMBERS if index_field is None else self._snapshot.aggregate(within, index_field.number)
            for index_field in fields
        ]


def _with_cut_texts(counts: list[tuple[Scalar, int]], seen: Counter[str]) -> Iterator[tuple[Scalar | CutText, int]]:
    """Yield counted terms, each long one with its position among those with its text. `seen` counts these texts."""
    for term, count in counts:
        if may_be_cut(term):
            yield CutText(term, seen[term]), count
            seen[term] += 1
        else:
            yield term, count


def result_of_ranges(facet: Facet, counted: Iterable[tuple[int, list[Numbers]]]) -> dict[str, Any]:
    """Return the result of a facet from the count and the numbers of each range, or of all results."""
    names = [facet_range.text for facet_range in facet.ranges] or [ALL_RESULTS]
    values = [row for name, value in zip(names, counted, strict=True) for row in _rows(facet, name, *value)]
    return _result(facet.name, values, [], 0, 0)


def result_of_terms(
    facet: Facet, counted: FirstTerms, numbers_of: Callable[[list[Scalar | CutText]], Iterable[list[Numbers]]]
) -> dict[str, Any]:
    """Return the result of a facet from its counted terms. `numbers_of` aggregates those of the page."""
    end = facet.options.end
    terms = counted.first()
    page = terms[facet.options.start : end]
    if len(page) > QUERY_FACET_VALUES_MAX:
        raise LimitExceeded(
            f"the facet '{facet.name}' has {counted.terms} terms, more than QUERY_FACET_VALUES_MAX "
            f"({QUERY_FACET_VALUES_MAX}). Use a smaller PageSize."
        )
    if facet.aggregates:
        aggregated = zip(page, numbers_of([term for _, _, term in page]), strict=True)
        values = [row for (text, count, _), numbers in aggregated for row in _rows(facet, text, count, numbers)]
    else:
        values = [{"Name": None, "Range": text, "Count": count} for text, count, _ in page]
    remaining_hits = counted.hits - sum(map(itemgetter(1), terms[:end]))
    return _result(
        facet.name, values, [text for text, _, _ in terms[end:]], max(0, counted.terms - end), remaining_hits
    )


def _rows(facet: Facet, range_name: str, count: int, numbers: list[Numbers]) -> list[dict[str, Any]]:
    """One value of the facet: a row for each aggregated field, or one without."""
    if not facet.aggregates:
        return [{"Name": None, "Range": range_name, "Count": count}]
    return [
        {"Name": aggregates.name, "Range": range_name, "Count": count}
        | _aggregated_numbers(aggregates.kinds, *field_numbers)
        for aggregates, field_numbers in zip(facet.aggregates, numbers, strict=True)
    ]


def _aggregated_numbers(kinds: Sequence[str], count: int, total: float, low: float, high: float) -> dict[str, Any]:
    """The numbers that the query asks for. Without values there is only a sum."""
    by_kind = {"Sum": total, "Average": total / count, "Min": low, "Max": high} if count else {"Sum": 0.0}
    return {kind: by_kind.get(kind) for kind in kinds}


def _result(
    name: str, values: list[dict[str, Any]], remaining: list[str], remaining_count: int, remaining_hits: int
) -> dict[str, Any]:
    return {
        "Name": name,
        "Values": values,
        "RemainingTerms": remaining,
        "RemainingTermsCount": remaining_count,
        "RemainingHits": remaining_hits,
    }


def term_text(term: Scalar | CutText) -> str:
    """The name that the answer gives a term."""
    if isinstance(term, str):
        return term or EMPTY_TERM
    if term is None:
        return NULL_TERM
    if isinstance(term, CutText):
        return term.text
    if isinstance(term, float) and term.is_integer() and abs(term) < 2**53:
        return str(int(term))
    return _value_text(term)


class FirstTerms:
    """Keeps the first `count` terms in a facet's order, and counts all terms and their matches.

    Terms are sorted in short runs that are then merged, because one large sort would hold the GIL until it is done.
    """

    def __init__(self, count: int, sort: TermSort) -> None:
        by_count: dict[TermSort, Callable[[Term], Any]] = {
            TermSort.COUNT_ASCENDING: itemgetter(1, 0),
            TermSort.COUNT_DESCENDING: lambda term: (-term[1], term[0]),
        }
        self.terms = 0
        self.hits = 0
        self._count = count
        self._key = by_count.get(sort, itemgetter(0))  # values are compared as text: "10" comes before "9"
        self._reverse = sort is TermSort.VALUE_DESCENDING
        self._runs: list[list[Term]] = []

    @classmethod
    def for_page(cls, options: FacetOptions) -> FirstTerms:
        return cls(options.end + QUERY_FACET_VALUES_MAX if options.remaining else options.end, options.sort)

    def add(self, counted: Iterable[tuple[Scalar | CutText, int]]) -> None:
        for step in gil.in_steps((term_text(term), count, term) for term, count in counted):
            jobs.check()
            if memory.is_limited():
                retained = step[: max(0, self._count - self.terms)]  # each also becomes a row and a text of the answer
                memory.hold(sum(3 * (memory.VALUE_SIZE_BYTES + len(text)) for text, _, _ in retained))
            self.terms += len(step)
            self.hits += sum(map(itemgetter(1), step))
            self._runs.append(sorted(step, key=self._key, reverse=self._reverse)[: self._count])
            if sum(map(len, self._runs)) > 2 * self._count:
                self.first()

    def first(self) -> list[Term]:
        """Merge the runs into one, and return it: the first terms so far, in order."""
        if len(self._runs) == 1:
            return self._runs[0]
        first = list(islice(heapq.merge(*self._runs, key=self._key, reverse=self._reverse), self._count))
        for run in self._runs:
            let_go(run)
        self._runs = [first]
        return first
