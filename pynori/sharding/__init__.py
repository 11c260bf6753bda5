"""Makes the shards of a database act as one: calls to shards, batches over several of them, and merged results."""
