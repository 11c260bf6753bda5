"""Encodes and decodes resume tokens, from which a watch can continue where a scan or an earlier watch has ended.

A token covers one shard or all, and has a *position*, a log index, for each. Log indexes mean nothing in another
cluster, or after a shard has lost its majority and begun a new *history*. A token therefore also has a *mark*, a hash
of the cluster's id and of the histories of its shards. Tokens of format 1 have no mark, and are only read.
A *sparse* token lists only the shards that have a position. See FORMAT.md.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from itertools import repeat

import msgspec

from pynori.errors import HistoryGone, InvalidArgument
from pynori.keyvalue.messages import Number

_UNMARKED, _MARKED, _SPARSE = 1, 2, 3  # formats
_SPARSE_SHARE = 3  # a token lists its shards by number if at most one in so many is used
_MARK_SIZE_BYTES = 8


class _Token(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    format: int
    first_shard: Number
    positions: list[Number]
    mark: bytes = b""
    shards: list[Number] = []  # of a sparse token, those of its positions; all other shards are at 0


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Token).decode


class Tokens:
    """Issues and reads the tokens of one node."""

    def __init__(self) -> None:
        self._cluster_id = ""
        self.histories: Mapping[int, int] = {}
        self._marks: dict[int | None, bytes] = {}  # of the tokens of one shard, and for None of all

    def identify(self, cluster_id: str, histories: Mapping[int, int] | None = None) -> None:
        """Set the cluster's id.

        `histories` has a number for each shard that went on without its majority. Its earlier tokens are refused.
        """
        if (cluster_id, histories or {}) != (self._cluster_id, self.histories):
            self._cluster_id = cluster_id
            self.histories = histories or {}
            self._marks.clear()

    def _mark(self, shard: int | None) -> bytes:
        """Return the mark for tokens of one shard, or for tokens of all shards if `shard` is None."""
        if shard not in self._marks:
            covered = sorted(item for item in self.histories.items() if shard in (None, item[0]))
            text = self._cluster_id + "".join(f"/{number}:{history}" for number, history in covered)
            self._marks[shard] = hashlib.blake2b(text.encode(), digest_size=_MARK_SIZE_BYTES).digest()
        return self._marks[shard]

    def encode(self, first_shard: int, positions: Sequence[int]) -> bytes:
        """Return a token with the positions of consecutive shards, which begin at `first_shard`."""
        return _encode((_MARKED, first_shard, positions, self._mark(first_shard if len(positions) == 1 else None)))

    def encode_for(self, shards: range, positions: Mapping[int, int]) -> bytes:
        """Return a token for one shard or all. Those without a position are at 0."""
        if len(shards) > 1 and len(positions) * _SPARSE_SHARE <= len(shards):
            return _encode((_SPARSE, 0, list(positions.values()), self._mark(None), list(positions)))
        return self.encode(shards[0], list(map(positions.get, shards, repeat(0))))

    def decode(self, data: bytes, shards: range, shard_count: int) -> dict[int, int]:
        """Return a token's position in each of `shards`. Shards at position 0 may be left out.

        Raises HistoryGone for a token of another cluster, and InvalidArgument for one that does not cover the shards.
        """
        try:
            token = _decode(data)
        except msgspec.DecodeError:
            raise InvalidArgument("a resume token must come from a watch or a scan, got other bytes") from None
        is_of_one_shard = token.format == _MARKED and len(token.positions) == 1 and token.first_shard < shard_count
        mark = self._mark(token.first_shard if is_of_one_shard else None)
        if token.format in (_MARKED, _SPARSE) and token.mark != mark:
            raise HistoryGone(
                "the resume token is of another cluster, or from before a shard lost its majority. Read the keys again,"
                " and watch from there."
            )
        has_valid_shards = len(token.shards) == len(token.positions) and max(token.shards, default=0) < shard_count
        if token.format == _SPARSE and has_valid_shards:
            return {shard: at for shard, at in zip(token.shards, token.positions, strict=True) if shard in shards}
        first = token.first_shard
        end = first + len(token.positions)
        if token.format not in (_UNMARKED, _MARKED) or not first <= shards[0] <= shards[-1] < end <= shard_count:
            raise InvalidArgument("a resume token must come from a watch of the same keys in the same cluster")
        return {shard: token.positions[shard - first] for shard in shards}
