"""Finds the leader of a group, and holds an election if there is none.

A group has no election timer. It starts a *search* for a leader when a call needs one, when the leader's node is
presumed dead, and when it hears that the leader has stepped down. In each step of a search, the node campaigns
(*stands*) if it may, and sends `Wake` messages to ask other nodes who leads.

Votes are decided by the *core*, the Raft implementation in `pynori.cluster.raft`. An instance of it exists only for one
vote or one campaign. It is built from the group's state, and the term, the vote and the result are copied back.

A pre-vote is ignored while frames arrive from the leader's *node*, so a node with a bad link does not depose a busy
leader.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from pynori_core.base import EngineError
from pynori_core.keyvalue import Group, Peer

from pynori import limits
from pynori.cluster.consensus.wire import decode_message, encode_message
from pynori.cluster.raft.core import step
from pynori.cluster.raft.options import Options
from pynori.cluster.raft.reconfigure import switch_membership
from pynori.cluster.raft.state import RaftState
from pynori.cluster.raft.types import Message, MessageKind, Role
from pynori.keyvalue.log_view import LogView
from pynori.keyvalue.messages import Ballot, Hint, Take, Wake
from pynori.keyvalue.node import Node, Search, is_routed
from pynori.keyvalue.recovery_guards import RecoveryGuards
from pynori.keyvalue.replicas import Replicas
from pynori.keyvalue.roles import Roles
from pynori.keyvalue.routing import Routing
from pynori.keyvalue.snapshots import Snapshots

_REQUESTS = (MessageKind.PRE_VOTE, MessageKind.VOTE)
_RESPONSES = (MessageKind.PRE_VOTE_RESPONSE, MessageKind.VOTE_RESPONSE)
_PROMISES = (MessageKind.VOTE, MessageKind.VOTE_RESPONSE)  # they wait for the sync of term and vote
_STEPS_UNASKED_MAX = 8  # a search for a leader gives up after this many steps if no call waits
_STEPS_PER_TURN_MAX = 64  # so that frames leave, and other work goes on, while many groups elect


@dataclass(frozen=True, slots=True)
class _Campaign:
    """A core that waits for responses.

    The core reads the group's log as it is now, but has noted where that ended and how far it was committed. It must
    not go on after a leader has changed either, and only a copy of the last index and term can show that.
    """

    raft: RaftState
    last_id: tuple[int, int]  # index and term of the group's last entry at the core's last step

    def is_current(self, group: Group) -> bool:
        """Return whether the group is still as the core knows it."""
        raft = self.raft
        core_state = (raft.term, raft.vote, self.last_id, raft.log.committed, raft.tracker.membership)
        return core_state == (group.term, group.vote, (group.last, group.last_term), group.commit, group.membership)


class Elections:
    def __init__(
        self,
        node: Node,
        replicas: Replicas,
        routing: Routing,
        roles: Roles,
        recovery: RecoveryGuards,
        snapshots: Snapshots,
    ) -> None:
        self._node, self._engine, self._replicas = node, node.engine, replicas
        self._routing, self._roles, self._recovery = routing, roles, recovery
        self._snapshots = snapshots
        self._asked: dict[int, tuple[int, float]] = {}  # by shard: the node that asks who leads, and since when
        self._options = Options(node.id, lambda bound: 0, pre_vote=True)
        self._campaigns: dict[int, _Campaign] = {}
        self._is_scheduled = False
        self.on_unfounded: Callable[[int], object] = lambda shard: None
        node.on_search = self._search_soon

    # ------------------------------------------------------------ searches

    def _search_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._node.loop.call_soon(self.search)

    def search(self) -> None:
        """Take the next step of each search that is due, and end the searches that have found a leader."""
        node = self._node
        now = node.loop.time()
        step_count = 0
        self._is_scheduled = False
        self._engine.touch(None)  # the ticks must run
        for shard, search in list(node.searches.items()):
            group = node.groups[shard]
            if group.is_leader or (is_routed(group) and group.route_term >= group.term):
                del node.searches[shard]
                self._campaigns.pop(shard, None)
            elif search.at <= now and step_count == _STEPS_PER_TURN_MAX:
                self._search_soon()
            elif search.at <= now:
                step_count += 1
                try:
                    self._step(group, search, now)
                except EngineError as error:
                    self._roles.halt(group, error)

    def _step(self, group: Group, search: Search, now: float) -> None:
        """Take one step in the search for a leader: campaign if this node may, and ask other nodes who leads."""
        node, shard = self._node, group.shard
        is_hopeless = group.is_member and not node.has_quorum(group.membership)
        if shard not in self._routing.parked and (is_hopeless or search.steps >= _STEPS_UNASKED_MAX):
            del node.searches[shard]
            self._campaigns.pop(shard, None)
            return
        search.at = now + node.jitter(node.election_s / 4) * min(search.steps + 1, 4)
        search.steps += 1
        if not node.placement.founders[shard] and not group.term:
            self.on_unfounded(shard)
        elif self._may_stand(group) and (search.steps > 1 or group.term or not node.rank(group)):
            if group.term < node.placement.least_term:
                self._roles.enter_term(group, node.placement.least_term)
            self._run(group, self._core(group), Message(MessageKind.CAMPAIGN))
        if search.steps == 1 and shard in self._campaigns:
            return
        # The membership that is known here may be old, so in the end every node is asked.
        likely_members = (
            *node.placement.replicas[shard],
            *sorted(group.membership.voters),
            *node.placement.founders[shard],
        )
        candidates = (
            (*likely_members, *sorted(node.placement.nodes))
            if search.steps > len(set(likely_members))
            else likely_members
        )
        asked = [node_id for node_id in dict.fromkeys(candidates) if node_id != node.id and node.is_up(node_id)]
        for node_id in asked[:1] if search.steps == 1 else asked:
            node.tell(node.peer(node_id), shard, Wake(True))

    def _may_stand(self, group: Group) -> bool:
        """Return whether this node may campaign for the leadership of a group."""
        node = self._node
        if group.is_halted or self._engine.is_stalled or node.is_leaving or group.shard in self._recovery.guards:
            return False
        if group.stored_wall_offset and node.awaits_clock():
            return False  # only its election can add the outage to the shard time
        return node.id in group.membership.voters and group.applied == group.commit

    def take_wake(self, peer: Peer, shard: int, wake: Wake) -> None:
        """Tell a peer who leads a shard. If the peer needs a leader and this node is a voter, start a search too."""
        node, hint = self._node, self._node.hint(shard)
        if hint.leader == node.id:
            self._show_lead(node.groups[shard], peer)
            return
        node.tell(peer, shard, hint)
        if hint.leader == peer.id:  # The peer is no longer the leader, or it would not ask.
            self._roles.take_hint(peer, shard, Hint(0, hint.term, 0))
        elif hint.leader and wake.needs_leader:
            node.tell(node.peer(hint.leader), shard, Wake(False))
            self._bridge(peer, shard)
        if wake.needs_leader and node.id in self._replicas.membership(shard).voters:
            group = self._engine.group(shard)
            node.seek(group, node.rank(group) * node.election_s / 4)

    def _bridge(self, peer: Peer, shard: int) -> None:
        """Ask for the lead if a peer keeps looking for a leader that this node hears.

        The link between those two is then broken, while this node reaches both.
        """
        node, group, now = self._node, self._node.groups.get(shard), self._node.loop.time()
        asker, since = self._asked.get(shard, (0, 0.0))
        if asker != peer.id or now - since > 5 * node.election_s:
            self._asked[shard] = (peer.id, now)
        elif group is not None and group.leader is not None and now - since > node.election_s / 2:
            heard_at = min(peer.heard_at, group.leader.heard_at)
            if heard_at >= since and self._may_stand(group):
                self._roles.kept_until[shard] = now + limits.SHARD_BRIDGE_MS / 1_000
                node.tell(group.leader, shard, Take(group.term))

    def _show_lead(self, group: Group, peer: Peer) -> None:
        """Tell a peer that this node leads, and if it is a follower, check whether its log is up to date."""
        self._node.tell(peer, group.shard, self._node.hint(group.shard))
        follower = self._roles.follower(group, peer.id)
        if follower is not None and not follower.is_paused:
            self._engine.send_append(follower, 0)  # The follower rejects this empty append if it lacks entries.
        elif follower is not None and not self._snapshots.has(follower):
            self._roles.probe(follower)

    # ------------------------------------------------------------ votes

    def take_ballot(self, group: Group, peer: Peer, ballot: Ballot) -> None:
        """Handle a request for a vote or a pre-vote, or the response to one. Raise ValueError if it is malformed."""
        message = decode_message(ballot.message)
        numbers = (message.term, message.index, message.log_term)
        is_about_vote = message.kind in _REQUESTS + _RESPONSES and message.source == peer.id
        if not (is_about_vote and message.term and all(0 <= number < 2**63 for number in numbers)):
            raise ValueError(f"a ballot must be about a vote, got a message of kind {message.kind}")
        guard = self._recovery.guards.get(group.shard)
        if not group.is_member or group.is_halted or (guard is not None and not guard.lets_in(message)):
            return
        if message.kind in _RESPONSES:
            self._take_response(group, message)
        elif message.kind == MessageKind.VOTE or not self._is_led(group, peer):
            self._run(group, self._core(group), message)

    def _is_led(self, group: Group, candidate: Peer) -> bool:
        """Return whether a pre-vote should be ignored, because the group still has a live leader.

        If this node is the leader, it tells the candidate so.
        """
        node, leader = self._node, group.leader
        if group.is_leader:
            self._show_lead(group, candidate)
            return True
        if leader is None or leader is candidate or leader.is_down:
            node.seek(group, node.jitter(node.election_s / 4))  # in case the candidate's log is too short
            return False
        node.tell(leader, group.shard, Wake(False))
        return node.loop.time() - leader.heard_at < node.election_s / 2

    def _take_response(self, group: Group, message: Message) -> None:
        """Pass a response to a vote or pre-vote to the running campaign, unless that has become obsolete."""
        campaign = self._campaigns.get(group.shard)
        if campaign is None or group.leader is not None or group.is_leader or not self._may_stand(group):
            return
        if campaign.is_current(group):
            self._run(group, campaign.raft, message)

    def take_order(self, group: Group, peer: Peer, term: int) -> bool:
        """Campaign at once because the leader is handing over. Return whether this node does so."""
        if term != group.term or group.sender is not peer or not self._may_stand(group):
            return False
        self._node.seek(group, self._node.election_s)
        self._run(group, self._core(group), Message(MessageKind.TIMEOUT_NOW, source=peer.id, term=term))
        return True

    def _core(self, group: Group) -> RaftState:
        """Build a temporary Raft core from a group's state, for one vote or campaign."""
        raft = RaftState(self._options, LogView(self._engine, group))
        switch_membership(raft, group.membership)
        raft.term, raft.vote = group.term, group.vote
        raft.log.committed = raft.log.applying = raft.log.applied = group.commit
        return raft

    def _run(self, group: Group, raft: RaftState, message: Message) -> None:
        """Pass one message to the core, copy the resulting state into the group, and send the core's messages."""
        node, shard = self._node, group.shard
        step(raft, message)
        outgoing = [
            outgoing_message
            for outgoing_message in (*raft.outbox, *raft.durable_outbox)
            if outgoing_message.kind in _REQUESTS + _RESPONSES
        ]
        raft.outbox, raft.durable_outbox = [], []
        if (raft.term, raft.vote) != (group.term, group.vote):
            self._take_term(group, raft)
        if raft.log.committed > group.commit:  # a refusal says what is committed, which may change the voters
            self._roles.learn_commit(group, raft.log.committed)
        if raft.role == Role.LEADER:
            self._campaigns.pop(shard, None)
            node.counters["elections"] += 1
            self._roles.lead(group)
        elif raft.role != Role.FOLLOWER:
            self._campaigns[shard] = _Campaign(raft, (group.last, group.last_term))
            self._roles.forget_leader(group)
        elif shard in self._campaigns and self._campaigns[shard].raft is raft:
            del self._campaigns[shard]
        if promises := [outgoing_message for outgoing_message in outgoing if outgoing_message.kind in _PROMISES]:
            self._engine.after_sync(lambda: self._send(group, promises))
        self._send(group, [outgoing_message for outgoing_message in outgoing if outgoing_message.kind not in _PROMISES])

    def _take_term(self, group: Group, raft: RaftState) -> None:
        """Copy the core's new term or vote into the group. After a vote, give the candidate time to win."""
        node = self._node
        if raft.term != group.term:
            self._roles.enter_term(group, raft.term, raft.vote)
        else:
            self._roles.cast_vote(group, raft.vote)
        if raft.vote:
            node.postpone(group)
        else:
            node.seek(group)

    def _send(self, group: Group, messages: list[Message]) -> None:
        """Send the core's messages about votes. This node's vote for itself goes straight back to its campaign."""
        node = self._node
        for message in messages:
            if message.target == node.id:
                self._take_response(group, message)
                continue
            node.tell(node.peer(message.target), group.shard, Ballot(encode_message(message)))
            if message.kind != MessageKind.PRE_VOTE and not message.reject and not group.is_leader:
                node.postpone(group)
            if message.kind == MessageKind.PRE_VOTE_RESPONSE and not message.reject:
                self._give_way(group, message.target)

    def _give_way(self, group: Group, rival: int) -> None:
        """End this node's campaign if a preferred rival is asking for pre-votes at the same time."""
        campaign = self._campaigns.get(group.shard)
        if (
            campaign is not None
            and campaign.raft.role == Role.PRE_CANDIDATE
            and self._node.rank(group, rival) < self._node.rank(group)
        ):
            del self._campaigns[group.shard]
