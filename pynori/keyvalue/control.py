"""The Python side of a node's shards: the engine's callbacks, the one timer, and the detection of failed peers.

`Control` creates the parts of a host (`Roles`, `Elections` and so on), and passes each callback of the engine, and each
message of a peer, to the part that handles it.

One timer drives all groups. While there is work it fires a *tick* several times per election timeout. Less urgent work
is done in a *sweep*, every SHARD_SWEEP_MS, which also runs while the node is idle.

Each frame *echoes* the position of the last frame that its sender has received, and a peer counts as alive while it
echoes what it is sent. Nothing is sent to an idle peer, so idle nodes exchange no frames; SWIM or the next call finds
out that one has died. When a peer goes down, comes back or has missed a frame, all groups that share it are visited at
once. No group needs a timer of its own for that.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping

from pynori_core.base import DiskError, EngineError, Poisoned, UnknownOutcome
from pynori_core.keyvalue import IS_EAGER, IS_LOW, IS_STALLED, IS_UNFIT, Call, Follower, Group, Peer

from pynori import limits
from pynori.cluster.consensus.vote_guard import Cause
from pynori.errors import Overloaded, Unavailable, from_engine
from pynori.keyvalue import messages
from pynori.keyvalue.callbacks import Callbacks
from pynori.keyvalue.deadlines import Deadlines
from pynori.keyvalue.elections import Elections
from pynori.keyvalue.moves import Moves
from pynori.keyvalue.node import Node, is_healthy, is_routed
from pynori.keyvalue.recovery_guards import RecoveryGuards
from pynori.keyvalue.replicas import Replicas
from pynori.keyvalue.retention import Retention
from pynori.keyvalue.roles import Roles
from pynori.keyvalue.routing import Routing
from pynori.keyvalue.snapshots import Snapshots
from pynori.keyvalue.types import Timer
from pynori.keyvalue.used_shards import UsedShards
from pynori.keyvalue.watches import Watches
from pynori.runtime.reporting import log

_STOPPING = "the key-value service of this node is stopping"
_SESSIONS_MAX = 8  # earlier processes of a peer whose frames are still recognised
_STALL_S_MAX = 2.0  # a node whose disk has taken no entries for longer gives its leads away
_SWEEP_S_MAX = 1.0  # a longer gap between sweeps is blamed on this process, not on the disk


class Control(Callbacks):
    """Connects the parts of a host. `Callbacks` documents the methods that the engine calls."""

    def start(self, node: Node, earlier_shards: Mapping[int, int]) -> None:
        """Create the parts of the host, greet the peers and start the timer. `Host` explains `earlier_shards`."""
        self.node, self._engine = node, node.engine
        self.replicas = replicas = Replicas(node)
        self.routing = routing = Routing(node)
        self.roles = roles = Roles(node, replicas, routing)
        self.snapshots = Snapshots(node, replicas, roles)
        self.recovery = RecoveryGuards(node, replicas, roles, earlier_shards)
        self.elections = Elections(node, replicas, routing, roles, self.recovery, self.snapshots)
        self.moves = Moves(node, replicas, roles, self.snapshots)
        self.deadlines = Deadlines(node)
        self.retention = Retention(node, replicas)
        self.used = UsedShards(node)
        self.watches = Watches(node, self.used, self.flags_changed)
        self.on_leaders: Callable[[], object] = lambda: None
        self.is_closed = False
        self.is_broken = False  # the disk must be opened again
        self._timer: Timer | None = None
        self._ticked_at = self._swept_at = node.loop.time()
        self._sweeps = 0
        self._sweep_s = limits.SHARD_SWEEP_MS / 1_000
        self._sessions: dict[int, dict[int, int]] = {}  # by raft id and session, the last `Peer.seen`
        self._dropped: dict[Peer, None] = {}  # the peers whose entries were dropped
        self._early: dict[int, dict[tuple[Peer, type], bytes]] = {}  # messages that came before their shard's founders
        self._early_leaders: dict[int, Peer] = {}  # whose appends came before their shard's founders
        self._must_sync_again = False
        self._syncing_s = self._stalled_s = 0.0  # for how long the running sync, and the present stall, have lasted
        self._health: dict[int, tuple[bool, bool]] = {}  # by raft id: whether it is healthy, and whether it is low
        node.disk.listen(self._synced)
        if self.recovery.cause is Cause.OLD_FILES:
            self.recovery.guard_old_files()
        for shard in range(len(self._engine.groups)):
            self.moves.look(shard)
        self._read_wall()
        self.flags_changed()
        for peer in node.others():
            self._engine.notify(peer, True)
        self.wake()

    # ------------------------------------------------------------ for the engine

    def open_group(self, shard: int) -> Group:
        group = self.replicas.open(shard)
        try:
            self.replicas.load(group)
        except EngineError as error:
            self.roles.halt(group, error)
        if group.applied < group.commit:
            self.node.loop.call_soon(lambda: self.is_closed or self._engine.apply(group))
        if (hint := self.node.hints.pop(shard, None)) is not None:
            self.routing.take_hint(None, shard, hint)
        return group

    def follow(self, group: Group, peer: Peer, term: int) -> bool:
        if self._is_unknown(group.shard):
            # This node may be a founder. If it responded as a blank replica, it would get a snapshot in place of the
            # log, and watches need the log from its first entry on.
            self._early_leaders[group.shard] = peer
            return False
        return self.roles.follow(group, peer, term)

    def reject_append(self, group: Group, previous_index: int, previous_term: int) -> None:
        self.roles.reject_append(group, previous_index, previous_term)

    def cut_log(self, group: Group, index: int) -> None:
        self.replicas.cut(group, index)

    def apply_change(self, group: Group, entry: bytes) -> None:
        self.moves.apply(group, entry)

    def applied(self, groups: list[Group]) -> None:
        self.watches.applied(groups)

    def halt(self, group: Group, error: EngineError) -> None:
        self.roles.halt(group, error)

    def park(self, group: Group, call: Call) -> None:
        self.routing.park(group, call)

    def seek_leader(self, group: Group) -> None:
        self.node.seek(group)

    def admit(self, group: Group, call: Call) -> bool:
        return self.routing.admit(group, call)

    def redirect(self, group: Group, call: Call, is_void: bool) -> None:
        self.routing.redirect(group, call, is_void)

    def defer(self, group: Group, call: Call) -> None:
        self.routing.defer(group, call)

    def inspect(self, group: Group, query: bytes) -> bytes:
        return self.moves.inspect(group, query)

    def query_failed(self, group: Group, call: Call, error: Exception) -> None:
        self.routing.query_failed(group, call, error)

    def fail(self, call: Call, error: Exception) -> None:
        self.routing.fail(call, error)

    def turn_away(self, call: Call) -> None:
        overloaded = Overloaded("too many key-value calls are waiting on this node. Try again later.")
        self.fail(call, Unavailable(_STOPPING) if self.is_closed else overloaded)

    def callback_failed(self, error: Exception) -> None:
        log.error("shards", f"handling the result of a call has failed: {error}", error=error)

    def needs_snapshot(self, follower: Follower) -> None:
        self.snapshots.want(follower)

    def entries_dropped(self, peer: Peer) -> None:
        self._dropped[peer] = None

    def write_failed(self, error: EngineError) -> None:
        is_new = self.node.failure is None
        self.node.failure = from_engine(error)
        if is_new:
            log.error("shards", f"writing the shards has failed: {error}")
            self.moves.give_away()
        self.is_broken = self.is_broken or isinstance(error, Poisoned | UnknownOutcome)
        self.flags_changed()

    def flags_changed(self) -> None:
        """Recompute the health flags that this node sends, and whether the engine must restrict writes."""
        node, engine = self.node, self._engine
        has_failed = node.failure is not None
        is_behind = engine.unsynced_bytes > limits.SHARD_UNSYNCED_SIZE_BYTES_MAX
        engine.is_stalled = has_failed or is_behind or node.disk.is_stalled()
        is_any_low = any(peer.flags & IS_LOW for peer in node.peers.values())
        engine.is_restricted = engine.is_stalled or is_any_low or bool(node.low_disk)
        is_unfit = has_failed or node.is_leaving or bool(node.lagging) or self.recovery.makes_node_unfit()
        engine.is_lagging = has_failed or bool(node.low_disk)
        flags = bool(node.low_disk) * IS_LOW | is_unfit * IS_UNFIT | bool(self.watches.feeds) * IS_EAGER
        flags |= engine.is_stalled * IS_STALLED
        if flags != engine.flags:
            engine.flags = flags
            for peer in node.peers.values():
                engine.notify(peer, True)
        if self._dropped and not engine.is_stalled:
            for peer in self._dropped:
                peer.gaps += 1
                engine.notify(peer, True)
            self._dropped.clear()
        self._review_followers()

    def _review_followers(self) -> None:
        """If a node's health has changed, have the leaders here reconsider which followers are sent no entries."""
        node = self.node
        health = {peer.id: (is_healthy(peer), bool(peer.flags & IS_LOW)) for peer in node.peers.values()}
        health[node.id] = (not node.is_sick, bool(node.low_disk))
        earlier, self._health = self._health, health
        if health == earlier:
            return
        recovered = [node_id for node_id, (_, was_low) in earlier.items() if was_low and not health[node_id][1]]
        for node_id in recovered:
            node.changed_at[node_id] = node.loop.time()  # it gets its leads back only once it has been steady
        if recovered or any(is_low for _, is_low in health.values()):
            for group in node.led():
                self.roles.spare_followers(group)

    def meet(self, peer: Peer, session: int) -> None:
        """Switch to another session of a peer, because a frame has come from a different process than the last one."""
        sessions = self._sessions.setdefault(peer.id, {})
        sessions[peer.session] = peer.seen
        peer.session, peer.seen = session, sessions.pop(session, session)
        if len(sessions) > _SESSIONS_MAX:
            del sessions[next(iter(sessions))]

    def repair(self, peer: Peer, is_restarted: bool, is_heard: bool) -> None:
        """Resend everything unacknowledged, because a peer has restarted or come back, or a frame was lost."""
        node, engine = self.node, self._engine
        if is_restarted:
            node.changed_at[peer.id] = node.loop.time()
            if len(self._sessions[peer.id]) > 1:
                self._forget_leader(peer)
        if not is_heard or is_restarted or not peer.is_down:
            engine.notify(peer, True)
        if peer.is_down and not is_heard:
            return
        was_down = peer.is_down
        peer.is_down = False
        if was_down:
            node.changed_at[peer.id] = node.loop.time()
            node.has_new_leaders = True
        self.snapshots.abort(peer)
        for group in list(node.groups.values()):
            if group.is_leader:
                self._repair_lead(group, peer, is_restarted or was_down)
            elif was_down and not is_routed(group):
                node.seek_in_turn(group)
        self.routing.resend(peer)

    def _repair_lead(self, group: Group, peer: Peer, must_probe: bool) -> None:
        """Bring a peer up to date in one group that this node leads, with a hint, a probe or a heartbeat."""
        follower = self.roles.follower(group, peer.id)
        if follower is None or not follower.is_voter:
            self.node.tell(peer, group.shard, self.node.hint(group.shard))
        if follower is None:
            return
        if must_probe or follower.match < group.last or follower.is_paused:
            self.roles.probe(follower)
        else:
            self._engine.send_heartbeat(follower, 0)
        if group.reads:
            self._engine.ask_all(group)

    def take_message(self, peer: Peer, shard: int, data: bytes) -> None:
        if shard >= len(self._engine.groups):
            raise ValueError(f"a shard must be below {len(self._engine.groups)}, got {shard}")
        match message := messages.decode(data):
            case messages.Hint():
                self.roles.take_hint(peer, shard, message)
            case messages.Redirect():
                self.roles.take_hint(peer, shard, message.hint)
                self.routing.take_redirect(peer, message)
            case messages.Failure():
                self.routing.take_failure(peer, message)
            case messages.Wake() | messages.Ballot() if self._is_unknown(shard):
                self._early.setdefault(shard, {})[peer, type(message)] = data
            case messages.Wake():
                self.elections.take_wake(peer, shard, message)
            case messages.Ballot():
                self.elections.take_ballot(self._engine.group(shard), peer, message)
            case messages.Refusal():
                if (follower := self.roles.take_refusal(self._engine.group(shard), peer, message)) is not None:
                    self.snapshots.want(follower)
            case messages.Stand():
                group = self._engine.group(shard)
                if self.elections.take_order(group, peer, message.term) and message.is_pinned:
                    self.moves.pin(group, message.term + 1)
            case messages.Take():
                if self._engine.group(shard).term == message.term:
                    self.moves.hand_over(self._engine.group(shard), peer.id)
            case messages.Part():
                if self.snapshots.take_part(self._engine.group(shard), peer, message):
                    self.moves.look(shard)
                    self.watches.changed([shard])
            case messages.PartTaken():
                self.snapshots.take_receipt(message)
            case messages.Lost():
                if self.recovery.cause is not Cause.OLD_FILES:
                    log.warn("shards", f"shard {shard} lacks entries that it has acknowledged: the files are old")
                    self.recovery.guard_old_files()
            case messages.AskLogs():
                self.recovery.tell_logs(peer, message)
            case messages.Logs():
                self.recovery.take_logs(peer, message)
            case messages.Poll():
                self.watches.take_poll(peer, message)
            case messages.Changed():
                self.watches.changed(message.shards)

    def _is_unknown(self, shard: int) -> bool:
        """Return whether this node has neither heard of the shard's founders nor stored a replica of it."""
        return not self.node.placement.founders[shard] and shard not in self.replicas.records

    def take_early(self) -> None:
        """Process the messages that were held back because their shard's founders were unknown, if they are known now.

        Other nodes may hear of the founders a moment earlier, and should not have to ask again.
        """
        for shard in [held_shard for held_shard in self._early if not self._is_unknown(held_shard)]:
            for (peer, _), data in self._early.pop(shard).items():
                self.take_message(peer, shard, data)
        for shard in [shard for shard in self._early_leaders if not self._is_unknown(shard)]:
            self.node.tell(self._early_leaders.pop(shard), shard, messages.Wake(False))

    def wake(self) -> None:
        """Switch the timer to its fast rate, because there is work to do."""
        if not self._engine.is_ticking and not self.is_closed:
            self._engine.is_ticking = True
            self._ticked_at = self.node.loop.time()
            self._set_timer(self.node.tick_s)

    # ------------------------------------------------------------ peers

    def lose(self, peer: Peer) -> None:
        """Mark a peer as down until it echoes a frame, and look for new leaders for the groups that it led."""
        node = self.node
        if peer.is_down:
            return
        peer.is_down = True
        peer.waiting_since = 0.0
        node.has_new_leaders = True
        node.changed_at[peer.id] = node.loop.time()
        self.snapshots.abort(peer)
        led_there = [group for group in node.groups.values() if group.route is peer or group.leader is peer]
        for group in led_there:
            node.seek_in_turn(group)
        if led_there:
            node.note_lost_lead(peer.id)
        self._ask_again()
        self.routing.resend(peer)
        self.wake()

    def _forget_leader(self, peer: Peer) -> None:
        """Forget that a peer leads any shard, because it has restarted."""
        node = self.node
        node.hints = {shard: hint for shard, hint in node.hints.items() if hint.leader != peer.id}
        for group in list(node.groups.values()):
            if group.route is peer:
                self.roles.take_hint(peer, group.shard, messages.Hint(0, group.term, 0))

    def _ask_again(self) -> None:
        """Ask all voters to confirm the term, in each group that has reads waiting for a confirmation."""
        for group in self.node.groups.values():
            if group.reads:
                self._engine.ask_all(group)

    def _watch_peers(self, now: float) -> bool:
        """Check on each peer, and return whether any of them waits for this node or is waited for."""
        node = self.node
        is_busy = False
        for peer in list(node.peers.values()):
            if peer.owes_echo or peer.owed:
                self._engine.notify(peer, False)
                is_busy = True
            if peer.is_down or not peer.waiting_since:
                continue
            is_busy = True
            # This process was paused, so it has not read the peer's frames.
            if now - self._ticked_at > node.election_s / 2:
                peer.waiting_since = now
            elif now - peer.waiting_since > node.election_s:
                self.lose(peer)
            elif now - peer.waiting_since > 1.5 * node.tick_s:
                peer.is_late = True
                self._engine.notify(peer, True)  # If a frame was lost, this one lets the peer notice the gap.
        return is_busy

    # ------------------------------------------------------------ time

    def _set_timer(self, delay_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self.node.loop.call_later(delay_s, self._tick)

    def _tick(self) -> None:
        """Do the periodic work of all parts, and slow the timer down to the rate of sweeps if nothing is pending."""
        node, engine, now = self.node, self._engine, self.node.loop.time()
        engine.is_ticking = True
        self._timer = None
        self._set_timer(node.tick_s)
        is_busy = self._watch_peers(now)
        self._ticked_at = now
        if any(peer.is_late or peer.flags & IS_UNFIT for peer in node.peers.values() if not peer.is_down):
            self._ask_again()
        if not engine.wall_offset:
            self._read_wall()
        self.routing.tick(now)
        self.roles.tick(now)
        self.snapshots.tick(now)
        self.used.tick(now)
        self.watches.tick(now)
        if node.searches:
            self.elections.search()
        if now - self._swept_at >= 0.9 * self._sweep_s:
            self._watch_disk(min(now - self._swept_at, _SWEEP_S_MAX))
            self._swept_at = now
            self._sweep(now)
        self.moves.tick()
        is_busy |= self.deadlines.tick(now)
        is_busy |= self.used.is_busy
        self.flags_changed()
        if node.has_new_leaders:
            node.has_new_leaders = False
            self.on_leaders()
        is_busy = is_busy or bool(engine.calls or node.searches or self.roles.transfers or self.moves.moving)
        if not (is_busy or self.snapshots.is_busy or self.watches.is_polling or engine.is_stalled or self.is_closed):
            engine.is_ticking = False
            self._set_timer(self._sweep_s)

    def _sweep(self, now: float) -> None:
        """Do the less urgent periodic work. Every SHARD_SLOW_SWEEPS sweeps, this also visits every open group."""
        node = self.node
        self._sweeps += 1
        is_slow_due = self._sweeps % limits.SHARD_SLOW_SWEEPS == 0
        self._read_wall()
        self._recover()
        down = [peer for peer in node.peers.values() if peer.is_down]
        if is_slow_due or self._engine.calls:  # Send the peers that are down a frame, to see whether they are back.
            for peer in down:
                if peer.id in node.placement.nodes:
                    self._engine.notify(peer, True)
        self.recovery.sweep()
        if node.options.replaces_lost_shards:  # A node may then be silent in one shard without flagging itself.
            self._ask_again()
        if node.is_leaving or node.failure is not None or node.low_disk or self._stalled_s > _STALL_S_MAX:
            self.moves.give_away()
        self.moves.give_away_lagging()
        self.moves.sweep(now)
        if is_slow_due:
            self._sweep_groups(now, {peer.id for peer in down if now - node.changed_at[peer.id] > node.election_s})

    def _sweep_groups(self, now: float, lost: set[int]) -> None:
        """Do the periodic work that visits every open group.

        `lost` holds the nodes that have been down for longer than an election takes.
        """
        node, led = self.node, self.node.led()
        for group in led:
            if group.reads:
                self.routing.prune(group)
            if lost and len(group.membership.voters - lost) < group.quorum:
                self.roles.resign(group)
        self.roles.review_spared(led, now)
        self.moves.balance(led)
        self.deadlines.sweep(now)
        node.machine.sweep(False)
        try:
            self.retention.sweep(self.snapshots.held())
        except EngineError as error:
            log.error("shards", f"truncating a log has failed: {error}")

    def _read_wall(self) -> None:
        """Update the engine's offset from the loop's time to the time of day.

        It is 0 while the clock is not trusted.
        """
        node, engine = self.node, self._engine
        wall_ms, was_known = node.wall_ms(), bool(engine.wall_offset)
        engine.wall_offset = wall_ms - int(node.loop.time() * 1_000) if wall_ms else 0
        if was_known or not wall_ms:
            return
        # The time of day has just become known. Elections that waited for it can go ahead. Progress that was stored
        # without it cannot measure an outage after a restart, so store that again.
        for shard, search in node.searches.items():
            if (group := node.groups[shard]).stored_wall_offset:
                search.at = min(search.at, node.loop.time() + node.rank(group) * node.election_s / 4)
        for group in node.groups.values():
            if group.last and not group.is_halted:
                engine.touch(group)
                engine.after_sync(lambda: None)

    # ------------------------------------------------------------ the disk

    @property
    def is_hanging(self) -> bool:
        return self._syncing_s >= limits.SHARD_SYNC_HANG_MS / 1_000

    def _watch_disk(self, elapsed_s: float) -> None:
        """Track how long syncs and stalls last. A sync that hangs counts as a write failure until it returns."""
        self._syncing_s = self._syncing_s + elapsed_s if self._engine.is_syncing else 0.0
        self._stalled_s = self._stalled_s + elapsed_s if self._engine.is_stalled else 0.0
        if self.is_hanging and self.node.failure is None:
            name, seconds = self.node.name_of(self.node.id), limits.SHARD_SYNC_HANG_MS // 1_000
            self.write_failed(DiskError(f"the disk of node {name} has not finished a sync for {seconds} seconds"))

    def _synced(self, error: EngineError | None) -> None:
        """Handle the end of a sync. `error` is None if it has succeeded."""
        if self.is_closed:
            return
        self._syncing_s = 0.0
        if error is not None:
            self._must_sync_again = True
            self.write_failed(error)
            return
        self._engine.synced()
        if self.node.failure is not None and not self.is_broken:
            log.info("shards", "the shards can be written again")
            self.node.failure = None
        if self._engine.is_stalled or self._engine.unsynced_bytes > limits.SHARD_UNSYNCED_SIZE_BYTES_MAX:
            self.flags_changed()

    def _recover(self) -> None:
        """Retry a failed write or sync, and resume the halted groups once the disk works again."""
        node = self.node
        if self.is_broken:
            return
        if self._must_sync_again:
            with contextlib.suppress(EngineError):
                self._engine.settle()  # the disk must not write a batch without its applied indexes
                self._must_sync_again = False
                node.disk.sync()
        elif node.failure is not None and not self._engine.is_syncing:
            self._engine.after_sync(lambda: None)
        if node.failure is None:
            self.roles.resume_halted()

    def close(self) -> None:
        self.is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._read_wall()
        self._engine.close()
        self.used.close(Unavailable(_STOPPING))
        self.watches.close(Unavailable(_STOPPING))
        for call in list(self._engine.calls.values()):
            self.fail(call, Unavailable(_STOPPING))
        self.snapshots.abort(None)
        self.node.searches.clear()
        self.node.machine.sweep(True)
