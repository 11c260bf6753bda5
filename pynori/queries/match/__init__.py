"""Finds and orders the matches of a query, with an index or without one, and returns them as rows (`rows.py`).

An *entry* is one record of an index, and a `Matches` is the engine's set of entries. Many functions take `within`, a
set to which they restrict their search. None means all entries.
"""
