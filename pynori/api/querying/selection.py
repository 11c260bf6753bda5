"""`Selection`, the public class for the documents that match some conditions, with its reads, aggregates and writes.

A selection is an immutable description of a query (`Criteria`). Each method that runs it creates a `Matching`, which
finds the matches (`matching.py`). `ordering.py` sorts and pages them, `summaries.py` counts and aggregates them, and
`writing.py` changes them. Where an index is known to give exactly the result that the objects would, the work is left
to the database.

A read makes all its requests in a function that it passes to `Matching.at_one_moment`, which may run that again. Only
afterwards does it tell the session or the transaction what it has read.

A selection from `Session.where` has a `Scope`, through which it returns the session's tracked objects. Its writes then
change only those objects, and are stored when the session is saved. In a transaction, its queries and the
returned versions are *guarded*: the commit checks that they are unchanged (`query_guards.py`).
"""

from __future__ import annotations

import builtins
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from functools import lru_cache, partial
from operator import attrgetter
from types import GenericAlias
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from msgspec.structs import replace

from pynori import limits
from pynori.api import queries
from pynori.api.computed import Computed
from pynori.api.connected import running_transactions
from pynori.api.document import Document
from pynori.api.documents import Documents
from pynori.api.edit_types import type_of
from pynori.api.mapping import shapes
from pynori.api.models import model_of
from pynori.api.names import NAMES_CACHED, folded, quoted
from pynori.api.querying import bounds, certain_finds, ordering, writing
from pynori.api.querying.aggregates import Aggregate, Avg, Grouping, Max, Min, Sum
from pynori.api.querying.assignments import Assignments
from pynori.api.querying.conditions import AllOf, Condition, Rql, as_condition, without_rql
from pynori.api.querying.criteria import Criteria, Scope
from pynori.api.querying.editing import ConditionalEdit
from pynori.api.querying.fields import Field, as_field, path_of
from pynori.api.querying.finding import COUNTED_WITH_PAGE_MAX
from pynori.api.querying.hybrid import WordSearch, fused_rows
from pynori.api.querying.includes import Include, included_for
from pynori.api.querying.late_count import LateCount
from pynori.api.querying.lookups import EVERYTHING, Lookup
from pynori.api.querying.matching import LOAD_DOCUMENTS_MIN, Matching
from pynori.api.querying.nearest import nearest_rows, sole_path, vector_paths
from pynori.api.querying.needed_fields import tests_subclass
from pynori.api.querying.paths import FieldPath
from pynori.api.querying.projection import (
    are_read_as_stored,
    former_columns,
    project,
    projection_test,
    select_clause,
    selected,
    with_ids,
    with_read_ids,
    without_former_columns,
)
from pynori.api.querying.rows import Row, SpooledRow, read_records
from pynori.api.querying.rql import ALWAYS, NEVER, Clause, any_of, escaped
from pynori.api.querying.sort_keys import SortKey
from pynori.api.querying.summaries import Summary
from pynori.api.records import metadata_of
from pynori.api.results import Answer, Results
from pynori.api.shield import Shield
from pynori.api.snapshot import Scan
from pynori.api.write_order import ordered
from pynori.documents.edits import Plan
from pynori.documents.finds import UNCOUNTED
from pynori.errors import (
    ConcurrencyError,
    DocumentDoesNotExist,
    InvalidArgument,
    InvalidQuery,
    PynoriError,
    SeveralMatches,
    TimeoutExpired,
)

if TYPE_CHECKING:
    from pynori.api.querying.explanation import Explanation

_fits = attrgetter("fits")


class Match[T](NamedTuple):
    """A result of `Collection.nearest` or `Collection.search`.

    Attributes:
        value: The object.
        score: The cosine similarity, from -1 (opposite) to 1 (same direction). Of `search`, the fused score.
        id: The document id.
    """

    value: T
    score: float
    id: str


class _Total(msgspec.Struct, frozen=True):
    """The number of all matches of a page's query, or about how many candidates a later count has to read."""

    number: int
    is_late: bool = False

    def set_in(self, results: Results[Any], matching: Matching[Any]) -> None:
        if self.is_late:
            count = LateCount(matching, self.number)
            results.count_later(count, count.count_ahead)
        else:
            results.total = self.number


class Selection[T]:
    """The documents that match some conditions, as returned by `Collection.where` and `Session.where`.

    A selection is immutable and lazy: `where`, `order_by`, `limit`, `offset`, `include` and `skip_invalid` return a new
    one, and every other method, as well as iteration, runs a query. Reading or deleting a match that is not valid for
    the class raises `DocumentDoesNotFit`.
    """

    __slots__ = ("_documents", "_query", "_scope")

    def __init__(self, documents: Documents[T], scope: Scope | None = None, query: Criteria = Criteria()) -> None:  # noqa: B008
        self._documents = documents
        self._scope = scope
        self._query = query

    def __repr__(self) -> str:
        query = self._query
        parts = [repr(self._documents.name), *(condition._shown() for condition in query.conditions)]
        parts += [f"order by {', '.join(map(str, query.order))}"] if query.order else []
        parts += [f"offset {query.offset}, limit {query.limit}"] if query.is_paged else []
        return f"Selection({', '.join(parts)})"

    def _with(self, **parts: Any) -> Selection[T]:
        return Selection(self._documents, self._scope, replace(self._query, **parts))

    def where(self, *conditions: Condition | str, **parameters: Any) -> Selection[T]:
        """Add conditions, all of which must hold.

        Args:
            conditions: Field expressions, or RQL conditions as strings.
            parameters: The values of the `$name` parameters in those strings. `shard_context`, a document id or a list
                of them, limits the selection to the shards of those ids.
        """
        query = self._query
        if "shard_context" in parameters and (shard_context := queries.take_shard_context(parameters, conditions)):
            query = replace(query, shard_context=shard_context)
        added = conditions_of(self._documents, conditions, parameters)
        return Selection(self._documents, self._scope, replace(query, conditions=query.conditions + added))

    def order_by(self, *fields: Field) -> Selection[T]:
        """Sort by these fields as `sorted` would, with `None` first. `-field` sorts in descending order."""
        root = self._documents.root
        keys = [
            _sort_key(field._path.under(root), field._is_descending, field._ignores_case)
            for field in map(as_field, fields)
        ]
        return Selection(self._documents, self._scope, replace(self._query, order=tuple(keys)))

    def limit(self, count: int) -> Selection[T]:
        """Keep at most this many documents."""
        return Selection(self._documents, self._scope, replace(self._query, limit=_validate_count("limit", count)))

    def offset(self, count: int) -> Selection[T]:
        """Skip this many documents, for pagination."""
        return self._with(offset=_validate_count("offset", count))

    def include(self, *fields: Field, of: type[Any] | None = None) -> Selection[T]:
        """Load the documents whose ids these fields contain, in the same request. Defaults and keys need another.

        `Results.related` returns them. In a session, so does `get`, without a request. `of` is the class of keys.
        """
        if of is not None:
            model_of(of)  # This refuses what is not a class. Finding its collection may take a request.
        includes = (Include(self._path(field), of) for field in fields)
        return self._with(includes=(*self._query.includes, *includes))

    def skip_invalid(self) -> Selection[T]:
        """Leave out the documents that are not valid for the class, instead of raising `DocumentDoesNotFit`."""
        return self._with(skips_invalid=bool(self._documents.model.shapes))

    def _path(self, field: Field) -> FieldPath:
        return path_of(field, self._documents.root)

    def _matching(self, *more: Condition, writes: bool = False, kind: type[Matching[Any]] = Matching) -> Matching[T]:
        """Create the `Matching` for one operation, with the selection's conditions, `more`, and those of a session's
        hooks.

        With `writes`, read only current data.
        """
        documents, options = self._documents, self._documents.database.options
        if writes and self._query.shard_context and not self._query.conditions:
            raise InvalidArgument("a shard context is not a filter, so an update or a delete also needs a condition")
        documents.model.prepare(writes)
        conditions = self._query.conditions + more
        if self._scope is not None:
            conditions += tuple(self._scope.begin(documents))
        condition = conditions[0] if len(conditions) == 1 else AllOf.of(*conditions)
        includes = [include.path.rql for include in self._query.includes] if self._query.includes else ()
        guards = documents.database.query_guards() if self._scope is None else self._scope.query_guards
        matching = kind(documents, condition, options, includes, writes, guards, self._query.shard_context)
        matching.skips_invalid = self._query.skips_invalid
        matching.needs_known_class = writes and tests_subclass(condition, documents.root, documents.model.shapes)
        return matching

    def _included(self, matching: Matching[T], rows: Iterable[Row[T]]) -> dict[str, msgspec.Raw]:
        """Return the included documents of some matches."""
        return included_for(matching, rows, self._query.includes) if self._query.includes else {}

    def _note_included(self, included: Mapping[str, msgspec.Raw]) -> None:
        """Make included documents known to the session or the running transaction."""
        if not included:
            return
        if self._scope is not None:
            self._scope.note_included(included)
        else:
            self._documents.guard_included(included)

    def _objects(self, find_rows: Callable[[Matching[T]], list[Row[T]]]) -> list[T]:
        """Return the objects of the matches that a function finds. A session also gets their included documents."""
        matching = self._matching()

        def read() -> tuple[list[Row[T]], dict[str, msgspec.Raw]]:
            rows = find_rows(matching)
            return rows, {} if self._scope is None else self._included(matching, rows)

        rows, included = matching.at_one_moment(read)
        self._note_included(included)
        return self._objects_of(rows)

    def _page(self, matching: Matching[T]) -> list[Row[T]]:
        return ordering.page(matching, self._query.order, self._query.offset, self._query.limit)

    @property
    def _is_guarded(self) -> bool:
        """Whether the selection belongs to a transaction's session."""
        return self._scope is not None and self._scope.guards_reads

    def _summary(self) -> Summary:
        return Summary(self._documents.root, self._query, self._matching, self._scope)

    def _objects_of(self, rows: list[Row[T]]) -> list[T]:
        if self._scope is None and not running_transactions.get() and builtins.all(map(_fits, rows)):
            return read_records(rows)
        return list(map(self._object, rows))

    def _object(self, row: Row[T]) -> T:
        """Return the object of a match: the session's, if there is one. Raises DocumentDoesNotFit."""
        if self._scope is not None:
            tracked: T = self._scope.track(self._documents, row.stored)
            return tracked
        self._documents.database.note_read(row.stored)
        return row.require_object()

    # ---- reads

    def all(self) -> Results[T]:
        """Return the matching objects."""
        if self._scope is None and (results := self._certain_results()) is not None:
            return results
        matching = self._matching()
        matching.wants_total = True
        if self._needs_page(matching):
            rows, last_response, included, total = matching.at_one_moment(partial(self._read_page, matching))
        else:
            rows = matching.all_matches()
            last_response = matching.answer
            included = {}
            total = _Total(len(rows))
        if included:
            self._note_included(included)
        answer = Answer(
            [row.text for row in rows], included, len(rows), last_response.index_name, last_response.is_stale
        )
        results = self._results_of(answer)
        if self._scope is not None or builtins.all(map(_fits, rows)):
            results.know(self._objects_of(rows))
        else:
            self._documents.database.note_read(*(row.stored for row in rows))
        if self._scope is not None:
            results.read_related = self._scope.related
        total.set_in(results, matching)
        return results

    def _needs_page(self, matching: Matching[T]) -> bool:
        return bool(self._query.order) or self._query.is_paged or not matching.needs_one_query

    def explain(self) -> Explanation:
        """Return how `all` would read the matches now. This reads no documents, and builds no index."""
        from pynori.api.querying.explanation import Rehearsal, explain

        rehearsal = self._matching(kind=Rehearsal)
        assert isinstance(rehearsal, Rehearsal)
        if self._needs_page(rehearsal):
            self._page(rehearsal)
        else:
            rehearsal.all_matches()
        return explain(rehearsal, self._query.order)

    def _certain_results(self) -> Results[T] | None:
        query = self._query
        if (page := certain_finds.read_page(self._documents, query, query.limit, COUNTED_WITH_PAGE_MAX)) is None:
            return None
        documents = self._documents
        results = Results._of_find(documents.model, documents.name, page.versions, page.objects)
        results.homes = documents.database.classes.homes
        if page.total < UNCOUNTED:
            results.total = page.total
        else:
            _Total(COUNTED_WITH_PAGE_MAX, is_late=True).set_in(results, self._matching())
        return results

    def _results_of(self, answer: Answer) -> Results[T]:
        model = self._documents.model
        results = Results(answer, model.read, model.kind)
        results.model = model
        results.homes = self._documents.database.classes.homes
        return results

    def _read_page(self, matching: Matching[T]) -> tuple[list[Row[T]], Answer, dict[str, msgspec.Raw], _Total]:
        rows = self._page(matching)
        return rows, matching.answer, self._included(matching, rows), self._total(matching, len(rows))

    def _total(self, matching: Matching[T], page_count: int) -> _Total:
        """Return the total of a page: from the page itself if it is the last one, or by counting if that is cheap."""
        query = self._query
        if (query.limit is None or page_count < query.limit) and (page_count or not query.offset):
            return _Total(query.offset + page_count)
        if (finding := matching.finding(query.order)) is not None and finding.total is not None:
            return _Total(finding.total)
        if finding is not None and finding.is_total_costly:
            return _Total(COUNTED_WITH_PAGE_MAX, is_late=True)
        if finding is not None and finding.decides:
            return _Total(matching.count())
        certain = matching.certain()
        candidates_to_read = matching.count_in(matching.upper) if certain is NEVER else 0
        if candidates_to_read > limits.BY_QUERY_BATCH:
            return _Total(candidates_to_read, is_late=True)
        return _Total(matching.count())

    def __iter__(self) -> Iterator[T]:
        query = self._query
        is_short = query.limit is not None and query.offset + query.limit <= LOAD_DOCUMENTS_MIN
        if is_short and self._scope is None and (page := certain_finds.read_page(self._documents, query, query.limit)):
            return iter(page.objects)
        if is_short or self._scope is not None or running_transactions.get():  # A session keeps its objects anyway.
            return iter(self._objects(self._page))
        matching = (self._with(includes=()) if query.includes else self)._matching()
        matching.spool_for(query.order)
        rows = matching.at_one_moment(partial(self._page, matching))
        if SpooledRow not in set(map(type, rows)):
            return iter(self._objects_of(rows))
        for row in rows:
            if not row.fits:
                row.require_object()  # An invalid match raises before the loop has acted on any other.
        return Scan((row.whole() for row in rows), Row.require_object, attrgetter("size_bytes"))

    def __bool__(self) -> bool:
        return self._summary().exists()

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        return self.all().__arrow_c_stream__(requested_schema)

    def first(self) -> T | None:
        """Return the first matching object, or `None`."""
        query = self._query
        page = (
            None if self._scope is not None else certain_finds.read_page(self._documents, query, query.limit_of_first)
        )
        objects = self._objects(self._first_rows) if page is None else page.objects
        return objects[0] if objects else None

    def _first_rows(self, matching: Matching[T]) -> list[Row[T]]:
        query = self._query
        return ordering.page(matching, query.order, query.offset, query.limit_of_first)

    def one(self) -> T:
        """Return the only matching object, within `limit` and `offset`.

        Raises:
            DocumentDoesNotExist: No document matches.
            SeveralMatches: More than one does.
        """
        limit = self._query.limit
        objects = list(self.limit(2 if limit is None else builtins.min(limit, 2)))
        if not objects:
            raise DocumentDoesNotExist(f"one() expects a match in '{self._documents.name}', got none")
        if len(objects) > 1:
            raise SeveralMatches(f"one() expects a single match in '{self._documents.name}', got several")
        return objects[0]

    def count(self) -> int:
        """Return the number of matching documents, within `limit` and `offset`."""
        query = self._query
        total = None if self._scope is not None else certain_finds.count(self._documents, query)
        count = builtins.max(0, (self._summary().total() if total is None else total) - query.offset)
        return count if query.limit is None else builtins.min(count, query.limit)

    def select(self, *fields: Field) -> Results[Document]:
        """Return only these fields of the matching documents, as dicts of JSON values and exact `Decimal`s."""
        if not fields:
            raise InvalidArgument("select() expects at least one field")
        paths = list(map(self._path, fields))
        model = self._documents.model
        select = select_clause(paths)
        matching = self._matching()
        database = self._documents.database
        has_brackets = any("[" in step.name for path in paths for step in path.steps)  # RQL gives them a meaning.
        needs_rows = has_brackets or self._is_guarded or database.is_in_transaction()

        def read() -> tuple[list[Row[T]], Answer, _Total]:
            if not needs_rows and (answer := self._projected_by_index(matching, paths, select)) is not None:
                is_found = matching.finding(self._query.order) is not None
                return (
                    [],
                    answer,
                    self._total(matching, len(answer.results)) if is_found else _Total(answer.total_results),
                )
            rows = self._page(matching)
            if model.shapes or has_brackets:
                texts = [project(model, row, paths) for row in rows]
                answer = Answer(texts, {}, len(rows), matching.answer.index_name, matching.answer.is_stale)
            else:
                answer = _projected(matching, rows, select)
                if any(path.is_id for path in paths):
                    answer.results[:] = with_ids(answer.results, rows)
            return rows, answer, self._total(matching, len(answer.results))

        rows, answer, total = matching.at_one_moment(read)
        if self._scope is not None and self._is_guarded:
            for row in rows:
                self._scope.guard(row.stored.id, row.stored.change_vector)
        else:
            database.note_read(*(row.stored for row in rows))
        results = Results(answer, Document.of)
        if model.shapes:
            results._keep_decimals(
                {path.title: GenericAlias(list, path.kind) if path.is_fanned_out else path.kind for path in paths}
            )
        total.set_in(results, matching)
        return results

    def _projected_by_index(self, matching: Matching[T], paths: list[FieldPath], select: str) -> Answer | None:
        """Let the database find, sort and project the page, or return None if its result might differ from Python's."""
        query = self._query
        take = EVERYTHING if query.limit is None else query.limit
        model = self._documents.model
        if not model.shapes:  # Only the document can tell a missing "id" from one that is null.
            answer = self._ask_for_page(matching, select, take)
            if answer is None or not any(path.is_id for path in paths):
                return answer
            return None if any(b'"id":null' in bytes(text) for text in answer.results) else answer
        is_as_read = None if matching.skips_invalid else projection_test(model, paths)
        is_long = take > limits.BY_QUERY_BATCH  # Testing all candidates then costs less than testing the page here.
        if is_long and are_read_as_stored(matching, paths):
            return self._ask_for_objects(matching, paths, select, take)
        former = former_columns(paths)
        select += "".join(f", {selected(path)} as {quoted(title)}" for title, path in former.items())
        if is_as_read is None or (answer := self._ask_for_objects(matching, paths, select, take)) is None:
            return None
        if former:
            if (projections := without_former_columns(answer.results, former)) is None:
                return None
            answer.results[:] = projections
        return answer if all(map(is_as_read, map(bytes, answer.results))) else None

    def _ask_for_objects(self, matching: Matching[T], paths: list[FieldPath], select: str, take: int) -> Answer | None:
        """As `_ask_for_page`, with the values that the objects of a class have in their id field."""
        answer = self._ask_for_page(matching, select, take)
        if answer is not None and any(path.is_id for path in paths):
            answer.results = with_read_ids(self._documents.model, paths, answer.results)
        return answer

    def _ask_for_page(self, matching: Matching[T], select: str, take: int) -> Answer | None:
        """Return the projections of the page, or None if the database might find or sort it differently."""
        query = self._query
        if (finding := matching.finding(query.order)) is not None:
            return finding.projected_page(query.offset, query.limit, select)
        try:
            order = ordering.settled_order(matching, query.order)
            return None if order is None else matching.ask(Lookup(matching.upper, order, select, take, query.offset))
        except InvalidQuery:  # The server cannot sort case-sensitively; see `ordering.page`.
            return None

    # ---- aggregates

    def sum(self, field: Computed) -> Any:
        """Return the sum of a numeric field, or 0 without values. The sum of integers or `Decimal`s is exact."""
        return self._summary().sum_or_mean(Sum(field))

    def avg(self, field: Computed) -> Any:
        """Return the mean of a numeric field, or `None` without values."""
        return self._summary().sum_or_mean(Avg(field))

    def min(self, field: Computed) -> Any:
        """Return the smallest value of a field, or `None` without values."""
        return self._summary().extreme(Min(field))

    def max(self, field: Computed) -> Any:
        """Return the largest value of a field, or `None` without values."""
        return self._summary().extreme(Max(field))

    def group_by(self, /, *fields: Field, **aggregates: Aggregate | Computed) -> list[dict[str, Any]]:
        """Return a dict for each combination of values of these fields, with its aggregates, ordered by the values.

        Example: `orders.where().group_by(P.city, orders=pynori.Count(), revenue=pynori.Sum(P.total))`.

        Keys and aggregates have the types of their fields. If a key is a list, a document belongs to the group of each
        item, and other fields of the same list are taken from the group's items: `group_by(P.lines.sku,
        sold=pynori.Sum(P.lines.quantity))`.

        A computed key is given by name, and comes after the other keys: `group_by(month=pynori.Month(P.placed),
        revenue=pynori.Sum(P.total))`.

        This scans the documents at each call, in the database where that is possible.
        """
        grouping = Grouping(self._documents.root, fields, aggregates)
        if not grouping.keys:
            raise InvalidArgument("group_by() expects at least one field")
        return self._summary().groups(grouping)

    def distinct(self, field: Computed) -> list[Any]:
        """Return the different values of a field in ascending order, as `group_by` finds them.

        A list contributes its items, and a missing value is `None`. The field may be computed: `Year(P.placed)`.
        """
        return self._summary().distinct(field)

    # ---- searches

    def nearest(self, to: Any, k: int = 10, *, field: Field | None = None) -> list[Match[T]]:
        """Return the `k` nearest neighbours among the matching documents. See `Collection.nearest`."""
        paths = vector_paths(self._documents.root) if field is None else [self._path(field)]
        path = sole_path(paths, "nearest", "field")
        matching = self._matching_to_rank("nearest", k)
        rows = matching.at_one_moment(partial(nearest_rows, matching, path, to, int(k)))
        pairs = zip(self._objects_of(rows), (metadata_of(row.text) for row in rows), strict=True)
        return [Match(record, metadata.score, metadata.id or "") for record, metadata in pairs]

    def search(
        self,
        text: str,
        k: int = 10,
        *,
        field: Field | Sequence[Field],
        language: str | None = None,
        vector_field: Field | None = None,
        vector: Any = None,
        vector_weight: float = 0.5,
    ) -> list[Match[T]]:
        """Return the `k` best of the matching documents by a hybrid search. See `Collection.search`."""
        fields = field if isinstance(field, list | tuple) else [field]
        if not fields:
            raise InvalidArgument("search() expects at least one field")
        if not isinstance(vector_weight, int | float) or not 0 <= vector_weight <= 1:
            raise InvalidArgument(f"vector_weight must be from 0 to 1, got {vector_weight!r:.60}")
        paths = []
        for text_field in map(as_field, fields):
            text = text_field._string(text)
            paths.append(self._path(text_field))
        words = WordSearch(text, paths, language)
        embedded = vector_paths(self._documents.root) if vector_field is None else [self._path(vector_field)]
        vectors = sole_path(embedded or paths[:1], "search", "vector_field")
        matching = self._matching_to_rank("search", k)
        ranked = fused_rows(matching, words, vectors, text if vector is None else vector, vector_weight, int(k))
        return [Match(self._object(row), score, row.stored.id) for row, score in ranked]

    def _matching_to_rank(self, method: str, k: int) -> Matching[T]:
        if self._query.is_paged or self._query.order or _validate_count("k", k) == 0:
            raise InvalidArgument(f"{method}() needs k of at least 1, and takes no order_by, limit or offset")
        matching = self._matching()
        matching.wants_objects = self._scope is None
        return matching

    # ---- writes

    @ordered("_documents.database")
    def delete(self) -> int:
        """Delete the matching documents, and return their number.

        A document is deleted only if it still matches at that moment, and only such documents are counted. The call as
        a whole is not atomic: it writes in transactions of up to about 1,000 documents.

        Raises:
            DocumentDoesNotFit: The match of a condition is not valid for the class. The call stops, and leaves it.
        """
        model = self._documents.model
        edit = None if self._query.is_paged else self._edit(lambda: Plan(type=type_of(model), deletes=True))
        if edit is not None and (edited := edit.run()) is not None:
            return edited.match_count
        matching, database = self._matching(writes=True), self._documents.database
        self._check_classes(matching)
        self._check_page(matching)
        if self._scope is not None:
            records = self._tracked(matching, self._query.limit, self._refuse_sibling)
            for record in records:
                self._scope.delete(record)
            return len(records)
        database.refuse_in_transaction()
        may_be_shared = bool(model.shapes) and self._documents.name != model.collection
        is_everything = (
            not self._needs_valid_matches
            and not self._query.is_paged
            and not may_be_shared
            and matching.at_one_moment(matching.certain) is ALWAYS
        )
        if is_everything and not database.options.wait_for_replicas:
            _, request = Lookup(ALWAYS).request(self._documents.name, database.options, True, self._query.shard_context)
            delete_all = partial(database.backend.operations.change_matching, request.body, False)
            return Shield(database.backend.write_order).run(delete_all)
        if edit is not None:
            return self._count_of(edit.run_in_parts(matching, self._check_deletable))
        return self._count_of(self._write(matching, self._check_deletable, self._query.limit))

    def _edit(self, make_plan: Callable[[], Plan]) -> ConditionalEdit | None:
        """Return the edit with which the writer can do the work of this call, if there is one."""
        if self._scope is not None:
            return None
        self._documents.model.prepare(writes=True)
        return ConditionalEdit.of(self._documents, AllOf.of(*self._query.conditions), make_plan)

    def _check_classes(self, matching: Matching[T]) -> None:
        """Refuse a delete before it begins, if it would reach a document whose class is in doubt, or is another one."""
        # Documents of unrelated classes are refused during the delete instead, which needs no index.
        if not self._documents.model.relatives():
            return
        rows = self._page(matching) if self._query.is_paged else matching.stream(matching.marked_as_others(), wanted=1)
        for row in rows:
            self._refuse_sibling(row)

    def _check_page(self, matching: Matching[T]) -> None:
        """Raise DocumentDoesNotFit if an invalid match outside the page of a write may decide what is on it."""
        query = self._query
        if not query.is_paged or matching.skips_invalid or not self._documents.model.shapes:
            return
        for row in matching.stream(any_of(*(bounds.lacking_required(key.path) for key in query.order))):
            row.require_object()
        if query.offset and not matching.is_decided_by_engine():
            for row in ordering.page(matching, query.order, 0, query.offset):
                row.require_object()

    @property
    def _needs_valid_matches(self) -> bool:
        """Whether a delete chooses among objects. One that empties the collection relies on no document's fields."""
        return bool(self._documents.model.shapes and (self._query.conditions or self._query.is_paged))

    def _check_deletable(self, row: Row[T]) -> None:
        """Raise InvalidArgument if a match must not be deleted. The result None tells `_write` to delete."""
        self._refuse_sibling(row)
        if self._needs_valid_matches:
            row.require_object()

    def _refuse_sibling(self, row: Row[T]) -> None:
        """Raise InvalidArgument if a match belongs to another class."""
        if self._documents.model.belongs_to_other_class(row.stored):
            raise InvalidArgument(
                f"a delete by condition must match only objects of its own class, but document '{row.stored.id}' "
                "belongs to a sibling class. Delete through that class, their common base class or their union."
            )

    @ordered("_documents.database")
    def update(self, values: Mapping[Any, Any] | None = None, /, **fields: Any) -> int:
        """Set fields in the matching documents, and return their number. The guarantees are those of `delete`.

        Args:
            values: New values by field, also for nested ones: `{P.address.city: "Ulm"}`.
            fields: New values by name. A value may be computed from the document: `stock=P.stock - 1`.

        Raises:
            DocumentDoesNotFit: A result is not valid for the class, or a match lacks a required field of the condition.
        """
        documents = self._documents
        assignments, plain = self._new_values(values, fields)
        edit = None if self._query.is_paged else self._edit(partial(documents.update_plan, assignments, plain))
        if edit is None:
            return self._count_of(self._update(assignments, plain, self._query.limit))
        if (edited := edit.run()) is not None:
            return edited.match_count
        matching = self._matching(writes=True)
        new_body = writing.Update(matching, assignments, plain)
        return self._count_of(edit.run_in_parts(matching, new_body))

    def _count_of(self, changes: Iterable[Any]) -> int:
        """Run the writes by consuming `changes`, and return their number.

        It then waits for the replicas, even if nothing was written. That is the case when a call is repeated after a
        timeout.
        """
        count = 0
        try:
            for _ in changes:
                count += 1
        except PynoriError as error:
            if count:
                error.add_note(f"At least {count} documents were written before this error, and stay written.")
            if isinstance(error, TimeoutExpired):
                error.add_note("The call has stopped after that write, so other matching documents may be unchanged.")
            raise
        if self._scope is None:
            self._documents.database.backend.await_replicas()
        return count

    @ordered("_documents.database")
    def claim(self, values: Mapping[Any, Any] | None = None, /, **fields: Any) -> T | None:
        """Update the first matching document atomically, as `update` does, and return the updated object.

        If the update makes the condition false, concurrent callers never get the same document:
        `jobs.where(J.state == "new").order_by(J.created).claim(state="running")`. Without a match, it returns `None`.
        A document that is not valid for the class is skipped, with a warning unless `skip_invalid` was called.
        """
        assignments, plain = self._new_values(values, fields)
        is_for_first = self._query.limit != 0 and not self._query.offset
        edit = self._edit(partial(self._documents.update_plan, assignments, plain)) if is_for_first else None
        if edit is not None and (edited := edit.claim(self._query.order)) is not None:
            return None if edited.written is None else self._documents.object_of(edited.written, edited.json)
        for change in self._update(assignments, plain, self._query.limit_of_first, is_claim=True):
            if self._scope is None:  # a repeated call may have changed nothing
                self._documents.database.backend.await_replicas()
            claimed: T = change if self._scope is not None else self._documents.model.read(change.version)
            return claimed
        return None

    def _new_values(
        self, values: Mapping[Any, Any] | None, fields: dict[str, Any]
    ) -> tuple[Assignments | None, Mapping[str, Any]]:
        """Validate the arguments of `update` or `claim`, and return them as `Documents.divided` does."""
        if values is not None and not isinstance(values, Mapping):
            raise InvalidArgument(f"update() expects a dict of fields, got {values!r:.60}")
        fields = {**(values or {}), **fields}
        if not fields:
            raise InvalidArgument("update() expects at least one field")
        assignments, plain = self._documents.divided(fields)
        self._documents.model.check_fields(plain)
        return assignments, plain

    def _update(
        self, assignments: Assignments | None, plain: Mapping[str, Any], limit: int | None, is_claim: bool = False
    ) -> Iterable[Any]:
        """Update in this process. Return a lazy iterator of the writes or, in a session, the changed objects."""
        documents = self._documents
        matching = self._matching(writes=True)
        matching.warns_of_invalid = is_claim and not matching.skips_invalid
        matching.skips_invalid |= is_claim
        self._check_page(matching)
        if self._scope is None:
            documents.database.refuse_in_transaction()
            update = writing.Claim if is_claim else writing.Update
            return self._write(matching, update(matching, assignments, plain), limit)
        records = self._tracked(matching, limit)
        self._scope.assign(records, assignments or Assignments(documents.root, plain))
        return records

    def _write(self, matching: Matching[T], new_body: writing.NewBody, limit: int | None) -> Iterator[writing.Change]:
        return writing.write_matches(matching, new_body, self._query.order, self._query.offset, limit)

    def _tracked(self, matching: Matching[T], limit: int | None, check: Callable[[Row[T]], object] = bool) -> list[Any]:
        """Return the session's objects whose stored versions match, and which still match with their unsaved changes.

        `check` is called with the row of each, and may raise to refuse it.
        """
        scope, query = self._scope, self._query
        assert scope is not None
        scope.warn_if_ended()
        expression = without_rql(matching.condition)
        end = None if limit is None else query.offset + limit
        # The session may have deleted or changed some stored matches. Read twice as many until enough remain.
        count = end
        while True:
            rows = ordering.page(matching, query.order, 0, count)
            records: list[Any] = []
            for row in (row for row in rows if not scope.is_deleted(row.stored)):
                record = scope.track(self._documents, row.stored)
                if not expression._holds(record, ()):
                    scope.check_current(row.stored)
                    continue
                if len(records) >= query.offset:
                    check(row)
                records.append(record)
                if len(records) == end:
                    break
            if count is None or end is None or len(records) >= end or len(rows) < count:
                has_rql = any(condition._rql_parts() for condition in query.conditions)
                if has_rql and any(map(scope.has_changed, records[:end])):
                    raise InvalidArgument(
                        "nothing was changed, because RQL and search() cannot judge an object with unsaved changes. "
                        "Use field expressions, or save first."
                    )
                return records[query.offset : end]
            count *= 2


def _projected(matching: Matching[Any], rows: list[Row[Any]], select: str) -> Answer:
    """Run `select` on some matches, and return the projections in the same order.

    A document that has changed since it was tested is loaded and tested again.
    """
    texts: dict[str, msgspec.Raw | None] = {folded(row.stored.id): None for row in rows}
    answer = Answer([])
    for _ in range(limits.UPDATE_TRIES_MAX):
        if not rows:
            results = [text for text in texts.values() if text is not None]
            return msgspec.structs.replace(answer, results=results)
        tested = {folded(row.stored.id): row.stored.change_vector for row in rows}
        answer = matching.ask(Lookup(Clause("id() in ({})", (list(tested),)), results=select))
        changed = []
        for text in answer.results:
            version = metadata_of(text)
            key = folded(version.id or "")
            if version.change_vector in (None, tested[key]):
                texts[key] = text
            else:
                changed.append(key)
        rows = list(matching.loaded(changed))
    raise ConcurrencyError(f"other writes changed a selected document in each of {limits.UPDATE_TRIES_MAX} attempts")


def conditions_of(
    documents: Documents[Any], conditions: Iterable[Condition | str], parameters: Mapping[str, Any]
) -> tuple[Condition, ...]:
    """Convert field expressions and RQL strings to conditions for a collection. Raises InvalidArgument."""
    unused = set(parameters)
    root = documents.root
    result = []
    for condition in conditions:
        if isinstance(condition, str):
            result.append(_from_text(documents, condition, parameters, unused))
        else:
            result.append(as_condition(condition)._under(root))
    if unused:
        raise InvalidArgument(f"no condition uses ${min(unused)}. To compare a field, use `fields`.")
    return tuple(result)


def _from_text(documents: Documents[Any], text: str, parameters: Mapping[str, Any], unused: set[str]) -> Condition:
    """Convert an RQL string to a condition.

    Its parameters become anonymous placeholders, because another condition may use the same names. Those that it uses
    are removed from `unused`.
    """
    query = documents.translated(f"from Documents where ({text}\n)", parameters)
    # The pieces at odd indexes are string literals and parameters. A `$` within a literal is thus left alone.
    pieces = re.split(r"""('(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|\$\w+)""", query.split("where", 1)[1].strip())
    names = {index: piece[1:] for index, piece in enumerate(pieces) if index % 2 and piece[0] == "$"}
    if missing := [name for name in names.values() if name not in parameters]:
        raise InvalidArgument(f"the condition uses ${missing[0]}, which was not given")
    unused.difference_update(names.values())
    text = "".join("{}" if index in names else escaped(piece) for index, piece in enumerate(pieces))
    return Rql(Clause(f"({text})", tuple(parameters[name] for name in names.values())))


@lru_cache(NAMES_CACHED)
def _sort_key(path: FieldPath, is_descending: bool, ignores_case: bool) -> SortKey:
    if shapes.is_a(shapes.sole(path.kind), timedelta):
        raise InvalidArgument(f"queries cannot sort by a timedelta, got '{path.title}'. Store seconds.")
    return SortKey(path, is_descending, ignores_case)


def _validate_count(name: str, count: int) -> int:
    """Return a count as an int, or raise InvalidArgument, which calls it `name`, if it is out of range."""
    if not hasattr(count, "__index__") or not 0 <= count < 2**31:
        raise InvalidArgument(f"{name} must be an integer from 0 to {2**31 - 1}, got {count!r:.60}")
    return int(count)
