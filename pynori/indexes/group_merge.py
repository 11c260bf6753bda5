"""Merges the groups of a sharded map-reduce index into one index in memory, which a query then reads.

Each shard has only a *part* of a group: the key, and the rows that come from its own documents (`group_parts.py`). This
module feeds the parts of all shards to an ordinary reduce feeder, which reduces them to the final results. A group
takes the place of a document there, so replacing a part reduces only its group again.
"""

from __future__ import annotations

from bisect import bisect_right
from contextlib import closing
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple

from pynori_core.index import IndexStore

from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.auto_reduce_feeder import AutoReduceFeeder
from pynori.indexes.feeders import maps_for
from pynori.indexes.group_parts import Part
from pynori.indexes.kept_parts import KeptParts
from pynori.indexes.reduce_feeder import StaticReduceFeeder
from pynori.indexes.reducers import make_reducer
from pynori.indexes.tables import Definition
from pynori.limits import INDEX_ERRORS_KEPT_MAX, MIB
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori.documents.database import Database

ROWS_PER_ID_MAX: Final = 65_536  # The engine takes no more for one document.
COMMIT_SIZE_BYTES: Final = 256 * MIB  # The parts of many shards may not fit into one transaction.
# A merge must not wait for a slow reader. The pages that one retains count in `size_bytes`, which the cache bounds.
SCRATCH_BYTES_MAX: Final = 1 << 50
LATE_ENTRIES_MAX: Final = 5_000  # Each query sorts them, so with more the next change leads to a whole merge.
DIGEST_SIZE_BYTES: Final = 16  # A shorter key is its own id, so that an update writes fewer pages, and in their order.
GROUP_NUMBER_DIGITS: Final = 16  # The id of a result begins with them.


class MergedGroups(NamedTuple):
    """An index in memory, with the facts of one commit. Its memory is freed when nothing refers to it."""

    store: IndexStore
    declared_fields: frozenset[str] | None
    size_bytes: int
    parts: KeptParts  # for the next merge, which changes them
    group_count: int
    failed_count: int
    failures: dict[str, list[str]]  # as in `GroupFeeder`
    errors: list[str]
    takes_changes: bool  # False if it has rows or failures that a later merge could not replace, or many late entries
    keys: list[bytes]  # in the order in which the engine has numbered the groups, from 1
    last_early_entry: int  # The entries up to it are in the order of their keys, and the others are *late*.
    late_count: int

    def key_of(self, result_id: str) -> bytes:
        """Return the key of the group to which a result belongs."""
        return self.keys[int(result_id[:GROUP_NUMBER_DIGITS], 16) - 1]


class GroupMerge:
    """One update of merged groups. Its methods block, and may use different threads, one at a time.

    A group whose reduce fails has no result, as in an unsharded database.
    """

    def __init__(self, definition: Definition, database: Database, earlier: MergedGroups | None) -> None:
        self._database = database
        self._failures = dict(earlier.failures) if earlier else {}
        self._feeder = _make_feeder(definition, database)
        self._feeder.failures = self._failures
        self._store = earlier.store if earlier else IndexStore.create(None, scratch_bytes_max=SCRATCH_BYTES_MAX)
        self._keys = earlier.keys if earlier else []  # Queries of earlier commits share it, so it may only grow.
        self._failed_vector_count = 0
        self._is_whole = earlier is None
        self._last_early_entry = earlier.last_early_entry if earlier else 0
        self._added_count = 0
        self._has_long_parts = False
        self.parts = earlier.parts if earlier else KeptParts()

    def _begin(self) -> None:
        self._writer = self._store.write()
        self._feeder.start(self._writer)
        self._groups = self._feeder.groups
        count = len(self._keys)
        while count and not self._groups.rows(self._keys[count - 1]):  # The engine numbers on from the last live group.
            count -= 1
        if count < len(self._keys):
            self._keys = self._keys[:count]

    def add(self, id_prefix: str, part: Part) -> None:
        """Add a part that will never be replaced."""
        self._added_count += 1
        self.replace(f"{id_prefix}{self._added_count:08x}", part)

    def replace(self, id: str, part: Part | None) -> None:
        """Replace the part that has an id. None removes it. The ids must ascend with the shards."""
        self.parts.replace(id, part)

    def finish(self) -> MergedGroups:
        """Reduce the groups whose parts have changed, and commit."""
        self._begin()
        for key in jobs.checked(sorted(self.parts.changed_keys)):
            if self._writer.changed_bytes > COMMIT_SIZE_BYTES:
                self._commit()
                self._begin()
            self._put_group(key)
        self.parts.changed_keys.clear()
        return self._commit()

    def _put_group(self, key: bytes) -> None:
        id = key.hex() if len(key) < DIGEST_SIZE_BYTES else blake2b(key, digest_size=DIGEST_SIZE_BYTES).hexdigest()
        rows = self.parts.take_rows(key)
        group_count = self._groups.group_count
        if len(rows) <= ROWS_PER_ID_MAX:
            self._groups.put(id, rows)
        else:
            self._put_long_group(id, rows)
        if self._groups.group_count > group_count:
            self._keys.append(key)

    def _put_long_group(self, id: str, rows: list[tuple[bytes, bytes]]) -> None:
        self._has_long_parts = True
        for start in range(0, len(rows), ROWS_PER_ID_MAX):
            self._groups.put(f"{id}/{start}" if start else id, rows[start : start + ROWS_PER_ID_MAX])

    def _commit(self) -> MergedGroups:
        with closing(self._database.snapshot()) as documents, self._writer as writer:
            reduced = self._feeder.finish(writer, documents)
            writer.merge()
            # A later commit may fail for the same vectors again, so a sum could be too high.
            self._failed_vector_count = max(self._failed_vector_count, self._feeder.failed_vector_count)
            errors = [message for *_, message in reduced.errors]
            errors += [message for messages in self._failures.values() for message in messages]
            size_bytes = max(writer.size_before_bytes, writer.changed_bytes, self._store.statistics()["scratch_bytes"])
            group_count = self._groups.group_count
            writer.publish()
        with self._store.read() as snapshot:
            entries = snapshot.all()
        if self._is_whole and entries:
            self._last_early_entry = entries[len(entries) - 1]
        late_count = len(entries) - bisect_right(entries, self._last_early_entry)
        return MergedGroups(
            self._store,
            self._feeder.declared_fields,
            size_bytes + self.parts.size_bytes + self.parts.counted_bytes,
            self.parts,
            group_count,
            len(self._failures) + self._failed_vector_count,
            self._failures,
            list(dict.fromkeys(errors))[:INDEX_ERRORS_KEPT_MAX],
            takes_changes=not (self._has_long_parts or self._failed_vector_count or late_count > LATE_ENTRIES_MAX),
            keys=self._keys,
            last_early_entry=self._last_early_entry,
            late_count=late_count,
        )


def _make_feeder(definition: Definition, database: Database) -> AutoReduceFeeder | StaticReduceFeeder:
    if isinstance(definition, AutoIndexDefinition):
        return AutoReduceFeeder(definition, takes_parts=True)
    maps = maps_for(definition, database)
    reducer = make_reducer(definition, maps, database.scripts, database.id)
    return StaticReduceFeeder(definition, maps, reducer, embedder=database.options.embedder)
