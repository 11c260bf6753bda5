"""Notifications for clients that watch a database: `feed` hands them out, the other modules find what has changed."""
