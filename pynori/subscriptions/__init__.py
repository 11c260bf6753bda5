"""Data subscriptions, which deliver the documents that match a query to clients, in acknowledged batches.

A *worker* is one connected client (`connection.py`). A subscription's *feed* (`feed.py`) hands batches (`batches.py`)
to its workers. `part.py` manages the subscriptions of a database, in a server or embedded. PROTOCOL.md describes the
messages and the stored positions.
"""
