"""Helpers for code that follows a database's item stream, which is all its changes in etag order."""
