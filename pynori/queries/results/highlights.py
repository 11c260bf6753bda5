"""Highlighting: cuts out the pieces of a text that hold the words of a search, with tags around the words.

The field's own analyzer cuts the text into tokens and says where each one stood. So the tags stand where the search has
matched. This module finds out what a query asks for and which words it looks for. The engine cuts the fragments
(`pynori_core/plans/fragments.pyx`).
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec
from pynori_core.plans import Highlighter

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
    walk,
)
from pynori.rql.functions import misused
from pynori.text.analyzers import Analyzer
from pynori.text.tokenizers import Token

# One colour for each word of the search, in order. With more words, the colours repeat.
COLOURS = (
    "yellow", "lawngreen", "aquamarine", "magenta", "palegreen", "coral", "wheat", "khaki", "lime", "deepskyblue",
    "deeppink", "salmon", "peachpuff", "violet", "mediumpurple", "palegoldenrod", "darkkhaki", "springgreen",
    "turquoise", "powderblue",
)  # fmt: skip
PRE_TAGS = tuple(f'<b style="background:{colour}">' for colour in COLOURS)
POST_TAGS = ("</b>",)
FRAGMENT_LENGTH_MIN = 18  # Enough for a highlighted word and its margins.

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
    return [_highlight_of_call(call, query.source.alias, values) for call in included(query, "highlight")]


def _highlight_of_call(call: Call, alias: str | None, values: Values) -> Highlight:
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


def highlighter_of(highlight: Highlight, words: Iterable[str], analyzer: int | Analyze) -> Highlighter:
    """Return what cuts the fragments of a highlight. In `words`, `*` is any letters and `?` is any one letter."""
    return Highlighter(
        words,
        analyzer,
        QUERY_HIGHLIGHT_SIZE_MAX,
        min(highlight.fragment_length, sys.maxsize),
        highlight.fragment_count,
        highlight.pre_tags,
        highlight.post_tags,
    )


def highlighters_of(
    query: Query, values: Values, analyzer_of: Callable[[str], Analyzer], searched: Mapping[str, Sequence[str]]
) -> list[tuple[Highlight, Highlighter]]:
    """Return each highlight of a query with its highlighter. `searched` is `FullText.searched` after matching."""
    highlighters = []
    for highlight in highlights_of(query, values):
        name = highlight.path.text
        analyzer = analyzer_of(name)
        words = list(searched.get(name, ()))
        if query.where is not None:
            words += compared_words(query.where, name, query.source.alias, values, analyzer)
        analyze = analyzer.tokens if analyzer.native is None else analyzer.native
        highlighters.append((highlight, highlighter_of(highlight, words, analyze)))
    return highlighters


def highlightings_of(
    query: Query, values: Values, analyzer_of: Callable[[str], Analyzer], searched: Mapping[str, Sequence[str]]
) -> Highlightings:
    """Build the collector of a query's highlights."""
    return Highlightings(highlighters_of(query, values, analyzer_of, searched))


def compares_words(where: Expression) -> bool:
    """Return whether a condition has any part in which `compared_words` might find words."""
    return any(
        isinstance(node, Comparison | In) or is_call(node, "startsWith") or is_call(node, "endsWith")
        for node in walk(where)
    )


def compared_words(where: Expression, name: str, alias: str | None, values: Values, analyzer: Analyzer) -> list[str]:
    """The words that a field is compared with, by `=`, `in`, `startsWith` and `endsWith`; not those under `not`."""
    words: list[str] = []
    pending_nodes = [where]
    while pending_nodes:
        node = pending_nodes.pop()
        field, texts = _compared(node, values)
        if field is None:
            pending_nodes.extend(() if isinstance(node, Not) else reversed(children(node)))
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

    def __init__(self, highlighters: Sequence[tuple[Highlight, Highlighter]]) -> None:
        self._highlighters = highlighters
        self.found: dict[str, dict[str, list[str]]] = {highlight.path.text: {} for highlight, _ in highlighters}

    def add(self, id: str, values_of: Callable[[str], Sequence[Any]]) -> None:
        """Highlight one result. values_of: gives the values of a field."""
        for highlight, highlighter in self._highlighters:
            name = highlight.path.text
            fragments: list[str] = []
            for value in values_of(name):
                if isinstance(value, str) and len(fragments) < highlight.fragment_count:
                    fragments += highlighter.fragments(value)
            if fragments:
                key = self._key(highlight, id, values_of)
                shown = fragments[: highlight.fragment_count]
                memory.hold(sum(memory.VALUE_SIZE_BYTES + len(text) for text in (key, *shown)))
                self.found[name].setdefault(key, []).extend(shown)

    def _key(self, highlight: Highlight, id: str, values_of: Callable[[str], Sequence[Any]]) -> str:
        if highlight.group_key is None:
            return id
        values = values_of(highlight.group_key)
        return str(values[0]) if values else id
