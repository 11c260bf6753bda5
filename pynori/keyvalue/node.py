"""`Node`, the state that all parts of one host share.

It holds the engine, the open groups, the peers, the placement of shards, and the searches for leaders. Its methods tell
the parts which nodes are up or healthy, who leads a shard, and whose turn it is to campaign. Nodes are named by their
raft ids. The package's docstring defines the other terms.

A *group* is this node's replica of one shard, and a *peer* is another node. A group has no election timer. When it
needs a leader, `seek` registers a *search*, whose steps `elections.py` takes. A *hint* is what a node believes about
the leader of a shard. Peers report the state of their disks in flags: IS_LOW (refuses puts, usually for lack of space),
IS_STALLED (takes no entries) and IS_UNFIT (should not lead).
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass

import msgspec
from pynori_core.keyvalue import INSPECT, IS_LOW, IS_STALLED, IS_UNFIT, Engine, Group, Peer

from pynori import limits
from pynori.cluster.raft.types import Membership
from pynori.errors import PynoriError
from pynori.keyvalue import messages
from pynori.keyvalue.callbacks import Callbacks
from pynori.keyvalue.messages import AnyMessage, Hint
from pynori.keyvalue.types import Disk, HostOptions, Machine, Members, Network, Placement, Scheduler
from pynori.runtime.system.rand import Rand

ENTRY = struct.Struct("<QQQB")  # the head of an entry: term, shard time, call id, kind
NO_HINT = Hint(0, 0, 0)
_SYNC_S_MAX = 2.0  # a sync that took longer was one of a full disk, or of a node that stood still
_LOSS_MEMORY_S = 600.0  # after which the earlier losses of a node's leads no longer count
_decode_members = msgspec.msgpack.Decoder(Members).decode


def log_key(index: int) -> bytes:
    """Return the key of a log entry. Keys sort in the order of their indexes."""
    return index.to_bytes(8, "big")


def outcome_key(index: int) -> bytes:
    """Return the key under which the outcome of an applied entry is stored, right after the entry itself."""
    return log_key(index) + b"o"


def is_routed(group: Group) -> bool:
    """Return whether a group's calls have a live leader to go to: this node, or the peer in `group.route`."""
    return group.is_leader or (group.route is not None and not group.route.is_down)


def is_healthy(peer: Peer) -> bool:
    """Whether a peer is up, and its disk has room and takes entries."""
    return not (peer.is_down or peer.flags & (IS_LOW | IS_STALLED))


@dataclass(slots=True)
class Search:
    """The state of a group's search for a leader: when its next step is due, and how many steps it has taken."""

    at: float
    steps: int = 0


class Node:
    """This node's view of the others. Times are seconds of the event loop."""

    def __init__(
        self, node_id: int, placement: Placement, disk: Disk, network: Network, loop: Scheduler, rand: Rand,
        wall_ms: Callable[[], int | None], options: HostOptions, machine: Machine, control: Callbacks,
    ) -> None:  # fmt: skip
        self.id = node_id
        self.placement = placement
        self.disk = disk
        self.loop = loop
        self.rand = rand
        self.wall_ms = wall_ms  # the time of day: 0 while the clock is not trusted, None until that is known
        self.options = options
        self.machine = machine
        self.election_s = options.election_ms / 1_000
        self.tick_s = self.election_s / limits.SHARD_ELECTION_TICKS
        self.started_at = loop.time()
        self.engine = Engine(
            control, machine, disk, network, loop, len(placement.replicas), self.new_number(), limits.SHARD_CALLS_MAX,
            limits.SHARD_CALLS_SIZE_BYTES_MAX,
        )  # fmt: skip
        self.groups: dict[int, Group] = {}  # the open ones
        self.peers: dict[int, Peer] = {}
        self.changed_at: dict[int, float] = {}  # by raft id, when a peer went down or came up
        self.hints: dict[int, Hint] = {}  # of groups that are not open
        self.searches: dict[int, Search] = {}  # by shard, for the groups that are looking for a leader
        self.on_search: Callable[[], None] = lambda: None
        self.counters: Counter[str] = Counter()
        self.last_leaders: dict[int, int] = {}  # by shard, the raft id of the last known leader
        self.leader_changes: Counter[int] = Counter()
        self.has_new_leaders = False  # makes the next tick call `Control.on_leaders`
        self.name_of: Callable[[int], str] = str  # what operators call a node
        self.low_disk = ""  # why this node refuses puts; empty while it accepts them
        self.has_lost_files = False  # whether it refuses them because of lost files, and not for lack of space
        self.waiting_at: dict[int, list[int]] = {}  # by peer, the shards that last waited for its lost files
        # For each shard that this node leads, while a peer is short of space: a log index that the voters with free
        # space have not yet stored on a quorum, and since when.
        self.awaited: dict[int, tuple[int, float]] = {}
        self.failure: PynoriError | None = None  # the error that keeps the disk from taking writes
        self.is_leaving = False
        self.lagging: set[int] = set()  # the shards whose users on this node do not keep up with their logs
        self.lead_losses: dict[int, tuple[int, float]] = {}  # by raft id: how many were recent, and when the last was

    def note_lost_lead(self, node_id: int) -> None:
        """Count that a peer has failed while it led a shard."""
        now = self.loop.time()
        loss_count, last_at = self.lead_losses.get(node_id, (0, now))
        self.lead_losses[node_id] = (loss_count + 1 if now - last_at < _LOSS_MEMORY_S else 1, now)

    def is_steady(self, node_id: int) -> bool:
        """Return whether a node has been up for long enough to get its leads back. Each recent loss doubles that."""
        loss_count, _ = self.lead_losses.get(node_id, (0, 0.0))
        steady_s = (limits.SHARD_STEADY_MS << min(loss_count, self.options.steady_doublings_max)) / 1_000
        return self.loop.time() - self.changed_at.get(node_id, self.started_at) > steady_s

    def shards_waiting_for(self, peer: Peer) -> list[int]:
        """Return the shards that wait for the lost files of a peer. Its flags show whether they still can."""
        may_wait = peer.flags & IS_LOW and peer.flags & IS_UNFIT and not peer.is_down
        return self.waiting_at.get(peer.id, []) if may_wait else []

    def new_number(self) -> int:
        """Return a random id of up to 62 bits, which leaves room to count upwards from it within 64 bits."""
        return (int.from_bytes(self.rand.random_bytes(8), "big") >> 2) + 1

    def election_time_s(self) -> float:
        """Return how long an election may take. It needs three syncs in a row, and each may wait for a running one."""
        return self.election_s + 6 * min(self.engine.sync_s, _SYNC_S_MAX)

    def jitter(self, duration_s: float) -> float:
        """Return a random duration between `duration_s` and twice as much."""
        return duration_s * (1 + self.rand.below(1_000) / 1_000)

    def peer(self, node_id: int) -> Peer:
        """Return the peer with a raft id. It is created on first use."""
        peer = self.peers.get(node_id)
        if peer is None:
            peer = self.peers[node_id] = Peer(node_id, self.engine.session)
        return peer

    def others(self) -> list[Peer]:
        return [self.peer(node_id) for node_id in sorted(self.placement.nodes) if node_id != self.id]

    def tell(self, peer: Peer, shard: int, message: AnyMessage) -> None:
        self.engine.send_message(peer, shard, messages.encode(message))

    def members(
        self,
        shard: int,
        done: Callable[[Members | PynoriError], object],
        timeout_s: float,
        leader: int = 0,
        least_term: int = 0,
    ) -> None:
        """Ask the leader for the membership, and also to hand over to `leader` or to skip to `least_term`, if given."""
        query = leader.to_bytes(8, "little") + (least_term.to_bytes(8, "little") if least_term else b"")
        self.engine.submit(shard, INSPECT, query, done, _decode_members, timeout_s)

    def is_up(self, node_id: int) -> bool:
        """Return whether a node is presumed alive, which it is until it has been marked as down."""
        peer = self.peers.get(node_id)
        return peer is None or not peer.is_down

    def has_quorum(self, membership: Membership) -> bool:
        """Return whether a majority of the voters is presumed alive."""
        return 2 * sum(map(self.is_up, membership.voters)) > len(membership.voters)

    @property
    def is_sick(self) -> bool:
        """Whether the disk of this node is nearly full, or takes no entries."""
        return bool(self.low_disk) or self.engine.is_stalled

    def has_healthy_majority(self, node_ids: Collection[int]) -> bool:
        """Whether most of these nodes can store puts."""
        count = sum(not self.is_sick if node_id == self.id else is_healthy(self.peer(node_id)) for node_id in node_ids)
        return 2 * count > len(node_ids)

    def awaited_s(self, shard: int) -> float:
        """Return for how long an entry of a shard led here has lacked a quorum of voters with free space."""
        return self.loop.time() - self.awaited[shard][1] if shard in self.awaited else 0.0

    def awaits_clock(self) -> bool:
        """Return whether the time of day is unknown but expected soon, because a node has just started or returned."""
        if self.wall_ms() is not None:
            return False
        changed_at = max([self.started_at, *self.changed_at.values()])
        return self.loop.time() - changed_at < self.options.clock_wait_ms / 1_000

    def led(self) -> list[Group]:
        """Return the groups that this node leads."""
        return [group for group in self.groups.values() if group.is_leader]

    def hint(self, shard: int) -> Hint:
        """Return what this node knows about the leader of a shard."""
        group = self.groups.get(shard)
        if group is None:
            return self.hints.get(shard, NO_HINT)
        if group.is_leader:
            return Hint(self.id, group.term, group.commit)
        leader = 0 if group.route is None or group.route.is_down else group.route.id  # 0: none is known
        return Hint(leader, group.route_term if leader else max(group.route_term, group.term), group.commit)

    def saw_leader(self, shard: int, leader: int) -> None:
        """Note who leads a shard, and count it if that is another node than before."""
        self.has_new_leaders = True
        if self.last_leaders.setdefault(shard, leader) != leader:
            self.last_leaders[shard] = leader
            self.leader_changes[shard] += 1

    def seek(self, group: Group, delay_s: float = 0.0) -> None:
        """Start a search for a group's leader after `delay_s`, unless one is running."""
        if group.shard not in self.searches:
            self.searches[group.shard] = Search(self.loop.time() + delay_s)
            self.on_search()

    def postpone(self, group: Group) -> None:
        """Delay the next step of a group's search, so that an election that has begun can finish."""
        self.seek(group)
        self.searches[group.shard].at = self.loop.time() + self.jitter(self.election_time_s())

    def rank(self, group: Group, node_id: int = 0) -> int:
        """Return how many live voters are preferred as the leader to `node_id`, or to this node if that is 0."""
        voters, node_id = group.membership.voters, node_id or self.id
        by_preference = dict.fromkeys((*self.placement.replicas[group.shard], *sorted(voters)))
        live_voters = [candidate for candidate in by_preference if candidate in voters and self.is_up(candidate)]
        return live_voters.index(node_id) if node_id in live_voters else len(live_voters)

    def seek_in_turn(self, group: Group) -> None:
        """Start a search after a delay that grows with this node's rank.

        All voters may notice the loss of a leader at once. The delay lets the preferred one campaign first.
        """
        if self.id in group.membership.voters and group.term:
            self.seek(group, self.rank(group) * self.election_s / 2)
