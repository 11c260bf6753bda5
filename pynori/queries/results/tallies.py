"""Computes facets and suggestions in a sharded database.

Each shard counts all of its terms and sends these *tallies* (`tally`). The node that coordinates the query adds them up
and selects the page (`merge`). Sending only each shard's top terms would not be enough, because a term can be among the
top of the sum without being among the top of any shard.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import msgspec
from pynori_core.index import IndexStore, terms_like

from pynori.errors import NotSupportedInSharding
from pynori.indexes.long_terms import check_keys
from pynori.limits import SHARD_MERGE_ROWS_MAX
from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.results import facets, suggestions
from pynori.queries.results.by_terms import Answers, facet_reader, named_terms
from pynori.queries.results.facets import CutText, Facet, FirstTerms, Load, Numbers
from pynori.queries.results.suggestions import Sort, Suggest
from pynori.queries.values import Scalar, Values
from pynori.rql.ast import Call, Query, walk
from pynori.runtime.scheduling import jobs
from pynori.text.filters import lower


class Tally(msgspec.Struct, array_like=True):
    """One shard's count of the entries with one term, or in one range."""

    subject: int  # the position of the facet in the query, or that of the word among all words
    term: Scalar  # of a range, its position
    count: int
    numbers: list[Numbers] = []  # for each of the facet's aggregates
    is_word: bool = False  # the term is the word for which suggestions are asked
    key: bytes | None = b""  # as in `LongTerm`, and empty for a term that is not long

    def add(self, other: Tally) -> None:
        self.count += other.count
        self.numbers = list(map(_add_numbers, self.numbers, other.numbers))


@dataclass(frozen=True, slots=True)
class Subjects:
    """The facets or the suggestions that a query selects. One of the two is empty."""

    facets: Sequence[Facet] = ()
    suggests: Sequence[Suggest] = ()


def subjects_of(query: Query, values: Values, load: Load) -> Subjects:
    """Return the facets or the suggestions that a query selects. Raises InvalidQuery."""
    assert query.select is not None, "it selects by terms"
    first = next(field.expression for field in query.select.fields if isinstance(field.expression, Call))
    if first.name == "suggest":
        return Subjects(suggests=suggestions.suggests_of(query, values))
    return Subjects(facets=facets.facets_of(query, values, load))


def check_condition(query: Query) -> None:
    """Refuse a condition whose matches in one shard depend on the documents of the others."""
    for node in () if query.where is None else walk(query.where):
        if isinstance(node, Call) and node.name in ("moreLikeThis", "vector.search"):
            raise NotSupportedInSharding(
                f"a sharded database cannot count facets over {node.name}(), since each shard would choose its own "
                "best matches"
            )


def tally(reading: IndexedQuery, subjects: Subjects) -> Iterator[Tally]:
    """Yield what one shard has for the facets or the suggestions of a query."""
    if subjects.suggests:
        return _tally_suggestions(reading, subjects.suggests)
    return _tally_facets(reading, subjects.facets)


def merge(subjects: Subjects, tallies: TallySums) -> Answers:
    """Return the results of a query, from what all shards have for it."""
    if subjects.suggests:
        return _merge_suggestions(subjects.suggests, tallies)
    return _merge_facets(subjects.facets, tallies)


def _add_numbers(left: Numbers, right: Numbers) -> Numbers:
    """Combine the aggregates of two shards. The minimum and maximum of a shard without numbers mean nothing."""
    left_count, left_sum, left_min, left_max = left
    right_count, right_sum, right_min, right_max = right
    if not left_count or not right_count:
        return left if left_count else right
    return left_count + right_count, left_sum + right_sum, min(left_min, right_min), max(left_max, right_max)


class TallySums:
    """Adds up the tallies of the shards as they arrive."""

    def __init__(self) -> None:
        self._totals: dict[Hashable, Tally] = {}
        self._long_keys: dict[tuple[int, str], list[bytes | None]] = {}  # by subject and text
        self.size_bytes = 0  # of the first tally of each term

    def __len__(self) -> int:
        return len(self._totals)

    def add(self, tally: Tally) -> None:
        if tally.key != b"":
            self._long_keys.setdefault((tally.subject, str(tally.term)), []).append(tally.key)
        total = self._totals.setdefault((tally.subject, _identity(tally.term), tally.key), tally)
        if total is tally:
            self.size_bytes += len(msgspec.msgpack.encode(tally))
        else:
            total.add(tally)

    def by_subject(self, subject_count: int) -> list[list[Tally]]:
        """Return the tallies of each subject, with one for each term."""
        for (_, text), keys in self._long_keys.items():
            check_keys(text, keys)
        subjects: list[list[Tally]] = [[] for _ in range(subject_count)]
        for total in jobs.checked(self._totals.values()):
            subjects[total.subject].append(total)
        return subjects


def _identity(term: Scalar | CutText) -> Hashable:
    """Return a key that tells true from 1, as the index does."""
    return isinstance(term, bool), term


# ---------------------------------------------------------------- facets


def _tally_facets(reading: IndexedQuery, selected_facets: Sequence[Facet]) -> Iterator[Tally]:
    """Yield what one shard has for some facets."""
    reader = facet_reader(reading)
    matches = reading.matcher.where(reading.plan.query.where)
    for subject, facet in enumerate(selected_facets):
        for term, count, numbers, key in reader.all_values(facet, matches):
            yield Tally(subject, term, count, numbers, key=key)


def _merge_facets(selected_facets: Sequence[Facet], tallies: TallySums) -> Answers:
    """Return the results of some facets, from what all shards have for them."""
    answers = list(map(_merge_facet, selected_facets, tallies.by_subject(len(selected_facets))))
    return answers, [named_terms(facet.path, answer) for facet, answer in zip(selected_facets, answers, strict=True)]


def _merge_facet(facet: Facet, tallies: list[Tally]) -> dict[str, Any]:
    if facet.path is None:
        return facets.result_of_ranges(facet, [(tally.count, tally.numbers) for tally in tallies])
    first_terms = FirstTerms.for_page(facet.options)
    # A number and a string may have the same text, and so may long strings. They come in the order of the index.
    whole_tallies = [tally for tally in tallies if tally.key == b""]
    first_terms.add((tally.term, tally.count) for tally in whole_tallies if not isinstance(tally.term, str))
    first_terms.add((tally.term, tally.count) for tally in whole_tallies if isinstance(tally.term, str))
    numbers = {_identity(tally.term): tally.numbers for tally in whole_tallies if tally.numbers}
    long_tallies = sorted((tally for tally in tallies if tally.key != b""), key=lambda tally: tally.key or b"")
    by_cut_text = {CutText(str(tally.term), position): tally for position, tally in enumerate(long_tallies)}
    first_terms.add((term, tally.count) for term, tally in by_cut_text.items())
    numbers.update((_identity(term), tally.numbers) for term, tally in by_cut_text.items())
    return facets.result_of_terms(facet, first_terms, lambda terms: (numbers[_identity(term)] for term in terms))


# ---------------------------------------------------------------- suggestions


def _tally_suggestions(reading: IndexedQuery, suggests: Sequence[Suggest]) -> Iterator[Tally]:
    """Yield each word, and all terms of one shard that are like it."""
    snapshot = reading.view.snapshot
    words = [(suggest, word) for suggest in suggests for word in suggest.words]
    for subject, (suggest, word) in enumerate(words):
        if (field := reading.names.find(suggest.path)) is None:
            continue
        indexed_word = word if field.exact else lower(word)
        yield Tally(subject, indexed_word, snapshot.count_of(field.number, indexed_word), is_word=True)
        measure, accuracy = suggestions.MEASURES[suggest.options.distance], suggest.options.accuracy
        for term in terms_like(snapshot, field.number, indexed_word, measure, accuracy, 0, SHARD_MERGE_ROWS_MAX):
            yield Tally(subject, term, snapshot.count_of(field.number, term))


def _merge_suggestions(suggests: Sequence[Suggest], tallies: TallySums) -> Answers:
    """Return the results of some suggestions, from what all shards have for them."""
    tallies_by_word = iter(tallies.by_subject(sum(len(suggest.words) for suggest in suggests)))
    answers = []
    for suggest in suggests:
        terms = [term for _ in suggest.words for term in _best_terms(suggest, next(tallies_by_word))]
        answers.append({"Name": suggest.name, "Suggestions": list(dict.fromkeys(terms))[: suggest.options.size]})
    return answers, [{} for _ in answers]


def _best_terms(suggest: Suggest, tallies: list[Tally]) -> list[str]:
    """Return the suggestions for one word, from the tallies of all shards.

    To reuse the engine's ranking, the candidates are put into a temporary index, in which a term with a higher total
    count is in more entries.
    """
    options = suggest.options
    word = next((tally for tally in tallies if tally.is_word), None)
    if word is None:
        return []
    if word.count and options.sort is Sort.NONE:
        return [str(word.term)]
    candidates = [tally for tally in tallies if not tally.is_word and tally.count >= word.count]
    with closing(IndexStore.create(None)) as store:
        with store.write() as writer:
            field = writer.field("terms", exact=True)
            for count in jobs.checked({tally.count for tally in candidates}):
                writer.put(str(count), [{field: [tally.term for tally in candidates if tally.count >= count]}])
        with store.read() as snapshot:
            measure = suggestions.MEASURES[options.distance]
            return terms_like(snapshot, field, str(word.term), measure, options.accuracy, 0, options.size)
