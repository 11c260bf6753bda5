"""Matches full-text conditions on one snapshot of an index, and computes the scores of the matches.

`search` splits its text at blanks into *pieces*, and the field's analyzer splits each piece into *tokens*. Several
tokens of one piece form a phrase, as does a text in quotes. A piece with `*`, or with a `?` before its end, is a
wildcard pattern. `lucene` takes Lucene's syntax (lucene.py). `fuzzy` finds words with a few letters changed, and
`proximity` finds words near each other.

While a condition is matched, it records its weight, and `scores` later adds these up for each entry. Tokens of
full-text fields are scored by BM25. Any other match adds a constant, which is higher the fewer entries it finds.
Conditions under `not` add nothing.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Final, cast

from pynori_core.index import Matches, matches_of_wildcards, terms_near
from pynori_core.scoring import add_column, add_where
from pynori_core.text import edits

from pynori.errors import InvalidQuery, LimitExceeded
from pynori.limits import SEARCH_MATCHES_MAX, SEARCH_PATTERNS_TOGETHER_MIN, SEARCH_TERMS_MAX, SEARCH_TERMS_STEP
from pynori.queries.match.entries import NOTHING, Column, Ids, add_scores, as_set, column_of, filled
from pynori.queries.match.names import IndexNames
from pynori.queries.match.patterns import RegularExpressions, unescape
from pynori.queries.match.spellings import Spellings
from pynori.queries.match.written import checked_part, written_as
from pynori.queries.values import Scalar, Values
from pynori.rql.ast import Call, Comparison, Path, as_path, is_call
from pynori.rql.functions import misused
from pynori.runtime.scheduling import jobs
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot

    from pynori.queries.match import lucene
    from pynori.queries.match.more_like_this import Likeness
    from pynori.text.analyzers import Analyzer

BOOSTS_BY_TERM_MAX: Final = 32  # with more distinct boosts than this, they are read entry by entry
_PIECE: Final = re.compile(r'"((?:\\.|[^"\\])*)"|((?:\\.|[^\s"\\])+)|(["\\])', re.DOTALL)
_ESCAPED: Final = re.compile(r"\\.")
_WILDCARD: Final = re.compile(r"\*|\?\w")
_NUMBER: Final = re.compile(r"[-+]?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?$")


class FullText:
    """Matches the full-text conditions of one query, and collects what is needed to score its matches."""

    def __init__(
        self,
        snapshot: IndexSnapshot,
        names: IndexNames,
        values: Values,
        analyzer: Callable[[str], Analyzer],
        alias: str | None,
        patterns: RegularExpressions,
        like: Callable[[Call], Likeness],
    ) -> None:
        self._snapshot = snapshot
        self._names = names
        self._values = values
        self._analyzer = analyzer
        self._alias = alias
        self._patterns = patterns
        self._like = like
        self._factor = 1.0  # the product of the enclosing boosts; 0: the current match does not count in the score
        self._ignores_accents = False  # within unaccented()
        self._tokens: dict[int, dict[str, float]] = {}  # weight of each token by field number
        # Matches with a constant score: the entries, their weight, and the field whose boosts apply (-1: none).
        self._constants: list[tuple[Matches, float, int]] = []
        self._likenesses: list[Likeness] = []
        self.likes: list[dict[int, float]] = []  # for each search for vectors, the score by entry
        self._matches_by_pattern: dict[
            tuple[int, str], Matches
        ] = {}  # entries of patterns, by field number and pattern
        self._matches_left = SEARCH_MATCHES_MAX
        self.searched: dict[str, list[str]] = {}  # tokens and patterns by the path that the query names

    # ---- what else takes part in a score

    @contextmanager
    def boosted(self, factor: float) -> Iterator[None]:
        """Matches inside this context count `factor` times."""
        before, self._factor = self._factor, self._factor * factor
        try:
            yield
        finally:
            self._factor = before

    def refused(self) -> AbstractContextManager[None]:
        """Return a context for negated conditions, whose matches do not count in the score."""
        return self.boosted(0.0)

    def weigh(self, match: Callable[[], Matches], factor: float) -> Matches:
        """Call `match` with its score multiplied by `factor`.

        A condition that has no score of its own gets a constant.
        """
        if factor == 0 and self._factor != 0:
            self._constants.append((NOTHING, 0.0, -1))  # results have a score, though nothing adds to it
        state_before = (
            len(self._constants),
            len(self.likes),
            {number: dict(weights) for number, weights in self._tokens.items()},
        )
        with self.boosted(factor):
            matches = match()
            if state_before == (len(self._constants), len(self.likes), self._tokens):
                self._add_constant(matches)
        return matches

    def add_likeness(self, scores: dict[int, float]) -> None:
        """Record the similarity that a vector search has found for each entry, as a part of its score."""
        if self._factor != 0:
            self.likes.append({entry: score * self._factor for entry, score in scores.items()})

    # ---- conditions

    def match(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        """Entries of `within` (None: of all) that fulfil one of CONDITIONS."""
        return CONDITIONS[call.name](self, call, within, exact)

    def _more_like_this(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        likeness = self._like(call)
        self._likenesses.append(likeness)
        return likeness.matches(within)

    def equal_text(self, field: IndexField, text: str, within: Matches | None) -> Matches:
        """Entries that hold the text: its one token, or its tokens as a phrase."""
        return self._phrase(field, self._analyzer(field.name).terms(text), 0, within)

    def prefix_text(self, field: IndexField, text: str, within: Matches | None) -> Matches:
        matches = self._snapshot.prefix(field.number, self._analyzer(field.name).part(text), within=within)
        return self._add_constant(matches, field)

    def in_range(self, field: IndexField, low: Scalar, high: Scalar, within: Matches | None, **ends: bool) -> Matches:
        """Return the entries with a value between two others. `ends` are `include_low` and `include_high`."""
        return self._snapshot.range(field.number, low, high, within=within, **ends)

    def equal_value(self, field: IndexField, found: Matches) -> Matches:
        """Record the entries that matched a value in a field that is not full-text, and return them.

        Such a match says nothing about relevance, so it is scored only if the index's map boosts the field.
        """
        if self._factor == 0 or self._names.boosts_of(field.number) is None:
            return found
        return self._add_constant(found, field)

    # ---- search

    @cached_property
    def _spellings(self) -> Spellings:
        return Spellings(self._snapshot)

    @contextmanager
    def unaccented(self) -> Iterator[None]:
        """Searches inside this context match each word with any accents."""
        before = self._ignores_accents
        self._ignores_accents = True
        try:
            yield
        finally:
            self._ignores_accents = before

    def _search(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        field, texts, needs_all = self._search_parts(call, exact)
        if field is None:
            return NOTHING
        piece_matches = []
        searched_words = self._searched_words_of(call)
        pieces = [found_piece for text in texts for found_piece in jobs.checked(pieces_of(text))]
        self._find_together(field, [piece for piece, quoted in pieces if not quoted and _is_pattern(piece)])
        for piece, quoted in jobs.checked(pieces):
            matched = self._piece(field, piece, quoted, within, searched_words)
            if matched is None:
                continue
            piece_matches.append(matched)
            if len(piece_matches) > SEARCH_TERMS_MAX:
                raise LimitExceeded(f"a search has more than SEARCH_TERMS_MAX ({SEARCH_TERMS_MAX}) terms")
            if needs_all:
                within = matched
        if not piece_matches:
            return NOTHING
        return piece_matches[-1] if needs_all else Matches.union_all(piece_matches)

    def _search_parts(self, call: Call, exact: bool) -> tuple[IndexField | None, list[str], bool]:
        """Return a search's field, its texts, and whether all pieces must match instead of any."""
        value = self._values.of(call.arguments[1])
        texts = [value_text(item) for item in (value if isinstance(value, list) else [value]) if item is not None]
        return self._names.find_of(call.arguments[0], search=True, exact=exact), texts, needs_every_word(call)

    def _searched_words_of(self, call: Call) -> list[str]:
        """Return the list that collects a field's searched words for highlighting, or a throwaway list."""
        path = as_path(call.arguments[0])
        if self._factor == 0 or path is None:
            return []
        return self.searched.setdefault(path.without(self._alias).text, [])

    def _piece(
        self, field: IndexField, piece: str, quoted: bool, within: Matches | None, searched_words: list[str]
    ) -> Matches | None:
        """Entries with one piece of a search; None for a piece without tokens, such as a stop word."""
        if quoted or not _is_pattern(piece):
            return self._words(field, unescape(piece), within, searched_words)
        unescaped_part = _ESCAPED.sub("", piece)
        if not unescaped_part.strip("*"):
            return self._add_constant(self._snapshot.exists(field.number, within=within))
        if self._ignores_accents and field.text:
            return self._unaccented_prefix(field, piece, within, searched_words)
        searched_words.append(lower(unescape(piece)))
        matches = self._pattern(field, piece, within)
        # A question mark may also stand for itself, as in an address.
        words = None if "*" in unescaped_part else self._words(field, unescape(piece), within, searched_words)
        return matches if words is None else matches.union(words)

    def _unaccented_prefix(
        self, field: IndexField, piece: str, within: Matches | None, searched_words: list[str]
    ) -> Matches:
        if _is_pattern(piece.removesuffix("*")):
            raise InvalidQuery(f"unaccented() takes a wildcard only at the end of a word, got '{piece[:60]}'")
        word = self._pattern_of(field, piece).removesuffix("*")
        prefixes = self._spellings.find_words(field.number, word, is_prefix=True)
        searched_words += [f"{prefix}*" for prefix in prefixes]
        matches = Matches.union_all([self._snapshot.prefix(field.number, prefix, within=within) for prefix in prefixes])
        self._charge_budget(len(matches))
        return self._add_constant(matches, field)

    def _searched_phrase(
        self,
        field: IndexField,
        terms: Sequence[tuple[str, int]],
        slop: int,
        within: Matches | None,
        searched_words: list[str],
    ) -> Matches:
        """Match the terms of a search, within `unaccented()` in every spelling, and add them to `searched_words`."""
        if not self._ignores_accents:
            searched_words += [term for term, _ in terms]
            return self._phrase(field, terms, slop, within)
        phrases = self._spellings.find_phrases(field.number, terms, slop)
        searched_words += sorted({term for phrase in phrases for term, _ in phrase})
        return Matches.union_all([self._phrase(field, phrase, slop, within) for phrase in jobs.checked(phrases)])

    def _words(self, field: IndexField, text: str, within: Matches | None, searched_words: list[str]) -> Matches | None:
        """Match a piece of a search that is not a pattern, and add its terms to `searched_words`."""
        if not field.text:
            searched_words.append(lower(text))
            return self._equal(field, text, within)
        terms = self._analyzer(field.name).terms(text)
        matches = self._searched_phrase(field, terms, 0, within, searched_words) if terms else None
        values = written_as(text)[1:]
        if not values:
            return matches
        # A text field keeps numbers beside its words.
        others = self._add_constant(self._snapshot.in_(field.number, values, within=within), field)
        return others if matches is None else matches.union(others)

    def _phrase(
        self, field: IndexField, terms: Sequence[tuple[str, int]], slop: int, within: Matches | None
    ) -> Matches:
        """Entries with one token, with one of several tokens at the same position, or with a phrase."""
        if not terms:
            return NOTHING
        number = field.number
        self._add_tokens(number, {term: 1.0 for term, _ in terms})
        if len(terms) == 1:
            return self._snapshot.equal(number, terms[0][0], within=within)
        if len({position for _, position in terms}) == 1:
            return self._snapshot.in_(number, [term for term, _ in terms], within=within)
        matches = self._snapshot.phrase(number, terms, slop=slop, within=within)
        if slop and self._factor:
            self._weigh_nearness(number, terms, slop, matches)
        return matches

    def _weigh_nearness(self, number: int, terms: Sequence[tuple[str, int]], slop: int, found: Matches) -> None:
        """Add about 1 / (1 + k) to the score of entries whose words are k positions away from the exact phrase.

        The phrase is matched with ever smaller slops, and each step adds its increment to the entries that remain.
        """
        steps = [0, *(1 << power for power in range(slop.bit_length()) if 1 << power < slop), slop]
        weight_so_far = 0.0
        for step in reversed(steps):
            if step < slop:
                found = self._snapshot.phrase(number, terms, slop=step, within=found)
            if not len(found):
                return
            self._constants.append((found, self._factor * (1 / (1 + step) - weight_so_far), number))
            weight_so_far = 1 / (1 + step)

    def _equal(self, field: IndexField, text: str, within: Matches | None) -> Matches:
        """Entries whose field has this whole value, or one that is written so."""
        return self._add_constant(self._snapshot.in_(field.number, written_as(text), within=within), field)

    def _pattern(self, field: IndexField, piece: str, within: Matches | None) -> Matches:
        pattern = self._pattern_of(field, piece)
        matches = self._matches_by_pattern.get((field.number, pattern))
        if matches is None:
            matches = self._snapshot.wildcard(field.number, pattern, within=within)
            self._charge_budget(len(matches))
        elif within is not None:
            matches = matches.intersect(within)
        return self._add_constant(matches, field)

    def _pattern_of(self, field: IndexField, piece: str) -> str:
        pattern = self._analyzer(field.name).part(piece) if field.text else piece
        return checked_part(unescape(pattern), "a pattern")

    def _find_together(self, field: IndexField, pieces: Sequence[str]) -> None:
        """Match several wildcard patterns together in advance, if each of them would scan many terms."""
        patterns = {self._pattern_of(field, piece) for piece in pieces[:SEARCH_TERMS_MAX]}
        wide_patterns = [pattern for pattern in patterns if "?" in pattern or "*" in pattern.rstrip("*")]
        if len(wide_patterns) < SEARCH_PATTERNS_TOGETHER_MIN:
            return
        matches_by_pattern = matches_of_wildcards(self._snapshot, field.number, wide_patterns, self._matches_left)
        self._charge_budget(self._matches_left + 1 if matches_by_pattern is None else sum(map(len, matches_by_pattern)))
        self._matches_by_pattern.update(
            zip([(field.number, pattern) for pattern in wide_patterns], matches_by_pattern or (), strict=True)
        )

    def _charge_budget(self, count: int) -> None:
        """Charge matched entries to the query's budget, and raise LimitExceeded when it is used up."""
        self._matches_left -= count
        if self._matches_left < 0:
            raise LimitExceeded(
                f"the patterns together match more entries than SEARCH_MATCHES_MAX ({SEARCH_MATCHES_MAX}). "
                "Use fewer or narrower patterns."
            )

    # ---- near words, words near each other

    def _fuzzy(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        comparison = call.arguments[0]
        if not isinstance(comparison, Comparison) or comparison.operator != "=":
            raise misused(call)
        similarity = self._values.number(call.arguments[1], "the similarity of fuzzy()")
        if not 0 <= similarity <= 1:
            raise InvalidQuery(f"the similarity of fuzzy() must be from 0 to 1, got {similarity}")
        field = self._names.find_of(comparison.left, exact=exact)
        text = value_text(self._values.scalar(comparison.right))
        return NOTHING if field is None else self._near(field, text, similarity, within)

    def _near(self, field: IndexField, text: str, similarity: float, within: Matches | None) -> Matches:
        """Return the entries that have a similar term for every token.

        `similarity` is a fraction below 1, or else the maximum number of edits.
        """
        tokens = self.tokens(field, text)
        if not tokens:
            return NOTHING
        for token in tokens:
            near = self._near_terms(field, token, similarity)
            if field.text:
                self._add_tokens(field.number, near)
            within = self._snapshot.in_(field.number, list(near), within=within)
            if not field.text:
                self._add_constant(within, field)
        assert within is not None
        return within

    def _near_terms(self, field: IndexField, token: str, similarity: float) -> dict[str, float]:
        """The terms like a token, each with its similarity; only the most alike when there are too many."""
        edits_max = int(similarity) if similarity >= 1 else math.ceil((1 - similarity) * len(token))
        best: list[tuple[float, str]] = []
        after = None
        while True:
            texts, after = terms_near(self._snapshot, field.number, token, edits_max, after, SEARCH_TERMS_STEP)
            for text, distance in zip(texts, edits(token, texts, edits_max), strict=True):
                if distance < 0:
                    continue
                term_similarity = 1 - distance / max(min(len(text), len(token)), 1)
                if similarity >= 1 or distance == 0 or term_similarity > similarity:
                    best.append((term_similarity, text))
            best = sorted(best, key=lambda candidate: (-candidate[0], candidate[1]))[:SEARCH_TERMS_MAX]
            if after is None:
                break
        return {text: max(term_similarity, 0.0) for term_similarity, text in best}

    def _proximity(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        search = call.arguments[0]
        if not is_call(search, "search"):
            raise misused(call)
        slop = self._values.count(call.arguments[1], "the distance of proximity()")
        field, texts, _ = self._search_parts(search, exact)
        if any(not quoted and "*" in _ESCAPED.sub("", piece) for text in texts for piece, quoted in pieces_of(text)):
            raise InvalidQuery("Proximity search works only on simple string terms, not wildcard or prefix ones")
        if field is None:
            return NOTHING
        if not field.text:
            raise InvalidQuery(f"proximity() needs a field that is indexed for full-text search, got '{field.name}'")
        terms = self._analyzer(field.name).terms(" ".join(texts).replace('"', " "))
        return self._searched_phrase(field, terms, slop or 0, within, self._searched_words_of(search))

    # ---- Lucene's syntax

    def _lucene(self, call: Call, within: Matches | None, exact: bool) -> Matches:
        from pynori.queries.match import lucene

        tree = lucene.parse(self._values.text(call.arguments[1], "the query of lucene()"))
        field = self._names.find_of(call.arguments[0], exact=exact)
        return self._match_lucene_node(tree, field, within, exact)

    def _match_lucene_node(
        self, node: lucene.Node, field: IndexField | None, within: Matches | None, exact: bool
    ) -> Matches:
        from pynori.queries.match import lucene

        if isinstance(node, lucene.Boosted):
            return self.weigh(lambda: self._match_lucene_node(node.node, field, within, exact), node.factor)
        if isinstance(node, lucene.Clauses):
            return self._clauses(node, field, within, exact)
        if isinstance(node, lucene.InField):
            inner = self._names.find(Path(tuple(node.field.split("."))), exact=exact)
            return self._match_lucene_node(node.node, inner, within, exact)
        if field is None:
            return NOTHING
        # An automatic index keeps the whole texts and their words in two fields.
        matches = self._match_lucene_leaf(node, field, within)
        words = self._names.find(Path((field.name,)), search=True) if self._names.has(f"search({field.name})") else None
        if words is None or (isinstance(node, lucene.Range) and _NUMBER.match(node.low or node.high or "")):
            return matches
        return Matches.union_all([matches, self._match_lucene_leaf(node, words, within)])

    def _match_lucene_leaf(self, node: lucene.Node, field: IndexField, within: Matches | None) -> Matches:
        from pynori.queries.match import lucene

        if isinstance(node, lucene.Term):
            return self.equal_text(field, node.text, within) if field.text else self._equal(field, node.text, within)
        if isinstance(node, lucene.Phrase):
            if not field.text:
                return self._equal(field, node.text, within)
            return self._phrase(field, self._analyzer(field.name).terms(node.text), node.slop, within)
        if isinstance(node, lucene.Pattern):
            return self._pattern(field, node.text, within)
        if isinstance(node, lucene.Regex):
            return self._add_constant(self._patterns.matching(field, f"^(?:{node.text})$", within))
        if isinstance(node, lucene.Fuzzy):
            return self._near(field, node.text, node.similarity, within)
        if isinstance(node, lucene.Range):
            return self._range(node, field, within)
        return self._add_constant(self._snapshot.exists(field.number, within=within))

    def _clauses(self, node: lucene.Clauses, field: IndexField | None, within: Matches | None, exact: bool) -> Matches:
        """Entries with every required clause, or with any other when none is required. A refused clause excludes."""
        from pynori.queries.match import lucene

        optional_matches = []
        has_required = False
        if field is not None:
            self._find_together(
                field, [clause.text for _, clause in node.clauses if isinstance(clause, lucene.Pattern)]
            )
        for occur, clause in node.clauses:
            if occur is lucene.Occur.MUST:
                within = self._match_lucene_node(clause, field, within, exact)
                has_required = True
        for occur, clause in node.clauses:
            if occur is lucene.Occur.SHOULD:
                optional_matches.append(self._match_lucene_node(clause, field, within, exact))
        matches = within if has_required else Matches.union_all(optional_matches)
        assert matches is not None
        with self.refused():
            for occur, clause in node.clauses:
                if occur is lucene.Occur.MUST_NOT:
                    matches = matches.minus(self._match_lucene_node(clause, field, matches, exact))
        return matches

    def _range(self, node: lucene.Range, field: IndexField, within: Matches | None) -> Matches:
        ends = [bound for bound in (node.low, node.high) if bound is not None]
        if not ends:
            return self._add_constant(self._snapshot.exists(field.number, within=within))
        low: Scalar = node.low
        high: Scalar = node.high
        if all(_NUMBER.match(bound) for bound in ends) and not field.text:
            low = None if node.low is None else float(node.low)
            high = None if node.high is None else float(node.high)
        elif field.text:
            analyzer = self._analyzer(field.name)
            low = None if node.low is None else analyzer.part(node.low)
            high = None if node.high is None else analyzer.part(node.high)
        matches = self.in_range(field, low, high, within, include_low=node.include_low, include_high=node.include_high)
        return self._add_constant(matches)

    def tokens(self, field: IndexField, text: str) -> list[str]:
        """The tokens of a text, as the field keeps them."""
        return tokens_of(self._analyzer, field, text)

    # ---- scores

    def _add_tokens(self, number: int, weights: dict[str, float]) -> None:
        if self._factor == 0:
            return
        field_weights = self._tokens.setdefault(number, {})
        for token, weight in weights.items():
            field_weights[token] = field_weights.get(token, 0.0) + weight * self._factor

    def _add_constant(self, found: Matches, field: IndexField | None = None) -> Matches:
        """Give some entries a constant score, multiplied by their boosts in `field`, and return them."""
        if self._factor == 0:
            return found
        found_count, entry_count = self._counts_of(found)
        if found_count:
            number = -1 if field is None else field.number
            self._constants.append((found, self._factor * max(rarity(found_count, entry_count), 0.01), number))
        return found

    def _counts_of(self, found: Matches) -> tuple[int, int]:
        """Return the number of some entries, and that of all entries."""
        return len(found), self._snapshot.entry_count

    def _token_scores(self, number: int, tokens: dict[str, float], ids: Ids) -> Column:
        return self._snapshot.scores(number, list(tokens.items()), ids)

    def ranks_of(self, scores: Mapping[int, float], rank_max: int | None = None) -> dict[int, int]:
        """Return the rank of each entry by its score, from 1. Equal scores share a rank.

        `rank_max` says that `scores` has only that many of the best entries. Only a shard's override needs it.
        """
        ranks: dict[float, int] = {}
        for rank, score in enumerate(sorted(scores.values(), reverse=True), 1):
            ranks.setdefault(score, rank)
        return {entry: ranks[score] for entry, score in scores.items()}

    @property
    def ranks(self) -> bool:
        """Whether any condition so far contributes to the score."""
        return bool(self._tokens or self._constants or self._likenesses or self.likes)

    def scores(self, ids: Ids) -> Column | None:
        """The score of each entry; None when no match has a weight."""
        if not self.ranks:
            return None
        total = self.word_scores(ids)
        for scores in self.likes:
            add_scores(total, ids, scores)
        return total

    def word_scores(self, ids: Ids) -> Column:
        """Return the score of each entry, without the similarity from vector searches."""
        total = filled(len(ids))
        for number, tokens in self._tokens.items():
            add_column(total, self._token_scores(number, tokens, ids), self._boosts(number, ids))
        for likeness in self._likenesses:
            add_column(total, likeness.scores(ids))
        field_numbers = {number for _, _, number in self._constants} - {-1}
        boosts = {number: self._boosts(number, ids) for number in field_numbers}
        for matches, weight, number in self._constants:
            jobs.check()
            add_where(total, ids, matches, weight, boosts.get(number))
        return total

    def _boosts(self, number: int, ids: Ids) -> Column | None:
        """The factor by which the map boosts each entry's value of a field; None when it boosts none."""
        field = self._names.boosts_of(number)
        if field is None:
            return None
        factors = self._snapshot.terms(field.number, limit=BOOSTS_BY_TERM_MAX + 1)
        if len(factors) > BOOSTS_BY_TERM_MAX:
            values = self._snapshot.values(ids, field.number)
            return column_of(cast(float, entry_boosts[0]) if entry_boosts else 1.0 for entry_boosts in values)
        boosts = filled(len(ids))
        entries = as_set(ids)
        add_where(boosts, ids, entries.minus(self._snapshot.exists(field.number, within=entries)), 1.0)
        for factor, _ in factors:
            add_where(boosts, ids, self._snapshot.equal(field.number, factor), cast(float, factor))
        return boosts


# The method that matches each full-text function.
CONDITIONS: Final[dict[str, Callable[[FullText, Call, Matches | None, bool], Matches]]] = {
    "search": FullText._search,
    "lucene": FullText._lucene,
    "fuzzy": FullText._fuzzy,
    "proximity": FullText._proximity,
    "moreLikeThis": FullText._more_like_this,
}


def rarity(found_count: int, entry_count: int) -> float:
    """Return the inverse document frequency of BM25."""
    return math.log(1 + (entry_count - found_count + 0.5) / (found_count + 0.5))


def tokens_of(analyzer: Callable[[str], Analyzer], field: IndexField, text: str) -> list[str]:
    """Return the tokens of a text, as the field keeps them."""
    if not field.text:
        return [text if field.exact else lower(text)]
    return [term for term, _ in analyzer(field.name).terms(text)]


def _is_pattern(piece: str) -> bool:
    return _WILDCARD.search(_ESCAPED.sub("", piece)) is not None


def pieces_of(text: str) -> Iterator[tuple[str, bool]]:
    """Split a search at blanks and quotes, and yield each piece with whether it was quoted."""
    for match in _PIECE.finditer(text):
        quoted, plain, _ = match.groups()
        if quoted is not None and quoted.strip():
            yield quoted, True
        elif plain is not None:
            yield plain, False


def plain_words(text: str, analyzer: Analyzer) -> Iterator[str]:
    """Yield the words that `FullText.searched` would record for a search of unescaped words, phrases and prefixes."""
    for piece, quoted in pieces_of(text):
        if quoted or not _is_pattern(piece):
            yield from (term for term, _ in analyzer.terms(piece))
        else:
            yield lower(piece)


def value_text(value: object) -> str:
    """A value of a query as the text that is searched for."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return value if isinstance(value, str) else str(value)


def needs_every_word(call: Call) -> bool:
    """Whether a search says `and`. Raises InvalidQuery."""
    operator = as_path(call.arguments[2]) if len(call.arguments) == 3 else None
    if len(call.arguments) == 3 and (operator is None or operator.text.lower() not in ("and", "or")):
        raise InvalidQuery(f"the third argument of {call.name}() must be `and` or `or`")
    return operator is not None and operator.text.lower() == "and"
