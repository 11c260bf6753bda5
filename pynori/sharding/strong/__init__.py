"""Batches over several shards that are strong groups. DESIGN.md has the invariants."""
