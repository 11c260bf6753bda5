"""Limits for each database, so that one tenant cannot take the node."""
