"""`select distinct`: tells which results have come before.

Only finished results can be compared, so memory holds 16 bytes for each different one.
"""

from __future__ import annotations

from pynori_core.base import xxh3_64_of

from pynori.errors import LimitExceeded
from pynori.limits import QUERY_DISTINCT_MAX
from pynori.queries import memory


class Distinct:
    """The different results so far."""

    __slots__ = ("_known",)

    def __init__(self) -> None:
        self._known: set[bytes] = set()

    def __len__(self) -> int:
        return len(self._known)

    def is_new(self, result: bytes) -> bool:
        """Take in a result; returns whether it is the first of its kind. Raises LimitExceeded."""
        known = len(self._known)
        self._known.add(xxh3_64_of(result).to_bytes(8, "little") + xxh3_64_of(result, 1).to_bytes(8, "little"))
        if known == len(self._known):
            return False
        if known >= QUERY_DISTINCT_MAX:
            raise LimitExceeded(f"more distinct results than QUERY_DISTINCT_MAX ({QUERY_DISTINCT_MAX})")
        memory.hold(memory.VALUE_SIZE_BYTES)
        return True
