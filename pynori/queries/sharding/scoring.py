"""Scores full-text and vector matches on one shard as a single index of all documents would score them.

A score depends on statistics of the whole index, such as how many entries have a word. The subclasses here take those
from `Totals` (`totals.py`), which sums them over all shards. A total is named after its field's name, because a field
has a different number in each shard. A shard whose index lacks the field correctly contributes nothing.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from pynori_core.base import xxh3_64_of
from pynori_core.index import Matches, weighted_scores
from pynori_core.plans import counts_by_value

from pynori.errors import InvalidQuery, OperationFailed
from pynori.indexes.progress import IndexProgress
from pynori.queries.match import more_like_this
from pynori.queries.match.entries import NOTHING, Column, Ids
from pynori.queries.match.fulltext import FullText, rarity
from pynori.queries.match.more_like_this import ABSENT_SOURCE, NO_SOURCE, Likeness, LikeOptions, LikeSource, Word
from pynori.queries.match.vectors import Arguments, Vectors
from pynori.queries.sharding.facts import ShardRanges
from pynori.queries.sharding.totals import OPTIONAL, Totals

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot

    from pynori.queries.match.names import IndexNames
    from pynori.queries.match.view import IndexView
    from pynori.queries.values import Values
    from pynori.vectors.stored import VectorField

RANKING: Final = "ranking"  # begins the names of the scores that hybrid() ranks
Frequencies = dict[str, dict[str, int]]  # of the tokens of a document, by the name of their field


class Statistics:
    """The sizes and frequencies of the indexes of all shards together."""

    def __init__(self, snapshot: IndexSnapshot, totals: Totals) -> None:
        self.totals = totals
        self.fields = {field.name: field for field in snapshot.fields()}
        self.entry_count = totals.sum(OPTIONAL + "entries", snapshot.entry_count)
        self.document_count = totals.sum(OPTIONAL + "documents", snapshot.document_count)
        self._snapshot = snapshot
        self._names = {field.number: field.name for field in self.fields.values()}
        self._place = ""
        self._name_count = 0

    def enter(self, place: str) -> None:
        """Begin a part of the query. `place` identifies it on all shards, and prefixes the names of its totals."""
        self._place = place
        self._name_count = 0

    def next_name(self) -> str:
        """Return a name for the next total of the present part of the query."""
        self._name_count += 1
        return f"{self._place}.{self._name_count}"

    def lengths(self, name: str) -> tuple[int, int]:
        """Return the number of entries with a text field, and that of their tokens."""
        field = self.fields.get(name)
        entry_count, token_count = self._snapshot.text_statistics(field.number) if field and field.text else (0, 0)
        return self.totals.sum(f"entries {name}", entry_count), self.totals.sum(f"tokens {name}", token_count)

    def spreads(self, name: str, tokens: list[str]) -> list[int]:
        """Return for each token the number of entries that have it in a field."""
        field = self.fields.get(name)
        shard_counts = [0] * len(tokens) if field is None else counts_by_value(self._snapshot, field.number, tokens)
        return [
            self.totals.sum(f"word {name} {token}", count) for token, count in zip(tokens, shard_counts, strict=True)
        ]

    def weighted(self, number: int, boosts: Sequence[tuple[str, float]]) -> tuple[list[tuple[str, float]], float]:
        """Return the tokens with the weights that `weighted_scores` takes, and the average length of their field."""
        name = self._names[number]
        entry_count, token_count = self.lengths(name)
        spreads = self.spreads(name, [token for token, _ in boosts])
        weights = [
            (token, boost * rarity(spread, entry_count)) for (token, boost), spread in zip(boosts, spreads, strict=True)
        ]
        return weights, token_count / entry_count if token_count and entry_count else 1.0


class ShardWords(ShardRanges):
    """The conditions about words on one shard."""

    def __init__(self, statistics: Statistics, *arguments: Any) -> None:
        super().__init__(statistics.totals, *arguments)
        self._statistics = statistics
        self._ranking_count = 0

    def finish_matching(self) -> None:
        """Note the totals that the scores need, also if this shard has no match to score."""
        for number, tokens in self._tokens.items():
            self._statistics.weighted(number, list(tokens.items()))
        if self._totals.sum("has scores", self.ranks) and not self.ranks:
            self._constants.append((NOTHING, 0.0, -1))

    def equal_value(self, field: IndexField, found: Matches) -> Matches:
        is_boosted = self._totals.sum(f"boosts {field.name}", self._names.boosts_of(field.number) is not None)
        return self._add_constant(found, field) if is_boosted else found

    def weigh(self, match: Callable[[], Matches], factor: float) -> Matches:
        name = self._statistics.next_name()

        def match_and_return() -> Matches:
            self._statistics.enter(f"{name} boosted")
            matches = match()
            self._statistics.enter(f"{name} boost")
            return matches

        matches = super().weigh(match_and_return, factor)
        self._statistics.enter(f"{name} after")
        return matches

    def _counts_of(self, found: Matches) -> tuple[int, int]:
        return self._totals.sum(f"found {self._statistics.next_name()}", len(found)), self._statistics.entry_count

    def _token_scores(self, number: int, tokens: dict[str, float], ids: Ids) -> Column:
        weights, average = self._statistics.weighted(number, list(tokens.items()))
        return weighted_scores(self._snapshot, number, weights, ids, average)

    def ranks_of(self, scores: Mapping[int, float], rank_max: int | None = None) -> dict[int, int]:
        # The scores change whenever other totals become known, and must then be gathered again.
        stage = sum(not name.startswith(RANKING) for name in self._totals.known)
        self._ranking_count += 1
        position = self._ranking_count % (1 + len(self.likes))  # a further page ranks the same scores again
        gathered = self._totals.gather(f"{RANKING} {position} at {stage}", list(scores.values()))
        ascending = sorted(gathered or scores.values())
        ranks = {entry: 1 + len(ascending) - bisect_right(ascending, score) for entry, score in scores.items()}
        return {entry: rank for entry, rank in ranks.items() if rank_max is None or rank <= rank_max}


# ---------------------------------------------------------------- vectors


class ShardVectors(Vectors):
    """The searches for vectors on one shard. Each keeps only entries that are among the nearest of all shards."""

    def __init__(self, statistics: Statistics, view: IndexView, names: IndexNames, values: Values, words: FullText):
        super().__init__(view.snapshot, names, values, words, view.embedder, view.vector_defaults)
        self._arguments = _ShardArguments(statistics, view, values)
        self._statistics = statistics

    def _scores_in(self, name: str, field: VectorField, *search: Any) -> dict[int, float]:
        """Search this shard's vectors only if they have the dimensions that most entries of all shards have.

        Shards can differ, because each takes the dimensions of a field from the first vector that it indexes.
        """
        shapes = self._statistics.totals.gather(f"dimensions {name}", [(field.dimensions, field.entries)])
        if shapes is None:
            with suppress(InvalidQuery):  # the next round raises it, if this shard counts
                return super()._scores_in(name, field, *search)
            return {}
        entry_counts = Counter({field.dimensions: 0})
        for dimensions, entry_count in shapes:
            entry_counts[dimensions] += entry_count
        majority_dimensions = max(sorted(entry_counts), key=entry_counts.__getitem__)
        if field.dimensions == majority_dimensions:
            return super()._scores_in(name, field, *search)
        if IndexProgress.read(self._snapshot).map_errors:  # these may be vectors that an unsharded index would have
            raise OperationFailed(
                f"most vectors of '{name}' have {majority_dimensions} dimensions. "
                f"The first one of a shard has {field.dimensions}, "
                "and that shard has refused others. Correct that document, and reset the index."
            )
        return {}

    def _among_best(self, nearest: dict[int, float], field: VectorField, vector: bytes, count: int) -> dict[int, float]:
        # Entries with the same vector count once, as they do within one index.
        ratings = {
            entry: (score, xxh3_64_of(b"".join(field.vectors_of(self._snapshot, entry))))
            for entry, score in nearest.items()
        }
        name = f"nearest {self._statistics.next_name()} {xxh3_64_of(vector)}"
        gathered = self._statistics.totals.gather(name, list(set(ratings.values())))
        ascending = sorted(set(map(tuple, gathered or ())))
        if len(ascending) <= count:
            return nearest
        return {entry: score for entry, score in nearest.items() if ratings[entry] >= ascending[-count]}


class _ShardArguments(Arguments):
    def __init__(self, statistics: Statistics, view: IndexView, values: Values) -> None:
        super().__init__(view.snapshot, values, view.embedder, view.vector_defaults)
        self._entry_count = statistics.entry_count
        self._statistics = statistics

    def _of_documents(self, ids: list[Any], field: VectorField) -> list[bytes]:
        name = f"vectors {self._statistics.next_name()}"
        vectors = self._statistics.totals.gather(name, super()._of_documents(ids, field)) or []
        return [vector for vector in vectors if len(vector) == field.space.vector_size]


# ---------------------------------------------------------------- moreLikeThis


class ShardLikeness(Likeness):
    """The search of a moreLikeThis() on one shard. The shard that has the source tells the others its words."""

    def __init__(
        self,
        statistics: Statistics,
        snapshot: IndexSnapshot,
        call: tuple[LikeSource, LikeOptions, frozenset[str]],
        tokens: more_like_this.Tokens,
    ) -> None:
        self._statistics = statistics
        source, options, stop_words = call
        source_id, frequencies = self._gather_source(snapshot, source, options, tokens)
        best = self._best_words(frequencies, options, stop_words)
        fields = statistics.fields
        words = [Word(fields[name], token, weight) for name, token, weight in best if name in fields]
        super().__init__(snapshot, words, LikeSource({}, snapshot.documents_in([source_id] if source_id else [])))
        lengths = [statistics.lengths(name) for name in {name for name, _, _ in best}]
        self._average = sum(count for _, count in lengths) / max(1, sum(count for count, _ in lengths))

    def _gather_source(
        self, snapshot: IndexSnapshot, source: LikeSource, options: LikeOptions, tokens: more_like_this.Tokens
    ) -> tuple[str, Frequencies]:
        """Return the id of the source, which is empty for JSON, and its tokens. Both are empty in the first round."""
        shard_source = None
        if source is not ABSENT_SOURCE:
            fields: list[IndexField] = more_like_this.wanted_fields(snapshot, options)
            own_frequencies = {
                field.name: more_like_this.frequencies_of(snapshot, field, source, options, tokens) for field in fields
            }
            shard_source = ("".join(snapshot.documents(source.entries[:1])), own_frequencies)
        gathered = self._statistics.totals.gather(f"source {self._statistics.next_name()}", [shard_source])
        if gathered is None:
            return "", {}
        sources = list(filter(None, gathered))
        if not sources:
            raise InvalidQuery(NO_SOURCE)
        first_id = min((id for id, _ in sources), key=lambda id: (len(id), id))
        return first_id, {
            name: counts for id, by_field in sources if id == first_id for name, counts in by_field.items()
        }

    def _best_words(
        self, frequencies: Frequencies, options: LikeOptions, stop_words: frozenset[str]
    ) -> list[tuple[str, str, float]]:
        """Return the name of the field, the token and the weight of each telling word."""
        rated = more_like_this.word_rater(self._statistics.document_count, options)
        names = list(frequencies)
        for number, name in enumerate(names):
            candidates = more_like_this.candidate_words(frequencies[name], options, stop_words)
            rated.add(number, candidates, self._statistics.spreads(name, candidates), frequencies[name])
            self._statistics.lengths(name)  # Request these totals now, which saves a round.
        return [(names[number], token, weight) for number, token, weight in more_like_this.best_words(rated, options)]

    def _average_length(self) -> float:
        return self._average

    def _token_scores(self, field: int, tokens: list[tuple[str, float]], ids: Ids, average: float) -> Column:
        weights, field_average = self._statistics.weighted(field, tokens)
        return weighted_scores(self._snapshot, field, weights, ids, average or field_average)
