"""Holds the parts of merged groups, so that a reduce gets the rows of a group in the order of the shards.

A sum of fractions and `First()` depend on that order, so it must not be the one in which the parts have arrived.
"""

from __future__ import annotations

from typing import Final

import msgspec

from pynori.indexes.group_parts import Part

PART_OVERHEAD_BYTES: Final = 200  # of the Python objects
GROUP_OVERHEAD_BYTES: Final = 240

_encode_rows = msgspec.msgpack.Encoder().encode
_decode_rows = msgspec.msgpack.Decoder(list[bytes]).decode


class KeptParts:
    """Parts by their ids. Only the merge that is running may use it."""

    def __init__(self) -> None:
        self._keys: dict[str, bytes] = {}  # by id
        # By key, the encoded rows of each part by ascending id. The garbage collector skips such flat dicts.
        self._records: dict[bytes, dict[str, bytes]] = {}
        self.changed_keys: set[bytes] = set()
        self.size_bytes = 0
        self.counted_bytes = 0  # of the key and the first row of each group that it has ever had

    @property
    def group_count(self) -> int:
        return len(self._records)

    def replace(self, id: str, part: Part | None) -> None:
        """Replace the part that has an id. None removes it."""
        if part is None:
            self._remove(id)
            return
        key, rows = part
        records = self._records.get(key)
        if records is None:
            records = self._records[key] = {}
            self.size_bytes += GROUP_OVERHEAD_BYTES
            self.counted_bytes += len(key) + len(rows[0])
        old_record = records.get(id, b"")
        if not old_record:
            self._remove(id)  # A shard may give the id of a vanished group to another one.
            self._keys[id] = key
            if records and id < next(reversed(records)):
                records = self._records[key] = dict(sorted([*records.items(), (id, old_record)]))
            self.size_bytes += len(key) + PART_OVERHEAD_BYTES
        record = records[id] = _encode_rows(rows)
        self.size_bytes += len(record) - len(old_record)
        self.changed_keys.add(key)

    def _remove(self, id: str) -> None:
        if (key := self._keys.pop(id, None)) is not None:
            record = self._records[key].pop(id)
            self.size_bytes -= len(key) + len(record) + PART_OVERHEAD_BYTES
            self.changed_keys.add(key)

    def take_rows(self, key: bytes) -> list[tuple[bytes, bytes]]:
        """Return the key with each row of a changed group, in the order of its parts' ids. Forget an empty group."""
        records = self._records[key]
        if not records:
            del self._records[key]
            self.size_bytes -= GROUP_OVERHEAD_BYTES
        return [(key, row) for record in records.values() for row in _decode_rows(record)]
