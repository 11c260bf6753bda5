"""Executes queries.

Every query runs through `pipeline`. Its stages come from three folders, each of which uses only those before it: `plan`
decides how the query is executed, `match` finds what it selects, and `results` writes the response. `sharding` has the
part of a query that one shard runs. The other modules are shared by these folders, or drive them.
"""
