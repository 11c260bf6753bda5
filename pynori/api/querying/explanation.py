"""`Explanation`, which says how a selection is read.

The read itself is *rehearsed*: it runs with a `Matching` that records each query and finds nothing. Its last query is
the one for the page. That shows what the client leaves to the database, which then says what it would read for it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from pynori.api.backend import Query
from pynori.api.querying.conditions import AllOf, AnyOf, Condition
from pynori.api.querying.lookups import Lookup
from pynori.api.querying.matching import Matching
from pynori.api.querying.ordering import keys_unknown_to_index
from pynori.api.querying.rql import NEVER
from pynori.api.querying.sort_keys import SortKey
from pynori.api.results import Answer
from pynori.documents.query_sources import QuerySource

_SLOWEST_FIRST = ("scan", "RQL index", "value index", "ids")
_CAUSES_SHOWN_MAX = 3


@dataclass(frozen=True, slots=True)
class Explanation:
    """How a selection is read, as returned by `Selection.explain`. `str` gives it as a sentence.

    Attributes:
        source: Where the candidates come from: `"value index"`, `"RQL index"`, `"ids"`, `"scan"`, or `"nothing"` if no
            document can match. If shards differ, it is the slowest of their sources.
        indexes: The indexes that are read. A value index is named by its fields, as in `"city, -age"`. An RQL index
            that the next read will create is not listed.
        wanted_index: The value index that the database builds if the query recurs, or `None`.
        tested_in_client: The parts of the condition because of which the client tests every candidate.
        sorted_in_client: The sort keys because of which the client reads and sorts all matches.
    """

    source: Literal["value index", "RQL index", "ids", "scan", "nothing"]
    indexes: tuple[str, ...] = ()
    wanted_index: str | None = None
    tested_in_client: tuple[str, ...] = ()
    sorted_in_client: tuple[str, ...] = ()

    def __str__(self) -> str:
        parts = [self._describe_source()]
        if self.wanted_index is not None:
            parts.append(f"gets a value index on ({self.wanted_index}) if it recurs")
        if self.tested_in_client:
            parts.append(f"tests the condition in the client, because of {_list_briefly(self.tested_in_client)}")
        if self.sorted_in_client:
            parts.append(f"sorts in the client, by {_list_briefly(self.sorted_in_client)}")
        return "; ".join(parts)

    def _describe_source(self) -> str:
        match self.source:
            case "value index":
                return "reads " + " and ".join(f"the value index on ({fields})" for fields in self.indexes)
            case "RQL index":
                return "reads " + (" and ".join(f"the RQL index {name}" for name in self.indexes) or "a new RQL index")
            case "ids":
                return "reads documents by their ids"
            case "scan":
                return "scans the collection in the engine"
            case "nothing":
                return "reads nothing"


class Rehearsal[T](Matching[T]):
    """A `Matching` that sends no query."""

    page: Lookup | None = None  # the last query that it would have sent

    def at_one_moment[Result](self, read: Callable[[], Result]) -> Result:
        return read()

    def ask(self, lookup: Lookup) -> Answer:
        if lookup.clause is not NEVER:
            self.page = lookup
        return Answer([])


def explain(rehearsal: Rehearsal[Any], keys: Sequence[SortKey]) -> Explanation:
    """Return the explanation of a read in the order of some keys, after it has been rehearsed."""
    if (page := rehearsal.page) is None:
        return Explanation("nothing")
    tested: tuple[str, ...] = ()
    sorted_by: tuple[str, ...] = ()
    if rehearsal.finding(keys) is None:
        if page.filter is None and rehearsal.is_loose:
            tested = tuple(part._shown() for part in _causes_in(rehearsal, rehearsal.condition))
        if not page.order:
            sorted_by = tuple(map(str, keys_unknown_to_index(keys) or keys))
    sources = _sources_of(rehearsal, rehearsal.query_for(page)[1])
    slowest = min(sources, key=lambda source: _SLOWEST_FIRST.index(source.kind))
    indexes = dict.fromkeys(index for source in sources if source.kind == slowest.kind for index in source.indexes)
    return Explanation(slowest.kind, tuple(indexes), slowest.wanted_index, tested, sorted_by)


def _sources_of(rehearsal: Rehearsal[Any], query: Query) -> list[QuerySource]:
    """Return the source of each shard that has something to read."""
    sources = rehearsal.documents.database.backend.operations.query_sources(query.body)
    return [source for source in sources if not source.is_empty] or sources


def _causes_in(rehearsal: Rehearsal[Any], condition: Condition) -> Iterator[Condition]:
    """Yield the smallest parts of a condition that neither an RQL index nor the engine's filter decides."""
    parts = condition.operands if isinstance(condition, AllOf | AnyOf) else ()
    options = rehearsal.documents.database.options
    loose = [part for part in parts if Matching(rehearsal.documents, part, options).is_loose]
    undecided = [part for part in loose if rehearsal.filter_for(part) is None] or loose
    if not undecided:
        yield condition
    for part in undecided:
        yield from _causes_in(rehearsal, part)


def _list_briefly(causes: Sequence[str]) -> str:
    shown = ", ".join(f"`{cause:.200}`" for cause in causes[:_CAUSES_SHOWN_MAX])
    return shown if len(causes) <= _CAUSES_SHOWN_MAX else f"{shown} and {len(causes) - _CAUSES_SHOWN_MAX:,} more"
