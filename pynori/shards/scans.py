"""One page of an ordered scan over all shards.

Keys are spread by their hash, so every shard is asked for somewhat more than its share of the page. The page ends at
the first key after which some shard may have more. Large values are fetched afterwards, for the keys of the page alone.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import isqrt

import msgspec
from pynori_core.shards import READ, STALE, Engine, Result, result_of, shard_of

from pynori import limits
from pynori.errors import PynoriError
from pynori.shards import commands
from pynori.shards.commands import ScanQuery
from pynori.shards.tokens import Tokens
from pynori.shards.types import Page

_Item = tuple[bytes, bytes, int]  # key, outcome, and the size of a value that was left out
_Part = tuple[int, list[_Item], bytes | None]  # applied index, items, and the last key read if more follow
_decode_part = msgspec.msgpack.Decoder(_Part).decode
_GET = bytes([commands.GET])


class Scan:
    def __init__(
        self, engine: Engine, prefix: bytes, done: Callable[[Page | PynoriError], object], timeout_s: float, limit: int,
        is_stale: bool, keys_only: bool, tokens: Tokens,
    ) -> None:  # fmt: skip
        self._engine, self._prefix, self._done, self._timeout_s = engine, prefix, done, timeout_s
        self._limit, self._kind, self._keys_only = limit, STALE if is_stale else READ, keys_only
        self._count = len(engine.groups)
        self._tokens = tokens
        self._resume = b""
        self._has_failed = False

    def start(self, after: bytes | None) -> None:
        count, share = self._count, -(-self._limit // self._count)
        size_bytes = 4 * limits.KV_PAGE_SIZE_BYTES // count
        query = ScanQuery(
            self._prefix, after, min(self._limit, share + 3 * isqrt(share) + 2), size_bytes,
            0 if self._keys_only else size_bytes // 4,
        )  # fmt: skip
        self._waiting, self._positions = count, [0] * count
        self._items: list[_Item] = []
        self._end: bytes | None = None
        payload = commands.encode(query)
        for shard in range(count):
            self._engine.submit(shard, self._kind, payload, partial(self._take, shard), _decode_part, self._timeout_s)

    def _fail(self, error: PynoriError) -> None:
        if not self._has_failed:
            self._has_failed = True
            self._done(error)

    def _take(self, shard: int, part: _Part | PynoriError) -> None:
        if isinstance(part, PynoriError):
            self._fail(part)
            return
        self._positions[shard], items, last = part
        self._items += items
        if last is not None and (self._end is None or last < self._end):
            self._end = last
        self._waiting -= 1
        if not self._waiting:
            self._merge()

    def _merge(self) -> None:
        self._resume = self._resume or self._tokens.encode(0, self._positions)
        self._page: dict[bytes, Result] = {}
        large, size_bytes = [], 0
        for key, outcome, missing in sorted(self._items):
            if self._end is not None and key > self._end:
                break
            size_bytes += len(key) + len(outcome) + (0 if self._keys_only else missing)
            if self._page and (len(self._page) == self._limit or size_bytes > limits.KV_PAGE_SIZE_BYTES):
                self._end = next(reversed(self._page))
                break
            self._page[key] = result_of(outcome)
            large += [key] if missing and not self._keys_only else []
        self._waiting = len(large)
        for key in large:
            shard = shard_of(key, self._count)
            self._engine.submit(shard, self._kind, _GET + key, partial(self._fetched, key), result_of, self._timeout_s)
        if not large:
            self._finish()

    def _fetched(self, key: bytes, result: Result | PynoriError) -> None:
        if isinstance(result, PynoriError):
            self._fail(result)
            return
        self._page[key] = result
        self._waiting -= 1
        if not self._waiting:
            self._finish()

    def _finish(self) -> None:
        items = [item for item in self._page.items() if item[1].found]
        if items or self._end is None:
            self._done(Page(items, self._end is not None, self._resume))
        else:  # all of them have expired or were deleted, and the caller needs a key to go on from
            self.start(self._end)
