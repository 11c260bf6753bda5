"""Determines the *feeds* of a shard: the replication links that carry its documents to the groups that replace it.

A resharding copies *source* groups into new *target* groups, and then switches to the targets. From then on the sources
are *retired*, and the shards that hold their buckets are their *successors*. Each feed is filtered, so that its
receiver gets only the documents of its own buckets.
"""

from __future__ import annotations

from collections.abc import Mapping

from pynori.cluster.model import sharding
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import Shard, ShardMap, State
from pynori.replication.outgoing import Destination
from pynori.sharding.balancing import balancing_of
from pynori.sharding.resharding import feed_name, targets_of


def feeds(shard_map: ShardMap, name: str, node: str, urls: Mapping[str, str]) -> list[Destination]:
    """Return where the instance of the group `name` on a node sends its documents.

    During the copy, the first Member of each source feeds the first Member of each target, whose own group spreads
    them. After the switch, a retired instance without a log feeds every complete instance of its successors. That
    proves that they have all of its files, which no other node has confirmed.
    """
    group = shard_map.group(name)
    if group is None:
        return []
    if group.state is State.RETIRED and not group.has_log:
        receivers = [(shard, tag) for shard in successors(shard_map, group) for tag in shard.topology.complete_copies]
        return [_destination(shard, tag, urls, bytes_per_second=0) for shard, tag in receivers]
    if shard_map.resharding is None or group not in shard_map.sources or group.members[0] != node:
        return []
    rate = shard_map.resharding["BytesPerSecond"]
    rate_per_source = max(1, rate // len(shard_map.sources)) if rate else 0
    return [_destination(target, target.members[0], urls, rate_per_source) for target in targets_of(shard_map, group)]


def move_rate(record: Record, node: str) -> int:
    """Return the limit in bytes per second for replication to the instance on `node`, or 0 for no limit.

    Only the copy that moves a shard to that node is limited.
    """
    is_moving = Topology.of_record(record).is_move_target(node)
    return balancing_of(record["Settings"]).bytes_per_second if is_moving and sharding.is_shard(record) else 0


def successors(shard_map: ShardMap, retired: Shard) -> list[Shard]:
    """Return the shards that hold the buckets of a retired group now."""
    return shard_map.shards_with(retired.buckets)


def _destination(shard: Shard, node: str, urls: Mapping[str, str], bytes_per_second: int) -> Destination:
    """Return the feed to a shard's instance on `node`. A `bytes_per_second` of 0 means no limit."""
    return Destination(
        feed_name(shard, node),
        shard.name,
        (urls.get(node, ""),),
        is_internal=False,
        successor=shard.group_id,
        buckets=sharding.bitmap(shard.buckets),
        bytes_per_second=bytes_per_second,
    )
