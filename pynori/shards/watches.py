"""Watches of keys and prefixes, read from the logs of the shards.

Versions of different shards are unrelated, so a watch has a position in each of its shards: the index up to which it
has delivered. Its token is the list of these. Each watched shard has one *feed* on a node, which reads new entries once
and hands their events to all watches that have caught up. A watch that is behind or paused reads the log by itself,
so nothing is buffered for it. A replica on this node tells its feed of each change; other leaders are polled.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial

import msgspec
from pynori_core.shards import READ, STALE, Group, Peer

from pynori import limits
from pynori.errors import HistoryGone, Overloaded, PynoriError, RequestTimeout, Unavailable
from pynori.shards import commands
from pynori.shards.commands import ChangesQuery, PositionQuery
from pynori.shards.messages import Changed, Poll
from pynori.shards.node import Node, is_routed
from pynori.shards.tokens import Tokens
from pynori.shards.types import Event

Deliver = Callable[[list[Event] | PynoriError], object]
_Changes = tuple[int, bool, list[Event]]  # the index up to which they go, whether more follow, the events

_READS_MAX = 16  # that one watch, or all feeds together, have going at once
_WAIT_S = limits.KV_TIMEOUT_MS / 1_000
_POSITION = commands.encode(PositionQuery())
_decode_position = msgspec.msgpack.Decoder(int).decode
_decode_changes = msgspec.msgpack.Decoder(_Changes).decode


class Watch:
    """Invariant: in a shard that is not in `behind`, it has got everything that the shard's feed has read."""

    def __init__(self, watches: Watches, key: bytes, is_prefix: bool, shards: range, deliver: Deliver) -> None:
        self._watches = watches
        self.key, self.is_prefix, self.shards, self.deliver = key, is_prefix, shards, deliver
        self.positions: dict[int, int] = {}
        self.behind: dict[int, None] = dict.fromkeys(shards)
        self.reading: set[int] = set()
        self.unknown = len(shards)  # how many shards have not told their position
        self.is_paused = self.is_over = False

    def position(self, shard: int) -> int:
        own = self.positions.get(shard, 0)
        return own if shard in self.behind else max(own, self._watches.feeds.get(shard, 0))

    def token(self) -> bytes:
        """Resumes after everything that has been delivered."""
        return self._watches.tokens.encode(self.shards[0], [self.position(shard) for shard in self.shards])

    def pause(self) -> None:
        self.is_paused = True

    def resume(self) -> None:
        self.is_paused = False
        self._watches.catch_up(self)

    def cancel(self) -> None:
        self._watches.end(self, None)

    def fall_behind(self, shard: int) -> None:
        self.positions[shard] = self.position(shard)
        self.behind[shard] = None


class Watches:
    def __init__(self, node: Node, feeds_changed: Callable[[], None]) -> None:
        self._node, self._engine, self._feeds_changed = node, node.engine, feeds_changed
        self.tokens = Tokens()
        self.feeds: dict[int, int] = {}  # by shard, the index up to which it has been read
        self._users: Counter[int] = Counter()
        self._all: dict[Watch, None] = {}
        self._by_key: dict[tuple[bytes, bool], dict[Watch, None]] = {}
        self._prefix_sizes: Counter[int] = Counter()
        self._due: dict[int, None] = {}  # feeds that may have more to read
        self._reading: set[int] = set()
        self._stalled: dict[Watch, None] = {}  # to be tried again with the next tick
        self._polled_at = 0.0
        self.is_polling = False

    def start(self, watch: Watch, positions: dict[int, int]) -> None:
        """positions: after which it begins; without them it begins now."""
        if len(self._all) >= limits.KV_WATCHES_MAX:
            self.end(watch, Overloaded(f"a node serves at most {limits.KV_WATCHES_MAX} watches"))
            return
        self._all[watch] = None
        self._by_key.setdefault((watch.key, watch.is_prefix), {})[watch] = None
        self._prefix_sizes[len(watch.key)] += watch.is_prefix
        self._users.update(watch.shards)
        watch.positions = positions
        for shard in watch.shards:
            self._engine.submit(shard, READ, _POSITION, partial(self._located, watch, shard), _decode_position, _WAIT_S)

    def _located(self, watch: Watch, shard: int, position: int | PynoriError) -> None:
        if watch.is_over:
            return
        if isinstance(position, PynoriError):
            self.end(watch, position)
            return
        if watch.positions.setdefault(shard, position) > position:
            text = f"shard {shard} is at index {position}, so a watch cannot begin after {watch.positions[shard]}"
            self.end(watch, HistoryGone(text + ". Read the keys again, and watch from there."))
            return
        if shard not in self.feeds:
            self.feeds[shard] = position
            self._node.groups[shard].is_watched = True
            self.changed([shard] if self._node.groups[shard].applied > position else [])
        watch.unknown -= 1
        if not watch.unknown:
            self._feeds_changed()
            self.is_polling = True
            watch.deliver([])
            self.catch_up(watch)

    def end(self, watch: Watch, error: PynoriError | None) -> None:
        if watch.is_over:
            return
        watch.is_over = True
        for shard in watch.shards:
            watch.fall_behind(shard)
        if self._all.pop(watch, watch) is None:
            name = (watch.key, watch.is_prefix)
            del self._by_key[name][watch]
            if not self._by_key[name]:
                del self._by_key[name]
            self._prefix_sizes[len(watch.key)] -= watch.is_prefix
            self._users.subtract(watch.shards)
            for shard in watch.shards:
                if not self._users[shard] and self.feeds.pop(shard, None) is not None:
                    self._node.groups[shard].is_watched = False
        if error is not None:
            watch.deliver(error)

    def close(self, error: PynoriError) -> None:
        for watch in list(self._all):
            self.end(watch, error)

    def _read(self, shard: int, after: int, prefix: bytes, done: Callable[[_Changes | PynoriError], None]) -> None:
        """From the replica here if there is one. The leader's log may reach further back."""
        query = commands.encode(ChangesQuery(after, prefix))

        def read(changes: _Changes | PynoriError) -> None:
            if isinstance(changes, HistoryGone):
                self._engine.submit(shard, READ, query, done, _decode_changes, _WAIT_S)
            else:
                done(changes)

        self._engine.submit(shard, STALE, query, read, _decode_changes, _WAIT_S)

    # ------------------------------------------------------------ watches that are behind

    def catch_up(self, watch: Watch) -> None:
        if watch.is_over or watch.is_paused or watch.unknown:
            return
        for shard in list(watch.behind):
            if len(watch.reading) >= _READS_MAX:
                return
            if shard in watch.reading:
                continue
            if watch.positions[shard] >= self.feeds[shard]:
                del watch.behind[shard]
            else:
                watch.reading.add(shard)
                self._read(shard, watch.positions[shard], watch.key, partial(self._caught, watch, shard))

    def _caught(self, watch: Watch, shard: int, changes: _Changes | PynoriError) -> None:
        watch.reading.discard(shard)
        if watch.is_over or watch.is_paused:
            return
        if isinstance(changes, PynoriError) and not _may_pass(changes):
            self.end(watch, changes)
        elif isinstance(changes, PynoriError) or changes[0] <= watch.positions[shard]:
            self._stalled[watch] = None
            self.is_polling = True
        else:
            watch.positions[shard] = changes[0]
            if events := [each for each in changes[2] if watch.is_prefix or each.key == watch.key]:
                watch.deliver(events)
            self.catch_up(watch)

    # ------------------------------------------------------------ feeds

    def applied(self, groups: list[Group]) -> None:
        self.changed([group.shard for group in groups])

    def changed(self, shards: Iterable[int]) -> None:
        self._due.update((shard, None) for shard in shards)
        for shard in list(self._due) if len(self._reading) < _READS_MAX else ():
            if shard in self._reading:
                continue
            del self._due[shard]
            if (after := self.feeds.get(shard)) is not None:
                self._reading.add(shard)
                self._read(shard, after, b"", partial(self._fed, shard, after))
                if len(self._reading) >= _READS_MAX:
                    return

    def _fed(self, shard: int, after: int, changes: _Changes | PynoriError) -> None:
        self._reading.discard(shard)
        has_more = self.feeds.get(shard) != after  # it has ended, or begun again
        if not has_more and not isinstance(changes, PynoriError):
            has_more = changes[1]
            self._dispatch(shard, changes[0], changes[2])
        elif not has_more and isinstance(changes, PynoriError):
            self.is_polling = True
            for watch in [] if _may_pass(changes) else [each for each in self._all if shard in each.shards]:
                self.end(watch, changes)
        self.changed([shard] if has_more else [])

    def _dispatch(self, shard: int, index: int, events: list[Event]) -> None:
        batches: dict[Watch, list[Event]] = {}
        sizes = [size for size, count in self._prefix_sizes.items() if count]
        for event in events:
            key = event.key
            for name in ((key, False), *((key[:size], True) for size in sizes if size <= len(key))):
                for watch in self._by_key.get(name, ()):
                    if shard not in watch.behind and event.index > watch.positions[shard]:
                        batches.setdefault(watch, []).append(event)
        # Until its own delivery, the token of a watch must not reach beyond these events.
        for watch in batches:
            watch.fall_behind(shard)
        self.feeds[shard] = max(index, self.feeds[shard])
        for watch, batch in batches.items():
            if not watch.is_paused and not watch.is_over and shard not in watch.reading:
                watch.behind.pop(shard, None)
                watch.deliver(batch)

    def tick(self, now: float) -> None:
        node = self._node
        if now - self._polled_at < limits.KV_WATCH_POLL_MS / 1_000:
            return
        self._polled_at = now
        stalled, self._stalled = self._stalled, {}
        for watch in stalled:
            self.catch_up(watch)
        polls: dict[Peer, dict[int, int]] = {}
        due = []
        for shard, position in self.feeds.items():
            group = node.groups[shard]
            if not is_routed(group):
                node.seek(group)
            if self._engine.serves_stale_reads(group):
                due += [shard] if group.applied > position else []
            elif group.route is not None and not group.route.is_down:
                polls.setdefault(group.route, {})[shard] = position
        for peer, positions in polls.items():
            node.tell(peer, 0, Poll(positions))
        self.is_polling = bool(polls)
        self.changed(due)

    def take_poll(self, peer: Peer, poll: Poll) -> None:
        groups = self._node.groups
        changed = [
            shard
            for shard, position in poll.positions.items()
            if (group := groups.get(shard)) is None or not group.is_leader or group.applied > position
        ]
        if changed:
            self._node.tell(peer, 0, Changed(changed))


def _may_pass(error: PynoriError) -> bool:
    """A watch outlasts the time in which a shard has no leader."""
    return isinstance(error, Unavailable | RequestTimeout)
