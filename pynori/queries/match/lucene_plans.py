"""Translates a query in Lucene's syntax into a condition of a native plan, for each request.

It takes words, prefixes and exact phrases in full-text fields, with any clauses and boosts. Everything else raises
NotNative, and is matched by fulltext.py. The parts of a condition keep the order in which that module scores them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from pynori_core.plans import NotNative

from pynori.queries.match import lucene
from pynori.rql.ast import Expression, Path

if TYPE_CHECKING:
    from pynori_core.plans import Condition

TEXT_LENGTH_MAX: Final = 512  # characters; a text is parsed on the event loop, without a deadline

# The number of a full-text field, and the engine's number for its analyzer.
TextField = tuple[int, int]


class LuceneTranslator:
    """A callable that returns the condition for the text of one `lucene()`. Any thread may call it.

    `find_field` returns the field at a path, or raises NotNative.
    """

    def __init__(self, path: Expression, find_field: Callable[[Expression], TextField]) -> None:
        self._field = find_field(path)
        self._find_field = find_field

    def __call__(self, text: object) -> Condition:
        if not isinstance(text, str) or len(text) > TEXT_LENGTH_MAX:
            raise NotNative
        return self._translate(lucene.parse(text), self._field)

    def _translate(self, node: lucene.Node, field: TextField) -> Condition:
        if isinstance(node, lucene.Term) or (isinstance(node, lucene.Phrase) and node.slop == 0):
            return "search", *field, (node.text,), False, "equal"
        if isinstance(node, lucene.Pattern) and node.text.endswith("*"):
            return "search", *field, (node.text[:-1],), False, "prefix"
        if isinstance(node, lucene.Clauses):
            return self._translate_clauses(node, field)
        if isinstance(node, lucene.Boosted):
            return "boost", self._translate(node.node, field), (node.factor,), False
        if isinstance(node, lucene.InField):
            return self._translate(node.node, self._find_field(Path(tuple(node.field.split(".")))))
        raise NotNative

    def _translate_clauses(self, node: lucene.Clauses, field: TextField) -> Condition:
        required = []
        optional = []
        excluded = []
        for occur, clause in node.clauses:
            condition = self._translate(clause, field)
            if occur is lucene.Occur.MUST:
                required.append(condition)
            elif occur is lucene.Occur.SHOULD:
                optional.append(condition)
            else:
                excluded.append(("not", condition))
        wanted: Condition = ("any", tuple(optional))
        if required:
            wanted = ("clauses", tuple(required), wanted)
        return ("clauses", (wanted, *excluded), None) if excluded else wanted
