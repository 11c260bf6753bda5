"""Keeps database groups complete: what the nodes report, and what the leader decides from it."""
