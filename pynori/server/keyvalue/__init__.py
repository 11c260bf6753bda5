"""The key-value service of a node: where its shards are, how they move, their health and their snapshots."""
