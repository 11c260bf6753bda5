"""Notifications for clients that watch a database.

`feed` keeps the watchers and sends them messages. `documents` and `indexes` find out what has changed.
"""
