"""Implements `moreLikeThis`, which finds entries that are similar to a *source*: a stored document or given JSON.

A word is *telling* if it is frequent in the source and rare in the index. The most telling words become a search, in
which one of them is enough for a match. Entries with more and rarer words come first. The source itself never matches.

`likeness_of` reads the call. `LikeSource` holds the source's strings, `telling_words` picks the words, and `Likeness`
matches and scores. A property of the source belongs to the index field that has its name or its path, compared
case-insensitively.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from typing import TYPE_CHECKING, Any

import msgspec
from pynori_core.index import Matches
from pynori_core.plans import counts_by_value
from pynori_core.scoring import TellingWords, add_column, add_where, count_tokens, texts_by_name

from pynori.errors import InvalidQuery
from pynori.letters import to_lower
from pynori.limits import JSON_DEPTH_MAX, QUERY_LIKE_POSTINGS_MAX, QUERY_LIKE_TERMS_MAX, QUERY_LIKE_TOKENS_MAX
from pynori.queries.json_text import strict
from pynori.queries.match.entries import Column, Ids, as_set, filled
from pynori.queries.options import Options, folded
from pynori.queries.values import Values
from pynori.rql.ast import Call, Expression, Literal, Parameter
from pynori.rql.functions import misused

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot
    from pynori_core.plans import Condition

KEPT_OPTIONS_MAX = 32  # An application sends the same few options again and again.
KEPT_OPTIONS_SIZE_MAX = 1_024  # characters of their JSON
NO_SOURCE = "the condition of moreLikeThis() matches no document to compare with"

Tokens = Callable[["IndexField", str], list[str]]


@dataclass(frozen=True, slots=True)
class LikeOptions:
    """The options of `moreLikeThis()`, which decide which words are used.

    word_length_max: 0 means no limit.
    document_share_max: words in more than this percentage of the documents are ignored. None means no limit.
    fields: the fields whose words are used. If it is empty, all are.
    """

    term_frequency_min: int = 1
    terms_max: int = 25
    tokens_max: int = 5_000
    word_length_min: int = 0
    word_length_max: int = 0
    document_frequency_min: int = 1
    document_frequency_max: int = 2**31 - 1
    document_share_max: int | None = None
    boost: bool = False
    boost_factor: float = 1.0
    stop_words_id: str | None = None
    fields: tuple[str, ...] = ()


def read_options(value: Any) -> LikeOptions:
    """MoreLikeThisOptions from what a client sends."""
    is_cached = isinstance(value, str) and len(value) <= KEPT_OPTIONS_SIZE_MAX
    return _parse_kept_options(value) if is_cached else _parse_options(value)


def _parse_options(value: Any) -> LikeOptions:
    options = Options(value, "moreLikeThis()")
    share = options.get("MaximumDocumentFrequencyPercentage")
    return LikeOptions(
        options.count("MinimumTermFrequency", 1),
        min(options.count("MaximumQueryTerms", 25), QUERY_LIKE_TERMS_MAX),
        min(options.count("MaximumNumberOfTokensParsed", 5_000), QUERY_LIKE_TOKENS_MAX),
        options.count("MinimumWordLength", 0),
        options.count("MaximumWordLength", 0),
        options.count("MinimumDocumentFrequency", 1),
        options.count("MaximumDocumentFrequency", 2**31 - 1),
        None if share is None else int(options.number("MaximumDocumentFrequencyPercentage", 100, 0, 100)),
        options.flag("Boost", False),
        options.number("BoostFactor", 1.0),
        options.text("StopWordsDocumentId"),
        tuple(options.texts("Fields")),
    )


_parse_kept_options = lru_cache(KEPT_OPTIONS_MAX)(_parse_options)


def stop_words_of(document: Mapping[str, Any] | None, id: str) -> frozenset[str]:
    """The words of a document `{StopWords: [...]}`, without regard to case."""
    if document is None:
        raise InvalidQuery(f"the stop words document '{id}' does not exist")
    return frozenset(to_lower(word) for word in Options(document, f"the stop words '{id}'").texts("StopWords"))


# ---------------------------------------------------------------- the source


class LikeSource:
    """The strings of the source, by the names and paths of their properties, without case and underscores."""

    __slots__ = ("_texts", "entries")

    def __init__(self, document: dict[str, Any], entries: Matches) -> None:
        self.entries = entries  # of the source document in the index; none for JSON
        self._texts = texts_by_name(document, folded, JSON_DEPTH_MAX)

    def texts(self, field_name: str) -> list[str]:
        """The texts that stand under a field's name."""
        return self._texts.get(folded(field_name), [])


ABSENT_SOURCE = LikeSource({}, Matches.of(()))


def read_source(json: Any) -> LikeSource:
    """A source given as a JSON object, or as the text of one."""
    document = json
    if isinstance(json, str):
        try:
            document = msgspec.json.decode(strict(json))
        except (msgspec.DecodeError, RecursionError) as error:
            raise InvalidQuery(f"the document of moreLikeThis() is not valid JSON: {error}") from None
    if not isinstance(document, dict):
        raise InvalidQuery("the document of moreLikeThis() must be a JSON object")
    return LikeSource(document, Matches.of(()))


# ---------------------------------------------------------------- the words


class Word(msgspec.Struct, frozen=True, gc=False):
    """A telling word of the source. weight: what it adds to the score of an entry."""

    field: IndexField
    token: str
    weight: float


def wanted_fields(snapshot: IndexSnapshot, options: LikeOptions) -> list[IndexField]:
    """Return the fields of the index whose words count."""
    wanted = {folded(name) for name in options.fields}
    return [field for field in snapshot.fields() if not wanted or folded(field.name) in wanted]


def telling_words(
    snapshot: IndexSnapshot,
    fields: Sequence[IndexField],
    source: LikeSource,
    options: LikeOptions,
    stop_words: frozenset[str],
    tokens: Tokens,
) -> list[Word]:
    """Return the telling words, the best first. `tokens` splits a string as a field's analyzer does."""
    rated = word_rater(snapshot.document_count, options)
    for field in fields:
        frequencies = frequencies_of(snapshot, field, source, options, tokens)
        candidates = candidate_words(frequencies, options, stop_words)
        rated.add(field.number, candidates, counts_by_value(snapshot, field.number, candidates), frequencies)
    fields_by_number = {field.number: field for field in fields}
    return [Word(fields_by_number[number], token, weight) for number, token, weight in best_words(rated, options)]


def word_rater(document_count: int, options: LikeOptions) -> TellingWords:
    """Return the engine's object that rates words, and ignores those in too few or too many documents."""
    documents = max(document_count, 1)
    frequency_max = options.document_frequency_max
    if options.document_share_max is not None:
        frequency_max = min(frequency_max, documents * options.document_share_max // 100)
    return TellingWords(documents, max(options.document_frequency_min, 1), frequency_max)


def candidate_words(frequencies: Mapping[str, int], options: LikeOptions, stop_words: frozenset[str]) -> list[str]:
    """Return the tokens of the source that may be telling, whatever the index has."""
    candidates = sorted(frequencies)  # neighbouring terms share pages of the index
    if options.term_frequency_min > 1:
        candidates = [token for token in candidates if frequencies[token] >= options.term_frequency_min]
    if stop_words or options.word_length_min or options.word_length_max:
        candidates = [token for token in candidates if not _is_noise(token, options, stop_words)]
    return candidates


def best_words(rated: TellingWords, options: LikeOptions) -> list[tuple[int, str, float]]:
    """Return the field, the token and the weight of the most telling words."""
    best = rated.best(options.terms_max)
    if not (options.boost and best):
        return [(number, token, 1.0) for number, token, _ in best]
    _, _, score_max = best[0]
    return [(number, token, options.boost_factor * score / score_max) for number, token, score in best]


def _is_noise(token: str, options: LikeOptions, stop_words: frozenset[str]) -> bool:
    if len(token) < options.word_length_min or to_lower(token) in stop_words:
        return True
    return options.word_length_max > 0 and len(token) > options.word_length_max


def frequencies_of(
    snapshot: IndexSnapshot, field: IndexField, source: LikeSource, options: LikeOptions, tokens: Tokens
) -> dict[str, int]:
    """How often the source has each token of a field.

    When no property has the field's name, a map has computed the field, and the index gives its terms.
    """
    texts = source.texts(field.name)
    if not texts and len(source.entries):
        return _indexed_frequencies(snapshot, field, source.entries, options)
    frequencies: dict[str, int] = {}
    remaining = options.tokens_max
    for text in texts:
        text_tokens = tokens(field, text)[:remaining]
        count_tokens(frequencies, text_tokens)
        remaining -= len(text_tokens)
    return frequencies


def _indexed_frequencies(
    snapshot: IndexSnapshot, field: IndexField, entries: Matches, options: LikeOptions
) -> dict[str, int]:
    frequencies: dict[str, int] = {}
    terms = (term for entry_terms in snapshot.values(entries, field.number) for term in entry_terms)
    for term in islice(terms, options.tokens_max):
        if not isinstance(term, str):
            continue
        if field.text and snapshot.count_of(field.number, term) <= QUERY_LIKE_POSTINGS_MAX:
            postings = snapshot.postings(field.number, term)
            frequencies[term] = sum(len(positions) for entry, positions in postings if entry in entries)
        else:
            frequencies[term] = 1
    return frequencies


# ---------------------------------------------------------------- the answer


class Likeness:
    """The search for the telling words."""

    def __init__(self, snapshot: IndexSnapshot, words: Sequence[Word], source: LikeSource) -> None:
        self._snapshot = snapshot
        self._source = source
        self._texts: dict[int, list[tuple[str, float]]] = {}
        self._others: list[Word] = []
        for word in words:
            if word.field.text:
                self._texts.setdefault(word.field.number, []).append((word.token, word.weight))
            else:
                self._others.append(word)
        self.words = words

    def matches(self, within: Matches | None) -> Matches:
        """Entries with at least one of the words, without those of the source."""
        parts = [self._snapshot.equal(word.field.number, word.token, within=within) for word in self._others]
        for field, weighted_tokens in self._texts.items():
            parts.append(self._snapshot.in_(field, [token for token, _ in weighted_tokens], within=within))
        return Matches.union_all(parts).minus(self._source.entries) if parts else Matches.of(())

    def scores(self, ids: Ids) -> Column:
        """The score of each entry, by its similarity to the source."""
        scores = filled(len(ids))
        average = self._average_length()
        for field, tokens in self._texts.items():
            add_column(scores, self._token_scores(field, tokens, ids, average))
        within = as_set(ids) if self._others else None
        for word in self._others:
            add_where(scores, ids, self._snapshot.equal(word.field.number, word.token, within=within), word.weight)
        return scores

    def _token_scores(self, field: int, tokens: list[tuple[str, float]], ids: Ids, average: float) -> Column:
        return self._snapshot.scores(field, tokens, ids, average=average)

    def condition(self) -> Condition:
        """Return the condition of a native plan that matches and scores alike, but does not leave out the source."""
        average = self._average_length()
        parts: list[Condition] = [("tokens", field, tokens, average) for field, tokens in self._texts.items()]
        parts += [("term", word.field.number, word.token, word.weight) for word in self._others]
        return "any", tuple(parts)

    def _average_length(self) -> float:
        """Return one average for all fields: a text of so many words counts the same, whichever of them has it."""
        counts = [self._snapshot.text_statistics(field) for field in self._texts]
        return sum(tokens for _, tokens in counts) / max(1, sum(entries for entries, _ in counts))


def likeness_of(
    call: Call,
    values: Values,
    snapshot: IndexSnapshot,
    match: Callable[[Expression], Matches],
    load: Callable[[str], dict[str, Any] | None],
    tokens: Tokens,
) -> Likeness:
    """Build the search for `moreLikeThis(condition, $options)` or `moreLikeThis($json, $options)`.

    `match` returns the entries that fulfil a condition, `load` returns a document by its id, and `tokens` splits a
    string as a field's analyzer does. Raises InvalidQuery.
    """
    source, options, stop_words = read_call(call, values, snapshot, match, load)
    words = telling_words(snapshot, wanted_fields(snapshot, options), source, options, stop_words, tokens)
    return Likeness(snapshot, words, source)


def read_call(
    call: Call,
    values: Values,
    snapshot: IndexSnapshot,
    match: Callable[[Expression], Matches],
    load: Callable[[str], dict[str, Any] | None],
    needs_source: bool = True,
) -> tuple[LikeSource, LikeOptions, frozenset[str]]:
    """Return the source, the options and the stop words of a call. The arguments are those of `likeness_of`.

    Without `needs_source`, a condition that matches nothing gives ABSENT_SOURCE.
    """
    if len(call.arguments) not in (1, 2):
        raise misused(call)
    source_argument = call.arguments[0]
    options = read_options(values.of(call.arguments[1]) if len(call.arguments) == 2 else None)
    if isinstance(source_argument, Literal | Parameter) and not isinstance(
        getattr(source_argument, "value", None), bool
    ):
        source = read_source(values.of(source_argument))
    else:
        source_matches = match(source_argument)
        source = (
            _source_in_index(snapshot, source_matches, load) if len(source_matches) or needs_source else ABSENT_SOURCE
        )
    stop_words: frozenset[str] = frozenset()
    if options.stop_words_id is not None:
        stop_words = stop_words_of(load(options.stop_words_id), options.stop_words_id)
    return source, options, stop_words


def _source_in_index(
    snapshot: IndexSnapshot, found: Matches, load: Callable[[str], dict[str, Any] | None]
) -> LikeSource:
    """The first document that a condition finds, with all entries that it has in the index."""
    if not len(found):
        raise InvalidQuery(NO_SOURCE)
    id = snapshot.documents(found[:1])[0]
    return LikeSource(load(id) or {}, snapshot.documents_in([id]))
