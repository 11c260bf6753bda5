"""Makes the results of a prepared query with `debug=entries`: the terms of the entries that the engine has found."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori_core.index import Ordered

from pynori.limits import QUERY_PREPARED_SIZE_BYTES_MAX
from pynori.queries.match.native import require
from pynori.queries.results.by_terms import entries_json

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot


def list_entries(index: IndexSnapshot, entries: list[int], *, are_groups: bool) -> bytes:
    """Return the results with commas between them. Raise NotNative if they are too large for one response.

    `entries` are the numbers of the page's entries. `are_groups` is true for a map-reduce index, which stores the JSON
    of a group with each entry.
    """
    groups: list[bytes | None] = [None] * len(entries)
    if are_groups:
        groups = [group or b"{}" for group in index.stored(Ordered.of(entries))]
    results = b",".join(entries_json(index, entries, groups))
    require(len(results) <= QUERY_PREPARED_SIZE_BYTES_MAX)
    return results
