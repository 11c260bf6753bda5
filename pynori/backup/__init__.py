"""Backups: their files and chains, where they lie, when they are made, and how a database comes back from them."""
