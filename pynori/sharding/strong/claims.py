"""The unique values that a batch takes, which all shards lock and look up. DESIGN.md has the protocol.

A *claim* is the writer's name for one value of one rule (`writer/unique_claims.pyx`). Python only passes it on.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from hashlib import blake2b
from typing import Final

import msgspec
from pynori_core.writer import encode_claims

from pynori.errors import DuplicateValue

_KEY_PREFIX: Final = b"\xff"  # No id has this byte, since it is not UTF-8.


class Claims(msgspec.Struct, array_like=True, frozen=True):
    """The claims of a batch, as one shard gets them."""

    own: Sequence[bytes] = ()  # for its part
    foreign: Sequence[bytes] = ()  # for the parts of the other shards

    @classmethod
    def for_shard(cls, number: int, by_shard: Mapping[int, Collection[bytes]]) -> Claims:
        foreign = [claim for other, claims in by_shard.items() if other != number for claim in claims]
        return cls(list(by_shard.get(number, ())), foreign)

    def __len__(self) -> int:
        return len(self.own) + len(self.foreign)

    def encode(self) -> bytes:
        """Return the `claims` for `copy_batch`."""
        return encode_claims(self.own, self.foreign) if self else b""

    def lock_keys(self) -> Iterator[bytes]:
        """Yield the keys that stand for the values in a lock."""
        for claim in (*self.own, *self.foreign):
            yield _KEY_PREFIX + blake2b(claim, digest_size=16).digest()


def note_more_owners(errors: Sequence[BaseException]) -> None:
    """Set `has_more_owners` in the refusals of several shards that have found owners under the same rule."""
    duplicates = [error for error in errors if isinstance(error, DuplicateValue)]
    for duplicate in duplicates:
        duplicate.has_more_owners |= any(
            other is not duplicate and other.rule == duplicate.rule for other in duplicates
        )
