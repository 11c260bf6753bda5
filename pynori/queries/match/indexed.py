"""Runs one query against one index: finds the matches, orders and scores them, and turns a page of them into rows.

`IndexedQuery` first tries a native plan of the engine (`native.py`). If that declines, it uses the Python
form: `matcher.py` for the condition and `order.py` for the order.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.index import Matches, Ordered
from pynori_core.plans import NotNative
from pynori_core.plans import Plan as NativePlan

from pynori.indexes.entries import STORED_PREFIX
from pynori.limits import QUERY_ROWS_BATCH
from pynori.queries import memory
from pynori.queries.match.candidates import EntryCandidates
from pynori.queries.match.digits import Digits
from pynori.queries.match.entries import Column, Ids
from pynori.queries.match.found import Found
from pynori.queries.match.fulltext import FullText
from pynori.queries.match.long_texts import LongTexts
from pynori.queries.match.matcher import Matcher
from pynori.queries.match.names import IndexNames
from pynori.queries.match.native import DECLINED, Compiler, is_intersection, require
from pynori.queries.match.order import Orderer, Sort, no_sorters, place_order
from pynori.queries.match.patterns import Finder, RegularExpressions
from pynori.queries.match.rows import Row
from pynori.queries.match.vectors import Vectors
from pynori.queries.match.view import IndexView
from pynori.queries.plan.grouping import order_of
from pynori.queries.plan.planner import Page, Plan
from pynori.queries.threads import TooLongForTheLoop
from pynori.queries.values import Values
from pynori.rql.ast import Call, Expression, included
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.queries.match.index_plans import IndexPlans
    from pynori.queries.match.more_like_this import Likeness
    from pynori.queries.match.places import Places

# Sorting cannot be interrupted by a deadline, so more matches than these are sorted in a thread, not on the event loop.
LOOP_MATCHES_MAX: Final = 100_000


class IndexedQuery:
    """One query over one index. It blocks, and belongs in a thread."""

    def __init__(
        self,
        plan: Plan,
        view: IndexView,
        documents: DocumentSnapshot,
        values: Values,
        find: Finder,
        *,
        once: bool,
        keeps: bool = False,
        sort: Sort = no_sorters,
        plans: IndexPlans | None = None,
        is_native: bool = True,
    ) -> None:
        """Prepare a query over a view of an index.

        find: runs a regular expression over strings.
        once: a document with several matching entries counts only once, by its first entry.
        keeps: rows get the fields that the index stores.
        sort: runs a custom sorter.
        plans: those that are kept for the query's shape. Without them, a native plan is compiled for this request.
        is_native: a native plan may be tried.
        """
        query = plan.query
        self.plan = plan
        self.view = view
        self.documents = documents
        self._once = once
        self.values = values
        self._keeps = keeps
        self._find = find
        self._sort = sort
        self._plans = plans
        self._is_native = is_native
        self.has_matched_natively = False
        if plans is None:
            self.names = IndexNames(view.snapshot, query, auto=view.auto, declared=view.declared)
        else:
            self.names = plans.names_for(view.snapshot)

    # The parts of the Python form. They are created on demand, since most queries need none of them.

    @cached_property
    def _patterns(self) -> RegularExpressions:
        return RegularExpressions(self.view.snapshot, self._find)

    @cached_property
    def words(self) -> FullText:
        return FullText(*self._word_arguments())

    def _word_arguments(self) -> tuple[Any, ...]:
        view, alias = self.view, self.plan.query.source.alias
        return view.snapshot, self.names, self.values, view.analyzer, alias, self._patterns, self._like

    @cached_property
    def _places(self) -> Callable[[], Places]:
        """A function that returns the query's `Places`. The geospatial code is imported only at its first call."""
        view, names, values, alias = self.view, self.names, self.values, self.plan.query.source.alias
        cache: list[Places] = []

        def places() -> Places:
            if not cache:
                from pynori.queries.match.places import Places

                cache.append(Places(view.snapshot, names, values, view.spatial, alias))
            return cache[0]

        return places

    @cached_property
    def matcher(self) -> Matcher:
        index = self.view.snapshot
        vectors = Vectors(index, self.names, self.values, self.words, self.view.embedder, self.view.vector_defaults)
        digits = None if self.view.reduced else Digits(index, self.documents, self.values)
        checks = (LongTexts(self.view, self.documents), digits)
        return Matcher(index, self.names, self.values, self.words, self._places, self._patterns, vectors, *checks)

    @cached_property
    def orderer(self) -> Orderer:
        index, seed = self.view.snapshot, self.values.now.isoformat
        return Orderer(index, self.names, self.values, self.words, self._places, seed, self._sort)

    def found(self, page: Page) -> Found:
        """The rows of the page, and how many results there are."""
        found = self._find_page(page)
        entry_size_bytes = memory.ORDERED_SIZE_BYTES if self.plan.query.order_by else memory.ENTRY_SIZE_BYTES
        memory.hold(min(found.total, page.skip + page.take) * entry_size_bytes)
        return found

    def _find_page(self, page: Page) -> Found:
        query = self.plan.query
        index = self.view.snapshot
        is_unconditional = query.where is None and not self._is_fanned_out
        if self._plans is not None or not is_unconditional:
            found = self._found_natively(page)
            if found is not None:
                return found
        self.has_matched_natively = False
        orders = order_of(query)
        if is_unconditional:
            # Walking the field that orders them finds the page without a set of all entries.
            _leave_loop_to_sort(index.entry_count)
            ids = self.orderer.page(None, orders, page.skip, page.take)
            return self._found(index.entry_count, ids)
        matches = self.matcher.where(query.where)
        _leave_loop_to_sort(len(matches))
        # RavenDB's clients count by `limit 0`, and expect the number of entries.
        if self._is_fanned_out and (page.limited != 0 or is_intersection(query)):
            ordered = index.distinct_documents(self.orderer.page(matches, orders, 0, len(matches)))
            return self._found(len(ordered), ordered[page.skip : page.skip + page.take])
        ids = self.orderer.page(matches, orders, page.skip, page.take)
        return self._found(len(matches), ids)

    def scores(self, ids: Ids) -> Column | None:
        """Return the score of each entry that was found, or None if nothing ranks them."""
        ranked = ids.scores if isinstance(ids, Ordered) else None
        return self.words.scores(ids) if ranked is None and not self.has_matched_natively else ranked

    def searched_words(self) -> Mapping[str, Sequence[str]]:
        """Return the words that matching has searched for, by field."""
        if not self.has_matched_natively:
            return self.words.searched
        assert self._plans is not None
        compiler = self._plans.compiler_for(self.view.snapshot)
        assert compiler is not None
        return compiler.searched(self.values)

    @property
    def _may_be_native(self) -> bool:
        """A native plan takes numbers as doubles, and does not count its memory."""
        return self._is_native and not (self.values.exact_numbers or memory.is_limited())

    def _found_natively(self, page: Page) -> Found | None:
        """Do the work of `found` with a native plan, or return None if none can."""
        query = self.plan.query
        index = self.view.snapshot
        if self._is_fanned_out or not self._may_be_native:
            return None
        try:
            if self._plans is None:
                require(not included(query, "highlight"))
                plan = Compiler(query, self.names, self.view).plan(index)
                parameters = dict(self.values.parameters)
            else:
                plan = _present(self._plans.plan_for(index))
                parameters = self._plans.parameters_for(self.values, self.documents)
            return self.found_in(plan.page(index, parameters, page.skip, page.take))
        except DECLINED:
            return None

    def found_in(self, ids: Ordered) -> Found:
        """Describe a page that a native plan has found."""
        self.has_matched_natively = True
        is_plain = not self.view.reduced and ids.scores is None and place_order(self.plan.query.order_by) is None
        return self._found_entries(ids.total or 0, ids, is_plain)

    def all_matches(self) -> Matches:
        """Return all entries for which the query's condition holds, without order or scores."""
        plan = self._plans.plan_for(self.view.snapshot) if self._plans is not None and self._may_be_native else None
        matches = self._native_matches(plan, None)
        self.has_matched_natively = matches is not None
        return self.matcher.where(self.plan.query.where) if matches is None else matches

    def matches_of_range(self, condition: Expression, within: Matches) -> Matches:
        """Return the entries among some matches for which a condition of a facet holds."""
        plans = self._plans if self._may_be_native else None
        plan = None if plans is None else plans.range_plan_for(self.view.snapshot, condition)
        matches = self._native_matches(plan, within)
        return self.matcher.match(condition, within, False) if matches is None else matches

    def _native_matches(self, plan: NativePlan | None, within: Matches | None) -> Matches | None:
        if plan is None or self._plans is None:
            return None
        try:
            return plan.matches(self.view.snapshot, self._plans.parameters_for(self.values, self.documents), within)
        except DECLINED:
            return None

    def _found(self, total: int, ids: Ids) -> Found:
        rows_need_more = self.view.reduced or self.words.ranks or place_order(self.plan.query.order_by) is not None
        return self._found_entries(total, ids, not rows_need_more)

    def _found_entries(self, total: int, ids: Ids, is_plain: bool) -> Found:
        """Describe the entries of a page. They are plain if their rows would hold nothing but their documents."""
        entries = (self.view.snapshot, ids) if is_plain else None
        candidates = partial(EntryCandidates, self.view, self.documents, ids, self._rows)
        return Found(total + self.view.omitted_count, self._rows(ids), entries, candidates=candidates, page=ids)

    @property
    def _is_fanned_out(self) -> bool:
        """Whether documents may have several entries, of which only the first counts."""
        index = self.view.snapshot
        return self._once and not self.view.reduced and index.entry_count != index.document_count

    def distances(self, ids: Ids) -> Column | None:
        """Return each entry's distance from the location that the query orders by, or None if it orders by none."""
        order = place_order(self.plan.query.order_by)
        return None if order is None else self._places().distances(order, ids)

    def load(self, id: str) -> dict[str, Any] | None:
        """Return a document as Python values, or None if it is missing."""
        stored = self.documents.get(id)
        document: dict[str, Any] | None = None if stored is None else msgspec.json.decode(stored.json)
        return document

    def _like(self, call: Call) -> Likeness:
        """The search that a moreLikeThis() makes."""
        from pynori.queries.match.more_like_this import likeness_of

        return likeness_of(
            call,
            self.values,
            self.view.snapshot,
            lambda condition: self.matcher.match(condition, None, False),
            self.load,
            self.words.tokens,
        )

    def _rows(self, ids: Ids) -> Iterator[Row]:
        """A row for each entry, in their order. The ids are read a step at a time."""
        index = self.view.snapshot
        reduced = self.view.reduced
        for start in range(0, len(ids), QUERY_ROWS_BATCH):
            batch = ids[start : start + QUERY_ROWS_BATCH]
            scores = self.scores(batch)
            if reduced:
                rows = [Row(self.documents, "", json=json or b"{}") for json in index.stored(batch)]
            else:
                rows = [Row(self.documents, id) for id in index.documents(batch)]
            if self._keeps and not reduced:
                for row, stored_json in zip(rows, index.stored(batch), strict=True):
                    row.kept = stored_json
            elif self._keeps and self.view.stores_beside_results:
                for row, id in zip(rows, index.documents(batch), strict=True):
                    row.kept = index.meta(STORED_PREFIX + id)
            distances = self.distances(batch)
            rows.reverse()
            for position, entry in enumerate(batch):
                row = rows.pop()  # In the list, it would keep its document in memory until the end of the batch.
                row.entry = entry
                if scores is not None:
                    row.score = float(scores[position])
                if distances is not None and math.isfinite(distances[position]):
                    row.distance = float(distances[position])
                yield row


def _present(plan: NativePlan | None) -> NativePlan:
    if plan is None:
        raise NotNative
    return plan


def _leave_loop_to_sort(match_count: int) -> None:
    if match_count > LOOP_MATCHES_MAX and asyncio._get_running_loop() is not None and jobs.current() is not None:
        raise TooLongForTheLoop
