"""Notices that the function of a migration remembers calls whose results were discarded.

A function that removes duplicates with a set of the values that it has seen would delete every document when it is
called again, after a dry run or in a repeated step. So once its variables have changed, a repeated call may delete
only if the earlier call for that document did.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Final

from pynori.api.migrations.fingerprints import fingerprint_of, globals_of
from pynori.errors import InvalidArgument
from pynori.runtime.threadsafe.cache import LruCache

_KEYS_MAX: Final = 50_000  # of one function; the first ones are enough to tell
# By the state in which discarded calls have left a function: the keys for which they deleted nothing.
_sparing_keys = LruCache[Hashable, frozenset[str]](4 * _KEYS_MAX)


class FunctionState:
    """The variables that a function has captured, and the global containers that it names, during one run."""

    def __init__(self, function: Callable[..., object]) -> None:
        self._function = function
        self._initial = self._describe()
        self._discarded_keys = _sparing_keys.get(self._initial) or frozenset()
        self._pending_keys: set[str] = set()  # of the calls that deleted nothing, and are not committed

    def _describe(self) -> Hashable:
        containers = [value for value in globals_of(self._function).values() if isinstance(value, set | dict | list)]
        return fingerprint_of(self._function), tuple((id(container), len(container)) for container in containers)

    def note_call(self, key: str, has_deleted: bool) -> None:
        """Record a call. Raises InvalidArgument if it has deleted something, and a discarded one had not."""
        if has_deleted and key in self._discarded_keys:
            raise InvalidArgument(
                "a migration's function may not delete documents while its variables remember a dry run or a step that "
                "was not stored. Keep such state in documents, with step.get() and step.put(), or reset the variables."
            )
        if not has_deleted and len(self._pending_keys) < _KEYS_MAX:
            self._pending_keys.add(key)

    def note_commit(self, last_key: str) -> None:
        """Record that the calls up to a key are stored."""
        self._pending_keys.clear()
        if all(key <= last_key for key in self._discarded_keys):
            self._discarded_keys = frozenset()

    def note_discarded_calls(self) -> None:
        """Record that the calls since the last commit are not stored."""
        if not (self._pending_keys or self._discarded_keys):
            return
        if (present := self._describe()) != self._initial:
            self._discarded_keys |= self._pending_keys
            _sparing_keys.put(present, self._discarded_keys, len(self._discarded_keys))
        self._pending_keys.clear()
