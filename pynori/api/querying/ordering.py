"""Sorts the matches of a condition as Python's `sorted` would sort their objects, and returns one page of them.

A find does that for most conditions and keys (`finding.py`). This module is for the others, which go through RQL. Their
final sort always happens in Python, unless the index is known to be exact (`settled_order`). The aim is to read
little more than the page before that.

An index has the right order for most documents. The exceptions are called *irregular*, such as documents that lack a
field which has a default. All of those are read. Of the regular ones, a *run* is read in the order of the index, until
no later document can belong to the page. Together they are the *contenders* for the page.
"""

from __future__ import annotations

import sys
import weakref
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from decimal import Decimal
from functools import lru_cache, partial
from itertools import chain, islice, takewhile
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace

from pynori import limits
from pynori.api.names import NAMES_CACHED, folded
from pynori.api.querying import bounds
from pynori.api.querying.bounds import EXACT_NUMBER_MAX, EXACT_TEXT_LENGTH
from pynori.api.querying.conditions import AllOf, OpenRange, Range
from pynori.api.querying.finding import Finding
from pynori.api.querying.lookups import EVERYTHING, Lookup
from pynori.api.querying.matching import Matching
from pynori.api.querying.paths import Form, Reading
from pynori.api.querying.projection import read_ids, select_clause
from pynori.api.querying.rows import Row, set_ids
from pynori.api.querying.rql import ALWAYS, NEVER, Clause, all_of, any_of, negated
from pynori.api.querying.sort_keys import SortKey
from pynori.api.values import moment_of
from pynori.errors import InvalidQuery
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.time.builtin import Builtin

T = TypeVar("T")
# Two timestamps that are further apart than this sort the same way as strings and as times, whatever their zones.
_SPELLING_MARGIN = timedelta(days=3)
# By database and sort keys: whether earlier pages suggest that the untyped keys are numbers. No result depends on it.
_has_numeric_keys: LruCache[tuple[object, tuple[SortKey, ...]], bool] = LruCache(NAMES_CACHED)


class IndexOrder(NamedTuple):
    text: str  # the `order by` clause
    doubts: Clause  # for the documents that it may not sort as Python does


class _Exceptions(NamedTuple):
    """The `order by` clause for some keys, and clauses for the documents that it may misplace."""

    order: str
    irregular: Clause
    timestamps: Clause  # The first key is a string that the index sorts as a time.
    unusual: Clause  # either of these
    not_numeric: Clause  # It covers `unusual`, and costs less. It is NEVER if the keys have no such clause.


def page[T](matching: Matching[T], keys: Sequence[SortKey], offset: int, limit: int | None) -> list[Row[T]]:
    """Return up to `limit` matches from `offset` on, in order. Without keys, that is the order of their source."""
    if limit == 0:
        return []
    if (finding := matching.finding(keys)) is not None:
        is_far = offset >= limits.BY_QUERY_BATCH
        rows = matching.at_one_moment(partial(_far_page, matching, finding, offset, limit)) if is_far else None
        return finding.page(offset, limit) if rows is None else rows
    end = None if limit is None else min(offset + limit, EVERYTHING)
    try:
        is_far = offset >= limits.BY_QUERY_BATCH
        if is_far and (order := matching.at_one_moment(partial(settled_order, matching, keys))) is not None:
            return matching.matches_among(matching.rows_in(matching.upper, order, limit or EVERYTHING, offset))
    except InvalidQuery:  # The server cannot sort case-sensitively. Any other cause will be raised again below.
        pass
    rows = _leading_rows(matching, keys, end)
    checks_ties = matching.has_scanned and not matching.takes_any_order
    if checks_ties and any(_cuts_tie(rows, keys, edge) for edge in (offset, end)):
        matching.needs_index = True  # Only an index keeps the order of a tie while its documents change.
        rows = _leading_rows(matching, keys, end)
    return rows[offset:end]


def _far_page[T](matching: Matching[T], finding: Finding[T], offset: int, limit: int | None) -> list[Row[T]] | None:
    """Let the database skip the matches before a page, or return None if it is not certain of all of them."""
    lookup = finding.settled_page(offset, limit)
    return None if lookup is None else matching.matches_among(matching.found_rows(lookup))


def _leading_rows[T](matching: Matching[T], keys: Sequence[SortKey], count: int | None) -> list[Row[T]]:
    """Return the first `count` matches in order, or all for None. Sorted matches of a scan include the next one."""
    if count is None:
        return _sort_and_take(_every_match(matching), keys, None) if keys else list(_every_match(matching))
    if keys:
        try:
            return _sort_and_take(_contenders(matching, keys, count), keys, count + 1)
        except InvalidQuery:  # as in `page`
            return _sort_and_take(matching.stream(), keys, count + 1)
    first_page = matching.first_page(wanted=count)
    if matching.wants_total:
        matching.probe_with_page(first_page)
    return list(islice(matching.stream_from(first_page, is_short=True), count))


def _cuts_tie[T](rows: list[Row[T]], keys: Sequence[SortKey], edge: int | None) -> bool:
    """Return whether the rows before and at a position have equal keys."""
    if not edge or edge >= len(rows):
        return False
    return all(key.of(rows[edge - 1]) == key.of(rows[edge]) for key in keys)


def _head_of[T](matching: Matching[T], rows: Iterator[Row[T]], count: int) -> list[Row[T]]:
    """Take the first `count` rows, and after a scan one more, which shows whether they end within a tie."""
    return list(islice(rows, count + 1 if matching.has_scanned else count))


def _every_match[T](matching: Matching[T]) -> Iterator[Row[T]]:
    """Iterate over all matches. They come from one query, and so one snapshot, unless the index rules out nothing."""
    return matching.stream(wanted=None if matching.is_scan else EVERYTHING)


def _sort_and_take[T](rows: Iterable[Row[T]], keys: Sequence[SortKey], count: int | None) -> list[Row[T]]:
    """Sort some rows, and return the first `count`, or all for None. Ties keep the order in which they came."""
    # Sort in chunks, and keep only the best so far, so that memory does not grow with the number of rows.
    remaining = iter(rows)
    chunk_size = None if count is None else max(count, limits.BY_QUERY_BATCH)
    best: list[Row[T]] = []
    while part := list(islice(remaining, chunk_size)):
        set_ids(part)
        best = list({row.id: row for row in (*best, *part)}.values())  # a write may move a row between runs
        for key in reversed(keys):
            best = key.sort(best)
        best = best[:count]
    return best


def settled_order(matching: Matching[Any], keys: Sequence[SortKey]) -> str | None:
    """Return the `order by` clause with which the database returns exactly the matches in Python's order, or None."""
    order = index_order(tuple(keys))
    if order is None or not matching.is_settled() or matching.has_candidate_in(order.doubts):
        return None
    return order.text


@lru_cache(NAMES_CACHED)
def index_order(keys: tuple[SortKey, ...]) -> IndexOrder | None:
    """Return how an index sorts by some keys, or None if it may be wrong for any document."""
    doubts = []
    for key in keys:
        path = key.path
        if _irregular(key) is ALWAYS or path.reading is not Reading.PLAIN or Decimal in path.stored_types:
            return None
        doubts.append(_irregular(key))
        if _has_strings(key):
            doubts += [bounds.timestamps(path), bounds.long_strings(path)]
        if path.form is Form.MIXED or (path.form is Form.NUMBER and path.stored_types != {int}):
            doubts.append(Clause(f"({path.text} >= {EXACT_NUMBER_MAX} or {path.text} <= -{EXACT_NUMBER_MAX})"))
    return IndexOrder(_order_by(keys), any_of(*doubts))


def _order_by(keys: Sequence[SortKey]) -> str:
    parts = []
    for key in keys:
        field = f"exact({key.path.rql})" if _has_strings(key) and not key.ignores_case else key.path.rql
        parts.append(field + (" desc" if key.is_descending else ""))
    return f" order by {', '.join(parts)}" if parts else ""


def _has_strings(key: SortKey) -> bool:
    return key.path.form in (Form.TEXT, Form.MIXED)


def _irregular(key: SortKey, expects_numbers: bool = False) -> Clause:
    """Return a clause for the documents that the index does not sort by the value that their objects have.

    It does not cover strings that look like timestamps, which the callers treat separately. With
    `expects_numbers`, it covers every string of an untyped field, which is much cheaper to look for.
    """
    path = key.path
    is_one_value = not (path.is_list or path.is_fanned_out or path.is_id)
    if path.reading is Reading.UNKNOWN or not path.is_ordered_as_stored or not is_one_value:
        return ALWAYS
    if path.is_ambiguous and len(path.steps) == 1:
        return ALWAYS
    if path.form is Form.TIME and path.is_lax and path.stored_types == {Builtin.DATE, Builtin.DATETIME}:
        return ALWAYS
    parts = [bounds.other_forms(path), bounds.under_other_names(path)]
    if any(not isinstance(values, list) or any(value is not None for value in values) for values in path.fallbacks):
        parts.append(bounds.missing(path))
    if expects_numbers and path.form is Form.MIXED:
        return any_of(
            *parts, bounds.has_length(path), bounds.booleans(path), bounds.containers(path), bounds.objects(path)
        )
    if _has_strings(key):
        parts.append(bounds.durations(path))
    if path.form is Form.MIXED:
        parts += [bounds.booleans(path), bounds.containers(path), bounds.empty_containers(path)]
    # pydantic reads the midnights of all zones as the same date.
    if path.is_lax and path.stored_types == {Builtin.DATE}:
        parts.append(Clause(f"{path.text}.Length > {len('2000-01-01')}"))
    if path.form is Form.UUID:
        parts.append(bounds.other_uuids(path))
    return any_of(*parts)


def keys_unknown_to_index(keys: Sequence[SortKey]) -> list[SortKey]:
    """Return the keys by which an index of RQL may misplace any document."""
    return [key for key in keys if _irregular(key) is ALWAYS]


def _contenders[T](matching: Matching[T], keys: Sequence[SortKey], count: int) -> Iterator[Row[T]]:
    """Iterate over a set of matches that is certain to contain the first `count` in the order of the keys."""
    first_key = keys[0]
    if first_key.path.is_id and first_key.path.root is not Any:
        ids = _ids_by_id_field(matching, first_key)
        return islice(matching.loaded(reversed(ids) if first_key.is_descending else ids), count)
    keys = tuple(keys)
    exceptions = _exceptions_to(keys)
    if exceptions.irregular is ALWAYS:
        return matching.stream()
    rows = _regular_rows(matching, keys, matching.first_page(ALWAYS, exceptions.order, count + 1))
    return _separate_runs(matching, keys, count) if rows is None else _run(matching, rows, keys, count)


def _ids_by_id_field[T](matching: Matching[T], key: SortKey) -> list[str]:
    """Return the ids of the candidates, in ascending order of what a class's id field has: an id or a key."""
    lookup = Lookup(matching.upper, results=select_clause([key.path]), filter=matching.useful_filter())
    rows = read_ids(matching.documents.model, key.path, matching.ask(lookup).results)
    normal = folded if key.ignores_case else str
    pairs = [((True, normal(value)) if isinstance(value, str) else (False, value), id) for _, value, id in rows]
    return [id for _, id in sorted(pairs)]


def _regular_rows[T](matching: Matching[T], keys: tuple[SortKey, ...], first_page: Lookup) -> Iterator[Row[T]] | None:
    """Iterate over the matches in the order of the index, or return None if it may misplace a candidate."""
    exceptions = _exceptions_to(keys)
    hint_key = weakref.ref(matching.documents.database), keys
    # In a transaction, the wider probe would cause needless conflicts.
    may_widen = exceptions.not_numeric is not NEVER and matching.guards is None
    expects_numbers = _has_numeric_keys.get(hint_key) if may_widen else False
    if expects_numbers:
        if matching.probe_with_page(first_page, exceptions.not_numeric):
            return matching.stream_from(first_page, is_short=True)
        _has_numeric_keys.put(hint_key, False)
    if not matching.probe_with_page(first_page, exceptions.unusual):
        return None
    rows = matching.stream_from(first_page, is_short=True)
    if expects_numbers is None and (first := next(rows, None)) is not None:
        values = (key.path.value_of(first.record) for key in keys if key.path.form is Form.MIXED)
        _has_numeric_keys.put(hint_key, all(type(value) in (int, float) for value in values))
        return chain([first], rows)
    return rows


def _separate_runs[T](matching: Matching[T], keys: tuple[SortKey, ...], count: int) -> Iterator[Row[T]]:
    """Yield the contenders among the usual documents, then among the timestamps, and then all irregular ones."""
    order, irregular, timestamps, unusual, _ = _exceptions_to(keys)
    usual_page = matching.first_page(negated(unusual), order, count + 1)
    timestamps_page = matching.first_page(all_of(timestamps, negated(irregular)), order, count + 1)
    irregular_page = matching.first_page(irregular)
    matching.ask_ahead(*map(matching.for_documents, (usual_page, timestamps_page, irregular_page)))
    yield from _run(matching, matching.stream_from(usual_page, is_short=True), keys, count)
    yield from _run_of_timestamps(matching, timestamps_page, keys, count)
    yield from matching.stream_from(irregular_page, is_short=False)


@lru_cache(NAMES_CACHED)
def _exceptions_to(keys: tuple[SortKey, ...]) -> _Exceptions:
    irregular = any_of(*map(_irregular, keys), *(bounds.timestamps(key.path) for key in keys[1:] if _has_strings(key)))
    timestamps = bounds.timestamps(keys[0].path) if _has_strings(keys[0]) else NEVER
    forms = {key.path.form for key in keys}
    not_numeric = NEVER
    if Form.MIXED in forms and Form.TEXT not in forms:
        not_numeric = any_of(*(_irregular(key, expects_numbers=True) for key in keys))
    return _Exceptions(_order_by(keys), irregular, timestamps, any_of(irregular, timestamps), not_numeric)


def _run[T](matching: Matching[T], rows: Iterator[Row[T]], keys: Sequence[SortKey], count: int) -> Iterator[Row[T]]:
    """Iterate over the first `count` rows, and then those that the index cannot tell apart from the last of them."""
    head = _head_of(matching, rows, count)
    if len(head) < count or (tie := _tie_of(head[-1], keys)) is None:
        return iter(head)
    tied_keys = keys[: len(tie)]
    return chain(head, takewhile(lambda row: [_as_indexed(key, row)[0] for key in tied_keys] == tie, rows))


def _tie_of(row: Row[Any], keys: Sequence[SortKey]) -> list[Any] | None:
    """Return a row's keys up to the first one that the index holds only approximately, or None if it has all
    exactly.
    """
    ranks = []
    for key in keys:
        rank, is_exact = _as_indexed(key, row)
        ranks.append(rank)
        if not is_exact:
            return ranks
    return None


def _as_indexed(key: SortKey, row: Row[Any]) -> tuple[Any, bool]:
    """Return as much of a row's key as the index certainly keeps, and whether that is all of it."""
    rank = key.of(row)
    value = rank[-1]
    if isinstance(value, str):
        return value[:EXACT_TEXT_LENGTH], len(value) < EXACT_TEXT_LENGTH and key.path.reading is Reading.PLAIN
    if rank[0] == 1:  # a number; see `rank_of`
        is_exact = Decimal not in key.path.stored_types and abs(value) < EXACT_NUMBER_MAX
        if is_exact:
            return float(value), True
        return max(-sys.float_info.max, min(float(Decimal(value)), sys.float_info.max)), False
    return rank, True


def _run_of_timestamps[T](matching: Matching[T], page: Lookup, keys: Sequence[SortKey], count: int) -> Iterator[Row[T]]:
    """Yield a run of strings that the index sorts as times, whereas Python sorts them by their spelling.

    After `count` rows, it looks among the nearby times for those that are spelt as an earlier string.
    """
    key = keys[0]
    head = _head_of(matching, matching.stream_from(page, is_short=True), count)
    yield from head
    if len(head) < count:
        return
    values = [key.path.value_of(row.record) for row in head]
    rivals = replace(page, clause=all_of(page.clause, _not_far_after(key, values[-1])), take=limits.BY_QUERY_BATCH)
    if not key.ignores_case and all(type(value) is str for value in values):
        ends = [min(values), None] if key.is_descending else [None, max(values)]
        precedes = (Range if len(keys) > 1 else OpenRange)(key.path, ends)  # A further key may decide a tie.
        rivals = replace(rivals, filter=matching.filter_for(AllOf.of(precedes, matching.condition)))
    yield from matching.stream_from(rivals, is_short=False)


def _not_far_after(key: SortKey, value: Any) -> Clause:
    """Match the timestamps that may precede a value in the order of their spellings."""
    end = bounds.shifted(moment_of(value), -_SPELLING_MARGIN if key.is_descending else _SPELLING_MARGIN)
    if end is None:
        return ALWAYS
    return bounds.timestamps(key.path, first=end) if key.is_descending else bounds.timestamps(key.path, last=end)
