"""Changes a group's term, vote and role, and repairs a follower whose log differs from the leader's.

Only this module changes the term, the vote and the role of an open group. Each change of term or vote is put into the
disk's batch at once. Code that sends a message which relies on the change must wait for the sync.

Besides the roles of Raft, a replica can be in these conditions:

- *Silent*: its node may have forgotten votes or entries, so it neither votes nor follows (`recovery_guards.py`).
- *Halted*: its files cannot be used, or it has broken an invariant, so it takes no part in the group.
- *Spared*: it is short of disk space, so the leader sends it no entries.
- *Paused*: the leader waits for the response to a probe or a snapshot before it sends more entries.
"""

from __future__ import annotations

from pynori_core.base import EngineError, InvariantError
from pynori_core.keyvalue import EMPTY, IS_LOW, Follower, Group, Peer

from pynori import limits
from pynori.keyvalue.messages import Hint, Lost, Refusal, Stand, Wake
from pynori.keyvalue.node import ENTRY, Node
from pynori.keyvalue.replicas import Replicas
from pynori.keyvalue.routing import Routing
from pynori.runtime.reporting import log


class Roles:
    def __init__(self, node: Node, replicas: Replicas, routing: Routing) -> None:
        self._node, self._engine, self._replicas, self._routing = node, node.engine, replicas, routing
        self.halted: dict[int, str] = {}  # by shard, why its files cannot be used
        self._broken: set[int] = set()  # halted shards that have broken an invariant, and are not tried again
        self.transfers: dict[int, float] = {}  # by shard, when a transfer of the lead is given up
        self.kept_until: dict[int, float] = {}  # by shard, until when this node does not give the lead away

    def enter_term(self, group: Group, term: int, vote: int = 0) -> None:
        """Go to a later term, without a leader."""
        self._engine.require(group, term > group.term, "the term only rises")
        group.term, group.vote = term, vote
        group.leader = group.sender = None
        self._replicas.save(group)
        self.step_down(group)
        if group.route_term < term and group.route is not None:
            self._routing.set_route(group, None, group.route_term)

    def skip_to_term(self, group: Group, term: int) -> None:
        """Make a leader jump to a later term, and campaign again at once."""
        if group.is_leader and term > group.term:
            self.enter_term(group, term)
            self._node.searches[group.shard].at = self._node.loop.time()
            self._node.on_search()

    def cast_vote(self, group: Group, candidate: int) -> None:
        """Give the vote of the current term."""
        self._engine.require(group, not group.vote, "a node votes once in a term")
        group.vote = candidate
        self._replicas.save(group)

    def learn_commit(self, group: Group, index: int) -> None:
        """Commit up to an entry that a voter has named as committed in its rejection."""
        self._engine.require(group, group.commit < index <= group.last, "the commit index rises within the log")
        group.commit = index
        self._engine.apply(group)

    def forget_leader(self, group: Group) -> None:
        """Stop treating the known leader as alive. Entries that it has already sent are still acknowledged."""
        group.leader = None

    def take_hint(self, sender: Peer, shard: int, hint: Hint) -> None:
        """Process a peer's hint about the leader. It may depose this node, or show that the peer no longer leads."""
        group = self._node.groups.get(shard)
        if group is not None and group.is_leader and hint.leader and hint.term > group.term:
            self.enter_term(group, hint.term)
        elif group is not None and group.leader is sender and hint.leader != sender.id and hint.term >= group.term:
            self.forget_leader(group)
        self._routing.take_hint(sender, shard, hint)

    def silence(self, group: Group) -> None:
        """Take no part in a group, because this node may have forgotten its promises."""
        group.is_silent = True
        group.leader = group.sender = None
        if group.is_leader:
            self.resign(group)

    def end_silence(self, group: Group, forgotten_term: int) -> None:
        """Follow leaders again. The node may have voted in terms up to `forgotten_term`.

        It records a vote for itself in that term, so that it cannot vote there a second time.
        """
        group.is_silent = False
        if forgotten_term > group.term:
            self.enter_term(group, forgotten_term, self._node.id)
        elif forgotten_term and forgotten_term == group.term:
            group.vote = self._node.id
            self._replicas.save(group)

    def follow(self, group: Group, peer: Peer, term: int) -> bool:
        """Handle a peer that acts as the leader of `term`. Return whether this node now follows it."""
        if term < group.term:
            self._node.tell(peer, group.shard, Refusal(group.term))
            return False
        if group.is_silent or group.is_halted:
            self._routing.set_route(group, peer, term)
            return False
        if term > group.term:
            self.enter_term(group, term)
        self._engine.require(group, not group.is_leader and group.sender in (None, peer), "a term has one leader")
        group.leader = group.sender = peer
        self._routing.set_route(group, peer, term)
        return True

    def lead(self, group: Group) -> None:
        """Become the leader after winning an election, and append the term's first, empty entry."""
        node = self._node
        self._engine.require(group, group.vote == node.id and not group.is_leader, "a leader was a candidate")
        self._engine.require(group, node.id in group.membership.voters, "a leader is a voter")
        self._engine.require(group, group.last_term < group.term, "a term has one leader")
        self._resume_clock(group)
        group.is_leader = True
        group.leader = group.sender = group.route = None
        group.route_term = max(group.route_term, group.term)
        group.lead_start = group.last + 1
        group.durable = 0
        group.recent = group.before
        self.set_followers(group)
        self._engine.propose(group, EMPTY, b"")
        node.saw_leader(group.shard, node.id)
        for peer in node.others():
            if peer.id not in group.membership.voters and not peer.is_down:
                node.tell(peer, group.shard, node.hint(group.shard))
        self._routing.resume(group.shard)

    def _resume_clock(self, group: Group) -> None:
        """Set a new leader's shard time: add the time in which this node was not running, and never go back.

        This must happen at the election. A later jump would shorten the TTLs of keys that were put in between.
        """
        now = least_time = self._engine.shard_time(group)
        if group.stored_wall_offset and (wall_ms := self._node.wall_ms()):
            least_time = wall_ms - group.stored_wall_offset
        if group.last > group.before:
            least_time = max(least_time, ENTRY.unpack_from(self._engine.entry(group, group.last))[1])
        group.clock_offset += max(now, least_time, group.stamp) - now
        group.stored_wall_offset = 0
        self._engine.touch(group)

    def set_followers(self, group: Group) -> None:
        """Bring a leader's followers in line with its membership."""
        node, membership = self._node, group.membership
        earlier = {follower.peer.id: follower for follower in group.followers}
        # All groups of a node ask the same peer first, so that reads need few frames.
        members = sorted(membership.members() - {node.id}, key=lambda member: (member < node.id, member))
        group.followers = [
            earlier.pop(node_id) if node_id in earlier else Follower(group, node.peer(node_id)) for node_id in members
        ]
        group.quorum = len(membership.voters) // 2 + 1
        for follower in group.followers:
            follower.is_voter = follower.peer.id in membership.voters
        for follower in earlier.values():
            follower.is_retired = True
        self.spare_followers(group)

    def spare_followers(self, group: Group) -> None:
        """Send no entries to the followers that are short of disk space, unless a majority needs them."""
        node = self._node
        is_waiting = node.awaited_s(group.shard) > node.election_s
        has_majority = node.has_healthy_majority(group.membership.voters) and not is_waiting
        for follower in group.followers:
            was_spared = follower.is_spared
            follower.is_spared = bool(follower.peer.flags & IS_LOW) and (has_majority or not follower.is_voter)
            if was_spared and not follower.is_spared:
                self._engine.feed(follower)

    def review_spared(self, led: list[Group], now: float) -> None:
        """Update `Node.awaited`, and send entries to spared followers again where the others do not form a quorum.

        That can happen although most nodes are healthy, for example when the replica on a healthy node is halted.
        """
        node = self._node
        earlier, node.awaited = node.awaited, {}
        if not any(peer.flags & IS_LOW for peer in node.peers.values()):
            return
        for group in led:
            voters = [follower for follower in group.followers if follower.is_voter]
            with_space = [voter for voter in voters if not voter.peer.flags & IS_LOW]
            index, since = earlier.get(group.shard, (group.last, now))
            if len(with_space) < len(voters) and 1 + sum(voter.match >= index for voter in with_space) < group.quorum:
                node.awaited[group.shard] = (index, since)
            self.spare_followers(group)

    def step_down(self, group: Group) -> None:
        """Stop leading a group, if this node does, and give the waiting calls back to their origins."""
        if not group.is_leader:
            return
        for follower in group.followers:
            follower.is_retired = True
        group.is_leader = False
        group.followers = []
        group.transferee = 0
        self.transfers.pop(group.shard, None)
        self._node.has_new_leaders = True
        self._node.seek(group, self._node.jitter(self._node.election_s))
        self._routing.release(group)

    def resign(self, group: Group) -> None:
        """Step down without changing the term. Followers have no election timer, so they must be told."""
        peers = [follower.peer for follower in group.followers]
        self.step_down(group)
        for peer in peers:
            self._node.tell(peer, group.shard, self._node.hint(group.shard))

    def hand_over(self, group: Group, node_id: int, is_pinned: bool = False) -> bool:
        """Tell a voter to campaign, if it has been sent the whole log. Return whether the transfer has begun.

        Writes wait during the transfer.
        """
        follower = self.follower(group, node_id)
        if group.transferee or follower is None or not follower.is_voter or follower.peer.is_down:
            return False
        self._engine.feed(follower)
        if follower.is_paused or follower.next <= group.last or follower.match < group.lead_start:
            return False
        group.transferee = node_id
        self.transfers[group.shard] = self._node.loop.time() + self._node.election_time_s()
        self._node.tell(follower.peer, group.shard, Stand(group.term, is_pinned))
        return True

    def tick(self, now: float) -> None:
        """Give up the transfers of the lead that have timed out, and pause before trying those shards again."""
        for shard in [candidate for candidate, until in self.transfers.items() if until <= now]:
            del self.transfers[shard]
            self.kept_until[shard] = now + limits.SHARD_TRANSFER_PAUSE_MS / 1_000
            self._node.groups[shard].transferee = 0

    def halt(self, group: Group, error: EngineError) -> None:
        """Let a group take no part, because its files cannot be used or it has broken an invariant."""
        if group.shard in self._broken:
            return
        if isinstance(error, InvariantError):
            self._broken.add(group.shard)
        if self.halted.get(group.shard) != str(error):
            log.error("shards", f"shard {group.shard} has stopped on this node: {error}")
        self.halted[group.shard] = str(error)
        group.is_halted = True
        group.leader = None
        if group.is_leader:
            self.resign(group)

    def freeze(self, group: Group) -> None:
        """Halt a group for good. It is not among the `halted` ones, which are resumed."""
        self.silence(group)
        self.halted.pop(group.shard, None)
        group.is_halted = True

    def apply_whole_log(self, group: Group) -> None:
        """Take all entries of a frozen group as committed, and apply them."""
        group.is_halted = False
        group.commit = group.last
        self._engine.apply(group)
        self.freeze(group)

    def resume_halted(self) -> None:
        """Retry the halted groups. A group stays in `halted` until it has run without an error from one call to the
        next.
        """
        for shard in list(self.halted):
            group = self._node.groups[shard]
            if not group.is_halted:
                del self.halted[shard]
            elif shard not in self._broken and shard not in self._replicas.unloaded:
                group.is_halted = False
                self._engine.apply(group)
                if not group.is_halted and group.route is not None:
                    self._node.tell(group.route, shard, Wake(False))

    # ------------------------------------------------------------ logs that differ

    @staticmethod
    def follower(group: Group, node_id: int) -> Follower | None:
        return next((follower for follower in group.followers if follower.peer.id == node_id), None)

    def probe(self, follower: Follower, before: int | None = None) -> None:
        """Ask whether the logs agree up to an index, the leader's last by default. Nothing else is sent meanwhile."""
        group = follower.group
        follower.next = max(group.last if before is None else before, follower.match) + 1
        follower.is_paused = True
        try:
            self._engine.send_append(follower, 0)
        except EngineError as error:
            self.halt(group, error)

    def reject_append(self, group: Group, index: int, term: int) -> None:
        """Tell the leader that the entry before its append is not here, and where the logs may still agree."""
        assert group.leader is not None
        hint, hint_term = self._highest_at_most(group, min(index, group.last), term)
        self._node.tell(group.leader, group.shard, Refusal(group.term, index, hint, hint_term, not group.is_member))

    def take_refusal(self, group: Group, peer: Peer, refusal: Refusal) -> Follower | None:
        """Handle a follower's rejection of an append by probing further back in the log.

        Return the follower if it needs a snapshot instead, and otherwise None.
        """
        if refusal.term > group.term:
            self.enter_term(group, refusal.term)
        follower = self.follower(group, peer.id)
        if follower is None or refusal.term != group.term or not (refusal.index or refusal.is_blank):
            return None
        if follower.is_paused and refusal.index != follower.next - 1:
            return None  # It rejects an append that was sent before the probe.
        if refusal.hint < follower.match:
            follower.match = 0
            if follower.is_voter:
                self._node.tell(peer, group.shard, Lost())
        if refusal.is_blank:
            follower.is_paused = True
            follower.next = group.last + 2  # no earlier acknowledgement lifts the pause
            return follower
        hint = min(refusal.hint, refusal.index - 1, group.last)
        self.probe(follower, self._highest_at_most(group, hint, refusal.hint_term)[0] if refusal.hint_term else hint)
        return None

    def _highest_at_most(self, group: Group, index: int, term: int) -> tuple[int, int]:
        """Return the index and term of the last entry up to `index` whose term is at most `term`.

        The returned term is 0 if that entry has been truncated, so that its term is not known.
        """
        if index < group.before:
            return index, 0
        if group.before_term > term:
            return group.before - 1, 0
        low, high = group.before, index
        while low < high:
            middle = (low + high + 1) // 2
            if self._engine.term_at(group, middle) <= term:
                low = middle
            else:
                high = middle - 1
        return low, self._engine.term_at(group, low)
