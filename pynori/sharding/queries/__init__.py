"""Runs a query of documents on the shards of a database, and merges their parts (`pynori/queries/sharding/`).

cursors  reads the part of each shard, and merges their matches into one order
page     opens the parts, and makes one page of their matches, with the numbers of an unsharded database
members  reads what the results of the page include
"""
