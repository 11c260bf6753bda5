"""RavenDB's dumps and backups, in and out. FORMAT.md has the bytes.

`importing` and `exporting` are the two doors. Both block, so they run in a thread.
"""
