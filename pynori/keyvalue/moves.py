"""Moves replicas and leaders until each shard matches the placement, which says where the cluster wants it.

A shard is *unsettled* while its members differ from the placement. Its leader then makes one change at a time: it adds
a learner, promotes it once it has caught up, hands the lead over if it is to leave itself, and removes a voter. So a
shard never has fewer voters than it should.

An idle shard may have no leader, so the other nodes of an unsettled shard periodically ask for its members, which gets
one elected. A node deletes its replica only after the leader has confirmed that it is not a member, and the leader does
so only when the removal is durable.

Leadership returns to a shard's *preferred* node, the first in its placement, unless an operator has *pinned* it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import msgspec
from pynori_core.keyvalue import CHANGE, IS_LOW, IS_UNFIT, Follower, Group

from pynori import limits
from pynori.cluster.raft.membership import (
    ChangeKind,
    MembershipChange,
    NodeChange,
    apply_change,
    decode_change,
    encode_change,
)
from pynori.cluster.raft.types import EntryKind
from pynori.errors import OperationFailed, PynoriError
from pynori.keyvalue.node import ENTRY, Node, is_healthy
from pynori.keyvalue.replicas import Replicas
from pynori.keyvalue.roles import Roles
from pynori.keyvalue.snapshots import Snapshots
from pynori.keyvalue.types import Members

_TERM_MAX = 2**52  # terms must stay exact in JSON
_CHECKS_MAX = 64  # questions about shards that are not where they belong, at once


class Moves:
    def __init__(self, node: Node, replicas: Replicas, roles: Roles, snapshots: Snapshots) -> None:
        self._node, self._engine, self._replicas = node, node.engine, replicas
        self._roles, self._snapshots = roles, snapshots
        self._unsettled: dict[int, float] = {}  # shards whose members differ from the placement; when to ask next
        self._checking: set[int] = set()  # shards whose members have been asked for, without a response yet
        self.moving: set[int] = set()  # shards led here whose move is running
        self._changes: dict[int, tuple[int, int]] = {}  # by shard, term and index of the last change proposed here
        self.pinned: dict[int, tuple[int, tuple[int, ...]]] = {}  # by shard: the term, and the replicas then
        self._unsynced: dict[int, list[frozenset[int]]] = {}  # by shard, the voters before each change not yet synced
        self.on_look: Callable[[int], object] = lambda shard: None

    def look(self, shard: int) -> None:
        """Check again whether a shard is unsettled, because its membership or its placement has changed."""
        self.on_look(shard)
        membership, wanted = self._replicas.membership(shard), self._node.placement.replicas[shard]
        is_settled = not membership.learners and membership.voters == set(wanted) and self._node.id in wanted
        if is_settled or not wanted or not membership.voters:
            self._unsettled.pop(shard, None)
            self.moving.discard(shard)
        else:
            self._unsettled.setdefault(shard, 0.0)

    def inspect(self, group: Group, query: bytes) -> bytes:
        """Serve `Node.members` at the leader: start any transfer or term change it asks for, and return `Members`."""
        node, membership = self._node, group.membership
        wanted_leader = int.from_bytes(query[:8], "little")  # 0 if no transfer is asked for
        least_term = int.from_bytes(query[8:], "little")
        if least_term > _TERM_MAX:
            raise OperationFailed(f"a shard can skip to a term of at most {_TERM_MAX}, got {least_term}")
        if least_term > group.term:  # not now, since the engine is going through the leader's reads
            node.loop.call_soon(partial(self._roles.skip_to_term, group, least_term))
        if wanted_leader and wanted_leader not in membership.voters:
            name = node.name_of(wanted_leader)
            raise OperationFailed(f"the leader of shard {group.shard} must be one of its voters, got node {name}")
        if wanted_leader == node.id:
            self.pin(group, group.term)
        elif wanted_leader:
            self._roles.hand_over(group, wanted_leader, is_pinned=True)
        # A power cut could make a removed voter needed again, so it counts as a learner and keeps its replica.
        recent_voters = frozenset().union(*self._unsynced.get(group.shard, ()))
        learners = tuple(sorted(membership.learners | (recent_voters - membership.voters)))
        voters = tuple(sorted(membership.voters))
        return msgspec.msgpack.encode(Members(node.id, voters, learners, group.applied, group.term))

    def pin(self, group: Group, term: int) -> None:
        """Keep the lead on this node for as long as the term is `term` and the shard's placement stays the same."""
        self.pinned[group.shard] = (term, self._node.placement.replicas[group.shard])

    # ------------------------------------------------------------ membership

    def apply(self, group: Group, entry: bytes) -> None:
        """Apply the entry of a membership change."""
        change = decode_change(EntryKind.CHANGE, entry[ENTRY.size :])
        earlier_voters = group.membership.voters
        self._replicas.set_membership(group, apply_change(group.membership, change))
        self._replicas.save(group)
        self._unsynced.setdefault(group.shard, []).append(earlier_voters)
        self._engine.after_sync(partial(self._note_synced, group.shard))
        self.look(group.shard)
        if not group.is_leader:
            return
        if self._node.id not in group.membership.voters:  # it was elected with its own removal in its log
            for remaining in group.followers:
                self._engine.send_heartbeat(remaining, 0)
            self._roles.resign(group)
            return
        self._roles.set_followers(group)
        if change.changes[0].kind == ChangeKind.ADD_LEARNER:
            follower = self._roles.follower(group, change.changes[0].node_id)
            assert follower is not None
            self._roles.probe(follower)
        if group.reads:
            self._engine.ask_all(group)
        self._engine.advance(group)  # the quorum may be smaller

    def _note_synced(self, shard: int) -> None:
        """Note that the oldest unsynced change of a shard is durable."""
        del self._unsynced[shard][0]
        if not self._unsynced[shard]:
            del self._unsynced[shard]

    def tick(self) -> None:
        """Advance the running moves, and start new ones until `moves_max` are running."""
        node = self._node
        for shard in sorted(self.moving):
            group = node.groups[shard]
            if not group.is_leader or not self._advance(group):
                self.moving.discard(shard)
        if len(self.moving) >= node.options.moves_max:
            return
        for shard in self._unsettled:
            candidate = node.groups.get(shard)
            if candidate is not None and candidate.is_leader and shard not in self.moving and self._advance(candidate):
                self.moving.add(shard)
                if len(self.moving) >= node.options.moves_max:
                    break

    def _advance(self, group: Group) -> bool:
        """Take the next step of a move if it is due; returns whether the move can go on."""
        node, membership, wanted = self._node, group.membership, self._node.placement.replicas[group.shard]
        term, index = self._changes.get(group.shard, (0, 0))
        if group.applied < max(group.lead_start, index if term == group.term else 0) or group.transferee:
            return True  # Wait for this term's first entry, the previous change or the transfer of the lead.
        if self._engine.is_stalled:
            return False
        if surplus_learners := sorted(membership.learners.difference(wanted)):
            return self._propose(group, ChangeKind.REMOVE, surplus_learners[0])
        if missing_voters := [node_id for node_id in wanted if node_id not in membership.voters]:
            return any(self._add(group, node_id) for node_id in missing_voters if node.is_up(node_id))
        # Voters that are down leave first, and this node last.
        leaving = sorted(membership.voters.difference(wanted), key=lambda voter: (voter == node.id, node.is_up(voter)))
        if not leaving:
            return False
        if leaving[0] == node.id:
            return self._hand_over_to_any(group, wanted, must_leave=True)
        # The voters that stay, this node among them, must have a fit majority.
        fit = 1 + sum(other.is_voter and other.peer.id != leaving[0] and _is_fit(other) for other in group.followers)
        if 2 * fit <= len(membership.voters) - 1:
            return False
        node.counters["moves"] += 1
        return self._propose(group, ChangeKind.REMOVE, leaving[0])

    def _add(self, group: Group, node_id: int) -> bool:
        """Take the next step towards making a node a voter. Return whether the move can go on."""
        follower = self._roles.follower(group, node_id)
        if follower is None:
            return self._propose(group, ChangeKind.ADD_LEARNER, node_id)
        if not _is_fit(follower) or follower.is_spared or self._snapshots.has(follower):
            return not follower.peer.flags & (IS_LOW | IS_UNFIT)
        has_caught_up = follower.next > group.commit and follower.match >= self._changes.get(group.shard, (0, 0))[1]
        return not has_caught_up or self._propose(group, ChangeKind.ADD_VOTER, node_id)

    def _propose(self, group: Group, kind: ChangeKind, node_id: int) -> bool:
        """Propose one change of the membership. Return True, which tells `_advance` that the move goes on."""
        _, data = encode_change(MembershipChange((NodeChange(kind, node_id),), is_single=True))
        self._changes[group.shard] = (group.term, self._engine.propose(group, CHANGE, data))
        return True

    # ------------------------------------------------------------ leaders, and replicas that have left

    def hand_over(self, group: Group, node_id: int, must_leave: bool = False) -> bool:
        """Hand the lead to a node if that is fit for it. With `must_leave`, its disk may be nearly full or stalled."""
        node, follower = self._node, self._roles.follower(group, node_id)
        is_kept = node.loop.time() < self._roles.kept_until.get(group.shard, 0.0)
        if is_kept and not (node.is_leaving or node.is_sick):
            return False
        if follower is None or not _is_fit(follower) or not (must_leave or is_healthy(follower.peer)):
            return False
        return self._roles.hand_over(group, node_id)

    def _hand_over_to_any(self, group: Group, node_ids: Sequence[int], must_leave: bool) -> bool:
        """Try the healthy nodes in their order, and then, with `must_leave`, the others."""
        if any(self.hand_over(group, node_id) for node_id in node_ids):
            return True
        return must_leave and any(self.hand_over(group, node_id, must_leave) for node_id in node_ids)

    def give_away(self) -> None:
        """Hand every lead to whoever can take it. A node that can still write does so only to a healthy majority."""
        node = self._node
        must_leave = node.is_leaving or node.failure is not None
        for group in node.led():
            if must_leave or node.has_healthy_majority(group.membership.voters):
                order = (*node.placement.replicas[group.shard], *sorted(group.membership.voters))
                self._hand_over_to_any(group, order, must_leave)

    def give_away_lagging(self) -> None:
        """Hand over the leads of the shards whose users lag here, to nodes that are fit and should lead."""
        node = self._node
        for shard in sorted(node.lagging):
            if (group := node.groups.get(shard)) is not None and group.is_leader:
                self._hand_over_to_any(group, node.placement.replicas[shard], must_leave=False)

    def sweep(self, now: float) -> None:
        """Ask for the members of the unsettled shards that this node does not lead. `_checked` gets the responses."""
        node = self._node
        for shard, ask_at in list(self._unsettled.items()):
            group = node.groups.get(shard)
            if len(self._checking) >= _CHECKS_MAX:
                break
            if ask_at <= now and shard not in self._checking and not (group is not None and group.is_leader):
                self._checking.add(shard)
                node.members(shard, partial(self._checked, shard), 4 * node.election_s)

    def balance(self, led: list[Group]) -> None:
        """Give leads back to the preferred nodes."""
        node = self._node
        transfer_count = 0
        for group in led:
            wanted = node.placement.replicas[group.shard]
            if not wanted or wanted[0] == node.id or self.pinned.get(group.shard) == (group.term, wanted):
                continue
            is_steady = node.is_steady(wanted[0])
            if is_steady and group.shard not in self.moving and transfer_count < limits.SHARD_TRANSFERS_MAX:
                transfer_count += self.hand_over(group, wanted[0])

    def _checked(self, shard: int, members: Members | PynoriError) -> None:
        """Handle the response to a question of `sweep`: delete the replica here if this node is no longer a member.

        Otherwise nothing is left to do. The question has woken the shard's leader, which carries out the move.
        """
        node, group = self._node, self._node.groups[shard]
        self._checking.discard(shard)
        if shard in self._unsettled:
            self._unsettled[shard] = node.loop.time() + node.jitter(limits.SHARD_CHECK_MS / 1_000)
        if isinstance(members, PynoriError) or node.id in (*members.voters, *members.learners):
            return
        # If the log here reaches beyond the response, this node may have been added again since then.
        is_newer = (group.last_term, group.last) > (members.term, members.index)
        if group.is_member and not (group.is_leader or is_newer or node.id in node.placement.replicas[shard]):
            self._snapshots.forget(group)
            self._replicas.delete(group)
            self.look(shard)


def _is_fit(follower: Follower) -> bool:
    """Return whether a follower is up, is replicating normally, and has not flagged itself as unfit to lead."""
    return not (follower.peer.is_down or follower.is_paused or follower.peer.flags & IS_UNFIT) and follower.match > 0
