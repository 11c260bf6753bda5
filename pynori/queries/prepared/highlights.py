"""Tells the engine what to highlight in the results of a prepared query.

The engine reads a field from the stored document, so the field's path must consist of plain names. Other highlights,
and those with a `GroupKey` or an analyzer in Python, are collected by rows.py.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from pynori.queries.json_text import quoted
from pynori.queries.prepared.results import UNUSED_TIME
from pynori.queries.results.highlights import Highlight, compared_words, compares_words, highlighter_of, highlights_of
from pynori.queries.values import Values
from pynori.rql.ast import Parameter, included, walk

if TYPE_CHECKING:
    from pynori_core.plans import Highlighted

    from pynori.queries.prepared.index_plans import IndexPlans
    from pynori.rql.ast import Query

PLAIN_PATH: Final = re.compile(r"\w+(?:\.\w+)*")


class HighlightedFields:
    """A callable that returns the highlighted fields for the parameters of a request. Any thread may call it."""

    def __init__(self, query: Query, plans: IndexPlans) -> None:
        self._query = query
        self._plans = plans
        nodes = [node for call in included(query, "highlight") for node in walk(call)]
        self._has_parameters = any(isinstance(node, Parameter) for node in nodes)
        self._constant_highlights: list[Highlight] | None = None  # kept if they depend on nothing in the request
        # The words of comparisons such as `Name = "x"` are highlighted too. This is None if there are none.
        self._where = query.where if query.where is not None and compares_words(query.where) else None

    def __call__(self, parameters: dict[str, Any]) -> tuple[Highlighted, ...] | None:
        """Return the fields to highlight, or None if the engine cannot do so. Raise InvalidQuery if they are wrong."""
        compiler = self._plans.compiler
        values = Values(parameters, UNUSED_TIME)
        highlights = self._constant_highlights or highlights_of(self._query, values)
        if not self._has_parameters:
            self._constant_highlights = highlights
        searched_words = compiler.searched(values)
        fields: dict[str, Highlighted] = {}
        for highlight in highlights:
            name = highlight.path.text
            if name in fields or highlight.group_key is not None or not PLAIN_PATH.fullmatch(name):
                return None
            analyzer = compiler.analyzer(name)
            if analyzer.native is None:
                return None
            words = searched_words.get(name, [])
            if self._where is not None:
                words += compared_words(self._where, name, self._query.source.alias, values, analyzer)
            highlighter = highlighter_of(highlight, words, analyzer.native)
            json_key = quoted(name) + b":"
            document_path = tuple(name.encode().split(b"."))
            fields[name] = (json_key, document_path, highlighter)
        return tuple(fields.values())
