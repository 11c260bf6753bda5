"""Backups of sharded databases. `part` runs on each shard, and `whole` on the node that writes the files."""
