"""Sharded databases on one node: the calls between shards, the part of a shard's instance, and resharding."""
