"""Moves whole databases into and out of a server: exports and imports of dumps, and restores of backups."""
