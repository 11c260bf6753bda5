"""Handles the calls that the engine cannot simply serve or forward: leaderless, redirected, repeated, refused or late.

A call is made on any node, and is forwarded to the group's *route*, the peer that is believed to lead. While there is
none, the call is *parked*. A node that cannot serve a forwarded call *redirects* it back to its origin, with a *hint*
about the leader, and the origin makes another attempt.

A write is never applied twice. Its entry carries the call's id. The first attempt names a term, and only the leader of
that term appends it. Each later attempt says after which index and from which term on an earlier one can be, and the
leader searches that part of its log before it appends. Any log that holds the new entry has the same entries before it,
so no log holds both. If that part of the log is gone, the caller is told that the outcome is not known.
"""

from __future__ import annotations

import struct

from pynori_core.base import EngineError
from pynori_core.keyvalue import EMPTY, GROW, IS_LOW, SHRINK, Call, Group, Peer

from pynori import errors, limits
from pynori.errors import (
    DiskFull,
    HistoryGone,
    InternalError,
    NoLeader,
    OutcomeNotKnown,
    Overloaded,
    PynoriError,
    RequestTimeout,
    Unavailable,
    from_engine,
)
from pynori.keyvalue.messages import Failure, Hint, Redirect
from pynori.keyvalue.node import ENTRY, Node, is_routed, outcome_key
from pynori.keyvalue.types import Cold
from pynori.runtime.reporting import log

_VERSION = struct.Struct("<BQQ")
# The errors that a peer can report for a forwarded call, by their codes.
_ERRORS = {
    error_class.code: error_class
    for error_class in (
        DiskFull, HistoryGone, InternalError, NoLeader, OutcomeNotKnown, Overloaded, Unavailable, errors.Corrupt,
        errors.InvalidArgument, errors.OperationFailed, errors.StorageFailed, errors.UnknownOutcome,
        errors.WritesStopped, errors.ShardFilesLost,
    )
}  # fmt: skip


class Routing:
    def __init__(self, node: Node) -> None:
        self._node, self._engine = node, node.engine
        self.parked: dict[int, list[Call]] = {}  # by shard, until it has a leader or for one tick
        self._parked_at: dict[int, float] = {}

    # ------------------------------------------------------------ at the caller's node

    def park(self, group: Group, call: Call) -> None:
        """Hold a call back until its shard has a leader or the next tick, and look for a leader if there is none."""
        self.parked.setdefault(group.shard, []).append(call)
        self._parked_at.setdefault(group.shard, self._node.loop.time())
        if not is_routed(group):
            self._node.seek(group)

    def resume(self, shard: int) -> None:
        """Route the parked calls of a shard again."""
        self._parked_at.pop(shard, None)
        for call in self.parked.pop(shard, ()):
            self._engine.route(call)

    def resend(self, peer: Peer) -> None:
        """Route again all calls that were forwarded to a peer, because they or their responses may have been lost."""
        for call in [pending for pending in self._engine.calls.values() if pending.target is peer]:
            self._node.counters["retried"] += 1
            self._engine.route(call)

    def set_route(self, group: Group, peer: Peer | None, term: int) -> None:
        """Send a group's calls to `peer`, the leader of `term`, or to nobody for None. Ignore news of an older term."""
        earlier = group.route
        if term < group.route_term or (earlier is peer and term == group.route_term):
            return
        group.route, group.route_term = peer, term
        self._node.has_new_leaders = True
        if peer is not None:
            self._node.saw_leader(group.shard, peer.id)
            self.resume(group.shard)

    def take_hint(self, sender: Peer | None, shard: int, hint: Hint) -> None:
        """Update a shard's route from a hint about its leader. For a group that is not open, only keep the hint."""
        node, group = self._node, self._node.groups.get(shard)
        if group is None:
            if hint.term >= node.hint(shard).term and hint.leader != node.id:
                node.hints[shard] = hint
                node.has_new_leaders = True
            return
        group.route_commit = max(group.route_commit, hint.commit)
        if group.is_leader:
            return
        if sender is not None and hint.leader != sender.id and group.route is sender:
            self.set_route(group, None, group.route_term)
            node.seek_in_turn(group)
        if hint.leader not in (0, node.id):
            self.set_route(group, node.peer(hint.leader), hint.term)

    def take_redirect(self, peer: Peer, redirect: Redirect) -> None:
        """Try a call again, after the hint that came with it has been taken."""
        call = self._engine.calls.get(redirect.call)
        if call is None or call.target is not peer or call.attempt != redirect.attempt:
            return
        self._node.counters["retried"] += 1
        group, after = self._engine.group(call.shard), call.after
        call.target = None
        if redirect.is_void:
            call.open_attempts -= 1
            if not call.open_attempts:  # No attempt can be in a log, so the next one counts as the first.
                call.first_term = 0
        if call.attempt <= limits.SHARD_QUICK_ATTEMPTS and (group.route is not peer or group.route_commit > after):
            self._engine.route(call)
        else:
            self.park(group, call)

    def take_failure(self, peer: Peer, failure: Failure) -> None:
        """Fail a forwarded call with the error that the peer reports, unless that is about an earlier attempt."""
        call = self._engine.calls.get(failure.call)
        if call is not None and call.target is peer and call.attempt == failure.attempt:
            call.open_attempts -= 1
            self.fail(call, _ERRORS.get(failure.code, InternalError)(failure.text))

    def tick(self, now: float) -> None:
        """Fail the calls that have timed out or cannot reach a majority, and retry the parked ones."""
        node = self._node
        for call in [pending for pending in self._engine.calls.values() if pending.deadline <= now]:
            text = f"shard {call.shard} did not respond in time"
            has_leader = call.target is not None or node.groups[call.shard].is_leader
            self.fail(call, RequestTimeout(text) if has_leader else self._no_leader(call.shard))
        for shard, since in list(self._parked_at.items()):
            group = node.groups[shard]
            calls = self.parked[shard] = [call for call in self.parked[shard] if not call.is_over]
            if not calls or is_routed(group):
                self.resume(shard)
            elif now - since > 4 * node.election_s and group.is_member and not node.has_quorum(group.membership):
                for call in calls:
                    self.fail(call, self._no_leader(shard))
                self.resume(shard)
            else:
                node.seek(group)

    @staticmethod
    def _no_leader(shard: int) -> NoLeader:
        return NoLeader(f"shard {shard} has no leader: this node cannot reach a majority of its replicas")

    def fail(self, call: Call, error: Exception) -> None:
        """End a call with an error. A write that may already be in a log ends with OutcomeNotKnown instead."""
        reported = _as_pynori_error(error)
        if call.origin is not None:
            self._node.tell(call.origin, call.shard, Failure(call.id, call.attempt, reported.code, str(reported)))
            return
        if call.kind <= SHRINK and call.open_attempts and not isinstance(reported, OutcomeNotKnown):
            reported = OutcomeNotKnown(f"{reported}. The write may have been applied, or may still be.")
        self._engine.finish(call, reported)

    # ------------------------------------------------------------ at the leader, or where it was thought to be

    def redirect(self, group: Group, call: Call, is_void: bool) -> None:
        """Give a call back to the node that made it."""
        if call.origin is None:
            if not call.is_over:
                self.park(group, call)
            return
        hint = self._node.hint(group.shard)
        self._node.tell(call.origin, group.shard, Redirect(call.id, call.attempt, is_void, hint))

    def release(self, group: Group) -> None:
        """Redirect all writes and reads that wait in a group, because its leader has stepped down."""
        calls = [*group.writes.values(), *group.reads]
        group.writes, group.reads = {}, []
        for call in calls:
            self.redirect(group, call, False)

    def prune(self, group: Group) -> None:
        """Forget reads that nobody waits for any more."""
        oldest = self._engine.shard_time(group) - limits.KV_TIMEOUT_MS_MAX
        group.reads = [call for call in group.reads if not call.is_over and call.now > oldest]

    def admit(self, group: Group, call: Call) -> bool:
        """Return whether the leader should append a write. If not, the call is completed, failed or redirected here."""
        node = self._node
        if call.first_term:
            call.first_term = min(call.first_term, group.term)
            if self._is_repeated(group, call):
                return False
        # With a healthy majority, a leader whose own disk is in trouble is about to hand over.
        is_overdue = node.awaited_s(group.shard) > limits.SHARD_SYNC_HANG_MS / 1_000
        has_majority = node.has_healthy_majority(group.membership.voters) and not is_overdue
        if call.kind == GROW and not has_majority and (reason := self._low_disk(group)):
            self.fail(call, errors.ShardFilesLost(reason) if self._has_lost_files(group) else DiskFull(reason))
        elif node.failure is not None and not has_majority and not group.transferee:
            self.fail(call, node.failure)
        elif group.transferee or self._engine.is_stalled or (call.kind == GROW and node.low_disk):
            self.redirect(group, call, True)
        else:
            return True
        return False

    def _has_lost_files(self, group: Group) -> bool:
        """Return whether a voter refuses puts because it has lost its files, so that more space would not help."""
        voters = (follower.peer for follower in group.followers if follower.is_voter)
        return self._node.has_lost_files or any(map(self._node.shards_waiting_for, voters))

    def _low_disk(self, group: Group) -> str:
        """Return the message for a put that voters refuse, or "" if no voter refuses puts."""
        node = self._node
        peers = [follower.peer for follower in group.followers if follower.is_voter and not follower.peer.is_down]
        low_peers = [peer for peer in peers if peer.flags & IS_LOW]
        if node.low_disk or not low_peers:
            return node.low_disk
        for peer in low_peers:
            self._engine.notify(peer, True)  # its next frame says whether that is still so
        names = " and ".join(f"node {node.name_of(peer.id)}" for peer in low_peers)
        return f"too few replicas of shard {group.shard} store puts (no space, or lost files). See /health on {names}."

    def _is_repeated(self, group: Group, call: Call) -> bool:
        """Search the log for an earlier attempt of a write. Return False if there is none, so that it may be appended.

        Otherwise the call gets the outcome of that attempt, or fails if the log is too short to tell.
        """
        for index in range(group.last, max(call.after, group.before), -1):
            term, _, call_id, _ = ENTRY.unpack_from(self._engine.entry(group, index))
            if term < call.first_term:
                return False
            if call_id != call.id:
                continue
            if index > group.applied:
                group.writes[index] = call
            else:
                self._engine.settle()
                outcome = self._node.disk.get(group.log_store, outcome_key(index))
                self._engine.finish(call, outcome or _VERSION.pack(0, term, index))
            return True
        if call.after >= group.before or group.before_term < call.first_term:
            return False
        text = f"the log of shard {group.shard} no longer shows whether the write was applied"
        self.fail(call, OutcomeNotKnown(text))
        return True

    def defer(self, group: Group, call: Call) -> None:
        """Delay a read that has met a key whose expiration the log has not decided yet, until an entry decides it."""
        if not group.is_leader:
            self.redirect(group, call, False)
        elif self._node.failure is not None:
            self.fail(call, self._node.failure)
        else:
            if group.applied == group.last or ENTRY.unpack_from(self._engine.entry(group, group.last))[1] < call.now:
                self._engine.propose(group, EMPTY, b"")
            call.index = group.last
            group.reads.append(call)

    def query_failed(self, group: Group, call: Call, error: Exception) -> None:
        """Run a query again once the key that it needs has been fetched from the disk. Any other error fails it."""
        if not isinstance(error, Cold):
            self.fail(call, error)
            return
        store = group.store

        def again() -> None:
            if group.store == store and not call.is_over:
                self._engine.answer(group, call)
            else:
                self.redirect(group, call, False)

        self._node.disk.warm(error.store, error.key, again)


def _as_pynori_error(error: Exception) -> PynoriError:
    """Convert any exception to a PynoriError. An unexpected one is logged, and becomes an InternalError."""
    if isinstance(error, EngineError):
        return from_engine(error)
    if isinstance(error, PynoriError):
        return error
    log.error("shards", f"a query has failed: {error}", error=error)
    return InternalError(f"a query has failed: {error}")
