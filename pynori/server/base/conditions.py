"""States whether a database serves requests, as this node sees the cluster.

`/health`, the alerts, the list of databases, the command line and the Studio all show what is decided here. It uses
only the cluster's state and the connections of this node, so it asks no other node and opens no database.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final, Literal, NamedTuple

from pynori.cluster.model import sharding, strong
from pynori.cluster.model.sharding import ShardMap
from pynori.cluster.state import ClusterState
from pynori.runtime.reporting.problems import Problem


class Condition(NamedTuple):
    """`degraded` means that all requests are served, although a copy or a voter is missing."""

    state: Literal["online", "degraded", "partly online", "unavailable"]
    text: str | None = None  # the reason, unless the state is `online`

    @property
    def serves_all(self) -> bool:
        return self.state in ("online", "degraded")


ONLINE: Final = Condition("online")


def condition_of(state: ClusterState, name: str, absent_voters: Collection[str]) -> Condition:
    """Return the condition of a database, which may be sharded or a single shard.

    absent_voters: the tags of the nodes whose votes do not reach this node.
    """
    shard_map = state.sharded.get(name)
    record = state.records.shared(name if shard_map is None else shard_map.record_name)
    if record["Disabled"]:
        return ONLINE  # Nothing is missing from a database that nobody may use.
    if shard_map is not None:
        return _of_shards(state, shard_map, absent_voters)
    if outage := _outage_of(state, name, absent_voters):
        return Condition("unavailable", outage)
    return _of_copies(state, [name])


def lost_majority(voters: strong.Voters, absent_voters: Collection[str]) -> Problem | None:
    """Return the problem of a strong database that refuses requests for lack of a majority, or else None."""
    if not voters.has_majority_without(()):
        text = "it is strong, and refuses requests because too many of its voters have left the cluster"
        return Problem("strong-majority", text, "Run: pynori database recover")
    if not voters.has_majority_without(absent_voters):
        absent = ", ".join(tag for tag in voters.tags if tag in absent_voters)
        text = f"it is strong, and refuses requests because it has no majority without node {absent}"
        return Problem("strong-majority", text, "Start or reconnect those nodes. If they run, see their /health.")
    return None


def missing_shards(state: ClusterState, shard_map: ShardMap) -> Iterator[Problem]:
    """Yield a problem for the lost buckets of a sharded database, and for each shard without a reachable member."""
    if shard_map.lost:
        text = f"the shard with the buckets {sharding.describe(shard_map.lost)} was lost with its last node"
        advice = f"Restore a backup, or run: {shard_map.replacement_command}"
        yield Problem("shard-lost", text, advice, database=shard_map.name)
    away = set(state.away())
    for shard in shard_map.shards:
        if away.issuperset(shard.members):
            text = f"shard {shard.number} is unavailable, because node {', '.join(shard.members)} does not respond"
            yield Problem(f"shard-down/{shard.number}", text, "Start that node.", database=shard_map.name)


def _of_shards(state: ClusterState, shard_map: ShardMap, absent_voters: Collection[str]) -> Condition:
    outages = {problem.key: problem.text for problem in missing_shards(state, shard_map)}
    for shard in shard_map.shards:
        voters = state.records.voters(shard.name)
        if voters is not None and (problem := lost_majority(voters, absent_voters)):
            outages.setdefault(f"shard-down/{shard.number}", f"shard {shard.number}: {problem.text}")
    if not outages:
        return _of_copies(state, [shard.name for shard in shard_map.shards])
    first, *others = outages.values()
    text = f"{first}; {len(others)} more of its shards cannot serve either" if others else first
    is_whole = len(outages) == len(shard_map.shards) + bool(shard_map.lost)
    return Condition("unavailable" if is_whole else "partly online", text)


def _outage_of(state: ClusterState, name: str, absent_voters: Collection[str]) -> str | None:
    """Return why no instance of one group serves requests, or None if one does."""
    voters = state.records.voters(name)
    if voters is not None and (problem := lost_majority(voters, absent_voters)):
        return problem.text
    instances = state.records.topology(name).instances
    if instances and set(state.away()).issuperset(instances):
        return f"it is only on node {', '.join(instances)}, which does not respond"
    return None


def _of_copies(state: ClusterState, names: list[str]) -> Condition:
    """Return the condition of groups that all serve requests."""
    tags: set[str] = set()
    rehabs: set[str] = set()
    for name in names:
        group = state.records.topology(name)
        voters = state.records.voters(name)
        tags.update(group.instances, () if voters is None else voters.tags)
        rehabs.update(group.rehabs)
    if unreachable := sorted(tags.intersection(state.away())):
        return Condition("degraded", f"node {', '.join(unreachable)} is unreachable")
    if rehabs:
        return Condition("degraded", f"its copy on node {', '.join(sorted(rehabs))} is in rehab")
    return ONLINE
