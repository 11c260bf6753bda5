"""Combines the change vectors of shards with different buckets into one that holds for all of those buckets.

A shard's *lineage* is the set of instance ids of the groups from which it descends, and once it is retired also its
own. An instance has made versions only in the buckets of its group. So if some of the shards have an id in their
lineage, the others have no such versions, and their count for that id means nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence


def common_vector(vectors: Sequence[str], lineages: Sequence[Collection[str]]) -> str:
    """Return a vector that counts a version only if the vector of the shard that has the version counts it."""
    entries = [entries_of(vector) for vector in vectors]
    tags = {id: tag for own in entries for id, (tag, _) in own.items()}
    counts = {}
    for id in tags:
        descendants = [own for own, lineage in zip(entries, lineages, strict=True) if id in lineage]
        counts[id] = min(own.get(id, ("", 0))[1] for own in descendants or entries)
    return ", ".join(f"{tags[id]}:{count}-{id}" for id, count in counts.items() if count)


def entries_of(vector: str) -> dict[str, tuple[str, int]]:
    """Return the tag and the etag of each entry of a change vector, by its id."""
    entries = {}
    for entry in filter(None, vector.split(", ")):
        tag, _, rest = entry.partition(":")
        etag, _, id = rest.partition("-")
        entries[id] = (tag, int(etag))
    return entries
