"""Tests the whole of strings that are longer than an index keeps, for `endsWith()` and `regex()`.

The term of such a string is *cut*: it has the beginning and a hash. The document of its entry is read, and the hash
shows which of the document's strings the term stands for. A string that the index has computed is in no document, so
the query is refused.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

import msgspec
from pynori_core.index import Matches

from pynori.errors import LimitExceeded
from pynori.limits import QUERY_TEXT_PART_SIZE_BYTES_MAX
from pynori.queries.json_text import decode, encode, fields_of
from pynori.runtime.scheduling import jobs
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexField

    from pynori.queries.match.view import IndexView

TextsTest = Callable[[Sequence[str]], bool]  # whether one of the texts passes

_CUT_SIZE_BYTES_MIN: Final = QUERY_TEXT_PART_SIZE_BYTES_MAX - 3  # A term is cut between two characters.
_JSON_SIZE_BYTES_MIN: Final = _CUT_SIZE_BYTES_MIN // 2  # Lower case can make a text longer, but not twice as long.
_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


class LongTexts:
    """Corrects what an index has found in a field that has cut terms."""

    def __init__(self, view: IndexView, documents: DocumentSnapshot) -> None:
        self._view = view
        self._documents = documents

    def corrected(self, found: Matches, field: IndexField, within: Matches | None, passes: TextsTest) -> Matches:
        """Return the entries of `within` whose whole texts pass. `found` is the verdict of the index's terms."""
        cut = self._view.snapshot.cut(field.number, within=within)
        if not len(cut):
            return found
        entries = jobs.checked(zip(cut, self._view.snapshot.documents(cut), strict=True))
        passed = [entry for entry, id in entries if passes(self._texts_of(Matches.of([entry]), id, field))]
        return found.minus(cut).union(Matches.of(passed))

    def _texts_of(self, entry: Matches, id: str, field: IndexField) -> list[str]:
        """Return the whole texts of an entry's field, in the letter case of its terms."""
        snapshot = self._view.snapshot
        values = snapshot.values(entry, field.number)[0]
        terms = [value if isinstance(value, str) else encode(value).decode() for value in values if value is not None]
        short = [term for term in terms if not _is_long(term)]
        whole: set[str] = set()
        document = None if self._view.reduced else self._documents.get(id)
        for stored in _long_values(b"" if document is None else document.json):
            texts = filter(_is_long, _spellings(stored, field))
            whole.update(text for text in texts if len(snapshot.equal(field.number, text, within=entry)))
            if len(short) + len(whole) == len(terms):
                return [*short, *whole]
        if self._view.is_stale:  # The document may have changed, and the result says so.
            return [*short, *whole]
        raise LimitExceeded(
            f"endsWith() and regex() cannot test a string that the index {self._view.name} has computed for {id}, "
            f"since it has more bytes than QUERY_TEXT_PART_SIZE_BYTES_MAX ({QUERY_TEXT_PART_SIZE_BYTES_MAX}). "
            "Test it in a filter clause, or index a shorter part of it."
        )


def _spellings(stored: str, field: IndexField) -> set[str]:
    """Return the texts that a field may have made of a string. Only some analyzers keep its letter case."""
    if field.text:
        return {stored, lower(stored)}
    return {stored if field.exact else lower(stored)}


def _is_long(text: str) -> bool:
    return len(text.encode()) >= _CUT_SIZE_BYTES_MIN


def _long_values(json: bytes) -> Iterator[str]:
    """Yield the strings within some JSON that may be cut, and its objects as the text by which they are indexed."""
    pending = [json]
    while pending:
        value = pending.pop()
        if len(value) < _JSON_SIZE_BYTES_MIN:
            continue
        if value.startswith(b'"'):
            yield decode(value)
        elif value.startswith(b"["):
            pending.extend(map(bytes, _items(value)))
        elif value.startswith(b"{"):
            pending.extend(map(bytes, fields_of(value).values()))
            yield value.decode()
