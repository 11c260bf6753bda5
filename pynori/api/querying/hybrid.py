"""Ranks the matches of a condition by both their words and their vectors, for `Collection.search`.

Each of the two searches ranks its best matches, and reciprocal rank fusion combines the ranks, as RQL's `hybrid()`
does. They use separate indexes, so another language or text field never embeds the documents again.

An automatic index has no stemming. A language therefore gets a static index, which has only the words. The condition is
then applied to its results.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from pynori.api.names import folded
from pynori.api.querying.lookups import EVERYTHING, SELECT_IDS, Lookup
from pynori.api.querying.matching import Matching, ids_of
from pynori.api.querying.nearest import nearest_rows, require_current_name, unscored_upper
from pynori.api.querying.paths import FieldPath
from pynori.api.querying.rows import Row
from pynori.api.querying.rql import Clause, all_of, any_of
from pynori.api.querying.spellings import search_clause
from pynori.documents.collection_names import index_name_part, stems_prefix
from pynori.documents.csharp_paths import csharp_access
from pynori.errors import IndexDoesNotExist, InvalidArgument
from pynori.letters import to_lower

T = TypeVar("T")
_RANK_OFFSET: Final = 60  # the usual constant of reciprocal rank fusion
_RANKS_MIN: Final = 100  # Each search ranks at least so many, since two middling ranks can beat a single good one.
_BY_SCORE: Final = " order by score()"


class WordSearch:
    """A full-text search in some fields. Raises InvalidArgument."""

    def __init__(self, text: str, paths: Sequence[FieldPath], language: str | None) -> None:
        self._words = _separate_words(text)
        self._paths = paths
        self._language = None if language is None else _validate_language(language)
        if language is not None and any(path.is_fanned_out for path in paths):
            raise InvalidArgument("search() with a language needs fields that do not lead through a list")

    def best_rows(self, matching: Matching[T], count: int) -> list[Row[T]]:
        """Return up to `count` matches that have one of the words, best first."""
        if self._language is None:
            clause = all_of(
                unscored_upper(matching), any_of(*(search_clause(path, self._words) for path in self._paths))
            )
            lookup = Lookup(clause, _BY_SCORE, SELECT_IDS, count)
        else:
            for path in self._paths:
                require_current_name(matching, path, "search() with a language")
            index = self.index_definition(matching.documents.name)
            lookup = Lookup(self._clause(index["Fields"]), _BY_SCORE, SELECT_IDS, count, index=index["Name"])
        answer = matching.ask(lookup)
        rows = list(matching.loaded(ids_of(answer)))
        if len(rows) == count or lookup.has_all_in(answer):
            return rows
        candidate_ids = set(map(folded, matching.candidate_ids()))
        ranked_ids = ids_of(matching.ask(replace(lookup, take=EVERYTHING)))
        return list(islice(matching.loaded(id for id in ranked_ids if folded(id) in candidate_ids), count))

    def _clause(self, fields: Iterable[str]) -> Clause:
        return any_of(*(Clause(f"search({field}, {{}})", (self._words,)) for field in fields))

    @property
    def has_own_index(self) -> bool:
        return self._language is not None

    def index_definition(self, collection: str) -> dict[str, Any]:
        """Return the static index with the stems of the fields, which it calls t0, t1 and so on."""
        accesses = sorted(csharp_access(tuple(step.name for step in path.steps)) for path in self._paths)
        values = {f"t{position}": access for position, access in enumerate(accesses)}
        members = ", ".join(f"{name} = d{access}" for name, access in values.items())
        return {
            "Name": f"{stems_prefix(folded(collection))}{index_name_part(' '.join(accesses))}/{self._language}",
            "Maps": [f"from d in docs{csharp_access((collection,))} select new {{ {members} }}"],
            "Fields": {name: {"Indexing": "Search", "Analyzer": self._language} for name in values},
        }


def fused_rows[T](
    matching: Matching[T], words: WordSearch, vectors: FieldPath, to: Any, vector_weight: float, k: int
) -> list[tuple[Row[T], float]]:
    """Return the `k` best matches with their scores. A search without weight is not run."""
    count = max(k, _RANKS_MIN)

    def rank() -> list[tuple[Row[T], float]]:
        by_words = words.best_rows(matching, count) if vector_weight < 1 else []
        by_vectors = nearest_rows(matching, vectors, to, count) if vector_weight > 0 else []
        return _fuse((by_vectors, vector_weight), (by_words, 1 - vector_weight))[:k]

    try:
        return matching.at_one_moment(rank)
    except IndexDoesNotExist:
        if not words.has_own_index:
            raise
    matching.documents.database.backend.put_indexes([words.index_definition(matching.documents.name)])
    return matching.at_one_moment(rank)


def _fuse[T](*rankings: tuple[list[Row[T]], float]) -> list[tuple[Row[T], float]]:
    """Combine some rankings, each with its weight. The first one breaks ties."""
    rows: dict[str, Row[T]] = {}
    scores: dict[str, float] = defaultdict(float)
    for ranking, weight in rankings:
        for rank, row in enumerate(ranking, 1):
            rows[row.stored.id] = row
            scores[row.stored.id] += weight / (_RANK_OFFSET + rank)
    return [(rows[id], scores[id]) for id in sorted(scores, key=scores.__getitem__, reverse=True)]


def _separate_words(text: str) -> str:
    """Return only the words of a text, between blanks, so that RQL finds neither phrases nor wildcards in it."""
    from pynori.text.tokenizers import standard

    return " ".join(token.text for token in standard(text))


def _validate_language(language: object) -> str:
    from pynori.text.stemmer import languages

    if not isinstance(language, str) or to_lower(language) not in languages():
        raise InvalidArgument(f"language must be one of {', '.join(sorted(languages()))}, got {language!r:.60}")
    return to_lower(language)
