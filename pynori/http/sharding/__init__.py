"""The routes of a sharded database: how each is forwarded to a shard, or split among them and merged."""
