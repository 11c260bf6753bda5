"""Highlighting: cuts out the pieces of a text that hold the words of a search, with tags around the words.

The field's own analyzer cuts the text into tokens and says where each one stood. So the tags stand where the search has
matched. A fragment begins a little before its first mark and ends with a word. Fragments do not overlap, and those with
the most marks come first.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from pynori.errors import InvalidQuery
from pynori.limits import QUERY_HIGHLIGHT_FRAGMENTS_MAX, QUERY_HIGHLIGHT_SIZE_MAX
from pynori.queries import memory
from pynori.queries.options import Options
from pynori.queries.values import Values
from pynori.rql.ast import (
    Call,
    Comparison,
    Expression,
    In,
    Not,
    Path,
    Query,
    as_path,
    children,
    included,
    is_call,
)
from pynori.rql.functions import misused
from pynori.text.analyzers import Analyzer
from pynori.text.tokenizers import Token

# One colour for each word of the search, in the order of the search; more words begin again.
COLOURS = (
    "yellow", "lawngreen", "aquamarine", "magenta", "palegreen", "coral", "wheat", "khaki", "lime", "deepskyblue",
    "deeppink", "salmon", "peachpuff", "violet", "mediumpurple", "palegoldenrod", "darkkhaki", "springgreen",
    "turquoise", "powderblue",
)  # fmt: skip
PRE_TAGS = tuple(f'<b style="background:{colour}">' for colour in COLOURS)
POST_TAGS = ("</b>",)
MARGIN = 6  # characters before the first mark of a fragment that belong to it, if they end a word
FRAGMENT_LENGTH_MIN = 18  # a mark with its margins

Analyze = Callable[[str], Iterable[Token]]


class Highlight(msgspec.Struct, frozen=True):
    """One `highlight(field, length, count, $options)`.

    group_key: the field whose value names a result; None: its id does.
    """

    path: Path
    fragment_length: int
    fragment_count: int
    group_key: str | None = None
    pre_tags: tuple[str, ...] = PRE_TAGS
    post_tags: tuple[str, ...] = POST_TAGS


def highlights_of(query: Query, values: Values) -> list[Highlight]:
    """What a query wants highlighted. Raises InvalidQuery."""
    return [_of_call(each, query.source.alias, values) for each in included(query, "highlight")]


def _of_call(call: Call, alias: str | None, values: Values) -> Highlight:
    arguments = call.arguments
    path = as_path(arguments[0]) if len(arguments) in (3, 4) else None
    if path is None:
        raise misused(call)
    length = values.count(arguments[1], "the length of fragments")
    count = values.count(arguments[2], "the number of fragments")
    if (
        length is None
        or count is None
        or length < FRAGMENT_LENGTH_MIN
        or not 0 < count <= QUERY_HIGHLIGHT_FRAGMENTS_MAX
    ):
        raise InvalidQuery(
            f"highlight() takes 1 to {QUERY_HIGHLIGHT_FRAGMENTS_MAX} fragments (QUERY_HIGHLIGHT_FRAGMENTS_MAX) "
            f"of at least {FRAGMENT_LENGTH_MIN} characters"
        )
    options = Options(values.of(arguments[3]) if len(arguments) == 4 else None, "highlight()")
    pre_tags, post_tags = tuple(options.texts("PreTags")), tuple(options.texts("PostTags"))
    if bool(pre_tags) != bool(post_tags):
        raise InvalidQuery("highlight() needs both PreTags and PostTags, or neither")
    return Highlight(
        path.without(alias), length, count, options.text("GroupKey"), pre_tags or PRE_TAGS, post_tags or POST_TAGS
    )


class Wanted:
    """The tokens that a search looks for in one field, in order. `*` is any letters, `?` is any one letter."""

    __slots__ = ("_numbers", "_patterns")

    def __init__(self, tokens: Iterable[str]) -> None:
        self._numbers: dict[str, int] = {}
        self._patterns: list[tuple[re.Pattern[str], int]] = []
        for number, token in enumerate(dict.fromkeys(tokens)):
            if "*" in token or "?" in token:
                pattern = re.escape(token).replace(r"\*", ".*").replace(r"\?", ".")
                self._patterns.append((re.compile(pattern, re.DOTALL), number))
            else:
                self._numbers[token] = number

    def __bool__(self) -> bool:
        return bool(self._numbers or self._patterns)

    def number_of(self, token: str) -> int | None:
        """The number of the wanted token that this token is; None when it is not wanted."""
        number = self._numbers.get(token)
        if number is None:
            return next((each for pattern, each in self._patterns if pattern.fullmatch(token)), None)
        return number


class WordMark(msgspec.Struct, frozen=True):
    """A searched word in a text: its start and end offsets, and the number of the wanted token that it matches."""

    start: int
    end: int
    number: int


def marks_of(text: str, wanted: Wanted, analyze: Analyze) -> list[WordMark]:
    """The wanted words of a text. Of tokens that overlap, such as synonyms, only the first is marked."""
    marks: list[WordMark] = []
    end_before = 0
    for token in analyze(text[:QUERY_HIGHLIGHT_SIZE_MAX]):
        number = wanted.number_of(token.text) if token.start >= end_before else None
        if number is not None:
            marks.append(WordMark(token.start, token.end, number))
            end_before = token.end
    return marks


def fragments_of(text: str, highlight: Highlight, wanted: Wanted, analyze: Analyze) -> list[str]:
    """The best fragments of one text, tags included."""
    waiting = marks_of(text, wanted, analyze) if wanted else []
    ranked: list[tuple[int, int, str]] = []
    previous_end = 0
    while waiting:
        start = _fragment_start(text, previous_end, waiting[0].start)
        end = _fragment_end(text, start, max(start + highlight.fragment_length, waiting[0].end))
        inside = [mark for mark in waiting if mark.end <= end]
        waiting = waiting[len(inside) :]
        different = len({mark.number for mark in inside})
        ranked.append((-different, -len(inside), _tagged(text, start, end, inside, highlight)))
        previous_end = end
    ranked.sort(key=lambda each: each[:2])
    return [fragment for _, _, fragment in ranked[: highlight.fragment_count]]


def _fragment_start(text: str, begun_at: int, mark_start: int) -> int:
    """Return where a fragment starts: at a word within MARGIN before its first mark, or else at the mark."""
    earliest = max(begun_at, mark_start - MARGIN)
    if earliest == 0:
        return 0
    for place in range(earliest, mark_start):
        if text[place - 1].isspace() and not text[place].isspace():
            return place
    return mark_start


def _fragment_end(text: str, start: int, furthest: int) -> int:
    """The end of the last word that fits; `furthest` when one long word fills the fragment."""
    if furthest >= len(text):
        return len(text)
    place = furthest
    while place > start and not text[place].isspace():
        place -= 1
    return place if place > start + MARGIN + 1 else furthest


def _tagged(text: str, start: int, end: int, marks: Sequence[WordMark], highlight: Highlight) -> str:
    pieces = []
    for mark in marks:
        pre = highlight.pre_tags[mark.number % len(highlight.pre_tags)]
        post = highlight.post_tags[mark.number % len(highlight.post_tags)]
        pieces += [text[start : mark.start], pre, text[mark.start : mark.end], post]
        start = mark.end
    pieces.append(text[start:end])
    return "".join(pieces).strip()


def highlightings_of(
    query: Query, values: Values, analyzer_of: Callable[[str], Analyzer], searched: Mapping[str, Sequence[str]]
) -> Highlightings:
    """Build the collector of a query's highlights. `searched` is `FullText.searched` after matching."""
    asked, alias, wanted = highlights_of(query, values), query.source.alias, {}
    for name in {each.path.text for each in asked}:
        analyzer = analyzer_of(name)
        compared = [] if query.where is None else compared_words(query.where, name, alias, values, analyzer)
        wanted[name] = Wanted([*searched.get(name, ()), *compared])
    return Highlightings(asked, wanted, lambda name: analyzer_of(name).tokens)


def compared_words(where: Expression, name: str, alias: str | None, values: Values, analyzer: Analyzer) -> list[str]:
    """The words that a field is compared with, by `=`, `in`, `startsWith` and `endsWith`; not those under `not`."""
    words: list[str] = []
    waiting = [where]
    while waiting:
        node = waiting.pop()
        field, texts = _compared(node, values)
        if field is None:
            waiting.extend(() if isinstance(node, Not) else reversed(children(node)))
        elif field.without(alias).text == name:
            for text in texts:
                if is_call(node, "startsWith"):
                    words += (analyzer.part(text) + "*").split()
                elif is_call(node, "endsWith"):
                    words += ("*" + analyzer.part(text)).split()
                else:
                    words += [token.text for token in analyzer.tokens(text)]
    return words


def _compared(node: Expression, values: Values) -> tuple[Path | None, list[str]]:
    """The field that a condition compares and the texts that it may be; None for any other condition."""
    if isinstance(node, Comparison) and node.operator == "=" and isinstance(node.left, Path):
        field, operands = node.left, values.scalars([node.right])
    elif isinstance(node, In) and isinstance(node.value, Path):
        field, operands = node.value, values.scalars(node.options)
    elif (is_call(node, "startsWith") or is_call(node, "endsWith")) and isinstance(node.arguments[0], Path):
        field, operands = node.arguments[0], values.scalars([node.arguments[1]])
    else:
        return None, []
    return field, [operand for operand in operands if isinstance(operand, str)]


class Highlightings:
    """The highlights of one query, gathered result by result: `{field: {id or group key: [fragments]}}`."""

    def __init__(
        self, highlights: Sequence[Highlight], wanted: Mapping[str, Wanted], analyzer: Callable[[str], Analyze]
    ) -> None:
        """`wanted` has the tokens of the search by field, and `analyzer` returns the analyzer of a field."""
        self._highlights = highlights
        self._wanted = wanted
        self._analyzer = analyzer
        self.found: dict[str, dict[str, list[str]]] = {each.path.text: {} for each in highlights}

    def add(self, id: str, values_of: Callable[[str], Sequence[Any]]) -> None:
        """Highlight one result. values_of: gives the values of a field."""
        for highlight in self._highlights:
            name = highlight.path.text
            wanted = self._wanted.get(name)
            if wanted is None:
                continue
            texts = [value for value in values_of(name) if isinstance(value, str)]
            fragments: list[str] = []
            for text in texts:
                fragments += fragments_of(text, highlight, wanted, self._analyzer(name))
            if fragments:
                key = self._key(highlight, id, values_of)
                kept = fragments[: highlight.fragment_count]
                memory.hold(sum(memory.VALUE_SIZE_BYTES + len(each) for each in (key, *kept)))
                self.found[name].setdefault(key, []).extend(kept)

    def _key(self, highlight: Highlight, id: str, values_of: Callable[[str], Sequence[Any]]) -> str:
        if highlight.group_key is None:
            return id
        values = values_of(highlight.group_key)
        return str(values[0]) if values else id
