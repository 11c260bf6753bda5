"""`Host`, which runs all shards of one node and is the entry point of this package.

The shards share one timer, one frame for each peer, and one write and sync for each round. Clients' calls go through
`Host.keys` and `Host.namespaces`. The methods of `Host` itself are for the server: it passes in frames, the placement
of shards and the health of nodes, and reads the status.

A host belongs to one event loop, and reaches time, randomness, the network and the disk only through the objects that
it is given. A whole cluster of hosts can therefore run in a seeded simulation.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from itertools import compress, count
from operator import ne

from pynori_core.keyvalue import IS_UNFIT

from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.raft.types import Membership
from pynori.errors import InvalidArgument, PynoriError, RequestTimeout
from pynori.keyvalue.arguments import seconds_of
from pynori.keyvalue.control import Control
from pynori.keyvalue.keys import Keys
from pynori.keyvalue.machine import KeyMachine
from pynori.keyvalue.namespaces import Namespaces
from pynori.keyvalue.node import Node
from pynori.keyvalue.types import (
    Disk,
    HostOptions,
    Machine,
    Members,
    Network,
    Placement,
    Scheduler,
    ShardStatus,
    Summary,
)
from pynori.keyvalue.used_shards import Then
from pynori.runtime.system.rand import Rand

_SHARDS_MAX = 65_536  # a frame names a shard in two bytes


class Host:
    def __init__(
        self, node_id: int, placement: Placement, disk: Disk, network: Network, loop: Scheduler, rand: Rand,
        wall_ms: Callable[[], int | None], options: HostOptions | None = None, machine: Machine | None = None,
        earlier_shards: Mapping[int, int] | None = None,
    ) -> None:  # fmt: skip
        """`wall_ms` returns the time of day: 0 while the clock is not trusted, and None until that is known.

        `machine` replaces the state machine that `keys` needs. `earlier_shards` has the terms of the shards that were
        in use before this process began; only those can have been lost.

        Raises: CannotStart for the files of another node, and errors of the disk.
        """
        if not 0 < len(placement.replicas) == len(placement.founders) <= _SHARDS_MAX:
            raise InvalidArgument(f"the shard count must be between 1 and {_SHARDS_MAX}, got {len(placement.replicas)}")
        machine = machine or KeyMachine()
        self.on_leaders: Callable[[], object] = lambda: None
        self.on_unfounded: Callable[[int], object] = lambda shard: None  # a call waits for a shard without founders
        self._control = control = Control()
        self._node = node = Node(
            node_id, placement, disk, network, loop, rand, wall_ms, options or HostOptions(), machine, control
        )
        self.engine = node.engine
        machine.attach(node.engine, disk, loop)
        control.start(node, earlier_shards or {})
        control.on_leaders = lambda: self.on_leaders()
        control.elections.on_unfounded = lambda shard: self.on_unfounded(shard)
        self.keys = Keys(node, control.used, control.watches)
        self.namespaces = Namespaces(node, control.used, control.watches)

    # ------------------------------------------------------------ what happens around it

    def receive(self, node_id: int, frame: bytes) -> None:
        """Process a frame from another node. Raise ValueError if it is malformed."""
        if not self._control.is_closed and node_id != self._node.id:
            self.engine.receive(self._node.peer(node_id), frame)

    def link_made(self, node_id: int) -> None:
        if node_id != self._node.id:
            self.engine.notify(self._node.peer(node_id), True)

    def link_lost(self, node_id: int) -> None:
        if not self._control.is_closed:
            self._control.lose(self._node.peer(node_id))

    def set_alive(self, node_id: int, is_alive: bool) -> None:
        """Take note of whether other nodes consider a node alive.

        The node is marked as down only if this node has not heard from it lately either.
        """
        node = self._node
        if node_id == node.id or self._control.is_closed:
            return
        peer = node.peer(node_id)
        if is_alive == peer.is_down:  # The others disagree with this node, so check with a frame.
            self.engine.notify(peer, True)
        if not is_alive and node.loop.time() - peer.heard_at > node.election_s:
            self._control.lose(peer)

    def place(self, placement: Placement) -> None:
        """Adopt a new placement of the shards, and act on the shards and nodes that it changes."""
        node, earlier = self._node, self._node.placement
        node.placement = placement
        before = zip(earlier.founders, earlier.replicas, strict=True)
        after = zip(placement.founders, placement.replicas, strict=True)
        for shard in compress(count(), map(ne, before, after)):  # A loop over all shards would take milliseconds.
            self._control.replicas.place(shard)
            self._control.moves.look(shard)
        for node_id in sorted(earlier.nodes - placement.nodes - {node.id}):
            self.link_lost(node_id)
        for node_id in sorted(placement.nodes - earlier.nodes - {node.id}):
            self.engine.notify(node.peer(node_id), True)
        for shard, search in node.searches.items():
            if not earlier.founders[shard]:
                search.at = 0.0  # The shard may have founders now, so start again.
                search.steps = 0
        self._control.take_early()
        self._control.watches.add_shards(self._control.used.update())
        node.on_search()

    def refuse_writes(self, reason: str, has_lost_files: bool = False) -> None:
        """Make this node refuse puts, because it is short of space or has lost files. An empty `reason` ends that.

        A shard goes on without this node if most of its voters are healthy. In the others, puts fail with `reason`.
        """
        self._node.low_disk = reason
        self._node.has_lost_files = has_lost_files
        self._control.flags_changed()
        if reason:
            self._control.moves.give_away()

    def note_lag(self, shard: int, is_lagging: bool) -> None:
        """Say whether the user of a shard lags its log on this node. Meanwhile, another node should lead."""
        if is_lagging:
            self._node.lagging.add(shard)
        else:
            self._node.lagging.discard(shard)
        if not self._control.is_closed:
            self._control.flags_changed()
            self._control.moves.give_away_lagging()

    def is_held_back(self, node_id: int) -> bool:
        """Return whether a node gets no leads, because it is unfit, or has lost one and has not been steady since."""
        node = self._node
        flags = self.engine.flags if node_id == node.id else node.peer(node_id).flags
        return bool(flags & IS_UNFIT) or (node_id in node.lead_losses and not node.is_steady(node_id))

    def set_spare_space(self, size_bytes: int) -> None:
        """Report how far the free space is above the level at which puts are refused. Less space means shorter logs."""
        self._control.retention.spare_bytes = size_bytes

    def identify(self, cluster_id: str, histories: Mapping[int, int] | None = None) -> None:
        """Refuse the resume tokens of other clusters and of earlier histories of shards, as `Tokens.identify` says."""
        self._control.watches.identify(cluster_id, histories or {})

    def catch_up_with(self, catch_up: Callable[[Then], object]) -> None:
        """Set the function that reads use to wait for a current placement (see `used_shards.py`).

        It must call back once `place` has been given everything that the cluster had agreed on before the call.
        """
        self._control.used.catch_up = catch_up

    def last_replicas(self) -> list[int]:
        """Return the shards that have a replica here, while most of their replicas have lost their files."""
        return self._control.recovery.last_replicas()

    def name_nodes(self, name_of: Callable[[int], str]) -> None:
        """Have errors call the nodes by these names, instead of their raft ids."""
        self._node.name_of = name_of

    def guard_until_caught_up(self) -> None:
        """Start the recovery guards, because the files are old. The placement must be current: it says whom to ask."""
        self._control.recovery.guard_old_files()
        self._control.flags_changed()

    def guard_after_reboot(self) -> None:
        """Start the recovery guards, because the machine has rebooted.

        The placement must be current: it says whom to ask.
        """
        self._control.recovery.guard_after_reboot()
        self._control.flags_changed()

    @property
    def is_guarded_after_reboot(self) -> bool:
        return self._control.recovery.cause is Cause.REBOOT

    def trust_files(self) -> None:
        """End the guards that a reboot has begun, although some replicas have not reported."""
        if not self._control.is_closed:
            self._control.recovery.trust_files()

    def excuse(self, node_ids: set[int]) -> None:
        """After a reboot, wait no longer for these absent nodes. A shard still waits for all its other replicas."""
        if not self._control.is_closed:
            self._control.recovery.excuse(node_ids)

    def after_last_guard(self, callback: Callable[[], None]) -> None:
        """Call back when all recovery guards have ended, and their effects are durable."""
        self._control.recovery.after_last_guard(callback)

    def waits_for_files(self) -> bool:
        return self._control.recovery.waits_for_files()

    def shards_at_risk(self) -> list[int]:
        """Return the shards that may lose writes by `resume_voting`."""
        return self._control.recovery.at_risk()

    def resume_voting(self, now_s: int = 0) -> None:
        """Lift the recovery guards. The shards at risk skip to the term `now_s`, the Unix time."""
        if not self._control.is_closed:
            self._control.recovery.end(now_s)

    def freeze(self, shard: int) -> None:
        """Take no further part in a shard that the placement no longer has. Its replica stays readable."""
        control = self._control
        group = self.engine.group(shard)
        control.roles.freeze(group)
        control.snapshots.forget(group)
        control.recovery.forget(shard)
        control.flags_changed()

    def apply_whole_log(self, shard: int) -> None:
        """Apply all entries of a frozen shard, although the last ones may not be committed."""
        self._control.roles.apply_whole_log(self.engine.group(shard))

    def drop(self, shard: int) -> None:
        """Freeze a shard, and delete its replica."""
        if self._control.replicas.membership(shard).voters or shard in self._node.groups:
            self.freeze(shard)
            self._control.replicas.delete(self.engine.group(shard))

    def hand_over(self, is_leaving: bool = True) -> None:
        """Give away the leadership of all shards, and stop campaigning. With `is_leaving=False`, campaign again."""
        self._node.is_leaving = is_leaving
        self._control.flags_changed()
        if is_leaving:
            self._control.moves.give_away()

    def close(self) -> None:
        """Fail the calls that wait. The disk and the network stay open."""
        if not self._control.is_closed:
            self._control.close()

    # ------------------------------------------------------------ calls

    def members(self, shard: int, done: Callable[[Members | PynoriError], object], timeout_ms: float = 0) -> None:
        """Ask the leader of a shard, which must exist, for its confirmed membership."""
        self._node.members(shard, done, seconds_of(timeout_ms))

    def position(self, shard: int, done: Callable[[int | PynoriError], object]) -> None:
        """Ask how far the leader of a shard, which must exist, has applied its log."""
        self._control.watches.locate(shard, done)

    def transfer(
        self, shard: int, node_id: int, done: Callable[[PynoriError | None], object], timeout_ms: float = 0
    ) -> None:
        """Make a voter the leader, until it fails or the shard's placement changes."""
        timeout_text = f"node {self._node.name_of(node_id)} did not take the lead of shard {shard} in time"
        self._ask_until(
            shard, lambda members: members.leader == node_id, done, timeout_ms, timeout_text, leader=node_id
        )

    def raise_term(
        self, shard: int, least_term: int, done: Callable[[PynoriError | None], object], timeout_ms: float = 0
    ) -> None:
        """Raise a shard's term to at least `least_term`, so that new versions differ from all those of lower terms."""
        timeout_text = f"shard {shard} did not elect a leader of term {least_term} in time"
        self._ask_until(
            shard, lambda members: members.term >= least_term, done, timeout_ms, timeout_text, least_term=least_term
        )

    def _ask_until(
        self,
        shard: int,
        is_reached: Callable[[Members], bool],
        done: Callable[[PynoriError | None], object],
        timeout_ms: float,
        timeout_text: str,
        **wishes: int,
    ) -> None:
        """Ask for a shard's members, passing `wishes` to `Node.members`, until `is_reached` or the timeout."""
        loop = self._node.loop
        deadline = loop.time() + seconds_of(timeout_ms)

        def ask() -> None:
            self._node.members(shard, take, max(deadline - loop.time(), self._node.tick_s), **wishes)

        def take(members: Members | PynoriError) -> None:
            if isinstance(members, PynoriError) or is_reached(members):
                done(members if isinstance(members, PynoriError) else None)
            elif loop.time() >= deadline:
                done(RequestTimeout(timeout_text))
            else:
                loop.call_later(self._node.tick_s, ask)

        ask()

    # ------------------------------------------------------------ what can be seen

    @property
    def failure(self) -> PynoriError | None:
        """The error that keeps the disk from taking writes, or None."""
        return self._node.failure

    @property
    def should_be_avoided(self) -> bool:
        """Whether clients should use another node: this one's disk hangs, or it refuses puts that most nodes take."""
        node = self._node
        return self._control.is_hanging or (self.engine.is_lagging and node.has_healthy_majority(node.placement.nodes))

    @property
    def needs_restart(self) -> bool:
        """Whether the failure lasts until the disk is opened again, under a new host."""
        return self._control.is_broken

    def leaders(self) -> list[int]:
        """Return the id of each shard's leader, or 0 where no live leader is known."""
        node = self._node
        leaders = [node.hint(shard).leader for shard in range(len(self.engine.groups))]
        return [leader if node.is_up(leader) else 0 for leader in leaders]

    def leader_of(self, shard: int) -> int:
        """Return the id of one shard's leader, or 0 if no live leader is known."""
        leader = self._node.hint(shard).leader
        return leader if self._node.is_up(leader) else 0

    def leads(self, shard: int) -> bool:
        """Return whether this node takes itself for the leader of a shard."""
        group = self._node.groups.get(shard)
        return group is not None and group.is_leader

    def voters_of(self, shard: int) -> frozenset[int]:
        """Return the voters of a shard as of `applied_index`. Without a replica here, there are none."""
        return self._control.replicas.membership(shard).voters

    def applied_index(self, shard: int) -> int:
        group = self._node.groups.get(shard)
        return self._control.replicas.applied(shard) if group is None else group.applied

    def watch_voters(self, callback: Callable[[int], object]) -> None:
        """Call back with a shard whenever its voters may have changed."""
        self._control.moves.on_look = callback

    def status(self) -> list[ShardStatus]:
        """Return the status of each replica on this node that has been used."""
        node, control = self._node, self._control
        statuses = []
        for shard, record in sorted(control.replicas.records.items()):
            group, membership = node.groups.get(shard), control.replicas.membership(shard)
            if not membership.voters:
                continue
            applied = control.replicas.applied(shard) if group is None else group.applied
            statuses.append(ShardStatus(
                shard, node.hint(shard).leader, group is not None and group.is_leader, record.term,
                applied if group is None else group.commit, applied, tuple(record.voters), tuple(record.learners),
                group is not None, node.has_quorum(membership), shard in control.recovery.guards,
                node.leader_changes[shard], control.roles.halted.get(shard, ""),
            ))  # fmt: skip
        return statuses

    def summary(self) -> Summary:
        """Return the totals of `status` that metrics and health checks need, without an object for each shard."""
        node, control = self._node, self._control
        summary = Summary()
        summary.in_doubt = control.recovery.replicas_in_doubt()
        summary.lost = list(filter(control.recovery.has_lost_majority, summary.in_doubt))
        has_quorum = cache(lambda voters: node.has_quorum(Membership(frozenset(voters))))
        for shard, record in control.replicas.records.items():
            group = node.groups.get(shard)
            voters = tuple(record.voters) if group is None else group.membership.voters
            if not voters:
                continue
            if group is None:
                summary.roles["idle"] += 1
            else:
                summary.roles["leader" if group.is_leader else "follower"] += 1
            if not has_quorum(voters):
                summary.without_quorum.append(shard)
            if failure := control.roles.halted.get(shard):
                summary.failures[shard] = failure
        return summary

    def counters(self) -> dict[str, int]:
        node, engine = self._node, self.engine
        names = ("elections", "retried", "snapshots_sent", "snapshots_received", "moves", "truncations")
        return {
            **{name: node.counters[name] for name in names},
            "frames_sent": engine.frames_sent, "bytes_sent": engine.bytes_sent, "rounds": engine.rounds,
            "forwarded": engine.forwarded, "leader_changes": node.leader_changes.total(), "calls": len(engine.calls),
            "log_bytes": sum(group.log_bytes for group in node.groups.values()), "open_shards": len(node.groups),
        }  # fmt: skip
