"""The *parts* of an open database, and the runner of their background tasks.

A part is a component that applies one section of the database's configuration, such as expiration or schemas. The parts
in this package exist in both server and embedded databases. `part.py` has their interface.
"""
