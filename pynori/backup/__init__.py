"""Backups: their files, their destinations, their schedule, and restoring a database from them.

A *chain* is a full backup with the incremental backups that follow it. FORMAT.md describes the files.
"""
