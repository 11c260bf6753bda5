"""The part of a query that one shard of a sharded database runs. `pynori/sharding/queries/` merges the parts.

totals    numbers about the indexes of all shards, which scores and some orders need
facts     asks the other shards before a decision that depends on what an index lacks
scoring   words, vectors and moreLikeThis, scored as one index of all documents would score them
matching  finds the matches of a shard, and gives each a sort key that compares with those of other shards
part      hands out the keys and the results of the matches, as far as the orchestrator asks for them
native    the native form of a part, for an early page in the order of fields
"""
