"""A disk in memory for simulations: its syncs take time, it can be full or hang, and it can crash."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from pynori_core.base import DiskFull, EngineError

from pynori.keyvalue.types import Scheduler

_HANG_CHECK_S = 0.1
_Stores = dict[int, dict[bytes, bytes]]
_Change = tuple[int, bytes, bytes | None, bytes | None]  # store, key, value, and the end of a range that is deleted


class _Batch:
    def __init__(self) -> None:
        self.changes: list[_Change] = []

    def put(self, store: int, key: bytes, value: bytes) -> None:
        self.changes.append((store, key, value, None))

    def delete(self, store: int, key: bytes) -> None:
        self.changes.append((store, key, None, None))

    def delete_range(self, store: int, start: bytes, end: bytes) -> None:
        self.changes.append((store, start, None, end))


class _Cursor:
    def __init__(self, items: list[tuple[bytes, bytes, int]]) -> None:
        self._items = iter(items)

    def __iter__(self) -> Iterator[tuple[bytes, bytes, int]]:
        return self._items

    def close(self) -> None:
        self._items = iter(())


class MemoryDisk:
    """Implements the `Disk` protocol of `types.py`. Reads see `stores`, and `_durable` has the synced data."""

    def __init__(self, loop: Scheduler, delay_s: Callable[[], float]) -> None:
        """Create an empty disk. `delay_s` is called for the duration of each sync."""
        self.loop, self._delay_s = loop, delay_s
        self.batch = _Batch()
        self.is_full = False
        self.is_hanging = False  # no sync ends meanwhile
        self.stores: _Stores = {}
        self._durable: _Stores = {}
        self._unsynced: list[list[_Change]] = []
        self._synced: Callable[[EngineError | None], None] = lambda error: None

    def crash(self, kept_count: int = 0) -> MemoryDisk:
        """Return the disk as a crash would leave it: with the synced data and the first `kept_count` unsynced batches.

        This disk stays unchanged.
        """
        disk = MemoryDisk(self.loop, self._delay_s)
        for stores in (disk.stores, disk._durable):
            stores.update({store: dict(items) for store, items in self._durable.items()})
            for changes in self._unsynced[:kept_count]:
                _apply(stores, changes)
        return disk

    def write(self) -> None:
        changes, self.batch.changes = self.batch.changes, []
        if changes:
            self._unsynced.append(changes)
            _apply(self.stores, changes)

    def listen(self, synced: Callable[[EngineError | None], None]) -> None:
        self._synced = synced

    def sync(self) -> None:
        count = len(self._unsynced)

        def end() -> None:
            if self.is_hanging:
                self.loop.call_later(_HANG_CHECK_S, end)
                return
            if self.is_full:
                self._synced(DiskFull("No space left on device"))
                return
            self.make_durable(count)
            self._synced(None)

        self.loop.call_later(self._delay_s(), end)

    def make_durable(self, count: int | None = None) -> None:
        """Make the oldest `count` unsynced batches durable, or all of them if `count` is None."""
        for changes in self._unsynced[:count]:
            _apply(self._durable, changes)
        del self._unsynced[:count]

    def is_stalled(self) -> bool:
        return False

    def get(self, store: int, key: bytes) -> bytes | None:
        items = self.stores.get(store)
        return None if items is None else items.get(key)

    peek = get

    def warm(self, store: int, key: bytes, then: Callable[[], object]) -> None:
        self.loop.call_later(self._delay_s(), then)

    def scan(self, store: int, start: bytes, end: bytes, *, reverse: bool = False) -> _Cursor:
        items = self.stores.get(store, {})
        return _Cursor([(key, items[key], 0) for key in sorted(_between(items, start, end), reverse=reverse)])


def _between(items: dict[bytes, bytes], start: bytes, end: bytes) -> list[bytes]:
    return [key for key in items if key >= start and (not end or key < end)]


def _apply(stores: _Stores, changes: list[_Change]) -> None:
    for store, key, value, end in changes:
        items = stores.setdefault(store, {})
        if value is not None:
            items[key] = value
        else:
            deleted_keys = [key] if end is None else _between(items, key, end)
            for deleted in deleted_keys:
                items.pop(deleted, None)
