"""How requests reach a strong database: read barriers, and the way of a write to the leader."""
