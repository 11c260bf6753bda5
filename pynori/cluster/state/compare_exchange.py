"""Reads, changes and watches the compare-exchange values of databases.

Such a value is stored in the cluster's state, under a key of its database, with the raft index of its last change. A
write names the index that it expects, and succeeds only if the value still has it. Reads use this node's copy of the
state, and writes are Raft commands. A *group* is the `values_id` of a database, under which its values are stored.

`cluster/model/compare_exchange.py` defines the stored forms.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

import msgspec

from pynori import limits
from pynori.cluster.consensus.store import Changed
from pynori.cluster.model.compare_exchange import (
    EXPIRY,
    GUARD_PREFIX,
    VALUES,
    ExchangeOutcome,
    StoredValue,
    check_key,
    expiring,
    group_of,
    read_all_stored,
    read_stored,
    value_place,
)
from pynori.cluster.model.records import RESTORED_AT, values_id
from pynori.cluster.state.replica import Replica
from pynori.errors import CompareExchangeKeyTooBig, DatabaseDoesNotExist, InvalidArgument
from pynori.runtime.time.clock import Clock, wire_ticks

COUNTS = "compare_exchange_counts"


class ObjectOnly(msgspec.Struct):
    """What clients have given for a value, without its metadata."""

    object: msgspec.Raw = msgspec.field(name="Object", default=msgspec.Raw(b"null"))


class CompareExchange:
    """Reads and changes the values of all databases. `Replica.propose_once` explains the argument `request`."""

    def __init__(self, replica: Replica, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock
        self._watchers: dict[str, list[Callable[[], None]]] = {}  # by `values_id`
        self._unchanged_since: dict[str, int] = {}  # likewise
        self._unchanged_lock = threading.Lock()  # Queries ask from their threads.

    def get(self, db: str, key: str) -> StoredValue | None:
        """The value under a key of a database, as this node has it."""
        data = self._replica.store.get(VALUES, value_place(self._replica.record(db), check_key(key)))
        return None if data is None else read_stored(data)

    def restored_guard(self, db: str, id: str) -> int:
        """Return the index of a document's guard if a restore has created it, and otherwise 0.

        The document's change vector does not name such an index, so a client cannot know it.
        """
        record = self._replica.record(db)
        if RESTORED_AT not in record:
            return 0
        data = self._replica.store.get(VALUES, value_place(record, GUARD_PREFIX + id))
        if not data:
            return 0
        index = read_stored(data).index
        return index if index <= record[RESTORED_AT] else 0

    def object_text(self, db: str, key: str) -> bytes | None:
        """Return the JSON of the object under a key, as scripts get it, or None if there is none.

        An invalid key, or a database that is being deleted, also gives None.
        """
        try:
            stored = self.get(db, key)
        except InvalidArgument, CompareExchangeKeyTooBig, DatabaseDoesNotExist, UnicodeEncodeError:
            return None
        return None if stored is None else bytes(msgspec.json.decode(stored.value, type=ObjectOnly).object)

    def watch(self, group: str, watcher: Callable[[], None]) -> Callable[[], None]:
        """Call `watcher` whenever values of a group have changed. Return a function that ends the watch."""
        watchers = self._watchers.setdefault(group, [])
        watchers.append(watcher)

        def stop() -> None:
            if watcher in watchers:
                watchers.remove(watcher)
                if not watchers:
                    del self._watchers[group]

        return stop

    def unchanged_since(self, group: str) -> int:
        """Return a raft index since which the values of a group have not changed. Any thread may call this."""
        with self._unchanged_lock:  # An index that was read before a change must not be stored after it.
            return self._unchanged_since.setdefault(group, self._replica.raft_index)

    def changed(self, changed: Changed) -> None:
        """Tell the watchers of the groups whose values have changed. This is called for every change of the state.

        After a snapshot, `changed` lists only the small tables, so a group's count stands for its values.
        """
        counts = self._replica.tables[COUNTS]  # a deleted database has none
        groups = {group_of(key) for table, key in changed if table == VALUES}
        with self._unchanged_lock:
            for group in groups | {key for table, key in changed if table == COUNTS}:
                self._unchanged_since.pop(group, None)
        groups |= {key for table, key in changed if table == COUNTS and key in counts}
        for group in groups & self._watchers.keys():
            for watcher in tuple(self._watchers[group]):
                watcher()

    def scan(self, db: str, prefix: str, skip: int, count: int, after: str = "") -> list[StoredValue]:
        """Return up to `count` values whose keys begin with `prefix`, in key order.

        The page begins after the key `after`, and skips `skip` further values.
        """
        return read_all_stored(self.rows(db, prefix, skip, count, after))

    def rows(self, db: str, prefix: str, skip: int, count: int, after: str = "") -> list[bytes]:
        """Return the values of `scan` as they are stored."""
        record = self._replica.record(db)
        start = value_place(record, after) + "\0" if after else ""
        return self._replica.store.page(VALUES, value_place(record, prefix), skip, count, start)

    def count(self, db: str) -> int:
        """How many values a database has."""
        counted = self._replica.tables["compare_exchange_counts"].get(values_id(self._replica.record(db)))
        return 0 if counted is None else int(counted)

    async def put(
        self, db: str, key: str, index: int, value: bytes, expires: int = 0, request: str = ""
    ) -> ExchangeOutcome:
        """Write a value if its present index is `index`, or if that is 0 and there is none.

        `value` is JSON text. `expires` is in ticks, and 0 means never.
        """
        fields = {"database": db, "key": check_key(key), "index": index, "value": value.decode(), "expires": expires}
        _, outcome = await self._replica.propose_once(request, "compare_exchange.put", fields, 2)
        assert isinstance(outcome, ExchangeOutcome)
        return outcome

    async def delete(self, db: str, key: str, index: int, request: str = "") -> ExchangeOutcome:
        """Remove a value if its present index is `index`."""
        fields = {"database": db, "key": check_key(key), "index": index}
        _, outcome = await self._replica.propose_once(request, "compare_exchange.delete", fields)
        assert isinstance(outcome, ExchangeOutcome)
        return outcome

    async def expire(self) -> int:
        """Remove the expired values, a bounded number with each command, and return how many there were."""
        until = wire_ticks(self._clock.now())
        removed = 0
        # Check locally first, because nearly always nothing is due, and no command is needed.
        while any(expiring(key)[0] <= until for key, _ in self._replica.store.scan(EXPIRY, "", limit=1)):
            fields = {"until": until, "count_max": limits.COMPARE_EXCHANGE_EXPIRE_STEP}
            _, count = await self._replica.driver.propose("compare_exchange.expire", fields)
            removed += count
        return removed
