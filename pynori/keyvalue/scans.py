"""Reads one page of an ordered scan, over all used shards or within one.

Hashed keys are spread evenly, so every shard is asked for somewhat more than its share of the page, and the results are
merged. A shard that has more keys reports the last one that it has read. The page ends at the lowest of these, because
keys beyond it may be missing from the results.

Shards leave large values out of their results. Those are fetched afterwards, only for the keys that are on the page. A
page of a single shard is read at one instant.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from math import isqrt
from typing import NamedTuple

import msgspec
from pynori_core.keyvalue import READ, STALE, Engine, Result, result_of, shard_of

from pynori import limits
from pynori.errors import InvalidArgument, PynoriError
from pynori.keyvalue import commands
from pynori.keyvalue.arguments import bad_key
from pynori.keyvalue.commands import ScanQuery
from pynori.keyvalue.tokens import Tokens
from pynori.keyvalue.types import Page
from pynori.keyvalue.used_shards import UsedShards

_Item = tuple[bytes, bytes, int]  # key, outcome, and the size of a value that was left out
Part = tuple[int, list[_Item], bytes | None]  # applied index, items, and the last key read if more follow
decode_part = msgspec.msgpack.Decoder(Part).decode
_GET = bytes([commands.GET])


class Request(NamedTuple):
    shards: range  # one, or all
    namespace: bytes
    prefix: bytes
    after: bytes | None
    limit: int
    is_stale: bool
    keys_only: bool


class Scan:
    """The reading of one page. `done` gets the page or an error, once."""

    def __init__(
        self,
        engine: Engine,
        used: UsedShards,
        tokens: Tokens,
        request: Request,
        done: Callable[[Page | PynoriError], object],
        timeout_s: float,
    ) -> None:
        self._engine = engine
        self._used = used
        self._tokens = tokens
        self._request = request
        self._done = done
        self._timeout_s = timeout_s
        self._limit = min(request.limit, limits.KV_PAGE_KEYS_MAX)
        self._kind = STALE if request.is_stale else READ
        self._keys_only = request.keys_only
        self._count = len(engine.groups)
        self._resume = b""
        self._has_failed = False

    def start(self) -> None:
        request = self._request
        longest = max(request.prefix, request.after or b"", key=len)
        if len(longest) > limits.KV_KEY_SIZE_BYTES_MAX:
            self._done(bad_key(longest))
        elif request.limit < 1:
            self._done(InvalidArgument(f"the limit of a scan must be at least 1, got {request.limit}"))
        else:
            self._used.confirm(request.shards, self._confirmed, self._timeout_s, request.is_stale)

    def _confirmed(self, error: PynoriError | None) -> None:
        if error is None:
            self._ask(self._request.after)
        else:
            self._fail(error)

    def _ask(self, after: bytes | None) -> None:
        """Query every used shard for its keys after `after`."""
        shards = self._used.among(self._request.shards)
        self._waiting = len(shards)
        self._positions: dict[int, int] = {}
        self._items: list[_Item] = []
        self._end: bytes | None = None  # the last key that may be on the page; None: no more keys follow
        if not shards:
            self._merge()
            return
        payload = commands.encode(self._query(after, len(shards)))
        for shard in shards:
            self._engine.submit(shard, self._kind, payload, partial(self._take, shard), decode_part, self._timeout_s)

    def _query(self, after: bytes | None, shard_count: int) -> ScanQuery:
        """Build the query for each shard. It asks for an even share of the page, plus a margin for random variation."""
        share = -(-self._limit // shard_count)  # rounded up
        count = min(self._limit, share + 3 * isqrt(share) + 2)
        size_bytes = min(limits.KV_PAGE_SIZE_BYTES, 4 * limits.KV_PAGE_SIZE_BYTES // shard_count)
        value_size_bytes = limits.KV_VALUE_SIZE_BYTES_MAX if shard_count == 1 else size_bytes // 4
        if self._keys_only:
            value_size_bytes = 0
        return ScanQuery(self._request.prefix, after, count, size_bytes, value_size_bytes, self._request.namespace)

    def _fail(self, error: PynoriError) -> None:
        if not self._has_failed:
            self._has_failed = True
            self._done(error)

    def _take(self, shard: int, part: Part | PynoriError) -> None:
        """Collect one shard's result, and build the page after the last one."""
        if isinstance(part, PynoriError):
            self._fail(part)
            return
        self._positions[shard], items, last_key = part
        self._items += items
        if last_key is not None and (self._end is None or last_key < self._end):
            self._end = last_key
        self._waiting -= 1
        if not self._waiting:
            self._merge()

    def _merge(self) -> None:
        """Build the page from the results of all shards, and fetch the values that they have left out."""
        self._resume = self._resume or self._tokens.encode_for(self._request.shards, self._positions)
        self._page: dict[bytes, Result] = {}
        large_keys = []  # the keys on the page whose values must still be fetched
        size_bytes = 0
        for key, outcome, omitted_bytes in sorted(self._items):
            if self._end is not None and key > self._end:
                break
            size_bytes += len(key) + len(outcome) + (0 if self._keys_only else omitted_bytes)
            if self._page and (len(self._page) == self._limit or size_bytes > limits.KV_PAGE_SIZE_BYTES):
                self._end = next(reversed(self._page))
                break
            self._page[key] = result_of(outcome)
            if omitted_bytes and not self._keys_only:
                large_keys.append(key)
        self._waiting = len(large_keys)
        for key in large_keys:
            shard = shard_of(key, self._count)
            self._engine.submit(shard, self._kind, _GET + key, partial(self._fetched, key), result_of, self._timeout_s)
        if not large_keys:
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
            self._ask(self._end)
