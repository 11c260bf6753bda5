"""Sets of buckets, in the form that both the cluster's state and replication use.

Each document id of a sharded database hashes to one of BUCKET_COUNT *buckets*, and each shard owns ranges of them.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

BUCKET_COUNT: Final = 1 << 20
_BITMAPS_CACHED: Final = 64  # of 128 KB each

Buckets = tuple[tuple[int, int], ...]  # ascending ranges that do not touch, each from its start to before its end


@lru_cache(_BITMAPS_CACHED)
def bitmap(buckets: Buckets) -> bytes:
    """Return a set of buckets as the engine takes it: one bit for each bucket, in little-endian order."""
    bits = sum((1 << end) - (1 << start) for start, end in buckets)
    return bits.to_bytes(BUCKET_COUNT // 8, "little")
