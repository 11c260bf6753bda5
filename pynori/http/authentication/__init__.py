"""Identifies callers by certificate or token, and decides what they may do with certificates and backups."""
