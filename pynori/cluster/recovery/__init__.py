"""Finds out whether a node's files are older than what it has told other nodes. Begin with DESIGN.md."""
