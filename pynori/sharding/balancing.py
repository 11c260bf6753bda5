"""The settings by which a sharded database is balanced, and the choice of the bucket at which a shard is split.

Every document id hashes to a *bucket*, and a shard owns ranges of buckets. To split a shard, `sampled_buckets`
estimates from a sample of its documents how large each bucket is, and `median_bucket` finds the bucket that divides the
bytes most evenly.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from pynori_core.documents import id_bucket

from pynori.documents.database import Database
from pynori.errors import InvalidArgument, with_our_errors
from pynori.letters import to_lower
from pynori.limits import MIB

SPLIT_SIZE: Final = "Sharding.MaxShardSizeInMb"
RATE: Final = "Sharding.MaxCopyMbPerSecond"
MOVES: Final = "Sharding.MoveShards"
SAMPLE_SIZE: Final = 2_000
# The smaller side of a split must have more than this fraction of the shard's bytes, or it is not worth the copy.
SMALLER_PART_MIN: Final = 0.1


@dataclass(frozen=True, slots=True)
class Balancing:
    """The balancing settings of one database. A size or a rate of 0 means that there is no limit."""

    split_size_bytes: int = 64 * 1024 * MIB
    bytes_per_second: int = 50 * MIB
    moves_shards: bool = True


def checked_balancing(settings: Mapping[str, object] | None) -> Balancing:
    """Parse the balancing settings among a database's settings. Raises InvalidArgument for a wrong value."""
    values = {
        to_lower(name.strip()): str(value).strip() for name, value in (settings or {}).items() if value is not None
    }
    default = Balancing()

    def size_bytes(name: str, default_bytes: int) -> int:
        text = values.get(to_lower(name), str(default_bytes // MIB))
        if not (text.isascii() and text.isdecimal() and len(text) < 12):
            raise InvalidArgument(f"the setting {name} must be a whole number of megabytes, got '{text[:40]}'")
        return int(text) * MIB

    moves = to_lower(values.get(MOVES.lower(), "true"))
    if moves not in ("true", "false"):
        raise InvalidArgument(f"the setting {MOVES} must be true or false, got '{moves[:40]}'")
    split_size_bytes = size_bytes(SPLIT_SIZE, default.split_size_bytes)
    return Balancing(split_size_bytes, size_bytes(RATE, default.bytes_per_second), moves == "true")


def balancing_of(settings: Mapping[str, object] | None) -> Balancing:
    """Return the balancing settings that are in effect.

    A stored value may never have been validated. If one is invalid, shards are neither split nor
    moved.
    """
    with suppress(InvalidArgument):
        return checked_balancing(settings)
    return Balancing(split_size_bytes=0, moves_shards=False)


@with_our_errors
def sampled_buckets(database: Database) -> Counter[int]:
    """Sample a shard's documents at evenly spaced etags, and return their bytes by bucket. Call it in a thread."""
    sizes = Counter[int]()
    with closing(database.snapshot()) as snapshot:
        _, _, last_etag = snapshot.counts()
        step = max(1, last_etag // SAMPLE_SIZE)
        etag = 0
        while True:
            with snapshot.documents_since(etag) as scan:
                head = scan.next_head()
            if head is None:
                return sizes
            sizes[id_bucket(head.id)] += head.size_bytes
            etag = head.etag + step - 1


def median_bucket(sizes: Mapping[int, int]) -> int | None:
    """Return the bucket at which to split, which is the first one of the upper half by size.

    Return None if nearly all bytes are in one bucket, so that no split would help.
    """
    buckets = sorted(sizes)
    total = sum(sizes.values())
    sizes_below = accumulate(sizes[bucket] for bucket in buckets)
    # For each possible split: the bytes of its smaller side, and the first bucket of its upper side.
    candidates = [(min(size, total - size), bucket) for size, bucket in zip(sizes_below, buckets[1:], strict=False)]
    smaller_part, bucket = max(candidates, default=(0, 0))
    return bucket if smaller_part > total * SMALLER_PART_MIN else None
