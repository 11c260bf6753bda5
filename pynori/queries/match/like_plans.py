"""Computes the search words of a `moreLikeThis()` for a native plan, once for each request.

more_like_this.py chooses the *telling* words, those most characteristic of the *source* document. Here that runs while
the plan is bound to a request's parameters, which may happen on the event loop without a deadline. So this module takes
only small sources in indexes of moderate size, and raises NotNative for all others.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.plans import NotNative

from pynori.queries.match import ids
from pynori.queries.match.fulltext import tokens_of
from pynori.queries.match.more_like_this import Likeness, read_call, telling_words, wanted_fields
from pynori.queries.values import UNUSED_TIME, Values
from pynori.rql.ast import Call, Comparison, Expression

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexField, IndexSnapshot, Matches
    from pynori_core.plans import Condition

    from pynori.text.analyzers import Analyzer

SOURCE_SIZE_BYTES_MAX: Final = 16_384  # of the JSON of the source, and of that of the stop words
SOURCE_ENTRIES_MAX: Final = 16  # The most entries that the source may have in the index.
INDEX_ENTRIES_MAX: Final = 200_000  # A limit, because the entries of every word of the source are counted.


class PlannedLikeness:
    """A callable that returns the condition of one `moreLikeThis()`, apart from the exclusion of its source.

    The call's source is a value, or `id() =` a value. Any thread may call this object.
    """

    def __init__(self, call: Call, analyzer: Callable[[str], Analyzer], documents_parameter: str) -> None:
        """`documents_parameter` is the name of the parameter that has the query's snapshot of the documents."""
        self._call = call
        self._analyzer = analyzer
        self._documents_parameter = documents_parameter

    def __call__(self, snapshot: IndexSnapshot, parameters: dict[str, Any]) -> Condition:
        values = Values(parameters, UNUSED_TIME)
        source_argument = self._call.arguments[0]
        if snapshot.entry_count > INDEX_ENTRIES_MAX:
            raise NotNative
        if not isinstance(source_argument, Comparison):
            json = values.of(source_argument)
            if not isinstance(json, str) or len(json) > SOURCE_SIZE_BYTES_MAX:
                raise NotNative
        match = partial(_match_id, snapshot, values)
        load = partial(_load, parameters[self._documents_parameter])
        source, options, stop_words = read_call(self._call, values, snapshot, match, load)
        if len(source.entries) > SOURCE_ENTRIES_MAX:
            raise NotNative
        fields = wanted_fields(snapshot, options)
        for field in fields:
            # The words of a field that a map has computed would be counted from their postings.
            if field.text and not source.texts(field.name) and snapshot.exists(field.number, within=source.entries):
                raise NotNative
        words = telling_words(snapshot, fields, source, options, stop_words, self._tokens)
        return Likeness(snapshot, words, source).condition()

    def _tokens(self, field: IndexField, text: str) -> list[str]:
        if field.text and self._analyzer(field.name).native is None:  # In Python, a small source may take long too.
            raise NotNative
        return tokens_of(self._analyzer, field, text)


def _load(documents: DocumentSnapshot, id: str) -> dict[str, Any] | None:
    stored = documents.get(id)
    if stored is None:
        return None
    json = stored.json
    if len(json) > SOURCE_SIZE_BYTES_MAX:
        raise NotNative
    document: dict[str, Any] = msgspec.json.decode(json)
    return document


def _match_id(snapshot: IndexSnapshot, values: Values, condition: Expression) -> Matches:
    assert isinstance(condition, Comparison)
    return ids.among(snapshot, [values.scalar(condition.right)])
