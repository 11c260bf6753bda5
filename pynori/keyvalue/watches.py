"""Watches of keys and prefixes, read from the logs of the shards.

Versions of different shards are unrelated, so a watch has a *position* in each of its shards: the log index up to which
it has delivered events. Its resume token is the list of these. A new watch first asks each shard's leader for its
applied index, and is *established* when all have responded.

Each watched shard has one *feed* on a node, which reads new entries once and hands their events to all watches that
have caught up. A watch that is *behind* the feed, for example after a pause, reads the log by itself, so nothing is
buffered for it. A replica on this node tells its feed of each change. For other shards, the leaders are polled.

A shard that has never been used has no feed, and every watch is at 0 there. It gets a feed when it is founded.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import NamedTuple

import msgspec
from pynori_core.keyvalue import READ, STALE, Group, Peer, Result, result_of

from pynori import limits
from pynori.errors import HistoryGone, InvalidArgument, Overloaded, PynoriError, RequestTimeout, Unavailable
from pynori.keyvalue import commands
from pynori.keyvalue.arguments import bad_key
from pynori.keyvalue.commands import ChangesQuery, PositionQuery, ScanQuery
from pynori.keyvalue.messages import Changed, Poll
from pynori.keyvalue.node import Node, is_routed
from pynori.keyvalue.scans import Part, decode_part
from pynori.keyvalue.tokens import Tokens
from pynori.keyvalue.types import Event
from pynori.keyvalue.used_shards import UsedShards

Deliver = Callable[[list[Event] | PynoriError], object]
_Changes = tuple[int, bool, list[Event]]  # the index up to which they go, whether more follow, the events

_READS_MAX = 16  # that one watch, or all feeds together, have going at once
_WAIT_S = limits.KV_TIMEOUT_MS / 1_000
_POSITION = commands.encode(PositionQuery())
_decode_position = msgspec.msgpack.Decoder(int).decode
_decode_changes = msgspec.msgpack.Decoder(_Changes).decode


class Target(NamedTuple):
    """What a watch follows. The empty namespace is the hashed key space."""

    namespace: bytes
    key: bytes
    is_prefix: bool

    def covers(self, event: Event) -> bool:
        is_within = event.key.startswith(self.key) if self.is_prefix else event.key == self.key
        return is_within and event.namespace == self.namespace


class Watch:
    """One watch. In each shard that is not in `behind`, it has delivered everything that the shard's feed has read."""

    def __init__(self, watches: Watches, target: Target, shards: range, deliver: Deliver) -> None:
        self._watches = watches
        self.target = target
        self.shards = shards  # one, or all
        self.deliver = deliver
        self.positions: dict[int, int] = {}  # in the shards where it may be behind the feed, or ahead of it
        self.behind: dict[int, None] = {}
        self.reading: set[int] = set()
        self.after_term = 0  # of the version after which it begins, if that is given
        self.histories = watches.tokens.histories  # in which its positions count
        self.unknown = 1  # how many shards have not told their position; at first, it is not known which are used
        self.is_paused = False
        self.is_over = False

    def position(self, shard: int) -> int:
        """Return the log index of a shard up to which this watch has delivered events."""
        own_position = self.positions.get(shard, 0)
        if self.is_over or shard in self.behind:
            return own_position
        return max(own_position, self._watches.feeds.get(shard, 0))

    def token(self) -> bytes:
        """Return a token that resumes after everything that has been delivered."""
        if len(self.shards) == 1:
            positions = {self.shards[0]: self.position(self.shards[0])}
        elif self.is_over:
            positions = self.positions
        else:
            positions = self._watches.feeds | {shard: self.position(shard) for shard in self.positions}
        return self._watches.tokens.encode_for(self.shards, positions)

    def pause(self) -> None:
        self.is_paused = True

    def resume(self) -> None:
        self.is_paused = False
        self._watches.catch_up(self)

    def cancel(self) -> None:
        self._watches.end(self, None)

    def fall_behind(self, shard: int) -> None:
        """Detach the watch from a shard's feed at its current position, so that it must read the log by itself."""
        self.positions[shard] = self.position(shard)
        self.behind[shard] = None

    def join_feed(self, shard: int) -> None:
        """Attach the watch to a shard's feed, because it has received everything that the feed has read."""
        self.behind.pop(shard, None)
        if self.positions.get(shard, 0) <= self._watches.feeds[shard]:
            self.positions.pop(shard, None)


class Watches:
    def __init__(self, node: Node, used: UsedShards, feeds_changed: Callable[[], None]) -> None:
        self._node, self._engine, self._feeds_changed = node, node.engine, feeds_changed
        self._used = used
        self.tokens = Tokens()
        self.feeds: dict[int, int] = {}  # by shard, the index up to which it has been read
        self._users: Counter[range] = Counter()  # the number of watches of each shard, and of all shards
        self._all: dict[Watch, None] = {}
        self._by_target: dict[tuple[bytes, bytes, bool], dict[Watch, None]] = {}
        self._prefix_sizes: Counter[int] = Counter()  # by length of the prefix, the number of its watches
        self._due: dict[int, None] = {}  # feeds that may have more to read
        self._reading: set[int] = set()
        self._stalled: dict[Watch, None] = {}  # to be tried again with the next tick
        self._polled_at = 0.0
        self.is_polling = False

    def identify(self, cluster_id: str, histories: Mapping[int, int]) -> None:
        """Pass these to `Tokens.identify`, and end the watches of the shards that have begun a new history."""
        for shard, _ in sorted(histories.items() - self.tokens.histories.items()):
            for watch in self._watches_of(shard):
                self.end(watch, _lost_writes(shard))
        self.tokens.identify(cluster_id, histories)

    def open(self, watch: Watch, after_index: int | None, after_term: int, resume: bytes) -> None:
        """Begin a watch now, after an index of its only shard, or at a token. A wrong argument ends it."""
        _, key, is_prefix = watch.target
        try:
            if not (is_prefix or key) or len(key) > limits.KV_KEY_SIZE_BYTES_MAX:
                raise bad_key(key)
            positions = self._first_positions(watch.shards, after_index, resume)
        except PynoriError as error:
            self.end(watch, error)
            return
        watch.after_term = after_term if after_index else 0
        self.start(watch, positions)

    def _first_positions(self, shards: range, after_index: int | None, resume: bytes) -> dict[int, int] | None:
        if after_index is None:
            return self.tokens.decode(resume, shards, len(self._engine.groups)) if resume else None
        if resume or len(shards) > 1:
            raise InvalidArgument(
                "a version can only start the watch of one key, since each shard counts its own versions. Resume"
                " the watch of a prefix with the token of a scan or of an earlier watch."
            )
        if not 0 <= after_index < 2**63:
            raise InvalidArgument(f"the index of a version must be between 0 and {2**63 - 1}, got {after_index}")
        return {shards[0]: after_index}

    def start(self, watch: Watch, positions: dict[int, int] | None) -> None:
        """Begin a watch after these positions, of which those that are missing are 0. With None it begins now."""
        watch.positions = {shard: position for shard, position in (positions or {}).items() if position}
        self._used.confirm(watch.shards, partial(self._register, watch, positions is None), _WAIT_S)

    def _register(self, watch: Watch, begins_now: bool, error: PynoriError | None) -> None:
        """Add a watch to the tables, and ask each of its used shards for its position."""
        if error is None and len(self._all) >= limits.KV_WATCHES_MAX:
            error = Overloaded(f"a node serves at most {limits.KV_WATCHES_MAX} watches")
        for shard, position in watch.positions.items():
            if error is None and shard not in self._used:
                error = _too_far(shard, 0, position)
            if error is None and watch.histories.get(shard) != self.tokens.histories.get(shard):
                error = _lost_writes(shard)
        if error is not None or watch.is_over:
            self.end(watch, error)
            return
        self._all[watch] = None
        self._by_target.setdefault(watch.target, {})[watch] = None
        self._prefix_sizes[len(watch.target.key)] += watch.target.is_prefix
        self._users[watch.shards] += 1
        shards = self._used.among(watch.shards)
        watch.behind = dict.fromkeys(shards)
        watch.unknown += len(shards)
        for shard in shards:
            self.locate(shard, partial(self._take_position, watch, shard, begins_now))
        self._count_located(watch)

    def locate(self, shard: int, done: Callable[[int | PynoriError], object]) -> None:
        """Ask the leader of a shard for its position."""
        self._engine.submit(shard, READ, _POSITION, done, _decode_position, _WAIT_S)

    def _take_position(self, watch: Watch, shard: int, begins_now: bool, position: int | PynoriError) -> None:
        """Take the position of one shard for a new watch, and check the watch's starting point against it."""
        if watch.is_over:
            return
        if isinstance(position, PynoriError):
            self.end(watch, position)
            return
        if watch.positions.setdefault(shard, position if begins_now else 0) > position:
            self.end(watch, _too_far(shard, position, watch.positions[shard]))
            return
        self._add_feed(shard, position)
        if watch.after_term:
            query = commands.encode(ChangesQuery(watch.positions[shard], watch.target.key, watch.after_term))
            self._engine.submit(shard, READ, query, partial(self._verify, watch, shard), _decode_changes, _WAIT_S)
        else:
            self._count_located(watch)

    def _verify(self, watch: Watch, shard: int, changes: _Changes | PynoriError) -> None:
        """Establish a watch that begins at a version, unless that version may be from a history that the shard has
        lost.

        If the leader has returned changes, it has checked the version's term against its log. If it has reported
        HistoryGone, the version is accepted only if it is the key's current one.
        """

        def conclude(outcome: _Changes | PynoriError) -> None:
            if isinstance(outcome, PynoriError):
                self.end(watch, outcome)
            elif not watch.is_over:
                self._count_located(watch)

        start = watch.after_term, watch.positions[shard]
        self._check_version(watch, shard, changes, lambda seen: (seen.term, seen.index) == start, conclude)

    def _count_located(self, watch: Watch) -> None:
        """Count one response for a new watch. After the last, tell the caller that the watch is established."""
        watch.unknown -= 1
        if not watch.unknown:
            self._feeds_changed()
            self.is_polling = True
            watch.deliver([])
            self.catch_up(watch)

    def _add_feed(self, shard: int, position: int) -> None:
        if shard not in self.feeds:
            group = self._engine.group(shard)
            self.feeds[shard] = position
            group.is_watched = True
            self.changed([shard] if group.applied > position else [])

    def _watches_of(self, shard: int) -> list[Watch]:
        if not self._is_watched(shard):
            return []
        return [watch for watch in self._all if shard in watch.shards]

    def _is_watched(self, shard: int) -> bool:
        return bool(self._users[range(shard, shard + 1)] or self._users[range(len(self._engine.groups))])

    def add_shards(self, shards: list[int]) -> None:
        """Follow shards that have just been founded from their first entry on."""
        for shard in filter(self._is_watched, shards):
            self._add_feed(shard, 0)
            for watch in self._all:
                if watch.unknown and shard in watch.shards:  # it must get no event before it is established
                    watch.fall_behind(shard)
            self.is_polling = True
        if shards and self.feeds:
            self._feeds_changed()
            self._engine.touch(None)  # the ticks must run

    def end(self, watch: Watch, error: PynoriError | None) -> None:
        if watch.is_over:
            return
        if watch in self._all:
            self._unregister(watch)
        watch.is_over = True
        if error is not None:
            watch.deliver(error)

    def _unregister(self, watch: Watch) -> None:
        del self._all[watch]
        del self._by_target[watch.target][watch]
        if not self._by_target[watch.target]:
            del self._by_target[watch.target]
        self._prefix_sizes[len(watch.target.key)] -= watch.target.is_prefix
        self._users[watch.shards] -= 1
        for shard in self._used.among(watch.shards):
            watch.fall_behind(shard)
            if not self._is_watched(shard) and self.feeds.pop(shard, None) is not None:
                self._node.groups[shard].is_watched = False

    def close(self, error: PynoriError) -> None:
        for watch in list(self._all):
            self.end(watch, error)

    def _read(self, shard: int, after: int, prefix: bytes, done: Callable[[_Changes | PynoriError], None]) -> None:
        """Read a shard's changes from the nearest replica, or from the leader if that replica's log is too short."""
        query = commands.encode(ChangesQuery(after, prefix))

        def read(changes: _Changes | PynoriError) -> None:
            if isinstance(changes, HistoryGone):
                self._engine.submit(shard, READ, query, done, _decode_changes, _WAIT_S)
            else:
                done(changes)

        self._engine.submit(shard, STALE, query, read, _decode_changes, _WAIT_S)

    # ------------------------------------------------------------ watches that are behind

    def catch_up(self, watch: Watch) -> None:
        """Start reading the log in the shards where a watch is behind, and rejoin the feeds that it has reached."""
        if watch.is_over or watch.is_paused or watch.unknown:
            return
        for shard in list(watch.behind):
            if len(watch.reading) >= _READS_MAX:
                return
            if shard in watch.reading:
                continue
            if watch.positions[shard] >= self.feeds[shard]:
                watch.join_feed(shard)
            else:
                watch.reading.add(shard)
                self._read(shard, watch.positions[shard], watch.target.key, partial(self._read_behind, watch, shard))

    def _read_behind(self, watch: Watch, shard: int, changes: _Changes | PynoriError) -> None:
        """Handle the result of a read that `catch_up` has started."""
        position = watch.positions[shard]
        caught = partial(self._caught, watch, shard)
        self._check_version(watch, shard, changes, lambda version: version.index <= position, caught)

    def _check_version(
        self,
        watch: Watch,
        shard: int,
        changes: _Changes | PynoriError,
        is_seen: Callable[[Result], bool],
        done: Callable[[_Changes | PynoriError], None],
    ) -> None:
        """Pass `changes` on to `done`, but try to recover from HistoryGone for a watch of a single key.

        If the watch has already seen the key's current version, as `is_seen` decides, it has missed nothing. `done`
        then gets an empty list of changes instead of the error.
        """
        if not isinstance(changes, HistoryGone) or watch.target.is_prefix or watch.is_over:
            done(changes)
            return
        namespace, key, _ = watch.target

        def compare(part: Part | PynoriError) -> None:
            if isinstance(part, PynoriError):
                done(part)
                return
            applied, items, _ = part
            is_unchanged = any(is_seen(result_of(outcome)) for name, outcome, _ in items if name == key)
            done((applied, False, []) if is_unchanged else changes)

        query = commands.encode(ScanQuery(key, None, 1, 0, 0, namespace))
        self._engine.submit(shard, READ, query, compare, decode_part, _WAIT_S)

    def _caught(self, watch: Watch, shard: int, changes: _Changes | PynoriError) -> None:
        """Deliver the changes that a watch has read by itself. After a temporary error or no progress, retry later."""
        watch.reading.discard(shard)
        if watch.is_over or watch.is_paused:
            return
        if isinstance(changes, PynoriError) and not _is_temporary(changes):
            self.end(watch, changes)
        elif isinstance(changes, PynoriError) or changes[0] <= watch.positions[shard]:
            self._stalled[watch] = None
            self.is_polling = True
        else:
            reached_index, _, shard_events = changes
            watch.positions[shard] = reached_index
            if events := list(filter(watch.target.covers, shard_events)):
                watch.deliver(events)
            self.catch_up(watch)

    # ------------------------------------------------------------ feeds

    def applied(self, groups: list[Group]) -> None:
        self.changed([group.shard for group in groups])

    def changed(self, shards: Iterable[int]) -> None:
        """Note that these shards may have new entries, and start reads for the feeds that are due, up to _READS_MAX."""
        self._due.update((shard, None) for shard in shards)
        if len(self._reading) >= _READS_MAX:
            return
        for shard in list(self._due):
            if shard in self._reading:
                continue
            del self._due[shard]
            if (after := self.feeds.get(shard)) is not None:
                self._reading.add(shard)
                self._read(shard, after, b"", partial(self._take_feed_result, shard, after))
                if len(self._reading) >= _READS_MAX:
                    return

    def _take_feed_result(self, shard: int, after: int, changes: _Changes | PynoriError) -> None:
        """Handle the result of a feed's read that began after the index `after`."""
        if isinstance(changes, HistoryGone) and self.feeds.get(shard) == after:
            self.locate(shard, partial(self._skip, shard, after))
            return
        self._reading.discard(shard)
        has_more = self.feeds.get(shard) != after  # The feed was removed or recreated during the read.
        if not has_more and not isinstance(changes, PynoriError):
            reached_index, has_more, events = changes
            self._dispatch(shard, reached_index, events)
        elif not has_more and isinstance(changes, PynoriError):
            self.is_polling = True
            if not _is_temporary(changes):
                for watch in self._watches_of(shard):
                    self.end(watch, changes)
        self.changed([shard] if has_more else [])

    def _skip(self, shard: int, after: int, position: int | PynoriError) -> None:
        """Move a feed past entries that are gone. Each of its watches finds out by itself whether it can follow."""
        if isinstance(position, PynoriError):
            self._take_feed_result(shard, after, position)
            return
        watches = self._watches_of(shard) if self.feeds.get(shard) == after else []
        for watch in watches:
            if shard not in watch.behind:
                watch.fall_behind(shard)
        self._take_feed_result(shard, after, (position, True, []))
        for watch in watches:
            self.catch_up(watch)

    def _dispatch(self, shard: int, index: int, events: list[Event]) -> None:
        """Deliver a feed's events to the watches that have caught up, and advance the feed to `index`."""
        batches: dict[Watch, list[Event]] = {}
        sizes = [size for size, count in self._prefix_sizes.items() if count]
        for event in events:
            namespace, key = event.namespace, event.key
            prefixes = [(namespace, key[:size], True) for size in sizes if size <= len(key)]
            for target in ((namespace, key, False), *prefixes):
                for watch in self._by_target.get(target, ()):
                    if shard not in watch.behind and event.index > watch.positions.get(shard, 0):
                        batches.setdefault(watch, []).append(event)
        # Until its own delivery, the token of a watch must not reach beyond these events.
        for watch in batches:
            watch.fall_behind(shard)
        self.feeds[shard] = max(index, self.feeds[shard])
        for watch, batch in batches.items():
            if not watch.is_paused and not watch.is_over and shard not in watch.reading:
                watch.join_feed(shard)
                watch.deliver(batch)

    def tick(self, now: float) -> None:
        """Retry stalled watches, and poll the leaders of the watched shards that have no usable replica here."""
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
                if group.applied > position:
                    due.append(shard)
            elif group.route is not None and not group.route.is_down:
                polls.setdefault(group.route, {})[shard] = position
        for peer, positions in polls.items():
            node.tell(peer, 0, Poll(positions))
        self.is_polling = bool(polls)
        self.changed(due)

    def take_poll(self, peer: Peer, poll: Poll) -> None:
        """Tell a peer which of the shards that it watches have new entries, or are not led by this node."""
        groups = self._node.groups
        changed = [
            shard
            for shard, position in poll.positions.items()
            if (group := groups.get(shard)) is None or not group.is_leader or group.applied > position
        ]
        if changed:
            self._node.tell(peer, 0, Changed(changed))


def _too_far(shard: int, position: int, wanted: int) -> HistoryGone:
    return HistoryGone(
        f"shard {shard} is at index {position}, so a watch cannot begin after {wanted}. Read the keys again, and watch"
        " from there."
    )


def _lost_writes(shard: int) -> HistoryGone:
    return HistoryGone(f"shard {shard} may have lost writes. Read the keys again, and watch from there.")


def _is_temporary(error: PynoriError) -> bool:
    """Return whether an error is temporary, as when a shard has no leader. Such an error does not end a watch."""
    return isinstance(error, Unavailable | RequestTimeout)
