"""Failure detection: which nodes are reachable, by SWIM."""
