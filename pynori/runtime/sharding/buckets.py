"""The buckets that the ids of a sharded database are spread over, for both the cluster's state and replication."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

BUCKET_COUNT: Final = 1 << 20
_BITMAPS_CACHED: Final = 64  # of 128 KB each

Buckets = tuple[tuple[int, int], ...]  # ascending ranges that do not touch, each from its start to before its end


@lru_cache(_BITMAPS_CACHED)
def bitmap(buckets: Buckets) -> bytes:
    """Return a set of buckets as the engine takes it."""
    bits = sum((1 << end) - (1 << start) for start, end in buckets)
    return bits.to_bytes(BUCKET_COUNT // 8, "little")
