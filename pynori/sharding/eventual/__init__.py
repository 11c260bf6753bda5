"""Batches and failover of shards that are not strong: those with one copy, on two nodes, or not converted yet.

The failover rests on asynchronous replication and gets no more patches. Its remedy is a conversion to strong shards.
"""
