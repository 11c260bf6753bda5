"""Builds results from an index's terms instead of from documents: facets, suggestions, and raw entries for debugging.

Facets and suggestions are computed in full first. To pass through the usual pipeline, each then gets a stand-in row,
and the projector `Finished` just returns its result. The row's fields hold the facet's terms under the facet's path, so
that `include` can load the documents whose ids those terms are.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.index import Ordered

from pynori.queries.json_text import encode
from pynori.queries.match.found import Found
from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.rows import Row
from pynori.rql.ast import Call, Path
from pynori.runtime.scheduling import gil
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot

    from pynori.queries.results.facets import Facet, Facets


# The finished results, and for each the fields of its stand-in row.
Answers = tuple[list[dict[str, Any]], list[dict[str, Any]]]


class Finished:
    """A projector for results that are already computed. A row's `entry` is the position of its result."""

    def __init__(self, answers: Sequence[Mapping[str, Any]]) -> None:
        self._answers = answers

    def render(self, rows: Sequence[Row]) -> list[bytes | None]:
        return [_answer_json(self._answers[row.entry]) for row in rows]


def _answer_json(result: Mapping[str, Any]) -> bytes:
    return gil.joined_object(
        {name: gil.encoded(member) if isinstance(member, list) else encode(member) for name, member in result.items()}
    )


def through_terms(reading: IndexedQuery, facets: list[Facet] | None = None) -> tuple[Found, Finished]:
    """Run a query for facets or suggestions, and return its rows and their projector. Paging does not apply.

    `facets` are those that the query selects, if the caller has kept them.
    """
    select = reading.plan.query.select
    assert select is not None, "selects_by_terms says that this query selects a function of terms"
    function_name = next(field.expression.name for field in select.fields if isinstance(field.expression, Call))
    return finished_rows(reading, _facets(reading, facets) if facets else ANSWERS[function_name](reading))


def finished_rows(reading: IndexedQuery, finished: Answers) -> tuple[Found, Finished]:
    """Return the rows for some answers, and what makes results of them."""
    answers, stand_in_fields = finished
    rows = [
        Row(reading.documents, "", json=encode(row_fields), entry=position)
        for position, row_fields in enumerate(stand_in_fields)
    ]
    return Found(len(rows), iter(rows)), Finished(answers)


def _suggestions(reading: IndexedQuery) -> Answers:
    from pynori.queries.results.suggestions import answer, suggests_of

    suggests = suggests_of(reading.plan.query, reading.values)
    answers = [answer(suggest, reading.view.snapshot, reading.names.find) for suggest in suggests]
    return answers, [{} for _ in answers]


def _facets(reading: IndexedQuery, selected_facets: list[Facet] | None = None) -> Answers:
    from pynori.queries.results.facets import facets_of

    selected_facets = selected_facets or facets_of(reading.plan.query, reading.values, reading.load)
    matches = reading.all_matches()
    reader = facet_reader(reading)
    answers = [reader.answer(facet, matches) for facet in selected_facets]
    if not reading.plan.query.includes:
        return answers, [{} for _ in answers]
    return answers, [named_terms(facet.path, result) for facet, result in zip(selected_facets, answers, strict=True)]


def facet_reader(reading: IndexedQuery) -> Facets:
    """Return the object that computes facets on the query's snapshot of the index."""
    from pynori.queries.results.facets import Facets

    return Facets(reading.view.snapshot, reading.names.find, reading.matches_of_range)


# The function that computes each kind of result.
ANSWERS: Final[dict[str, Callable[[IndexedQuery], Answers]]] = {"facet": _facets, "suggest": _suggestions}


def named_terms(path: Path | None, answered: Mapping[str, Any]) -> dict[str, Any]:
    """The terms of a facet as a document would hold them at the facet's path."""
    from pynori.queries.results.facets import EMPTY_TERM, NULL_TERM

    if path is None:
        return {}
    terms = [value["Range"] for value in answered["Values"] if value["Range"] not in (NULL_TERM, EMPTY_TERM)]
    fields: Any = terms
    for part in reversed(path.parts):
        fields = {part.removesuffix("[]"): fields}
    document: dict[str, Any] = fields
    return document


class RawEntries:
    """A projector for `debug=entries`: each field of an entry with its terms, and its document or its group."""

    def __init__(self, index: IndexSnapshot, fields: Collection[IndexField]) -> None:
        self._index = index
        self._fields = fields

    def render(self, rows: Sequence[Row]) -> list[bytes | None]:
        groups = [row.json if row.is_group else None for row in rows]
        return [*entries_json(self._index, self._fields, [row.entry for row in rows], groups)]


def entries_json(
    index: IndexSnapshot, fields: Collection[IndexField], entries: list[int], groups: Sequence[bytes | None]
) -> list[bytes]:
    """Return the JSON of each entry with its terms. `groups` has the JSON of its group, or None for a document."""
    ids = Ordered.of(entries)
    columns = [(field.name, index.values(ids, field.number)) for field in fields]
    results = []
    for position, owner_id in enumerate(index.documents(ids)):
        entry: dict[str, Any] = {
            name: terms[0] if len(terms) == 1 else terms for name, column in columns if (terms := column[position])
        }
        group = groups[position]
        if group is None:
            entry["id()"] = lower(owner_id)
        else:  # the id of a group begins with its number, in 16 hexadecimal digits
            entry |= {"hash(key())": str(int(owner_id[:16], 16)), "key()": msgspec.Raw(group or b"{}")}
        results.append(encode(entry))
    return results
