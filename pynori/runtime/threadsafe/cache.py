"""A bounded cache that any thread may use. To cache the results of a pure function, use `functools.lru_cache`."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable

from pynori.runtime.threadsafe.locking import Locked


class _Entry[Value]:
    """A cached value. Entries are hashed and compared by identity."""

    __slots__ = ("size", "value")

    def __init__(self, value: Value, size: int) -> None:
        self.value = value
        self.size = size


class LruCache[Key: Hashable, Value](Locked):
    """Keeps values up to a total size, and drops the least recently used ones first.

    A value has the size 1 unless `put` is given another, so that `size_max` is a number of values by default. The
    child of a fork starts with an empty cache, because another thread may have been in the middle of a change.
    """

    def __init__(self, size_max: int) -> None:
        super().__init__()
        self._size_max = size_max
        self._size = 0
        self._entries: dict[Key, _Entry[Value]] = {}
        # The most recently used entry is last. An OrderedDict crashes the interpreter if it changes while the `__eq__`
        # of one of its keys runs, so its keys are the entries, whose comparison runs no Python code.
        self._keys_by_use: OrderedDict[_Entry[Value], Key] = OrderedDict()

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: Key) -> Value | None:
        """Return the value of a key, or None if it is not cached."""
        with self._lock:
            entry = self._entries.get(key)
            if entry is None:
                return None
            self._keys_by_use.move_to_end(entry)
            return entry.value

    def items(self) -> list[tuple[Key, Value]]:
        """Return the keys with their values, the least recently used first."""
        with self._lock:
            return [(key, entry.value) for entry, key in self._keys_by_use.items()]

    def pop(self, key: Key) -> Value | None:
        """Remove the value of a key and return it, or None if it is not cached. No other caller gets that value."""
        with self._lock:
            entry = self._entries.pop(key, None)
            if entry is None:
                return None
            del self._keys_by_use[entry]
            self._size -= entry.size
            return entry.value

    def put(self, key: Key, value: Value, size: int = 1) -> None:
        """Replace the value of a key. A value that is larger than the whole cache only removes the old one."""
        entry = _Entry(value, size)
        with self._lock:
            self.pop(key)
            if size > self._size_max:
                return
            self._keys_by_use[entry] = key
            self._entries[key] = entry
            self._size += size
            while self._size > self._size_max:
                self._drop_oldest()

    def clear(self) -> None:
        """Remove all values."""
        with self._lock:
            self._entries = {}
            self._keys_by_use = OrderedDict()
            self._size = 0

    def _drop_oldest(self) -> None:
        entry, key = self._keys_by_use.popitem(last=False)
        self._entries.pop(key, None)
        self._size -= entry.size

    def _reset_after_fork(self) -> None:
        super()._reset_after_fork()
        self.clear()
