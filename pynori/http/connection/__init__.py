"""Listeners and connections: from bytes to requests, with authentication, deadlines and fast paths."""
