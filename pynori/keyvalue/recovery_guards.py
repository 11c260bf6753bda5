"""Protects the shards from a node whose files may be an old copy, for example after a disk image was restored.

Such a node may have forgotten votes and log entries that it has acknowledged, and Raft is unsafe if it acts as if it
had never done so. Each of its shards therefore gets a `VoteGuard`, and is *in doubt* while it has one:

1. The node is *silent* in the shard: it neither votes nor follows, until all other members have reported their terms
   and the ends of their logs. The highest of those is the guard's *floor*.
2. It then follows a leader again, but votes only for a log that reaches the floor, until its own log does.

If the files are certainly old, that fact is stored, so a restart does not lift the guards. If a guard ends without the
others' reports, the node skips terms. A replica that returns with entries which the shard has lost then halts instead
of diverging.

If most replicas of a shard have lost their files, the others' logs prove nothing. Those nodes stay silent there until
the files are back or an operator lifts the guards. The shard then continues from the replicas that are running.

With `HostOptions.replaces_lost_shards`, a guard also waits for a voter that has left the cluster but not the shard, and
new shards are never held up by lost ones.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Set
from functools import partial

from pynori_core.keyvalue import Group, Peer

from pynori.cluster.consensus.vote_guard import UNCONFIRMED_TERMS, Cause, VoteGuard
from pynori.cluster.model.keyvalue_terms import term_after
from pynori.errors import PynoriError
from pynori.keyvalue.log_view import LogView
from pynori.keyvalue.messages import AskLogs, Logs, Wake
from pynori.keyvalue.node import Node
from pynori.keyvalue.replicas import NODE_STORE, Replicas
from pynori.keyvalue.roles import Roles
from pynori.keyvalue.types import Members

RECOVERY_KEY = b"doubt"  # in the node's store while its files are known to be old


class RecoveryGuards:
    """The guards of one node, by shard."""

    def __init__(self, node: Node, replicas: Replicas, roles: Roles, earlier_shards: Mapping[int, int]) -> None:
        self._node = node
        self._engine = node.engine
        self._replicas = replicas
        self._roles = roles
        self._replaces_lost_shards = node.options.replaces_lost_shards
        self.guards: dict[int, VoteGuard] = {}
        # Why the shards are guarded; NONE once the last guard has ended. Only OLD_FILES is stored.
        self.cause = Cause.NONE if node.disk.get(NODE_STORE, RECOVERY_KEY) is None else Cause.OLD_FILES
        # The known term of each shard that was in use before this process began. For any other shard, an empty log
        # means that the replica is new, not that it was lost.
        self._earlier_shards = earlier_shards
        self._question = 0  # identifies the current round of questions, so that late reports are ignored
        self._lost_at: dict[int, set[int]] = {}  # by shard, the other nodes that have lost their replicas
        self._unheard: dict[int, set[int]] = {}  # by raft id, the shards that it has not reported on
        self._named: set[int] = set()  # shards for which a peer's report lists this node as a member
        self._waiting_for_end: list[Callable[[], None]] = []  # see `after_last_guard`

    def guard_after_reboot(self) -> None:
        """Guard all shards until they have caught up, or `trust_files` is called. Guards that are running stay."""
        if self.guards:
            return
        self.cause = Cause.REBOOT
        self._guard_all_shards(VoteGuard.begin_after_reboot)

    def trust_files(self) -> None:
        """End the guards that a reboot has begun."""
        if self.cause is Cause.REBOOT:
            for guard in self.guards.values():
                guard.trust_files()
            self.sweep()

    def excuse(self, node_ids: Set[int]) -> None:
        """Let the guards that a reboot has begun end without the reports of these nodes."""
        changed = [shard for shard, guard in self.guards.items() if guard.excused_ids != node_ids]
        if self.cause is Cause.REBOOT and changed:
            for shard in changed:
                self.guards[shard].excused_ids = node_ids
            self._advance(changed)

    def guard_old_files(self) -> None:
        """Store that the files are old, and guard all shards until they have caught up."""
        if self.guards and self.cause is Cause.OLD_FILES:
            return
        self.cause = Cause.OLD_FILES
        self._node.disk.batch.put(NODE_STORE, RECOVERY_KEY, b"")
        self._engine.after_sync(lambda: None)  # only to have the batch written and synced
        self._guard_all_shards(VoteGuard.begin_for_old_files)

    def _guard_all_shards(self, begin: Callable[[VoteGuard], None]) -> None:
        """Give each shard a new guard, silence it, and start a new round of questions."""
        self._question = self._node.new_number()
        self._unheard = {}
        self._named = set()
        self._lost_at = {}
        for shard, founders in enumerate(self._node.placement.founders):
            if self._replaces_lost_shards and not founders:
                continue
            group = self._engine.group(shard)
            self.guards[shard] = VoteGuard(LogView(self._engine, group), math.inf)
            begin(self.guards[shard])
            self._roles.silence(group)
        if not self.guards:
            self._finish()
        self.sweep()

    def forget(self, shard: int) -> None:
        """Drop the guard of a shard that will never vote again."""
        if self.guards.pop(shard, None) is not None and not self.guards:
            self._finish()

    def after_last_guard(self, callback: Callable[[], None]) -> None:
        """Call back when no shard is guarded any more, and the terms that the guards have skipped are durable."""
        if self.guards:
            self._waiting_for_end.append(callback)
        else:
            self._engine.after_sync(callback)

    def at_risk(self) -> list[int]:
        """Return the shards in which this node has certainly forgotten entries, which no running node may have."""
        running = [peer.id for peer in self._node.others() if not peer.is_down]
        forgotten = self.replicas_in_doubt() if self.cause is Cause.OLD_FILES else []
        return [shard for shard in forgotten if not any(map(self.guards[shard].is_floor_held_by, running))]

    def end(self, now_s: int = 0) -> None:
        """Lift the guards without waiting for more reports. The shards at risk skip to the term `now_s`, the time.

        A shard keeps its guard if this node has lost its replica and a running node has the log to rebuild it from.
        """
        node = self._node
        at_risk = self.at_risk()
        running = [peer.id for peer in node.others() if not peer.is_down]
        for shard, guard in self.guards.items():
            if self._has_lost(shard):
                was_silent = guard.is_silent
                guard.advance(node.id, self._members(shard))
                if guard.floor is not None and any(map(guard.is_floor_held_by, running)):
                    if was_silent:  # the lost files may have had later terms than any running node knows of
                        known_term = max(guard.floor.term, self._known_term(shard))
                        guard.raise_floor_term(term_after(known_term, UNCONFIRMED_TERMS, now_s))
                    continue
            guard.end()
        self._advance(list(self.guards), now_s)
        for group in map(self._engine.group, at_risk):
            if group.term < now_s and not group.is_halted:
                self._roles.enter_term(group, now_s)
                self._rejoin(group)

    def replicas_in_doubt(self) -> list[int]:
        """Return the shards in doubt of which this node has a replica, or should have one."""
        records = self._replicas.records
        return [
            shard
            for shard in sorted(self.guards)
            if self._own_replica_sets(shard) or (shard in records and records[shard].voters)
        ]

    def has_lost_majority(self, shard: int) -> bool:
        """Return whether this node is among a majority of a shard's replicas that have lost their files."""
        if not self._may_wait_for_files(shard):
            return False
        if self._replaces_lost_shards:
            voters = self._present_voters(shard)
            return self._node.id in voters and self._is_majority_lost(shard, voters)
        return any(self._is_majority_lost(shard, replicas) for replicas in self._own_replica_sets(shard))

    def _present_voters(self, shard: int) -> tuple[int, ...]:
        placement = self._node.placement
        return placement.moving_from.get(shard, placement.replicas[shard])

    def makes_node_unfit(self) -> bool:
        """Return whether the guards must keep all leaders from counting on this node.

        With `replaces_lost_shards`, a shard that has no leader anyway does not hold up the moves of the others.
        """
        if not self._replaces_lost_shards:
            return bool(self.guards)
        return any(map(self._may_be_counted_on, self.guards))

    def _may_be_counted_on(self, shard: int) -> bool:
        """Return whether this node is a voter of a shard in which others can elect a leader.

        Voters that seem down count too. They may reach a leader, which must not wait for this node to confirm reads.
        """
        node = self._node
        voters = self._present_voters(shard)
        others = node.placement.nodes.intersection(voters).difference([node.id], self._lost_at.get(shard, ()))
        return node.id in voters and 2 * len(others) > len(voters)

    def _is_majority_lost(self, shard: int, replicas: tuple[int, ...]) -> bool:
        node = self._node
        if len(replicas) == 1:
            return not node.groups[shard].term  # a shard that was made to start empty has a term
        return 2 * len({node.id, *self._lost_at.get(shard, ())}.intersection(replicas)) > len(replicas)

    def waits_for_files(self) -> bool:
        """Return whether some shard waits for the lost files of this node, or else for an operator."""
        return any(map(self.has_lost_majority, self.guards))

    def last_replicas(self) -> list[int]:
        """Return the shards that wait for the lost files of other nodes, and of which this node has a replica."""
        node = self._node
        waiting = {shard for peer in node.others() for shard in node.shards_waiting_for(peer)}
        present = (shard for shard in waiting & self._replicas.records.keys() if not self._has_lost(shard))
        return sorted(shard for shard in present if self._own_replica_sets(shard))

    def _may_wait_for_files(self, shard: int) -> bool:
        """Return whether this node has lost a replica, and does not know yet that the others can rebuild it."""
        return self._has_lost(shard) and self.guards[shard].is_silent

    def _own_replica_sets(self, shard: int) -> list[tuple[int, ...]]:
        """Return a shard's wanted voters and, during a move, its previous voters. Omit a set that lacks this node."""
        node = self._node
        replica_sets = node.placement.replicas[shard], node.placement.moving_from.get(shard, ())
        return [replicas for replicas in replica_sets if node.id in replicas]

    def _has_lost(self, shard: int) -> bool:
        """Return whether this node should have a replica of a shard that was in use, but has no log of it."""
        is_guarded = self.cause is Cause.OLD_FILES and shard in self.guards and bool(self._own_replica_sets(shard))
        return is_guarded and not self._node.groups[shard].last and shard in self._earlier_shards

    def _known_term(self, shard: int) -> int:
        """Return the last term that the cluster has recorded for a shard that was in use."""
        return max(self._earlier_shards[shard], self._node.placement.least_term)

    def sweep(self) -> None:
        """Ask the peers again for the reports that are missing, and let the shards that are not silent catch up."""
        if not self.guards:
            return
        node = self._node
        self._advance(list(self.guards))
        silent = {shard for shard, guard in self.guards.items() if guard.is_silent}
        waiting = sorted(filter(self.has_lost_majority, silent))
        for peer in node.others():
            shards = self._unheard.setdefault(peer.id, set(silent)) & silent
            if (shards or waiting) and not peer.is_down:
                node.tell(peer, 0, AskLogs(self._question, sorted(shards), waiting))
        for shard in sorted(self.guards.keys() - silent):
            self._rejoin(node.groups[shard])

    def _rejoin(self, group: Group) -> None:
        """Get the leader's attention. An idle leader sends nothing, and believes that this node still has its log."""
        node = self._node
        if not group.is_member and node.id not in node.placement.replicas[group.shard]:
            node.members(group.shard, partial(self._take_members, group.shard, self._question), node.election_s)
        elif group.route is None or group.route.is_down:
            node.seek(group)
        else:
            node.tell(group.route, group.shard, Wake(False))

    def _take_members(self, shard: int, question: int, members: Members | PynoriError) -> None:
        """If this node is not among the members of a shard, its forgotten promises do not matter."""
        is_out = isinstance(members, Members) and self._node.id not in (*members.voters, *members.learners)
        if is_out and question == self._question and not self._node.groups[shard].is_member:
            self._named.discard(shard)

    def tell_logs(self, peer: Peer, asked: AskLogs) -> None:
        """Report the term, the end of the log and the members of each shard that a guarded peer asks about."""
        self._node.waiting_at[peer.id] = asked.waiting
        rows = []
        for shard in asked.shards:
            if shard not in self._replicas.records:
                rows.append((shard, 0, 0, 0, list[int]()))
            elif not (group := self._engine.group(shard)).is_halted:
                rows.append((shard, group.term, group.last_term, group.last, sorted(group.membership.members())))
        self._node.tell(peer, 0, Logs(asked.question, rows, list(filter(self._has_lost, asked.shards))))

    def take_logs(self, peer: Peer, logs: Logs) -> None:
        """Pass a peer's report on to the guards."""
        if logs.question != self._question:
            return
        node = self._node
        rows = [row for row in logs.rows if row[0] in self.guards]  # A row begins with its shard.
        lost = set(logs.lost)
        for shard, term, last_term, last, members in rows:
            self.guards[shard].hear(peer.id, term, (last_term, last))
            awaited = set(members) if self._replaces_lost_shards else node.placement.nodes.intersection(members)
            self.guards[shard].hear_voters(peer.id, awaited)
            if shard in lost:  # it is asked again, since an operator may end its doubt
                self._lost_at.setdefault(shard, set()).add(peer.id)
            else:
                self._lost_at.get(shard, set()).discard(peer.id)
                if not self._replaces_lost_shards:  # Otherwise it is asked again, since its members may change.
                    self._unheard.get(peer.id, set()).discard(shard)
            if node.id in members:
                self._named.add(shard)
        self._advance([row[0] for row in rows])

    def _advance(self, shards: list[int], now_s: int = 0) -> None:
        """Advance the guards of these shards: end the silence where enough is known, and drop finished guards."""
        node, placement = self._node, self._node.placement
        # While this node may be waiting for lost files, it also stays silent in new shards: puts to them would be lost
        # if the old folder is put back. The service calls `Host.refuse_writes` once it sees `waits_for_files`. From
        # then on the new shards may end their silence, so that callers are told why their puts fail.
        refuses_for_loss = bool(node.low_disk) and self.waits_for_files()
        holds_new_shards = not refuses_for_loss and any(map(self._may_wait_for_files, self.guards))
        for shard in shards:
            group, guard = node.groups[shard], self.guards[shard]
            if not self._replaces_lost_shards:
                guard.forget_removed(placement.nodes)
            is_held = holds_new_shards and not self._replaces_lost_shards and shard not in self._earlier_shards
            if not (is_held or self.has_lost_majority(shard)):
                guard.advance(node.id, self._members(shard))
            was_silent = group.is_silent
            if was_silent and not guard.is_silent:
                self._roles.end_silence(group, self._forgotten_term(group, guard, now_s))
            if guard.floor is not None and not group.is_member and shard not in self._named:
                guard.end()
            if not guard.is_active:
                del self.guards[shard]
            if was_silent and not group.is_silent and group.term:
                self._rejoin(group)
        if not self.guards:
            self._finish()

    def _finish(self) -> None:
        """Forget the cause, since no shard is guarded any more."""
        if self.cause is Cause.OLD_FILES:
            self._node.disk.batch.delete(NODE_STORE, RECOVERY_KEY)
            self._engine.touch(None)  # schedules the write of the batch
        self.cause = Cause.NONE
        while self._waiting_for_end:
            self._engine.after_sync(self._waiting_for_end.pop())

    def _members(self, shard: int) -> frozenset[int]:
        """Return this node and those that have a replica of the shard, or should have one."""
        node, placement = self._node, self._node.placement
        members = {*node.groups[shard].membership.members(), *placement.replicas[shard]}
        earlier_voters = placement.moving_from.get(shard, ())
        if self._replaces_lost_shards:  # New replicas cannot vouch for the log of a voter that has left the cluster.
            return placement.nodes & members | {node.id, *earlier_voters}
        members.update(earlier_voters)
        return placement.nodes & members | {node.id}

    def _forgotten_term(self, group: Group, guard: VoteGuard, now_s: int) -> int:
        """Return the last term in which this node may have voted.

        Without the peers' reports, it is assumed to be UNCONFIRMED_TERMS above the last known term. The result is 0
        if the replica has halted, or if it was not lost and has no term or is no member.
        """
        if guard.floor is not None:
            return guard.floor.term
        if self._has_lost(group.shard) and not group.is_halted:
            return term_after(max(group.term, self._known_term(group.shard)), UNCONFIRMED_TERMS, now_s)
        may_have_voted = group.term and group.is_member and not group.is_halted
        return term_after(group.term, UNCONFIRMED_TERMS, now_s) if may_have_voted else 0
