"""Runs the backups of a server.

`scheduler` decides when a backup is due, `run` carries it out, `delivery` writes it to one destination, and `source`
reads the open database for it.
"""
