"""The calls for hashed keys (keys outside any namespace), and the export and restore of shards.

They can be made on any node. A call validates its arguments, encodes a command or a query (`commands.py`), and submits
it to the engine, which routes it to the shard's leader. A write is submitted as GROW if it takes disk space, and
otherwise as SHRINK, which is still accepted when space is short.

Each call takes a callback, which gets the result or an error exactly once, possibly before the call returns. No call
raises. A timeout of 0 means KV_TIMEOUT_MS.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from pynori_core.keyvalue import GROW, READ, SHRINK, STALE, Result, result_of, shard_of

from pynori import limits
from pynori.errors import InvalidArgument, KeyMissing, PynoriError, VersionMismatch
from pynori.keyvalue import commands
from pynori.keyvalue.arguments import bad_key, refusal_of, seconds_of, shard_range
from pynori.keyvalue.commands import CHANGE_HEAD, CONDITION, DELETE, KEY_REUSED, MISMATCH, NO_VERSION, PUT, REUSED
from pynori.keyvalue.exports import Export, Restore
from pynori.keyvalue.node import Node
from pynori.keyvalue.queries import NO_RESULT
from pynori.keyvalue.scans import Request, Scan
from pynori.keyvalue.types import Page, Put, Version
from pynori.keyvalue.used_shards import UsedShards
from pynori.keyvalue.watches import Deliver, Target, Watch, Watches

Done = Callable[[Result | PynoriError], object]
DoneMany = Callable[[list[Result | PynoriError]], object]

_GET = bytes([commands.GET])
_KEY_MAX, _VALUE_MAX = limits.KV_KEY_SIZE_BYTES_MAX, limits.KV_VALUE_SIZE_BYTES_MAX
_CALL_S = limits.KV_TIMEOUT_MS / 1_000
_pack_head = CHANGE_HEAD.pack


class Keys:
    def __init__(self, node: Node, used: UsedShards, watches: Watches) -> None:
        self._used = used
        self._node, self._watches, self._submit = node, watches, node.engine.submit
        self._count = len(node.engine.groups)

    def get(self, key: bytes, done: Done, timeout_ms: float = 0, stale: bool = False) -> None:
        """Read a key. With `stale`, read it from the nearest replica, which may not have the latest writes."""
        if not 0 < len(key) <= _KEY_MAX:
            done(bad_key(key))
            return
        timeout_s = seconds_of(timeout_ms) if timeout_ms else _CALL_S
        shard = shard_of(key, self._count)
        if self._node.placement.founders[shard]:
            self._submit(shard, STALE if stale else READ, _GET + key, done, result_of, timeout_s)
            return

        # As far as this node knows, the shard has never been written to. Confirm that before reporting a missing key.
        def confirmed(error: PynoriError | None) -> None:
            if error is None and shard in self._used:
                self.get(key, done, timeout_ms, stale)
            else:
                done(error or NO_RESULT)

        self._used.confirm(range(shard, shard + 1), confirmed, timeout_s, stale)

    def put(
        self, key: bytes, value: bytes, done: Done, timeout_ms: float = 0, ttl_ms: int = 0,
        if_match: Version | None = None, idempotency_key: bytes = b"",
    ) -> None:  # fmt: skip
        """Store a value. `if_match` is the version that the key must have, or (0, 0) if the key must not exist."""
        if ttl_ms or if_match or idempotency_key or not 0 < len(key) <= _KEY_MAX or len(value) > _VALUE_MAX:
            self._change(PUT, Put(key, value, ttl_ms, if_match, idempotency_key), done, timeout_ms)
            return
        command = _pack_head(PUT, 0, len(key), 0, 0) + key + value
        timeout_s = seconds_of(timeout_ms) if timeout_ms else _CALL_S
        self._submit(shard_of(key, self._count), GROW, command, done, result_of, timeout_s)

    def delete(
        self,
        key: bytes,
        done: Done,
        timeout_ms: float = 0,
        if_match: Version | None = None,
        idempotency_key: bytes = b"",
    ) -> None:
        self._change(DELETE, Put(key, b"", 0, if_match, idempotency_key), done, timeout_ms)

    def _change(self, operation: int, put: Put, done: Done, timeout_ms: float) -> None:
        """Validate and submit a put or a delete, with its condition, TTL and idempotency key."""
        key, value, ttl_ms, if_match, idempotency_key = put
        if (error := refusal_of(put)) is not None:
            done(error)
            return
        head = _pack_head(operation, if_match is not None, len(key), len(idempotency_key), ttl_ms)
        command = b"".join((head, key, idempotency_key, b"" if if_match is None else CONDITION.pack(*if_match), value))
        kind = GROW if operation == PUT else SHRINK
        self._submit(shard_of(key, self._count), kind, command, done, _changed, seconds_of(timeout_ms))

    def get_many(self, keys: Sequence[bytes], done: DoneMany, timeout_ms: float = 0, stale: bool = False) -> None:
        """Read several keys, and pass `done` one result for each. They are not read at one instant."""
        for key, take in zip(keys, _gathering(len(keys), done), strict=True):
            self.get(key, take, timeout_ms, stale)

    def put_many(self, puts: Sequence[Put], done: DoneMany, timeout_ms: float = 0) -> None:
        """Store several values, and pass `done` one result for each. Some may succeed while others fail.

        Puts of different keys run concurrently, and puts of the same key one after another, in their order.
        """
        result_callbacks = _gathering(len(puts), done)
        following: dict[int, int] = {}  # by the position of a put, that of the next put of the same key
        latest: dict[bytes, int] = {}  # by key, the position of its last put so far

        def start(position: int) -> None:
            while (error := refusal_of(puts[position])) is not None:
                result_callbacks[position](error)
                if (position := following.get(position, -1)) < 0:
                    return
            self._change(PUT, puts[position], partial(finish, position), timeout_ms)

        def finish(position: int, outcome: Result | PynoriError) -> None:
            result_callbacks[position](outcome)
            if position in following:
                start(following[position])

        first_of_each_key = []
        for position, put in enumerate(puts):
            if put.key in latest:
                following[latest[put.key]] = position
            else:
                first_of_each_key.append(position)
            latest[put.key] = position
        for position in first_of_each_key:
            start(position)

    def scan(
        self, prefix: bytes, done: Callable[[Page | PynoriError], object], timeout_ms: float = 0,
        after: bytes | None = None, limit: int = 1_000, stale: bool = False, keys_only: bool = False,
    ) -> None:  # fmt: skip
        """Read a page of at most `limit` keys. If more follow, the page may still be short, but is never empty."""
        request = Request(range(self._count), b"", prefix, after, limit, stale, keys_only)
        Scan(self._node.engine, self._used, self._watches.tokens, request, done, seconds_of(timeout_ms)).start()

    def get_with_token(
        self, key: bytes, done: Callable[[Page | PynoriError], object], timeout_ms: float = 0, stale: bool = False
    ) -> None:
        """Read a key as a page that has it or is empty, and whose token starts a watch of the key."""
        if not 0 < len(key) <= _KEY_MAX:
            done(bad_key(key))
            return

        def take(page: Page | PynoriError) -> None:
            if isinstance(page, Page):
                page = Page([item for item in page.items if item[0] == key], False, page.resume)
            done(page)

        request = Request(shard_range(key, self._count), b"", key, None, 1, stale, False)
        Scan(self._node.engine, self._used, self._watches.tokens, request, take, seconds_of(timeout_ms)).start()

    def watch(
        self,
        key: bytes,
        deliver: Deliver,
        is_prefix: bool = False,
        after_index: int | None = None,
        resume: bytes = b"",
        after_term: int = 0,
    ) -> Watch:
        """Start a watch. `deliver` gets an empty list once it is established, then the changes. An error ends it.

        The watch begins after the version with the index `after_index` (for a single key only), or at the token
        `resume`, or else now. If `after_term` is given, it must be the term of that version.
        """
        shards = range(self._count) if is_prefix else shard_range(key, self._count)
        watch = Watch(self._watches, Target(b"", key, is_prefix), shards, deliver)
        self._watches.open(watch, after_index, after_term, resume)
        return watch

    def export(self, shard: int, deliver: Callable[[bytes | PynoriError | None], object]) -> Export:
        """Create an export of a shard, which must exist."""
        return Export(self._node.engine, shard, self._node.new_number(), deliver)

    def restore(
        self, shard: int, read: Callable[[Callable[[bytes | None], None]], object],
        done: Callable[[PynoriError | None], object],
    ) -> None:  # fmt: skip
        """Replace the keys of a shard, which must exist, with those of an export.

        `read` is called for each part, with a callback that takes the part, or None at the end.
        """
        Restore(self._node.engine, shard, read, done).start()


def _changed(outcome: bytes) -> Result | PynoriError:
    """Decode the outcome of a put or a delete. A failed condition is returned as an error."""
    if outcome[0] == REUSED:
        return InvalidArgument(KEY_REUSED)
    if outcome[0] == NO_VERSION:
        return KeyMissing("the condition names a version, but the key does not exist")
    result = result_of(outcome)
    if outcome[0] == MISMATCH:
        return VersionMismatch(f"the condition does not hold: the key has term {result.term} and index {result.index}")
    return result


def _gathering(count: int, done: DoneMany) -> list[Done]:
    """Return `count` callbacks. Once all have been called, `done` gets their arguments in the callbacks' order."""
    outcomes: dict[int, Result | PynoriError] = {}

    def take(position: int, outcome: Result | PynoriError) -> None:
        outcomes[position] = outcome
        if len(outcomes) == count:
            done([outcomes[each] for each in range(count)])

    if not count:
        done([])
    return [partial(take, position) for position in range(count)]
