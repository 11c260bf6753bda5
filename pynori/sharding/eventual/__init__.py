"""Batches and failover of shards that are not strong: those with one copy, on two nodes, or of version 0.3.0.

The failover rests on asynchronous replication and gets no more patches. Its remedy is a conversion to strong shards.
"""
