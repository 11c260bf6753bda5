"""Computes where the replicas and leaders of the key-value shards should be.

`place` starts from the previous plan, to move as few replicas as possible. It drops surplus replicas, adds missing
ones, evens out the load of the nodes, and then evens out the leaders. `next_goal` takes one shard towards the plan, one
replica at a time.

The functions are pure, and give the same result on every node. Spreading over zones comes before balance: a node that
is alone in one of three zones holds a replica of every shard. A node without a zone counts as a zone of its own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from itertools import chain, filterfalse

_SCATTER = 0x9E3779B97F4A7C15  # 2**64 divided by the golden ratio


def place(before: Sequence[Sequence[int]], zones: Mapping[int, str], factor: int) -> list[list[int]]:
    """Return the nodes of each shard's replicas, with the preferred leader first.

    `before` is the previous result, or an empty list for each shard. `zones` has the zone of every node that may hold
    shards, and `factor` is the replication factor.
    """
    placement = _Placement(before, zones)
    wanted = min(factor, len(zones))
    for shard in range(len(before)):
        placement.thin_out(shard, wanted)
    for shard in range(len(before)):
        placement.fill(shard, wanted)
    placement.even_out()
    _choose_leaders(placement.shards, before, zones)
    return placement.shards


def zones_missing(zones: Mapping[int, str], factor: int) -> int:
    """How many more zones it takes to have every replica of a shard in another one."""
    return max(0, min(factor, len(zones)) - len({zone or node for node, zone in zones.items()}))


def next_goal(replicas: Sequence[int], planned: Sequence[int], down: frozenset[int]) -> list[int] | None:
    """The voters after a shard's next step, which exchanges one replica at most; None: it has no step to take now."""
    missing = [node for node in planned if node not in replicas]
    coming = [node for node in missing if node not in down][:1]
    surplus = sorted((node for node in replicas if node not in planned), key=lambda node: node not in down)
    leaving = surplus[:1] if len(replicas) + len(coming) > len(planned) else []
    goal = [node for node in (*replicas, *coming) if node not in leaving]
    has_majority = 2 * sum(node not in down for node in goal) > len(goal)
    return goal if (coming or leaving) and has_majority else None


class _Placement:
    """A placement while it is being computed: the replicas of each shard, and the shards of each node."""

    def __init__(self, before: Sequence[Sequence[int]], zones: Mapping[int, str]) -> None:
        self.shards = [[node for node in replicas if node in zones] for replicas in before]
        self._zones: dict[int, Hashable] = {node: zone or node for node, zone in zones.items()}
        self._held: dict[int, set[int]] = {node: set() for node in zones}
        self._new: dict[int, set[int]] = {node: set() for node in zones}  # those that this plan has added
        for shard, replicas in enumerate(self.shards):
            for node in replicas:
                self._held[node].add(shard)

    def thin_out(self, shard: int, wanted: int) -> None:
        """Drop the replicas that are too many for the shard, or for their zone."""
        replicas = self.shards[shard]
        quotas = self._zone_quotas(wanted, self._count_by_zone(replicas))
        for node in sorted(replicas, key=lambda node: len(self._held[node])):
            if quotas[self._zones[node]] > 0:
                quotas[self._zones[node]] -= 1
            else:
                self._drop(shard, node)

    def _zone_quotas(self, wanted: int, existing: Counter[Hashable]) -> Counter[Hashable]:
        """Return how many replicas each zone gets in an even spread that keeps as many existing ones as possible."""
        sizes = Counter(self._zones.values())
        quotas: Counter[Hashable] = Counter()
        for _ in range(wanted):
            open_zones = (zone for zone in sizes if quotas[zone] < sizes[zone])
            quotas[min(open_zones, key=lambda zone: (quotas[zone], quotas[zone] >= existing[zone]))] += 1
        return quotas

    def fill(self, shard: int, wanted: int) -> None:
        """Add the replicas that a shard lacks, preferring the emptiest zone and then the emptiest node."""
        replicas = self.shards[shard]
        while len(replicas) < wanted:
            zone_counts = self._count_by_zone(replicas)
            ranked = (
                (zone_counts[zone], len(self._held[node]), _tie_breaker(shard, position), node)
                for position, (node, zone) in enumerate(self._zones.items())
                if node not in replicas
            )
            self._add(shard, min(ranked)[-1])

    def even_out(self) -> None:
        """Move replicas to nodes that hold at least two fewer, for as long as the zones allow."""
        stuck: set[tuple[int, int]] = set()  # pairs between which nothing could move
        while True:
            if self._move_one(stuck):
                continue
            if not stuck:
                return
            stuck = set()  # Later moves may have unblocked these pairs, so try them once more.
            if not self._move_one(stuck):
                return

    def _move_one(self, stuck: set[tuple[int, int]]) -> bool:
        """Move one replica from a fuller node to an emptier one, and return whether that was possible."""
        by_load = sorted(self._held, key=lambda node: len(self._held[node]))
        for giver in reversed(by_load):
            for taker in by_load:
                if len(self._held[giver]) - len(self._held[taker]) < 2:
                    break
                shard = None if (giver, taker) in stuck else next(self._movable(giver, taker), None)
                if shard is not None:
                    self._drop(shard, giver)
                    self._add(shard, taker)
                    return True
                stuck.add((giver, taker))
        return False

    def _movable(self, giver: int, taker: int) -> Iterator[int]:
        """Yield the shards that can move from `giver` to `taker` without worsening their spread over zones.

        Those that this plan has only just assigned to the giver come first, since reassigning them copies no data.
        """
        giver_zone, taker_zone = self._zones[giver], self._zones[taker]
        for shard in filterfalse(self._held[taker].__contains__, chain(self._new[giver], self._held[giver])):
            zones = [self._zones[node] for node in self.shards[shard]]
            if giver_zone == taker_zone or zones.count(taker_zone) < zones.count(giver_zone):
                yield shard

    def _count_by_zone(self, replicas: Sequence[int]) -> Counter[Hashable]:
        """Return the number of these replicas in each zone."""
        return Counter(self._zones[node] for node in replicas)

    def _add(self, shard: int, node: int) -> None:
        self.shards[shard].append(node)
        self._held[node].add(shard)
        self._new[node].add(shard)

    def _drop(self, shard: int, node: int) -> None:
        self.shards[shard].remove(node)
        self._held[node].remove(shard)
        self._new[node].discard(shard)


def _choose_leaders(shards: list[list[int]], before: Sequence[Sequence[int]], zones: Mapping[int, str]) -> None:
    """Put the preferred leader of each shard first. It stays the same unless the balance needs another."""
    keeps_leader = [bool(earlier) and earlier[0] in replicas for replicas, earlier in zip(shards, before, strict=True)]
    lead_counts = dict.fromkeys(zones, 0)
    for shard in sorted(range(len(shards)), key=lambda shard: not keeps_leader[shard]):
        if shards[shard]:
            leader = before[shard][0] if keeps_leader[shard] else min(shards[shard], key=lead_counts.__getitem__)
            _put_first(shards[shard], leader)
            lead_counts[leader] += 1
    # Large gaps are closed first, so that no leader moves to a node that has to give one away.
    gap = len(shards)
    while gap >= 2:
        if not _close_gaps(shards, lead_counts, gap):
            gap = min(gap - 1, gap * 3 // 4 + 1)


def _close_gaps(shards: list[list[int]], lead_counts: dict[int, int], gap: int) -> bool:
    """Move leads to replicas whose nodes lead at least `gap` fewer shards, and return whether any has moved."""
    has_moved = False
    for replicas in filter(None, shards):
        other = min(replicas, key=lead_counts.__getitem__)
        if lead_counts[replicas[0]] - lead_counts[other] >= gap:
            lead_counts[replicas[0]] -= 1
            lead_counts[other] += 1
            _put_first(replicas, other)
            has_moved = True
    return has_moved


def _put_first(replicas: list[int], node: int) -> None:
    replicas.remove(node)
    replicas.insert(0, node)


def _tie_breaker(shard: int, position: int) -> int:
    """Return a hash that breaks ties between nodes differently for each shard.

    The load of a failed node is then spread over all the others.
    """
    mixed = (shard * 1_021 + position + 1) * _SCATTER % 2**64
    return (mixed ^ mixed >> 31) * _SCATTER % 2**64
