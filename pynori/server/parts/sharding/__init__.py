"""The parts that an open database has because it is a shard."""
