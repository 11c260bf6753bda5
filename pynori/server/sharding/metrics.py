"""The metrics of sharded databases. Sizes are among the metrics of databases, under the name of each shard."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.metrics_core import Metric

from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import ShardMap
from pynori.letters import to_lower
from pynori.server.databases.open_database import OpenDatabase


def families(maps: Sequence[ShardMap], instances: Sequence[OpenDatabase]) -> Iterator[Metric]:
    """Yield the metric families of the sharded databases in `maps`, and of this node's open instances."""
    buckets = GaugeMetricFamily("pynori_sharding_buckets", "Buckets of a shard.", labels=["database", "state"])
    nodes = GaugeMetricFamily(
        "pynori_sharding_instances",
        "1 for each node that has an instance of a shard.",
        labels=["database", "node", "role"],
    )
    moves = GaugeMetricFamily("pynori_sharding_moves", "Instances of a shard that are moving.", labels=["database"])
    reshardings = GaugeMetricFamily(
        "pynori_sharding_resharding", "1 while a sharded database is being resharded, else 0.", labels=["database"]
    )
    intents = GaugeMetricFamily(
        "pynori_sharding_prepared_batches", "Parts of batches that wait for their decision.", labels=["database"]
    )
    for shard_map in maps:
        reshardings.add_metric([shard_map.name], shard_map.resharding is not None)
        for group in shard_map.groups:
            buckets.add_metric([group.name, to_lower(group.state)], sharding.count(group.buckets))
            moves.add_metric([group.name], len(group.topology.moves))
            for role, tags in group.topology.by_role.items():
                for tag in tags:
                    nodes.add_metric([group.name, tag, to_lower(role)], 1)
    for opened in instances:
        if opened.shard.instance is not None:
            intents.add_metric([opened.name], opened.shard.instance.intent_count)
    yield from (buckets, nodes, moves, reshardings, intents)
