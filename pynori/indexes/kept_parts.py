"""Holds the parts of merged groups, so that a reduce gets the rows of a group in the order of the shards.

A sum of fractions and `First()` depend on that order, so it must not be the one in which the parts have arrived.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from typing import Final

import msgspec

from pynori.indexes.group_parts import Part

PART_OVERHEAD_BYTES: Final = 200  # of the Python objects
GROUP_OVERHEAD_BYTES: Final = 160
ID_END: Final = b"\0"

_decode_rows = msgspec.msgpack.Decoder(list[bytes]).decode


class KeptParts:
    """Parts by their ids. Only the merge that is running may use it."""

    def __init__(self) -> None:
        self._keys: dict[str, bytes] = {}  # by id
        self._records: dict[bytes, list[bytes]] = {}  # by key, sorted. Each has an id, ID_END and the encoded rows.
        self.changed_keys: set[bytes] = set()
        self.size_bytes = 0
        self.counted_bytes = 0  # of the key and the first row of each group that it has ever had

    @property
    def group_count(self) -> int:
        return len(self._records)

    def replace(self, id: str, part: Part | None) -> None:
        """Replace the part that has an id. None removes it."""
        prefix = id.encode() + ID_END
        if (old_key := self._keys.pop(id, None)) is not None:
            records = self._records[old_key]
            old_record = records.pop(bisect_left(records, prefix))
            self.size_bytes -= len(old_key) + len(old_record) + PART_OVERHEAD_BYTES
            self.changed_keys.add(old_key)
        if part is None:
            return
        key, rows = part
        if key not in self._records:
            self._records[key] = []
            self.size_bytes += GROUP_OVERHEAD_BYTES
            self.counted_bytes += len(key) + len(rows[0])
        record = prefix + msgspec.msgpack.encode(rows)
        insort(self._records[key], record)
        self._keys[id] = key
        self.size_bytes += len(key) + len(record) + PART_OVERHEAD_BYTES
        self.changed_keys.add(key)

    def take_rows(self, key: bytes) -> list[bytes]:
        """Return the rows of a changed group in the order of its parts' ids, and forget the group if it has none."""
        records = self._records[key]
        if not records:
            del self._records[key]
            self.size_bytes -= GROUP_OVERHEAD_BYTES
        return [row for record in records for row in _decode_rows(record.partition(ID_END)[2])]
