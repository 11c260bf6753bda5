"""The settings by which a sharded database is balanced, and the choice of the bucket at which a shard is split."""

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
from pynori.limits import MIB

SPLIT_SIZE: Final = "Sharding.MaxShardSizeInMb"
RATE: Final = "Sharding.MaxCopyMbPerSecond"
MOVES: Final = "Sharding.MoveShards"
SAMPLE_SIZE: Final = 2_000
SMALLER_PART_MIN: Final = 0.1  # of a shard's documents; a split that takes away less is not worth its copy


@dataclass(frozen=True, slots=True)
class Balancing:
    """What a database's settings say. A size or a rate of 0 is no limit."""

    split_size_bytes: int = 64 * 1024 * MIB
    bytes_per_second: int = 50 * MIB
    moves_shards: bool = True


def checked_balancing(settings: Mapping[str, object] | None) -> Balancing:
    """Raises InvalidArgument for a wrong value."""
    given = {name.strip().lower(): str(value).strip() for name, value in (settings or {}).items() if value is not None}
    default = Balancing()

    def size_bytes(name: str, default_bytes: int) -> int:
        text = given.get(name.lower(), str(default_bytes // MIB))
        if not (text.isascii() and text.isdecimal() and len(text) < 12):
            raise InvalidArgument(f"the setting {name} must be a whole number of megabytes, got '{text[:40]}'")
        return int(text) * MIB

    moves = given.get(MOVES.lower(), "true").lower()
    if moves not in ("true", "false"):
        raise InvalidArgument(f"the setting {MOVES} must be true or false, got '{moves[:40]}'")
    split_size_bytes = size_bytes(SPLIT_SIZE, default.split_size_bytes)
    return Balancing(split_size_bytes, size_bytes(RATE, default.bytes_per_second), moves == "true")


def balancing_of(settings: Mapping[str, object] | None) -> Balancing:
    """Return the settings that hold. An earlier version may have stored any value, and then nothing is balanced."""
    with suppress(InvalidArgument):
        return checked_balancing(settings)
    return Balancing(split_size_bytes=0, moves_shards=False)


@with_our_errors
def sampled_buckets(database: Database) -> Counter[int]:
    """Return the bytes in each bucket of some documents at even distances in a shard. Call it in a thread."""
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
    """Return the first bucket of the upper half, or None if nearly everything lies in one bucket."""
    buckets = sorted(sizes)
    total = sum(sizes.values())
    below = accumulate(sizes[bucket] for bucket in buckets)
    candidates = [(min(size, total - size), bucket) for size, bucket in zip(below, buckets[1:], strict=False)]
    smaller_part, bucket = max(candidates, default=(0, 0))
    return bucket if smaller_part > total * SMALLER_PART_MIN else None
