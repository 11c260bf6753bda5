"""Executes queries.

The general path is in `service.py`. It takes a parsed query through three folders, each of which uses only those before
it: `plan` decides how the query is executed, `match` finds what it selects, and `results` writes the response.
`prepared` is the fast path for queries that come again. The other modules are shared by these folders, or drive them.
"""
