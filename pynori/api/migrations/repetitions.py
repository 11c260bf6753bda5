"""Compares a repeated call of a migration's function with the earlier one, whose result was not stored.

**Invariant:** given the same documents, a repeated call deletes nothing if the earlier one has deleted nothing. A
function that removes duplicates with a set of the values that it has seen would otherwise delete every document, after
a dry run or in a repeated step.
"""

from __future__ import annotations

import weakref
from collections.abc import Hashable
from typing import Final

from pynori.api.connected import Connected
from pynori.api.migrations.definitions import Migration
from pynori.api.migrations.history import key_of
from pynori.errors import InvalidArgument
from pynori.runtime.threadsafe.cache import LruCache

Reads = dict[str, int]  # by key, a hash of each document that a call has read through its step
_CALLS_MAX: Final = 50_000  # of one migration; the first ones are enough to tell
# The identity of the function, and its calls. The function itself may refer to the handle, and would keep it open.
_left_by_runs = LruCache[Hashable, tuple[int, dict[str, Reads]]](4 * _CALLS_MAX)


class Repetitions:
    """The calls of one migration on one handle that have deleted nothing, and are not committed."""

    def __init__(self, database: Connected, migration: Migration, is_dry_run: bool) -> None:
        """The dry run of another function starts afresh, so that it can show what a correction does."""
        self._key = (weakref.ref(database), key_of(migration))
        self._function = hash(getattr(migration.change, "__code__", None)) ^ id(migration.change)
        earlier_function, earlier_calls = _left_by_runs.pop(self._key) or (0, {})
        self._sparing = {} if is_dry_run and earlier_function != self._function else earlier_calls

    def note_sparing(self, key: str, reads: Reads) -> None:
        """Record that the call for a document has deleted nothing."""
        if key in self._sparing or len(self._sparing) < _CALLS_MAX:
            self._sparing[key] = reads

    def check_deleting(self, key: str, reads: Reads) -> None:
        """Raise InvalidArgument if an earlier call deleted nothing, and no document that both read has changed."""
        earlier = self._sparing.get(key)
        if earlier is not None and all(earlier[shared] == reads[shared] for shared in earlier.keys() & reads.keys()):
            raise InvalidArgument(
                "a migration's function may not delete what it has kept, given the same documents, in a dry run or in "
                "a step that was not stored. Keep its state in documents of the step, and use a fixed time instead of "
                "the clock. After a correction, define the function again and make a new dry run."
            )

    def note_commit(self, keys: list[str]) -> None:
        """Forget the calls whose results are stored."""
        for key in keys:
            self._sparing.pop(key, None)

    def close(self) -> None:
        """Leave the calls for the next run."""
        if self._sparing:
            _left_by_runs.put(self._key, (self._function, self._sparing), len(self._sparing))
