"""What all layers know of sharded databases: their buckets, and the names of their groups."""
