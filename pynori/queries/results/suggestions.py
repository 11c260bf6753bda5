"""Suggestions find the terms of a field that resemble a word, as for "did you mean".

A term is a candidate only if it shares a run of letters with the word: one or two letters for a short word, and three
or four for a long one. So a long term is never suggested for a short word. The chosen distance measure then ranks the
candidates. The most similar come first, and among equals those that more entries have.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING, Any

from pynori_core.index import terms_like
from pynori_core.text import JARO_WINKLER, LEVENSHTEIN, NGRAM

from pynori.errors import InvalidQuery, LimitExceeded
from pynori.limits import QUERY_SUGGEST_TERMS_MAX, QUERY_SUGGEST_WORDS_MAX
from pynori.queries.options import Options
from pynori.queries.values import Values
from pynori.rql.ast import Path, Query, as_path, is_call
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot

Find = Callable[[Path], "IndexField | None"]


class Distance(Enum):
    """The measure of similarity."""

    DEFAULT = "Default"
    LEVENSHTEIN = "Levenshtein"
    JARO_WINKLER = "JaroWinkler"
    NGRAM = "NGram"
    NONE = "None"


class Sort(Enum):
    """With POPULARITY, only terms that are in at least as many entries as the word itself are suggested."""

    POPULARITY = "Popularity"
    NONE = "None"


MEASURES: dict[Distance, int] = {
    Distance.DEFAULT: LEVENSHTEIN,
    Distance.LEVENSHTEIN: LEVENSHTEIN,
    Distance.NONE: LEVENSHTEIN,
    Distance.JARO_WINKLER: JARO_WINKLER,
    Distance.NGRAM: NGRAM,
}


@dataclass(frozen=True, slots=True)
class SuggestOptions:
    """The options of `suggest()`. `accuracy` is the minimum similarity, from 0 to 1."""

    accuracy: float = 0.5
    page_size: int = 15
    distance: Distance = Distance.LEVENSHTEIN
    sort: Sort = Sort.POPULARITY

    @property
    def size(self) -> int:
        """The most suggestions that a result has."""
        return min(self.page_size, QUERY_SUGGEST_TERMS_MAX)


_DEFAULT_OPTIONS = SuggestOptions()


@dataclass(frozen=True, slots=True)
class Suggest:
    """One `suggest(field, words, options) as name`."""

    name: str
    path: Path
    words: tuple[str, ...]
    options: SuggestOptions


def suggests_of(query: Query, values: Values) -> list[Suggest]:
    """What a query asks suggestions for. Raises InvalidQuery."""
    assert query.select is not None
    if query.where is not None:
        raise InvalidQuery("a query for suggestions cannot have a where clause, since they use all terms of a field")
    suggests = []
    for selected in query.select.fields:
        call = selected.expression
        if not is_call(call, "suggest") or len(call.arguments) not in (2, 3):
            raise InvalidQuery("a query for suggestions can select only suggest(field, words, options)")
        path = as_path(call.arguments[0])
        if path is None:
            raise InvalidQuery("the first argument of suggest() must be a field")
        path = path.without(query.source.alias)
        words = values.scalars((call.arguments[1],))
        if not words or not all(isinstance(item, str) and item for item in words):
            raise InvalidQuery("suggest() takes a word or an array of words")
        options = read_options(values.of(call.arguments[2]) if len(call.arguments) == 3 else None)
        suggests.append(Suggest(selected.alias or path.text, path, tuple(str(item) for item in words), options))
    if sum(len(item.words) for item in suggests) > QUERY_SUGGEST_WORDS_MAX:
        raise LimitExceeded(
            f"suggest() takes at most {QUERY_SUGGEST_WORDS_MAX} words in a query (QUERY_SUGGEST_WORDS_MAX)"
        )
    return suggests


def read_options(value: Any) -> SuggestOptions:
    """SuggestOptions from what a client sends."""
    if value is None:
        return _DEFAULT_OPTIONS
    options = Options(value, "suggest()")
    return SuggestOptions(
        options.number("Accuracy", 0.5, 0, 1),
        options.count("PageSize", 15),
        options.choice("Distance", Distance, Distance.LEVENSHTEIN),
        options.choice("SortMode", Sort, Sort.POPULARITY),
    )


def answer(suggest: Suggest, snapshot: IndexSnapshot, find: Find) -> dict[str, Any]:
    """One result: `{Name, Suggestions}`. The words' suggestions follow one another, each term once."""
    field = find(suggest.path)
    if field is None:
        return {"Name": suggest.name, "Suggestions": []}
    options = suggest.options
    measure = MEASURES[options.distance]
    size = options.size
    suggested: dict[str, None] = {}
    for word in suggest.words:
        indexed_word = word if field.exact else lower(word)
        word_entry_count = snapshot.count_of(field.number, indexed_word)
        if word_entry_count and options.sort is Sort.NONE:
            suggested[indexed_word] = None  # The word itself is in the index.
            continue
        for term in terms_like(snapshot, field.number, indexed_word, measure, options.accuracy, word_entry_count, size):
            suggested[term] = None
    return {"Name": suggest.name, "Suggestions": list(suggested)[:size]}
