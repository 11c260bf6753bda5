"""Matches regular expressions against the terms of a field, in bounded time.

Clients write the patterns, and a short pattern can keep Python's own engine busy for hours. So the JavaScript engine,
whose time is bounded, runs a pattern over many terms in one call. The dialect is JavaScript's, which equals .NET's for
what queries use. A pattern may match anywhere within a term, case-insensitively unless the field is exact.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from pynori_core.index import Matches

from pynori.limits import QUERY_PATTERN_TERMS_STEP
from pynori.queries.match import ids

if TYPE_CHECKING:
    from pynori_core.index import IndexField, IndexSnapshot

# Takes a pattern and strings, and returns for each string whether the pattern occurs in it.
Finder = Callable[[str, Sequence[str]], Sequence[bool]]
IGNORE_CASE: Final = "(?i)"


class RegularExpressions:
    """Matches entries by a pattern over their terms."""

    def __init__(self, snapshot: IndexSnapshot, find: Finder) -> None:
        self._snapshot = snapshot
        self._find = find

    def matching(self, field: IndexField, pattern: str, within: Matches | None) -> Matches:
        """Entries of `within` with a term that the pattern fits. Raises InvalidQuery if it is not valid."""
        choose = self._chooser(field, pattern)
        return self._snapshot.terms_chosen(field.number, choose, QUERY_PATTERN_TERMS_STEP, within=within)

    def occurs(self, field: IndexField, pattern: str, texts: Sequence[str]) -> bool:
        """Whether the pattern fits one of some texts of a field."""
        return any(self._chooser(field, pattern)(texts))

    def _chooser(self, field: IndexField, pattern: str) -> Callable[[Sequence[str]], Sequence[bool]]:
        return partial(self._find, pattern if field.exact else IGNORE_CASE + pattern)

    def matching_ids(self, pattern: str, within: Matches) -> Matches:
        """Entries of `within` whose document has an id that the pattern fits."""
        return ids.chosen(self._snapshot, partial(self._find, IGNORE_CASE + pattern), within)


def unescape(text: str) -> str:
    """The text without the backslashes that escape its characters."""
    return re.sub(r"(?s)\\(.)", r"\1", text) if "\\" in text else text
