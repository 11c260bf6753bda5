"""Finds the documents for which a condition holds. Every read and every write by condition goes through `Matching`.

It works in two steps. A query with the condition's upper bound (`bounds.py`) gets the *candidates* from an index. Each
candidate is then read as an object, and the condition is tested on that in Python. Those that pass are the *matches*.
Parts of the condition that are RQL cannot be tested in Python, so the index *confirms* them. A read
makes all these requests within `at_one_moment`. A write does not, because it expects the versions that it has tested.

Three kinds of documents have no object to test:

- A document that has expired never matches.
- Neither does one that is marked as an object of another class, which this class cannot read.
- A document that does not fit the class is judged by its stored values, so that it can be found, repaired and deleted.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import chain, islice
from typing import Any, Generic, TypeVar

import msgspec

from pynori import limits
from pynori.api import queries
from pynori.api.backend import Load, Query, Question
from pynori.api.documents import Documents
from pynori.api.mapping.codec import CLASS
from pynori.api.names import NAMES_CACHED, folded, quoted
from pynori.api.options import Options
from pynori.api.query_guards import QueryGuards
from pynori.api.querying.bounds import bounds_of
from pynori.api.querying.conditions import AllOf, Condition, Rql
from pynori.api.querying.one_moment import OneMoment
from pynori.api.querying.rql import ALWAYS, NEVER, Clause, all_of, any_of, escaped, name_in_rql, negated
from pynori.api.records import ReceivedDocument, metadata_of
from pynori.api.results import Answer, fresh_answer, read_answer
from pynori.errors import DocumentDoesNotFit
from pynori.runtime.time.clock import SystemClock, wire_time

T = TypeVar("T")
Result = TypeVar("Result")
EVERYTHING = 2**31 - 1  # The page size that means no limit.
LOAD_DOCUMENTS_MIN = 64
LOAD_SIZE_BYTES = 8 * limits.MIB  # about as much is loaded at a time
ALIAS = "pynori_document"  # In `select`, a quoted name needs this alias before it, or it would be a string.
_ALL_DOCUMENTS = "@all_docs"  # in a query, it stands for every collection
_PAGE_GROWTH = 8
_NO_ANSWER = Answer([])
_UNREAD: Any = object()


class Row(Generic[T]):
    """One version of a candidate document. Its object is decoded at the first use."""

    __slots__ = ("_documents", "_record", "fits", "stored", "text")

    def __init__(self, documents: Documents[T], text: msgspec.Raw) -> None:
        self._documents = documents
        self._record = _UNREAD
        self.text = text
        self.stored = ReceivedDocument.of(text)
        self.fits = False  # whether `record` has read it as an object

    @property
    def record(self) -> Any:
        """The document's object or, if it does not fit the class, a dict of the fields that it has."""
        if self._record is _UNREAD:
            try:
                self._record = self._documents.model.read(self.stored)
                self.fits = True
            except DocumentDoesNotFit:
                self._record = self._documents.model.salvage(self.stored)
        return self._record

    def is_valid(self) -> bool:
        """Whether it fits the class. Unlike `fits`, this reads the object if nothing has yet."""
        return self.record is not None and self.fits


class Matching(Generic[T]):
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
    ) -> None:
        is_for_write = is_for_write or guards is not None
        self.guards = guards
        self._last_query = Query(b"")
        self.documents = documents
        self.condition = condition
        self.upper, self._lower, self._is_reliable = bounds_of(condition)
        self.included: dict[str, msgspec.Raw] = {}
        self.answer = _NO_ANSWER
        self.has_rejected = False  # Whether some candidate has turned out not to match.
        self.skips_invalid = False  # If set, a document that does not fit the class never matches.
        self._options = (
            msgspec.structs.replace(options, allow_stale=False) if is_for_write and options.allow_stale else options
        )
        self._is_for_write = is_for_write
        self._includes = includes
        self._rql_parts = condition._rql_parts()
        self._moment: OneMoment | None = None  # during `at_one_moment`

    # ---- requests

    def at_one_moment(self, read: Callable[[], Result]) -> Result:
        """Return the result of a function, all of whose requests through this object see the same documents.

        The function may be interrupted and run again (`one_moment.py`). So it must have no effects, and must not return
        a lazy iterator.
        """
        if self._moment is not None or self._options.allow_stale:
            return read()

        def attempt() -> Result:
            self.included = {}
            self.has_rejected = False
            return read()

        self._moment = OneMoment(self.documents.database.backend, self._is_for_write, self.guards)
        try:
            return self._moment.run(attempt)
        finally:
            self._moment = None

    def ask(self, clause: Clause, rest: str = "", take: int = EVERYTHING, skip: int = 0) -> Answer:
        """Query the collection with `clause` as the condition. `rest` has the further clauses, such as `order by`."""
        if clause is NEVER:
            return Answer([])
        return self._answer_to(*self.query_for(clause, rest, take, skip))

    def query_for(self, clause: Clause, rest: str, take: int = EVERYTHING, skip: int = 0) -> tuple[str, Query]:
        """Return the text and the request of the query that `ask` runs."""
        text, names = _query_text(self.documents.name, clause.text, len(clause.values), rest)
        parameters = dict(zip(names, clause.values, strict=False))
        build = queries.request if self._rql_parts else queries.unchecked_request
        return text, build(text, parameters, self._options, None if take == EVERYTHING else take, skip)

    def _answer_to(self, text: str, query: Query) -> Answer:
        self._last_query = query
        response = self._send(query) if self._moment is None else self._moment.ask(text, query)
        return fresh_answer(response, self._options)

    def _send(self, question: Question) -> bytes:
        if self.guards is not None:
            return self.guards.ask([question])[0]
        backend = self.documents.database.backend
        return backend.ask_latest(question) if self._is_for_write else backend.ask([question])[0]

    def count_in(self, clause: Clause) -> int:
        if clause is NEVER:
            return 0
        answer = self.ask(clause, take=0)
        return answer.total_results if self.guards is None else self.guards.use_total(self._last_query, answer)

    def ids_in(self, clause: Clause) -> list[str]:
        return _ids_of(self.ask(clause, " select id()"))

    def rows_in(self, clause: Clause, order: str = "", take: int = EVERYTHING, skip: int = 0) -> list[Row[T]]:
        """Return one page of the candidates that a clause finds, without testing them."""
        self.answer = answer = self.ask(clause, order + _include_clause(self._includes), take, skip)
        self.included |= answer.includes
        return [Row(self.documents, text) for text in answer.results]

    def load(self, ids: Sequence[str]) -> list[Row[T]]:
        """Load some documents, and return those that match, in the order of `ids`."""
        answer = self.documents_by_id(ids, self._includes, self.documents.name or _ALL_DOCUMENTS)
        self.included |= answer.includes
        rows = [Row(self.documents, text) for text in answer.results if len(text) > len(b"null")]
        positions = {folded(id): position for position, id in enumerate(ids)}
        rows.sort(key=lambda row: positions.get(folded(row.stored.id), 0))
        return self.matches_among(rows, self._rql_parts)

    def documents_by_id(
        self, ids: Sequence[str], includes: Sequence[str] = (), collection: str = _ALL_DOCUMENTS
    ) -> Answer:
        """Read documents in any order. A missing one is left out or null, as one of another collection may be."""
        if self._moment is None or not self._moment.is_kept:
            return read_answer(self._send(Load(tuple(ids), tuple(path.replace("'", "") for path in includes))))
        # Unlike a load, a query can be kept to the moment.
        text = f"from {quoted(collection)} where id() in ($ids){_include_clause(includes)}"
        return self._answer_to(text, queries.unchecked_request(text, {"ids": ids}, self._options, None, 0))

    # ---- the rule

    def matches_among(self, rows: list[Row[T]], unconfirmed: Sequence[Rql] | None = None) -> list[Row[T]]:
        """Return the rows for which the condition holds.

        `unconfirmed` are the RQL parts for which the index has to be asked. By default, those are all except the ones
        that the whole condition requires, which every candidate already fulfils.
        """
        if self._rql_parts or (isinstance(self.condition, AllOf) and not self.condition.operands):
            matches = self._confirmed_among(rows, unconfirmed)
        else:
            holds = self.condition._holds
            matches = [row for row in rows if holds(row.record, ())]
        matches = list(filter(self._is_member, matches))
        if self.skips_invalid:
            matches = list(filter(_is_valid_or_reported, matches))
        self.has_rejected |= len(matches) < len(rows)
        return matches

    def _is_member(self, row: Row[T]) -> bool:
        """Return whether a document is in the collection, has not expired, and is not of another class.

        A document of another class does count if this class can read it, as a view can (`mapping/relatives.py`).
        """
        documents = self.documents
        is_there = documents.holds(row.stored) or (
            folded(documents.name) == _ALL_DOCUMENTS and not documents.has_expired(row.stored)
        )
        if not is_there:
            return False
        return row.fits or not documents.model.is_foreign(row.stored) or row.is_valid()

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
        clause = self.upper if within is ALWAYS else all_of(self.upper, within)
        take = wanted or limits.BY_QUERY_BATCH
        rows = self.rows_in(clause, order, take)
        is_only_page = self.answer.total_results <= take
        matches = self.matches_among(rows)
        return iter(matches) if is_only_page else chain(matches, self._later(clause, order, wanted, rows))

    def _later(self, clause: Clause, order: str, wanted: int | None, first_page: list[Row[T]]) -> Iterator[Row[T]]:
        """Yield the matches after the first page. Each query asks for more ids from the start, and skips those already
        seen.
        """
        seen_ids = {row.stored.id for row in first_page}
        take = wanted or limits.BY_QUERY_BATCH
        while take < EVERYTHING:
            take = min(max(take * _PAGE_GROWTH, LOAD_DOCUMENTS_MIN), EVERYTHING) if wanted else EVERYTHING
            answer = self.ask(clause, f"{order} select id()", take)
            ids = _ids_of(answer)
            yield from self.loaded(id for id in ids if id not in seen_ids)
            if answer.total_results <= take:
                return
            seen_ids.update(ids)

    def loaded(self, ids: Iterable[str]) -> Iterator[Row[T]]:
        """Load some documents in chunks, and yield those that match, in the order of `ids`."""
        remaining_ids = iter(ids)
        count = LOAD_DOCUMENTS_MIN
        while chunk := list(islice(remaining_ids, count)):
            rows = self.load(chunk)
            yield from rows
            count = next_count(count, rows)

    def marked_as_others(self) -> Clause:
        """Return a clause for the documents whose `@class`, or whose msgspec tag, may name another class."""
        model = self.documents.model
        own_marks: dict[str, list[Any]] = {CLASS: sorted(model.own_names())}
        for name, tag in model.library_tags():
            own_marks.setdefault(name, []).append(tag)
        return any_of(*(_has_other_value(name, marks) for name, marks in own_marks.items()))

    def certain(self) -> Clause:
        """Return a clause for the documents that certainly match, so that their objects need not be read."""
        model = self.documents.model
        if self.skips_invalid or not self._is_reliable or self._lower is NEVER or model.has_tagged_relatives():
            return NEVER
        doubts = [self.marked_as_others()] if model.is_tagged or model.relatives() else []
        if self.documents.database.expires():
            doubts.append(Clause("'@metadata'.'@expires' <= {}", (wire_time(SystemClock().now()),)))
        return all_of(self._lower, *map(negated, doubts))

    def is_settled(self) -> bool:
        """Return whether all candidates are certain to match, so that the database can sort, count or sum them by
        itself.
        """
        certain = self.certain()
        return certain is self.upper or (
            certain is not NEVER and not self.count_in(all_of(self.upper, negated(certain)))
        )

    def count(self, certain: Clause | None = None) -> int:
        """Return the number of matches. The index counts the certain ones, and only the other candidates are read."""
        return self.at_one_moment(partial(self._count, self.certain() if certain is None else certain))

    def _count(self, certain: Clause) -> int:
        doubtful = 0 if certain is self.upper else sum(1 for _ in self.stream(negated(certain)))
        return self.count_in(certain) + doubtful


@lru_cache(4 * NAMES_CACHED)
def _query_text(collection: str, condition: str, value_count: int, rest: str) -> tuple[str, tuple[str, ...]]:
    """Return the query for a clause's text, with a parameter for each `{}`, and the names of those parameters."""
    names = tuple(f"p{number}" for number in range(value_count))
    where = "" if condition == ALWAYS.text else " where " + condition.format(*(f"${name}" for name in names))
    return f"from {quoted(collection)}{' as ' + ALIAS if ALIAS in rest else ''}{where}{rest}", names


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


def _ids_of(answer: Answer) -> list[str]:
    return [metadata_of(text).id or "" for text in answer.results]


def next_count(count: int, rows: Sequence[Row[Any]]) -> int:
    """Return how many documents to load next, given that the last `count` ids produced these rows."""
    size_bytes = sum(len(row.text) for row in rows)
    fitting = len(rows) * LOAD_SIZE_BYTES // size_bytes if size_bytes else EVERYTHING
    return max(1, min(2 * count, fitting, limits.BY_QUERY_BATCH))
