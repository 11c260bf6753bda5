"""Reads the matches of a condition by a find, which the database runs on one snapshot (`documents/finds.py`).

The database tests, sorts and counts the documents, apart from those that it returns as uncertain. The client tests
each object that it receives, and asks for a longer page if too few of them match.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Protocol

from msgspec.structs import replace

from pynori.api.documents import Documents
from pynori.api.names import folded
from pynori.api.query_guards import QueryGuards
from pynori.api.querying.conditions import Condition
from pynori.api.querying.find_shapes import find_id_test, plan_json_of
from pynori.api.querying.lookups import SELECT_IDS, Lookup
from pynori.api.querying.rows import Row, set_ids
from pynori.api.querying.rql import ALWAYS, Clause
from pynori.api.querying.sort_keys import SortKey
from pynori.api.results import Answer
from pynori.documents.finds import ALL_MATCHES, DOUBTED, FIND_FUNCTION, UNCOUNTED, FindMode, with_page

# Candidates after a page. If there are more, its total is counted when it is used.
COUNTED_WITH_PAGE_MAX: Final = 1_024
_CONDITION: Final = f"{FIND_FUNCTION}({{}})"
_PAGE_GROWTH: Final = 4


class Reader[T](Protocol):
    """What sends the queries of an operation, and tests their results: its `Matching`."""

    documents: Documents[T]
    condition: Condition
    guards: QueryGuards | None
    answer: Answer
    wants_total: bool
    skips_invalid: bool
    needs_known_class: bool

    @property
    def upper(self) -> Clause: ...
    def ask(self, lookup: Lookup) -> Answer: ...
    def total_and_ids(self, lookup: Lookup) -> tuple[int, list[str]]: ...
    def found_rows(self, lookup: Lookup) -> list[Row[T]]: ...
    def matches_among(self, rows: list[Row[T]]) -> list[Row[T]]: ...
    def loaded(self, ids: Iterable[str]) -> Iterator[Row[T]]: ...


class Finding[T]:
    """The finds of one operation."""

    __slots__ = ("_keys", "_matching", "_plan_json", "is_total_costly", "total")

    def __init__(self, matching: Reader[T], plan_json: bytes, keys: Sequence[SortKey]) -> None:
        self._matching = matching
        self._plan_json = plan_json
        self._keys = keys
        self.total: int | None = None  # the number of all matches, if the last page has shown it
        self.is_total_costly = False  # That page has tried to count them, and given up.

    @classmethod
    def of(cls, matching: Reader[T], keys: tuple[SortKey, ...] = ()) -> Finding[T] | None:
        """Return None if the matches have to be found through RQL, or need no finding at all."""
        plan_json = plan_json_of(matching.documents, matching.condition, keys, lambda: matching.upper is not ALWAYS)
        return None if plan_json is None else cls(matching, plan_json, keys)

    @property
    def decides(self) -> bool:
        """Whether the client would accept each match that the database is certain of."""
        return not (self._matching.skips_invalid or self._matching.needs_known_class)

    def _clause(self, mode: FindMode, take: int = 0, count_max: int = 0) -> Clause:
        return find_clause(with_page(self._plan_json, take, mode, count_max))

    def page(self, offset: int, limit: int | None) -> list[Row[T]]:
        """Return up to `limit` matches from `offset` on, in order."""
        matching = self._matching
        end = ALL_MATCHES if limit is None else min(offset + limit, ALL_MATCHES)
        # In a transaction, a total that nobody has asked for would cause needless conflicts.
        counts = matching.wants_total and end < ALL_MATCHES and matching.guards is None and self.decides
        count_max = COUNTED_WITH_PAGE_MAX if counts else 0
        take = end
        while True:
            rows = matching.found_rows(Lookup(self._clause(FindMode.PAGE, take, count_max)))
            doubt_count, total = divmod(matching.answer.total_results, DOUBTED)
            matches = matching.matches_among(rows)
            rejected_count = len(rows) - len(matches)
            # Each shard returns a page, so one of them may have lost all the rejected rows.
            if len(rows) < take or take - rejected_count >= end or take == ALL_MATCHES:
                break
            take = min(_PAGE_GROWTH * (end + rejected_count), ALL_MATCHES)
        self._note_total(total, count_max, rejected_count)
        return (self._sorted(matches) if doubt_count else matches)[offset:end]

    def _sorted(self, rows: list[Row[T]]) -> list[Row[T]]:
        """Give the rows that the database could not sort their places."""
        if len(rows) < 2 or not self._keys:
            return rows
        set_ids(rows)
        rows = sorted(rows, key=lambda row: _rank_of_id(row.id))
        for key in reversed(self._keys):
            rows = key.sort(rows)
        return rows

    def count(self) -> int:
        """Return the number of matches. Call it within `at_one_moment`, and only if it `decides`."""
        matching = self._matching
        total, uncertain_ids = matching.total_and_ids(Lookup(self._clause(FindMode.COUNT), results=SELECT_IDS))
        return total - len(uncertain_ids) + sum(1 for _ in matching.loaded(uncertain_ids))

    def settled_page(self, offset: int, limit: int | None) -> Lookup | None:
        """Return the query whose results are exactly a page of the matches, or None if the client has to see some.

        Call it within `at_one_moment`. It also sets `total`.
        """
        end = ALL_MATCHES if limit is None else min(offset + limit, ALL_MATCHES)
        if not self.decides:
            return None
        page = Lookup(self._clause(FindMode.PAGE, end), take=end - offset, skip=offset)
        count_max = COUNTED_WITH_PAGE_MAX if self._matching.guards is None else 0
        doubts = self._matching.ask(Lookup(self._clause(FindMode.DOUBTS, end, count_max), results=SELECT_IDS, take=1))
        if doubts.results:
            return None
        self._note_total(doubts.total_results, count_max, 0)
        return page

    def projected_page(self, offset: int, limit: int | None, select: str) -> Answer | None:
        """As `settled_page`, but return the results of a `select` clause."""
        page = self.settled_page(offset, limit)
        return None if page is None else self._matching.ask(replace(page, results=select))

    def _note_total(self, total: int, count_max: int, rejected_count: int) -> None:
        is_counted = count_max > 0 and total < UNCOUNTED
        self.total = total - rejected_count if is_counted else None
        self.is_total_costly = count_max > 0 and not is_counted

    def all_ids(self) -> Answer:
        """Return the ids of all candidates, which include the uncertain ones."""
        return self._matching.ask(Lookup(self._clause(FindMode.PAGE, ALL_MATCHES), results=SELECT_IDS))


def find_clause(plan_json: bytes) -> Clause:
    """Return the condition of the query that runs a result of `with_page`."""
    return Clause(_CONDITION, (plan_json.decode(),))


def named_ids(condition: Condition) -> list[str] | None:
    """Return some ids among which are all matches of a condition, if it names them. Those of a dict may be its own."""
    test = find_id_test(condition)
    return None if test is None else sorted(test.ids, key=_rank_of_id)


def _rank_of_id(id: str) -> tuple[int, str]:
    """Return the key by which the database breaks ties."""
    key = folded(id)
    return len(key.encode(errors="replace")), key
