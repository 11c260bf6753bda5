"""Keeps the members of a database on one sequence of commits. DESIGN.md has the protocol, and what it still lacks."""
