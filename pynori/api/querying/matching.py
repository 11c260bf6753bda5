"""Finds the documents for which a condition holds. Reads do that, and writes that the writer cannot carry out.

Most pages and counts come from a find (`finding.py`). For any other, a query with the condition's upper bound
(`bounds.py`) gets the *candidates* from an index. Where that bound may be loose, the query has a *filter*, by which the
engine drops those for which the condition is false. The others are read as objects, and the condition is tested on them
in Python. Those that pass are the *matches*. Parts of the condition that are RQL cannot be tested in Python, so the
index *confirms* them. A read makes all these requests within `at_one_moment`. A write does not, because it expects the
versions that it has tested.

Two kinds of documents have no object to test:

- A document that is marked as an object of another class, which this class cannot read, never matches.
- A document that does not fit the class is judged by its stored values. If it matches, whatever needs its object, or
  a field that it lacks (`needed_fields.py`), raises DocumentDoesNotFit. With `skips_invalid`, it never matches.

For a loop (`spool_for`), no response is longer than a step. If one is cut, the same query asks for the ids, and their
documents are loaded step by step. Each step is tested, and its matches go to a temporary file.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import chain, compress, islice, repeat
from operator import attrgetter
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from pynori import limits
from pynori.api import queries
from pynori.api.backend import Load, Query, Question
from pynori.api.documents import Documents
from pynori.api.edit_types import NeedsClient
from pynori.api.former_names import has_former_names
from pynori.api.mapping.marks import CLASS
from pynori.api.names import folded, quoted
from pynori.api.options import Options
from pynori.api.query_guards import QueryGuards
from pynori.api.querying.bound_patterns import cached_bounds
from pynori.api.querying.bounds import Bounds, bounds_of
from pynori.api.querying.conditions import AllOf, Condition, Rql, loosen_tuples
from pynori.api.querying.edit_plans import filter_plan
from pynori.api.querying.finding import Finding
from pynori.api.querying.lookups import EVERYTHING, SELECT_IDS, Lookup
from pynori.api.querying.needed_fields import refuse_hidden_value, tested_paths
from pynori.api.querying.one_moment import OneMoment
from pynori.api.querying.paths import FieldPath
from pynori.api.querying.rows import Row, SpooledRow, read_records, set_ids
from pynori.api.querying.rql import ALWAYS, NEVER, Clause, all_of, any_of, escaped, name_in_rql, negated
from pynori.api.querying.sort_keys import SortKey
from pynori.api.records import Response, metadata_of
from pynori.api.results import Answer, fresh_answer, read_answer
from pynori.api.spool import Spool
from pynori.documents.edits import FilterPlan
from pynori.documents.wire import CUT_SIZE, SCAN_NEVER
from pynori.errors import DocumentDoesNotFit, InvalidQuery, RouteNotFound
from pynori.runtime.scheduling.waits import run_blocking

Result = TypeVar("Result")
LOAD_DOCUMENTS_MIN = 64
_ALL_DOCUMENTS = "@all_docs"  # in a query, it stands for every collection
LOOP_ROWS_MAX = 512  # The asyncio API decodes and tests more rows in a thread.
_PAGE_GROWTH = 8
_NEVER_CUT = 2**62  # a size that no response reaches
_NO_QUERY = Query(b"")
_NO_ANSWER = Answer([])
_NO_TEXT = msgspec.Raw()
_is_present = attrgetter("is_present")


class _Known(msgspec.Struct):
    """What one attempt of a read has learned of its moment."""

    responses: dict[bytes, Response] = {}  # to the queries that were asked ahead, by their bodies
    page: tuple[Query, Answer] | None = None  # whose total is the number of all candidates
    certain: Clause | None = None
    are_all_certain: bool = False
    loaded_size_bytes: int = 0  # of the matches that a loop has loaded by their ids
    spool: Spool | None = None


class Matching[T]:
    """The state of one operation on the matches of a condition.

    `includes` are the RQL paths of fields with ids, and the documents that they name are collected in `included`.
    `answer` is the response to the last query for documents. With `is_for_write`, reads avoid caches, other replicas
    and stale indexes, any of which could hide a match. So do those of a transaction, whose `guards` record them.
    """

    def __init__(
        self,
        documents: Documents[T],
        condition: Condition,
        options: Options,
        includes: Sequence[str] = (),
        is_for_write: bool = False,
        guards: QueryGuards | None = None,
        shard_context: tuple[str, ...] = (),
    ) -> None:
        is_for_write = is_for_write or guards is not None
        self.guards = guards
        self._last_query = _NO_QUERY
        self.documents = documents
        self.condition = condition
        self.included: dict[str, msgspec.Raw] = {}
        self.answer = _NO_ANSWER
        self.has_rejected = False  # Whether some candidate has turned out not to match.
        self.has_scanned = False  # Whether some candidates may have come from a scan, in its order of ties.
        self.needs_index = False  # If set, no query scans.
        self.takes_any_order = False  # as in `Lookup`, for all queries
        self.wants_total = False  # If set, the request for a page also asks what `count` will need.
        self.wants_objects = False  # If set, candidates are read at once, which spares most a test of their class.
        self.skips_invalid = False  # If set, a document that does not fit the class never matches.
        self.needs_known_class = False  # If set, a match with an unknown mark is refused, or skipped as invalid.
        self.warns_of_invalid = False  # If set, skipping such a document gives a warning.
        self._options = replace(options, allow_stale=False) if is_for_write and options.allow_stale else options
        self._is_for_write = is_for_write
        self._includes = includes
        self._shard_context = shard_context
        self._rql_parts = condition._rql_parts()
        self._moment: OneMoment | None = None  # during `at_one_moment`
        self._has_lost_filter = False  # The database has refused one.
        self._known = _Known()  # is empty outside `at_one_moment`
        self._findings: dict[tuple[SortKey, ...], Finding[T] | None] = {}
        self._loop_keys: Sequence[SortKey] | None = None  # None unless this is for a loop

    @cached_property
    def _bounds(self) -> Bounds:
        bounds = bounds_of(self.condition, cached_bounds)
        if bounds.upper is ALWAYS and bounds.lower is NEVER:  # as for too many alternatives
            return replace(bounds, upper=bounds_of(loosen_tuples(self.condition), cached_bounds).upper)
        return bounds

    @property
    def upper(self) -> Clause:
        return self._bounds.upper

    def finding(self, keys: Sequence[SortKey] = ()) -> Finding[T] | None:
        """Return what finds the matches in the order of some keys, or None if they have to be found through RQL."""
        keys = tuple(keys)
        if keys not in self._findings:
            self._findings[keys] = Finding.of(self, keys)
        return self._findings[keys]

    def spool_for(self, keys: Sequence[SortKey]) -> None:
        """Keep only about a step of the matches in memory. The others become `SpooledRow`s with these sort keys."""
        self._loop_keys = keys

    # ---- requests

    def at_one_moment(self, read: Callable[[], Result]) -> Result:
        """Return the result of a function, all of whose requests through this object see the same documents.

        The function may be interrupted and run again (`one_moment.py`). So it must have no effects, and must not return
        a lazy iterator.
        """
        if self._moment is not None:
            return read()
        database = self.documents.database
        moment = OneMoment(database.backend, self._is_for_write, self.guards, self._options.allow_stale)

        def attempt() -> Result:
            self.included = {}
            self.has_rejected = False
            self._known = _Known()
            return read()

        self._moment = moment
        try:
            return moment.run(attempt)
        finally:
            self._moment = None
            self._known = _Known()

    def ask(self, lookup: Lookup) -> Answer:
        """Query the collection. If the database does not take the lookup's filter, the response is unfiltered."""
        if lookup.clause is NEVER:
            return Answer([])
        try:
            return self._answer_to(*self.query_for(lookup))
        except InvalidQuery:
            if lookup.filter is None:
                raise
        self._has_lost_filter = True
        return self.ask(replace(lookup, filter=None))

    def ask_ahead(self, *lookups: Lookup) -> None:
        """Send the queries that a read is about to ask in one request, where that saves time."""
        if self._moment is None or not self.documents.database.backend.is_remote or self._options.cache == "aggressive":
            return
        needed = [lookup for lookup in lookups if lookup.clause is not NEVER]
        if len(needed) > 1:
            with suppress(InvalidQuery, RouteNotFound):  # `ask` then sends each by itself.
                self._known.responses |= self._moment.ask_together(list(map(self.query_for, needed)))

    def query_for(self, lookup: Lookup) -> tuple[str, Query]:
        """Return the text and the request of the query that `ask` runs."""
        if self._loop_keys is not None and lookup.results == SELECT_IDS:
            lookup = replace(lookup, cut_size_bytes=_NEVER_CUT)  # The database reads the document of each id.
        text, query = lookup.request(self.documents.name, self._options, bool(self._rql_parts), self._shard_context)
        assert query.members is not None
        if self.needs_index:
            query.members.scan_first = SCAN_NEVER
        elif self._options.scan_first and (lookup.takes_any_order or self.takes_any_order):
            query.members.scan_first = True
        return text, query

    def _answer_to(self, text: str, query: Query) -> Answer:
        self._last_query = query
        if self._moment is None:
            return fresh_answer(self._send(query), self._options)
        response = self._known.responses.get(query.body) if self._known.responses else None
        return fresh_answer(response or self._moment.ask(text, query), self._options)

    def _send(self, question: Question) -> Response:
        if self.guards is not None:
            return self.guards.ask([question])[0]
        backend = self.documents.database.backend
        return backend.ask_latest(question) if self._is_for_write else backend.ask([question])[0]

    def count_in(self, clause: Clause) -> int:
        if clause is NEVER:
            return 0
        if clause is self.upper and self._known.page is not None:
            query, answer = self._known.page
            return answer.total_results if self.guards is None else self.guards.use_total(query, answer)
        return self._total_of(Lookup(clause, take=0))

    def _total_of(self, lookup: Lookup) -> int:
        return self.total_and_ids(lookup)[0]

    def total_and_ids(self, lookup: Lookup) -> tuple[int, list[str]]:
        """Return the total of a query, which a transaction then guards, and the ids of its results."""
        answer = self.ask(lookup)
        total = answer.total_results if self.guards is None else self.guards.use_total(self._last_query, answer)
        return total, ids_of(answer)

    def has_candidate_in(self, clause: Clause) -> bool:
        """Return whether a candidate satisfies a clause. A transaction guards only that, and not their number."""
        return self.ask(self._probe_for(clause)).total_results > 0

    def _probe_for(self, clause: Clause) -> Lookup:
        return Lookup(all_of(self.upper, clause), take=0)

    def ids_in(self, clause: Clause) -> list[str]:
        return ids_of(self.ask(Lookup(clause, results=SELECT_IDS)))

    def candidate_ids(self) -> list[str]:
        if (finding := self.finding()) is not None:
            return ids_of(finding.all_ids())
        return ids_of(self.ask(Lookup(self.upper, results=SELECT_IDS, filter=self.useful_filter())))

    def rows_in(self, clause: Clause, order: str = "", take: int = EVERYTHING, skip: int = 0) -> list[Row[T]]:
        """Return one page of the candidates that a clause finds, without testing them."""
        return self._rows_of(Lookup(clause, order, _include_clause(self._includes), take, skip))

    def found_rows(self, lookup: Lookup) -> list[Row[T]]:
        """As `rows_in`, for the query of a find."""
        return self._ask_for_rows(
            replace(lookup, results=_include_clause(self._includes)) if self._includes else lookup
        )

    def _rows_of(self, lookup: Lookup) -> list[Row[T]]:
        rows = self._ask_for_rows(lookup)
        answer = self.answer
        has_read_collection = (answer.index_name or "").startswith("collection/")
        if has_read_collection and (lookup.order or lookup.clause is not ALWAYS):
            self.has_scanned = self._options.scan_first
        is_for_page = self._moment is not None and self._loop_keys is None
        if lookup.clause is self.upper and lookup.filter is None and is_for_page:
            self._known.page = self._last_query, answer
        return rows

    def _ask_for_rows(self, lookup: Lookup) -> list[Row[T]]:
        """Return all results of a query for documents, and set `answer`."""
        self.answer = answer = self.ask(self.for_documents(lookup))
        self.included |= answer.includes
        rows: list[Row[T]] = list(map(Row, repeat(self.documents), answer.results))
        if not answer.is_cut:
            return rows
        ids_answer = self.ask(replace(lookup, results=SELECT_IDS))
        ids = ids_of(ids_answer)
        self.answer = ids_answer = replace(ids_answer, results=[])
        rows_by_id = {row.id: row for row in self._spooled(rows, self.matches_among(rows))}
        del answer, rows
        for step in self._steps_of([id for id in ids if id not in rows_by_id], LOAD_DOCUMENTS_MIN):
            rows_by_id |= {row.id: row for row in self._spooled(step, self.matches_among(step))}
        return [rows_by_id.pop(id) for id in ids if id in rows_by_id]

    def for_documents(self, lookup: Lookup) -> Lookup:
        """Return a query for documents in the form in which it is sent."""
        return lookup if self._loop_keys is None else replace(lookup, cut_size_bytes=limits.STEP_SIZE_BYTES)

    def _steps_of(self, ids: Sequence[str], count: int) -> Iterator[list[Row[T]]]:
        """Yield the documents of a loop in steps, untested and in any order. The first step has up to `count`."""
        remaining_ids = iter(ids)
        asked_ids: list[str] = []
        while asked_ids := asked_ids or list(islice(remaining_ids, count)):
            answer = self._query_by_id(asked_ids, (), self.documents.name or _ALL_DOCUMENTS, self._shard_context)
            rows: list[Row[T]] = list(map(Row, repeat(self.documents), answer.results))
            count = next_count(count, rows)
            yield rows
            if answer.is_cut:
                set_ids(rows)
                received_ids = {folded(row.id) for row in rows}
                asked_ids = [id for id in asked_ids if folded(id) not in received_ids]
            else:
                asked_ids = []

    def _spooled(self, rows: list[Row[T]], matches: list[Row[T]]) -> list[Row[T]]:
        """Return some tested rows without their documents. Those of the `matches` among them go to the spool."""
        keys = self._loop_keys or ()
        spool = self._known.spool = self._known.spool or Spool(self.documents.database.backend.uses_tls)
        set_ids(rows)
        parts = dict(zip(matches, spool.add_parts([row.text for row in matches]), strict=True))
        return [
            SpooledRow(
                self.documents,
                _NO_TEXT,
                id=row.id,
                fits=row.fits,
                spool=spool,
                part=parts.get(row),
                keys=keys,
                ranks=tuple([key.of(row) for key in keys]) if keys and row in parts else (),
            )
            for row in rows
        ]

    def _load_for_loop(self, ids: Sequence[str], positions: dict[str, int]) -> list[Row[T]]:
        matches: list[Row[T]] = []
        for step in self._steps_of(ids, len(ids)):
            rows = self.matches_among(step, self._rql_parts)
            self._known.loaded_size_bytes += sum(row.size_bytes for row in rows)
            matches += self._spooled(rows, rows) if self._known.loaded_size_bytes > limits.STEP_SIZE_BYTES else rows
        set_ids(matches)
        return sorted(matches, key=lambda row: positions.get(folded(row.id), 0))

    def load(self, ids: Sequence[str]) -> list[Row[T]]:
        """Load some documents, and return those that match, in the order of `ids`."""
        positions = {folded(id): position for position, id in enumerate(ids)}
        if self._loop_keys is not None:
            return self._load_for_loop(ids, positions)
        answer = self.documents_by_id(ids, self._includes, self.documents.name or _ALL_DOCUMENTS, self._shard_context)
        self.included |= answer.includes
        rows = [Row(self.documents, text) for text in answer.results if len(text) > len(b"null")]
        rows.sort(key=lambda row: positions.get(folded(row.stored.id), 0))
        return self.matches_among(rows, self._rql_parts)

    def documents_by_id(
        self,
        ids: Sequence[str],
        includes: Sequence[str] = (),
        collection: str = _ALL_DOCUMENTS,
        shard_context: tuple[str, ...] = (),
    ) -> Answer:
        """Read documents in any order. A missing one is left out or null, as one of another collection may be."""
        if self._moment is None or not self._moment.is_kept:
            return read_answer(self._send(Load(tuple(ids), tuple(path.replace("'", "") for path in includes))))
        return self._query_by_id(ids, includes, collection, shard_context)

    def _query_by_id(
        self, ids: Sequence[str], includes: Sequence[str], collection: str, shard_context: tuple[str, ...]
    ) -> Answer:
        """Read documents by a query. Unlike a load, that can be kept to the moment, and cut for a loop."""
        text = f"from {quoted(collection)} where id() in ($ids){_include_clause(includes)}"
        parameters: dict[str, Any] = {"ids": ids}
        if self._loop_keys is not None:
            parameters[CUT_SIZE] = limits.STEP_SIZE_BYTES
        queries.add_shard_context(parameters, shard_context)
        query = queries.unchecked_request(text, parameters, self._options, None, 0)
        if self._loop_keys is not None:
            assert query.members is not None
            query.members.disable_caching = True  # The steps of a loop would displace all else from the cache.
        return self._answer_to(text, query)

    # ---- the rule

    def filter_for(self, condition: Condition) -> FilterPlan | None:
        """Return the filter for a condition, or None if the engine cannot evaluate it."""
        documents = self.documents
        if documents.name[:1] in ("", "@"):
            return None
        try:
            return filter_plan(documents.model, condition)
        except NeedsClient:
            return None

    @property
    def is_loose(self) -> bool:
        """Whether an index of RQL may have any number of candidates that do not match."""
        upper = self.upper
        lower = self._bounds.lower
        return upper is not lower and (upper is ALWAYS or lower is NEVER)

    def useful_filter(self) -> FilterPlan | None:
        """Return the filter for the candidates, unless nearly all of them are expected to match.

        In a transaction, even one that does not match would cause needless conflicts.
        """
        if self.upper is self._bounds.lower:
            return None
        is_useful = self.is_loose or self.has_rejected or self.guards is not None
        return self.filter_for(self.condition) if is_useful else None

    def matches_among(self, rows: list[Row[T]], unconfirmed: Sequence[Rql] | None = None) -> list[Row[T]]:
        """Return the rows for which the condition holds.

        `unconfirmed` are the RQL parts for which the index has to be asked. By default, those are all except the ones
        that the whole condition requires, which every candidate already fulfils.
        """
        if rows and type(rows[0]) is SpooledRow:  # The rows of one response are all spooled, or none is.
            return [row for row in rows if isinstance(row, SpooledRow) and row.part is not None]
        if len(rows) > LOOP_ROWS_MAX:
            return run_blocking(self._test_rows, rows, unconfirmed)
        return self._test_rows(rows, unconfirmed)

    def _test_rows(self, rows: list[Row[T]], unconfirmed: Sequence[Rql] | None) -> list[Row[T]]:
        if self.wants_objects:
            read_records(rows)
        if self._renamed_paths and not self.skips_invalid:
            self._refuse_hidden_values(rows)
        if self._rql_parts:
            matches = self._confirmed_among(rows, unconfirmed)
        else:
            matches = list(rows)
            for required in self.condition.operands if type(self.condition) is AllOf else (self.condition,):
                matches = list(compress(matches, required._holds_for_each(read_records(matches))))
        if not all(map(_is_present, matches)):
            matches = list(filter(self._is_member, matches))
        if self.skips_invalid:
            matches = list(filter(_is_valid_or_reported if self.warns_of_invalid else Row.is_valid, matches))
        if self.needs_known_class:
            matches = list(filter(self._check_mark, matches))
        self.has_rejected |= len(matches) < len(rows)
        return matches

    def _refuse_hidden_values(self, rows: list[Row[T]]) -> None:
        """Raise DocumentDoesNotFit for a candidate that has two values for a field of the condition."""
        for row in rows:
            if not row.is_valid() and self._is_member(row):
                for path in self._renamed_paths:
                    refuse_hidden_value(row, path)

    @cached_property
    def _renamed_paths(self) -> list[FieldPath]:
        """The fields with several names that the condition tests in Python."""
        if not has_former_names(self.documents.model):
            return []
        return [path for path in tested_paths(self.condition, None) if path.is_renamed]

    def _check_mark(self, row: Row[T]) -> bool:
        """Return whether to keep a match. Raises DocumentDoesNotFit for an unknown mark, unless that is skipped."""
        mark = self.documents.model.unknown_mark(row.stored)
        if mark is None or not row.is_valid():  # An invalid match is refused where its object is needed.
            return True
        if self.skips_invalid:
            return False
        refusal = DocumentDoesNotFit(
            f"document '{row.stored.id}' has the unknown class {mark!r}, so it is not written by this condition. If "
            "that class was renamed, use @pynori.marked(formerly=...). Otherwise import it, or use skip_invalid()."
        )
        vars(refusal)["document_id"] = row.stored.id
        raise refusal

    def _is_member(self, row: Row[T]) -> bool:
        """Return whether a document is in the collection, and is not of another class."""
        documents = self.documents
        if not documents.is_in_collection(row.stored) and folded(documents.name) != _ALL_DOCUMENTS:
            return False
        return row.fits or not documents.model.is_foreign(row.stored)

    def _confirmed_among(self, rows: list[Row[T]], unconfirmed: Sequence[Rql] | None) -> list[Row[T]]:
        """Test some rows against a condition with RQL parts, asking the index which of them each part holds for."""
        parts, condition = self._rql_parts, self.condition
        required = condition.operands if isinstance(condition, AllOf) else [condition]
        if unconfirmed is None:
            unconfirmed = [part for part in parts if not any(part is operand for operand in required)]
        # The index is asked after the documents were read, so it has these versions or newer ones.
        ids_by_part = {part: self._ids_among(rows, part) for part in unconfirmed}
        needs_object = not all(isinstance(operand, Rql) for operand in required)
        matches = []
        for row in rows:
            confirmed = [
                part for part in parts if part not in ids_by_part or folded(row.stored.id) in ids_by_part[part]
            ]
            if condition._holds(row.record if needs_object else None, confirmed):
                matches.append(row)
        return matches

    def _ids_among(self, rows: list[Row[T]], part: Rql) -> set[str]:
        among = Clause("id() in ({})", ([row.stored.id for row in rows],)) if rows else NEVER
        return set(map(folded, self.ids_in(all_of(among, part.clause))))

    # ---- all matches

    def stream(self, within: Clause = ALWAYS, order: str = "", wanted: int | None = None) -> Iterator[Row[T]]:
        """Iterate over the matches that also satisfy the clause `within`. `order` is an `order by` clause, or "".

        `wanted` is how many matches the caller will probably take. The first page comes from one query. For later pages
        only the ids do, and the documents are loaded in chunks, so that few are in memory at a time.
        """
        page = replace(self.first_page(within, order, wanted), takes_any_order=True)
        return self.stream_from(page, is_short=bool(wanted))

    @property
    def needs_one_query(self) -> bool:
        """Whether `all_matches` applies. One query sees one moment, so it can do without `at_one_moment`."""
        if self._rql_parts or self._includes or self.guards is not None:
            return False
        return self.finding() is not None or self.upper is not ALWAYS

    def all_matches(self) -> list[Row[T]]:
        if (finding := self.finding()) is not None:
            return finding.page(0, None)
        return self.matches_among(self._rows_of(Lookup(self.upper, filter=self.useful_filter())))

    def first_page(self, within: Clause = ALWAYS, order: str = "", wanted: int | None = None) -> Lookup:
        """Return the query with which `stream` begins."""
        clause = self.upper if within is ALWAYS else all_of(self.upper, within)
        take = wanted or limits.BY_QUERY_BATCH
        return Lookup(clause, order, _include_clause(self._includes), take, filter=self.useful_filter())

    def stream_from(self, page: Lookup, is_short: bool) -> Iterator[Row[T]]:
        """Iterate over the matches of a first page and of all later ones. `is_short`: few more will be taken."""
        rows = self._rows_of(page)
        is_only_page = page.has_all_in(self.answer)
        matches = self.matches_among(rows)
        return iter(matches) if is_only_page else chain(matches, self._later(page, is_short, rows))

    def _later(self, page: Lookup, is_short: bool, first_rows: list[Row[T]]) -> Iterator[Row[T]]:
        """Yield the matches after the first page. Each query asks for more ids from the start, and skips those already
        seen.
        """
        seen_ids = {row.id or row.stored.id for row in first_rows}
        while page.take < EVERYTHING:
            take = min(max(page.take * _PAGE_GROWTH, LOAD_DOCUMENTS_MIN), EVERYTHING) if is_short else EVERYTHING
            page = replace(page, results=SELECT_IDS, take=take, filter=page.filter or self.useful_filter())
            answer = self.ask(page)
            ids = ids_of(answer)
            yield from self.loaded(id for id in ids if id not in seen_ids)
            if page.has_all_in(answer):
                return
            seen_ids.update(ids)

    def probe_with_page(self, page: Lookup, unusual: Clause = NEVER) -> bool:
        """Ask for a first page and for what its total needs, and return whether no candidate is `unusual`.

        One query looks for both the unusual and the uncertain candidates, since there are mostly none.
        """
        uncertain = counted = NEVER
        if self.wants_total:
            certain = self.certain()
            if certain is not NEVER and certain is not self.upper and self.guards is None:
                uncertain = negated(certain)
            if page.filter is not None:
                counted = self.upper if certain is NEVER else certain
        probe = self._probe_for(any_of(unusual, uncertain))
        self.ask_ahead(probe, self.for_documents(page), Lookup(counted, take=0))
        if unusual is NEVER:
            return True
        if self.ask(probe).total_results:
            return uncertain is not NEVER and not self.has_candidate_in(unusual)
        self._known.are_all_certain = uncertain is not NEVER
        return True

    def loaded(self, ids: Iterable[str]) -> Iterator[Row[T]]:
        """Load some documents in chunks, and yield those that match, in the order of `ids`."""
        remaining_ids = iter(ids)
        count = LOAD_DOCUMENTS_MIN
        while chunk := list(islice(remaining_ids, count)):
            rows = self.load(chunk)
            yield from rows
            count = next_count(count, rows)

    def is_decided_by_engine(self) -> bool:
        """Return whether the engine finds all candidates to be in a form that their class writes."""
        if (plan := self.filter_for(AllOf([]))) is None:
            return False
        undecided = replace(plan, passes_matches=False)
        return not self.ask(
            Lookup(self.upper, results=SELECT_IDS, take=1, filter=undecided, takes_any_order=True)
        ).results

    def marked_as_others(self) -> Clause:
        """Return a clause for the documents that may be of another class, by their mark, its absence or their tag."""
        model = self.documents.model
        own_marks: dict[str, list[Any]] = {CLASS: sorted(model.own_names())}
        for name, tag in model.library_tags():
            own_marks.setdefault(name, []).append(tag)
        unmarked = NEVER if model.owns_unmarked else negated(Clause(f"exists({escaped(name_in_rql(CLASS))})", ()))
        return any_of(unmarked, *(_has_other_value(name, marks) for name, marks in own_marks.items()))

    @property
    def is_scan(self) -> bool:
        """Whether the index says nothing about any document."""
        return self.upper is ALWAYS and not self._has_certain_matches()

    def _has_certain_matches(self) -> bool:
        is_bounded = self._bounds.is_reliable and self._bounds.lower is not NEVER
        return is_bounded and not (self.skips_invalid or self.documents.model.has_tagged_relatives())

    def certain(self) -> Clause:
        """Return a clause for the documents that certainly match, so that their objects need not be read.

        Call it within `at_one_moment`.
        """
        if self._known.certain is None:
            self._known.certain = self._certain()
        return self._known.certain

    def _certain(self) -> Clause:
        model = self.documents.model
        if not self._has_certain_matches():
            return NEVER
        doubts = [self.marked_as_others()] if model.is_tagged or model.relatives() else []
        return all_of(self._bounds.lower, *map(negated, doubts))

    def is_settled(self) -> bool:
        """Return whether all candidates are certain to match, so that the database can sort, count or sum them by
        itself.
        """
        certain = self.certain()
        if certain is self.upper or self._known.are_all_certain:
            return True
        return certain is not NEVER and not self.has_candidate_in(negated(certain))

    def count(self) -> int:
        """Return the number of matches.

        Without a find, the index counts the certain ones, and a filter the others. Only undecided ones are read.
        """
        return self.at_one_moment(self._count)

    def _count(self) -> int:
        if (finding := self.finding()) is not None and finding.decides:
            return finding.count()
        certain = self.certain()
        if certain is self.upper:
            return self.count_in(certain)
        if self.guards is not None:  # A new candidate that does not match would change the result of the probe below.
            return self._count_beside(certain) + self.count_in(certain)
        if certain is not NEVER and not self._known.responses and self.documents.database.backend.is_remote:
            self.ask_ahead(self._probe_for(negated(certain)), Lookup(certain, take=0))
        if not self.is_settled():
            return self._count_beside(certain) + self.count_in(certain)
        # A page that needs no index also counts the archived documents, which no query has looked at.
        is_in_page = self._known.page is not None and self.upper is not ALWAYS
        return self.count_in(self.upper if is_in_page else certain)

    def _count_beside(self, certain: Clause) -> int:
        """Return the number of the matches that are not certain."""
        within = negated(certain)
        if (plan := self.filter_for(self.condition)) is not None:
            undecided = replace(
                self.first_page(within), filter=replace(plan, passes_matches=False), takes_any_order=True
            )
            matches = Lookup(undecided.clause, take=0, filter=replace(plan, passes_undecided=False))
            self.ask_ahead(matches, undecided, Lookup(certain, take=0))
            count = self._total_of(matches) + sum(1 for _ in self.stream_from(undecided, is_short=False))
            if not self._has_lost_filter:
                return count
        return sum(1 for _ in self.stream(within))


def _include_clause(paths: Sequence[str]) -> str:
    return f" include {', '.join(paths)}" if paths else ""


def _has_other_value(name: str, values: list[Any]) -> Clause:
    field = escaped(name_in_rql(name))
    return Clause(f"(exists({field}) and not exact({field} in ({{}})))", (values,))


def _is_valid_or_reported(row: Row[Any]) -> bool:
    if not row.is_valid():
        message = f"claim() skips document '{row.stored.id}', which is not valid for the class. Repair or delete it."
        # The warning always has the same location, so a worker that polls gets it only once.
        warnings.warn(message, stacklevel=1)
    return row.is_valid()


def ids_of(answer: Answer) -> list[str]:
    return [metadata_of(text).id or "" for text in answer.results]


def next_count(count: int, rows: Sequence[Row[Any]]) -> int:
    """Return how many documents to load next, given that the last `count` ids produced these rows."""
    size_bytes = sum(row.size_bytes for row in rows)
    fitting = len(rows) * limits.STEP_SIZE_BYTES // size_bytes if size_bytes else EVERYTHING
    return max(1, min(2 * count, fitting, limits.BY_QUERY_BATCH))
