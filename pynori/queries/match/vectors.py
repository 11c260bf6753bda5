"""Implements `vector.search()` on one snapshot of an index, and `hybrid()`, which ranks by both vectors and words.

A search keeps only the nearest few of the entries that it is given, so matcher.py runs it after the other conditions of
its `and`. The *question* is what is searched for: vectors, strings to embed, or the ids of documents whose vectors to
use.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final

from pynori_core.index import Matches
from pynori_core.plans import NotNative
from pynori_core.scoring import order_by_columns, scale_column

from pynori import limits
from pynori.errors import InvalidQuery, LimitExceeded
from pynori.js.scripts import ScriptWouldBlock
from pynori.queries.match.entries import NOTHING, Column, add_scores
from pynori.queries.match.fulltext import FullText
from pynori.queries.match.names import IndexNames
from pynori.queries.values import Values
from pynori.rql.ast import And, Call, Expression, Literal, Not, Or, Parameter, is_call
from pynori.vectors.embedder import Embedder, embedder_for
from pynori.vectors.stored import VectorField, vector_fields
from pynori.vectors.values import TEXT, Vector, items_of, read_vector

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot
    from pynori_core.plans import Question

SEARCH: Final = "vector.search"
_CANDIDATES: Final = f"the number of candidates of {SEARCH}()"
RANK_OFFSET: Final = 60  # the usual constant of reciprocal rank fusion
_TIE_WEIGHT: Final = 1e-12  # The weight of the full-text score, which orders the entries that get no rank.
_PLANNED_CANDIDATES_MAX: Final = 1_024  # a native plan does not count its memory
_UNUSED_TIME: Final = datetime.min.replace(tzinfo=UTC)  # literals and parameters never read the present time


class Vectors:
    """The vector searches of one query. `defaults` are the minimum similarity and the number of candidates."""

    def __init__(
        self, snapshot: IndexSnapshot, names: IndexNames, values: Values, words: FullText, embedder: Embedder | None,
        defaults: tuple[float, int],
    ) -> None:  # fmt: skip
        self._snapshot = snapshot
        self._names = names
        self._words = words
        self._arguments = Arguments(snapshot, values, embedder, defaults)

    def match(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        """The entries of `within` (None: of all) that are nearest to each of the call's vectors."""
        target, question, similarity, candidates = _all_arguments(call)
        similarity_min = self._arguments.similarity(similarity)
        count = self._arguments.count(candidates)
        index_field = self._names.find_vectors(target)
        if index_field is None:
            return NOTHING
        field = vector_fields(self._snapshot).get(index_field.name)
        if field is None:
            if self._snapshot.terms(index_field.number, limit=1):
                raise InvalidQuery(
                    f"the field '{index_field.name}' has no vectors. Create it with CreateVector in the map."
                )
            return NOTHING
        scores = self._scores_in(index_field.name, field, question, count, similarity_min, within, exact)
        self._words.add_likeness(scores)
        return Matches.of(scores)

    def _scores_in(self, name: str, field: VectorField, *search: Any) -> dict[int, float]:
        """Return the scores of the nearest entries. `search` is the question and the rest for `field.search`."""
        question, count, *options = search
        scores: dict[int, float] = {}
        for vector in self._arguments.questions(question, name, field):
            nearest = field.search(self._snapshot, vector, count, *options)
            for entry, score in self._among_best(nearest, field, vector, count).items():
                scores[entry] = max(score, scores.get(entry, score))
        return scores

    def _among_best(self, nearest: dict[int, float], field: VectorField, vector: bytes, count: int) -> dict[int, float]:
        """Return `nearest` unchanged.

        A shard overrides this to keep only the entries that are nearest over all shards.
        """
        return nearest


class PlannedSearch:
    """A callable that returns what a native plan needs for one `vector.search()`. Any thread may call it.

    It takes a search for one vector that needs no embedding model, in a field that is small enough to be read whole.
    For any other, the constructor or the call raises NotNative.
    """

    def __init__(self, call: Call, names: IndexNames, defaults: Callable[[], tuple[float, int]]) -> None:
        target, self._question, self._similarity, self._candidates = _all_arguments(call)
        self._is_of_document = is_call(self._question, "embedding.forDoc")
        self._given = self._question.arguments[0] if isinstance(self._question, Call) else self._question
        arguments = (self._given, self._similarity, self._candidates)
        are_plain = all(isinstance(argument, Literal | Parameter) for argument in arguments)
        if not are_plain or is_call(self._question, "embedding.text"):
            raise NotNative
        field = names.find_vectors(target)
        if field is None:
            raise NotNative
        self._name = field.name
        self._defaults = defaults
        # A commit of the index, with its field and its centres. One tuple, so that threads replace all at once.
        self._stored: tuple[int, VectorField, bytes] | None = None

    def __call__(self, snapshot: IndexSnapshot, parameters: dict[str, Any]) -> Question:
        field, centres = self._read_field(snapshot)
        values = Values(parameters, _UNUSED_TIME)
        if self._is_of_document and not isinstance(values.of(self._given), str):
            raise NotNative
        if not self._is_of_document and field.source == TEXT:
            raise NotNative
        arguments = Arguments(snapshot, values, None, self._defaults())
        likeness_min = field.likeness_for(arguments.similarity(self._similarity))
        count = arguments.count(self._candidates)
        vectors = arguments.questions(self._question, self._name, field)
        if len(vectors) != 1 or count > _PLANNED_CANDIDATES_MAX:
            raise NotNative
        return field.number, field.space, centres, vectors[0], count, likeness_min, sum(field.lists)

    def _read_field(self, snapshot: IndexSnapshot) -> tuple[VectorField, bytes]:
        """Return the field and the centres of its lists. They are read once for each commit."""
        stored = self._stored
        if stored is None or stored[0] != snapshot.txn_id:
            field = vector_fields(snapshot).get(self._name)
            if field is None or field.entries > limits.VECTOR_EXACT_ENTRIES_MAX:
                raise NotNative
            stored = (snapshot.txn_id, field, snapshot.meta(field.centres_key) or b"")
            self._stored = stored
        _, field, centres = stored
        return field, centres


def _all_arguments(call: Call) -> tuple[Expression, ...]:
    """Return the field, the question, the similarity and the number of candidates. The last two may be null."""
    return (*call.arguments, Literal(None), Literal(None))[:4]


class Arguments:
    """Reads the arguments of searches for vectors. Its methods raise InvalidQuery and LimitExceeded."""

    def __init__(
        self, snapshot: IndexSnapshot, values: Values, embedder: Embedder | None, defaults: tuple[float, int]
    ) -> None:
        self._snapshot = snapshot
        self._values = values
        self._embedder = embedder
        self._defaults = defaults
        self._entry_count = snapshot.entry_count

    def similarity(self, given: Expression) -> float:
        if self._values.of(given) is None:
            return self._defaults[0]
        return self._values.number(given, f"the minimum similarity of {SEARCH}()")

    def count(self, given: Expression) -> int:
        count = self._values.count(given, _CANDIDATES)
        count = min(self._defaults[1] if count is None else max(1, count), self._entry_count)
        if count > limits.VECTOR_CANDIDATES_MAX:
            raise LimitExceeded(f"{SEARCH}() asks for more than VECTOR_CANDIDATES_MAX ({limits.VECTOR_CANDIDATES_MAX})")
        return count

    def questions(self, question: Expression, name: str, field: VectorField) -> list[bytes]:
        """The vectors that are searched for, as the field stores them."""
        function = question.name if isinstance(question, Call) else None
        items = list(items_of(self._values.of(question.arguments[0] if isinstance(question, Call) else question)))
        if not items:
            raise InvalidQuery(f"{SEARCH}() was given nothing to search for")
        if len(items) > limits.VECTOR_ENTRY_VECTORS_MAX:
            raise LimitExceeded(f"more vectors than VECTOR_ENTRY_VECTORS_MAX ({limits.VECTOR_ENTRY_VECTORS_MAX})")
        try:
            if function == "embedding.forDoc":
                return self._of_documents(items, field)
            embeds = function == "embedding.text" or (function is None and field.source == TEXT)
            vectors = [self._vector(item, field, embeds) for item in items]
            for item in vectors:
                if item.dimensions != field.dimensions:
                    raise ValueError(f"'{name}' has {field.dimensions} dimensions, got a vector with {item.dimensions}")
            return list(map(field.packed, vectors))
        except ValueError as error:
            raise InvalidQuery(f"{SEARCH}(): {error}") from None

    def _of_documents(self, ids: list[Any], field: VectorField) -> list[bytes]:
        if not all(isinstance(id, str) for id in ids):
            raise ValueError("embedding.forDoc() takes the ids of documents")
        entries = self._snapshot.exists(field.number, within=self._snapshot.documents_in(ids))
        return [vector for entry in entries for vector in field.vectors_of(self._snapshot, entry)]

    def _vector(self, item: Any, field: VectorField, embeds: bool) -> Vector:
        if not (embeds and isinstance(item, str)):
            return read_vector(item, field.source)
        if asyncio._get_running_loop() is not None:
            raise ScriptWouldBlock  # the query begins again in a thread
        return embedder_for(self._embedder, field.model).question(item)


def searches_vectors(node: Expression) -> bool:
    """Whether a condition holds a search for vectors."""
    if isinstance(node, Call):
        return node.name == SEARCH or any(map(searches_vectors, node.arguments))
    if isinstance(node, Not):
        return searches_vectors(node.operand)
    return isinstance(node, And | Or) and any(map(searches_vectors, node.operands))


def fused_ranks(words: FullText, matches: Matches, vector_share: float) -> Column:
    """Return the hybrid score of each match, by reciprocal rank fusion.

    An entry gets 1 / (60 + rank) for its full-text rank, and the same for each vector search that found it. The vector
    terms are weighted by `vector_share`, and the full-text term by the rest.
    """
    column = words.word_scores(matches)
    scale_column(column, -1, 0)
    best = order_by_columns(matches, (column,), 0, limits.VECTOR_FUSED_RANKS_MAX).matches()
    scale_column(column, -_TIE_WEIGHT, 0)
    by_words = {entry: score for entry, score in zip(best, words.word_scores(best), strict=True) if score > 0}
    add_scores(column, matches, _fused(words.ranks_of(by_words, limits.VECTOR_FUSED_RANKS_MAX), 1 - vector_share))
    for scores in words.likes:
        add_scores(column, matches, _fused(words.ranks_of(scores), vector_share))
    return column


def _fused(ranks: Mapping[int, int], share: float) -> dict[int, float]:
    return {entry: share / (RANK_OFFSET + rank) for entry, rank in ranks.items()}
