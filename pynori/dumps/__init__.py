"""Imports and exports RavenDB's dumps, and reads its logical backups, which have the same format (see FORMAT.md).

A dump is a compressed JSON object. Its members are *sections*, such as `Docs` and `Indexes`, and the objects in a
section are its *elements*.

The two entry points are `importing.py` and `exporting.py`. Both block, so callers run them in a thread.
"""
