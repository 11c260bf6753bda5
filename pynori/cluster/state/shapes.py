"""Builds the JSON responses that describe the cluster, this node, and the topologies of databases."""

from __future__ import annotations

import os
import platform
from collections.abc import Mapping
from typing import Any

from pynori.cluster.membership.gossip import Gossip
from pynori.cluster.model import records, strong, topology, topology_etags
from pynori.cluster.model.sharding import ShardMap
from pynori.cluster.state.database_records import DatabaseRecords
from pynori.cluster.state.replica import FIRST_TAG, Replica
from pynori.runtime.system.host import IS_MACOS
from pynori.runtime.system.resources import processors
from pynori.runtime.time.clock import Clock


class Shapes:
    """Describes the cluster as this node sees it, in the forms that RavenDB's clients expect."""

    def __init__(self, replica: Replica, database_records: DatabaseRecords, gossip: Gossip, clock: Clock) -> None:
        self._replica = replica
        self._records = database_records
        self._gossip = gossip
        self._clock = clock

    def database_topology(self, name: str, url: str, urls: Mapping[str, str] | None = None) -> dict[str, Any]:
        """Return the response of `/topology` for a database.

        `url` is this node's address as the client knows it. `urls` replaces the addresses of all nodes, by tag.
        """
        spelling = self._replica.record(name)["DatabaseName"]
        response = records.topology_nodes(spelling, self._records.topology(name), urls or self._replica.node_urls(url))
        return {**response, "Etag": self.database_topology_etag(name)}

    def sharded_topology(self, shard_map: ShardMap, urls: Mapping[str, str], with_shards: bool) -> dict[str, Any]:
        """Return what `/topology` answers for a sharded database: the nodes that orchestrate its requests."""
        response = records.topology_nodes(shard_map.name, shard_map.shown_topology, urls)
        if with_shards:
            response["Shards"] = [
                {
                    "Number": shard.number,
                    "Name": shard.name,
                    "Id": shard.group_id,
                    "Buckets": shard.buckets,
                    "Url": urls[shard.members[0]],
                }
                for shard in shard_map.shards
                if urls.get(shard.members[0])
            ]
        return {**response, "Etag": self.sharded_topology_etag(shard_map)}

    def sharded_topology_etag(self, shard_map: ShardMap) -> int:
        return self._topology_etag(shard_map.topology_index, is_strong=False)

    def database_topology_etag(self, name: str) -> int:
        """The number to compare with a request's Topology-Etag: it grows also when a node gets another address."""
        stamp = self._records.topology(name).stamp
        sequence = strong.sequence_of(self._replica.record(name))
        if sequence is None:
            return self._topology_etag(stamp, is_strong=False)
        return self._topology_etag(max(stamp, sequence.epoch), is_strong=True)

    def _topology_etag(self, changed_at: int, is_strong: bool) -> int:
        cluster = self._replica.topology
        raft_index = max(changed_at, int(cluster["etag"]))
        if strong.GROUP_COUNT not in self._replica.tables["cluster"]:
            return raft_index
        has_had_second_node = len(topology.nodes(cluster)) > 1 or bool(topology.removed(cluster))
        return topology_etags.with_mode(raft_index, is_strong, has_had_second_node)

    def cluster_topology(self, url: str, urls: Mapping[str, str] | None = None) -> dict[str, Any]:
        """Return the response of `/cluster/topology`. The arguments are those of `database_topology`."""
        replica = self._replica
        # Clients take their list of nodes from here, so a passive server describes itself as a cluster of one.
        shown = topology.first(FIRST_TAG, replica.driver.node_id, url) if replica.is_passive else replica.topology
        overrides = urls or {replica.node_tag: url}

        def urls_with_role(*roles: str) -> dict[str, str]:
            stored_urls = topology.urls(shown, *roles)
            return {tag: overrides.get(tag, stored_urls[tag]) for tag in stored_urls}

        # A node without a vote stands for no election, so its Raft core never forgets a leader that is gone.
        has_lost_leader = replica.node_tag not in urls_with_role(topology.MEMBER) and replica.driver.is_cut_off
        return {
            "Leader": None if replica.is_passive or has_lost_leader else replica.leader_tag or None,
            "LeaderShipDuration": int(self._clock.monotonic_ms() - replica.leader_since_ms),
            "CurrentState": replica.role,
            "NodeTag": replica.node_tag,
            "CurrentTerm": replica.driver.term,
            "NodeLicenseDetails": {},
            "LastStateChangeReason": "",
            "Etag": shown["etag"],
            "Topology": {
                "TopologyId": replica.topology_id,
                "AllNodes": urls_with_role(),
                "Members": urls_with_role(topology.MEMBER),
                "Promotables": urls_with_role(topology.PROMOTABLE),
                "Watchers": urls_with_role(topology.WATCHER),
                "LastNodeId": shown["last"],
                "Etag": shown["etag"],
            },
            "Quorum": topology.quorum(len(urls_with_role(topology.MEMBER))),
            "Drained": topology.drained(shown),
            "Status": self._status(),
        }

    def _status(self) -> dict[str, Any]:
        """Describe each other node by tag: its connection, its gossip, and on the leader how many entries it lacks."""
        replica = self._replica
        peers = replica.driver.transport.peers()
        mismatches = replica.driver.transport.mismatches()
        statuses: dict[str, Any] = {}
        for tag, node in topology.nodes(replica.topology).items():
            if tag == replica.node_tag:
                continue
            is_connected, since_s = peers.get(node["id"], (False, None))
            statuses[tag] = {
                "Name": tag,
                "Connected": is_connected,
                "SilentForMs": None if is_connected or since_s is None else int(since_s * 1_000),
                "EntriesBehind": replica.driver.behind(node["id"]),
                "ErrorDetails": None if is_connected else f"node {tag} at {node['url']} cannot be reached",
                "Gossip": self._seen(node["id"]),
            }
            if mismatch := mismatches.get(node["id"]):
                statuses[tag] |= {"ErrorDetails": mismatch, "HasOtherProtocol": True}
        return statuses

    def _seen(self, node_id: int) -> dict[str, Any] | None:
        """Describe what gossip knows about a node, or return None if it knows nothing."""
        sight = self._gossip.sight(node_id)
        if sight is None:
            return None
        now_ms = self._clock.monotonic_ms()
        return {
            "State": sight.state.name.capitalize(),
            "SinceMs": int(now_ms - sight.since_ms),
            "Incarnation": sight.incarnation,
            "AnsweredMsAgo": None if sight.answered_ms is None else int(now_ms - sight.answered_ms),
            "ReachedBy": list(sight.reached_by),
            "MissedBy": list(sight.missed_by),
            "RoundTripMs": None if sight.round_trip_ms is None else round(sight.round_trip_ms, 3),
        }

    def node_info(self) -> dict[str, Any]:
        """Return the response of `/cluster/node-info`. Test drivers poll it, so it is cheap and needs no database."""
        replica = self._replica
        node = topology.nodes(replica.topology).get(replica.node_tag, {})
        return {
            "NodeTag": replica.node_tag,
            "TopologyId": replica.topology_id,
            "Certificate": None,
            "ClusterStatus": f"{replica.role}, {replica.driver.term}",
            "NumberOfCores": processors(),
            "InstalledMemoryInGb": _INSTALLED_MEMORY_GB,
            "UsableMemoryInGb": _INSTALLED_MEMORY_GB,
            "BuildInfo": {"ProductVersion": "7.2", "BuildVersion": 72000, "CommitHash": "", "FullVersion": "7.2.0"},
            "OsInfo": {
                "Type": "MacOS" if IS_MACOS else "Linux",
                "FullName": platform.platform(),
                "Version": platform.release(),
                "BuildVersion": platform.release(),
                "Is64Bit": True,
            },
            "ServerId": replica.server_id,
            "CurrentState": replica.role,
            "ServerRole": "None" if replica.is_passive else node.get("role", "None"),
            "HasFixedPort": True,
            "ServerSchemaVersion": 1,
        }


def _installed_memory_gb() -> float:
    try:
        return round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30, 2)
    except OSError, ValueError:
        return 0.0


_INSTALLED_MEMORY_GB = _installed_memory_gb()
