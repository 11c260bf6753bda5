"""The backup of a sharded database: each shard's part, and the whole that one node writes."""
