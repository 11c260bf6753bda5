"""Dumps, exports and restores of sharded databases."""
