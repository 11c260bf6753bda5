"""Describes the shards of the key-value service for `/health` and `/admin/shards`, and reports its problems."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

from pynori import limits
from pynori.cluster.model import keyvalue
from pynori.keyvalue.types import ShardStatus
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.server.keyvalue.hosting import Hosting, Surroundings
from pynori.server.keyvalue.placement import zones_missing

REPAIR = (
    "If the files are damaged, move the folder away and restart the node, which then copies its shards again. "
    "Do so on one node at a time, while the others are up."
)
# A replica breaks these rules of Raft when its leader lacks entries that are committed.
_RULES_OF_LOST_WRITES = ("a leader has all committed entries", "a committed entry is never replaced")
_SAMPLE_STATUS = {"active": "healthy", "idle": "healthy", "electing": "initializing", "inactive": "error"}


def status_of(shard: ShardStatus) -> str:
    """Return the status of a replica: "active", "electing", "idle" or "inactive".

    An idle one has not been used since the node started. An inactive one has failed here, or has no quorum.
    """
    if not shard.has_quorum or shard.failure:
        return "inactive"
    if not shard.is_open:
        return "idle"
    return "active" if shard.leader else "electing"


def shards_health(around: Surroundings, hosting: Hosting | None, first: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of `/health` about shards. `first` stands in for shard 0 if this node has no replica of it."""
    replicas = [] if hosting is None else hosting.host.status()
    shards: list[dict[str, Any]] = [
        {
            "id": replica.shard,
            "status": status_of(replica),
            "is_leader": replica.is_leader,
            "term": replica.term,
            "commit_index": replica.commit,
            "applied_index": replica.applied,
        }
        for replica in replicas
    ]
    if not shards or shards[0]["id"] != 0:
        shards.insert(0, first)
    active = [shard for shard in shards if shard["status"] != "inactive"]
    leader_count = sum(shard["is_leader"] for shard in active)
    samples = [
        {"shard_id": shard["id"], "status": _SAMPLE_STATUS[shard["status"]]}
        | {name: shard[name] for name in ("is_leader", "term", "commit_index")}
        for shard in shards[: limits.SHARD_SAMPLES_MAX]
    ]
    return {
        "total_shards": around.shard_count,
        "active_shards": len(active),
        "leader_shards": leader_count,
        "follower_shards": len(active) - leader_count,
        "shards": shards,
        "shard_samples": samples,
    }


def placement(around: Surroundings) -> dict[str, Any]:
    """The body of `/admin/shards`."""
    table = around.table
    replicas = Counter(node for entry in table.started.values() for node in entry["holders"])
    leads = Counter(entry["leader"] for entry in table.started.values())

    def names(nodes: Sequence[int]) -> list[str]:
        return [table.name(node_id) or "?" for node_id in nodes]

    return {
        "Epoch": table.epoch,
        "IsUsed": table.layout is not None,
        "TotalShards": around.shard_count,
        "ReplicationFactor": around.settings.replication_factor if table.layout is None else table.layout["factor"],
        "ShardsToMove": len(table.misplaced()),
        "Nodes": [
            {
                "Name": table.name(id), "Tag": node["tag"], "Address": node["address"], "Zone": node["zone"],
                "State": node["state"], "IsLeaving": node["leaving"], "Replicas": replicas[id], "Leads": leads[id],
            }
            for id, node in table.nodes.items()
        ],
        "Shards": [
            {
                "Id": shard, "Replicas": names(entry["replicas"]), "Leader": table.name(entry["leader"]) or None,
                "MovingTo": entry["goal"] and names(entry["goal"]), "Planned": names(table.planned(shard)),
            }
            for shard, entry in sorted(table.started.items())
        ],
    }  # fmt: skip


def problems(around: Surroundings, hosting: Hosting | None) -> list[Problem]:
    return [*(_replica_problems(hosting) if hosting else ()), *_placement_problems(around)]


def _replica_problems(hosting: Hosting) -> Iterator[Problem]:
    if failure := hosting.host.failure or hosting.disk.lsm.failure():
        text = f"the shards of this node in {hosting.folder or 'memory'} cannot be written: {failure}"
        yield Problem("shards-files", text, "Repair the disk, or free space on it.", severity=Severity.CRITICAL)
    shards = hosting.host.summary()
    forked = {shard for shard, why in shards.failures.items() if any(rule in why for rule in _RULES_OF_LOST_WRITES)}
    if forked:
        text = f"the cluster has lost writes to {_name_shards(sorted(forked))} that this node has"
        advice = (
            "Other nodes have lost their files, or were rolled back to a copy. Check the keys that were written before "
            "the outage. Then move this node's folder Shards away, and restart it."
        )
        yield Problem("shards-lost-writes", text, advice, severity=Severity.CRITICAL)
    if halted := sorted(shards.failures.keys() - forked):
        text = f"{_name_shards(halted)} cannot be used on this node: {shards.failures[halted[0]]}"
        yield Problem("shards-damaged", text, REPAIR)
    if stopped := shards.without_quorum:
        text = f"{_name_shards(stopped)} cannot elect a leader, because this node reaches no majority of the replicas"
        yield Problem("shards-quorum", text, "Start the nodes that are down, or repair the network.")
    if shards.lost:
        text = f"most replicas of {_name_shards(shards.lost)} have lost their files, so their keys are not served"
        advice = (
            "Stop the nodes that report this, and replace their new folders Shards with the old ones. Keep the other "
            "nodes running. If the old folders are lost, start any other nodes first, and then run `pynori cluster "
            "resume-voting` against each node that reports this. A shard goes on from the other replicas if all of "
            "them run. Otherwise it starts empty."
        )
        yield Problem("shards-lost-files", text, advice, severity=Severity.CRITICAL)
    if last_here := hosting.host.last_replicas():
        text = (
            f"most other replicas of {_name_shards(last_here)} have lost their files, "
            "so the keys on this node are not served"
        )
        advice = "Keep this node running and keep its folder Shards. See /health on the other nodes for what to do."
        yield Problem("shards-last-replica", text, advice, severity=Severity.CRITICAL)
    if doubted := sorted(set(shards.in_doubt).difference(shards.lost)):
        text = (
            f"this node's files may be an old copy, so it does not vote in {_name_shards(doubted)} "
            "until it has caught up"
        )
        yield Problem("shards-old-copy", text, "Start the other nodes. If one is lost: pynori cluster resume-voting")


def _placement_problems(around: Surroundings) -> Iterator[Problem]:
    table = around.table
    settings = around.settings
    if table.layout is None:
        return
    factor = table.layout["factor"]
    zones = keyvalue.eligible(table.nodes, factor)
    if missing := zones_missing(zones, factor):
        text = f"shards have several replicas in one zone, because the cluster has {missing} zones too few"
        yield Problem("shards-zones", text, "Add nodes in other zones.", severity=Severity.HINT)
    if 1 < len(zones) < factor:
        text = f"shards have {len(zones)} replicas instead of {factor}, because only so many nodes run the service"
        yield Problem("shards-replicas", text, "Add nodes.", severity=Severity.HINT)
    for id, node in table.nodes.items():
        if node["leaving"]:
            shard_count = sum(id in entry["holders"] for entry in table.started.values())
            text = f"node {table.label(id)} is removed as soon as its last {shard_count} shards have moved"
            yield Problem(f"shards-leaving/{node['tag']}", text, severity=Severity.HINT)
    fixed = (("TotalShards", settings.total_shards, table.layout["shards"]),
             ("ReplicationFactor", settings.replication_factor, factor))  # fmt: skip
    for name, configured, actual in fixed:
        if configured != actual:
            text = f"KeyValue.{name} is {configured} on this node, but it was fixed at {actual} by the first use"
            yield Problem(f"shards-setting/{name}", text, severity=Severity.HINT)


def _name_shards(shards: Sequence[int]) -> str:
    """Return words such as "shards 1, 2, 3 and 5 more" for a message."""
    shown = ", ".join(map(str, sorted(shards)[: limits.SHARD_SAMPLES_MAX]))
    more = len(shards) - limits.SHARD_SAMPLES_MAX
    noun = "shards" if len(shards) > 1 else "shard"
    return f"{noun} {shown} and {more} more" if more > 0 else f"{noun} {shown}"
