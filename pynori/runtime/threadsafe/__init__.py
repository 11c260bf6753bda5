"""Locks, and the containers that any thread may use."""
