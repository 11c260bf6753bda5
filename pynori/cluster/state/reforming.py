"""*Re-forms* a cluster whose majority is lost for good, by making one stopped node a cluster of its own.

The node applies all that its log holds, since any of it may have been committed. The other nodes are then recorded as
removed, so one that returns is told so and turns passive. The lost majority may have gone further than this node knows.
Therefore raft indexes, terms and counters jump ahead, so that no number that clients have seen is issued again.
For clients it is another cluster from then on, and so is each one that is re-formed from another survivor or image.

A database without an instance here keeps its record, with this node as its member and without files.
"""

from __future__ import annotations

from dataclasses import dataclass

from pynori import limits
from pynori.cluster.commands import databases, nodes, strong_groups
from pynori.cluster.commands.view import View
from pynori.cluster.consensus.state_machine import StateMachine
from pynori.cluster.consensus.store import SMALL_TABLES, Round, Store
from pynori.cluster.model import database_topology, keyvalue, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.keyvalue_terms import term_after
from pynori.cluster.model.records import group_id
from pynori.cluster.raft.types import HardState, Membership
from pynori.errors import OperationFailed
from pynori.runtime.system.rand import Rand, guid


@dataclass(slots=True)
class Reformation:
    """What a re-formation changes. Nothing is stored before `Store.write` gets the `round`."""

    tag: str
    node_id: int
    topology_id: str
    known_index: int  # of the last entry in the log
    removed: dict[str, str]  # the addresses of the other nodes, by tag
    complete: list[str]  # the databases of which this node was a member
    behind: list[str]  # those of which it was a rehab or a promotable
    absent: list[str]  # those of which it had no instance
    sequences: dict[str, strong.Sequence]  # of the strong databases, by name
    shard_count: int  # 0: the key-value service was not used
    started: list[int]  # the shards that were in use
    keeps_shards: bool  # False: this node did not run the key-value service
    least_term: int  # of all shards from now on
    round: Round


def plan_reformation(store: Store, rand: Rand, least_term: int = 0) -> Reformation:
    """Compute the changes of a re-formation, without storing them. Blocks.

    The key-value shards continue in `least_term`, which is the Unix time, or in a later term if one of them has reached
    it.

    Raises: OperationFailed if the node has no cluster.
    """
    loaded = store.load(SMALL_TABLES)
    last_index = max(loaded.applied, loaded.entries[-1].index if loaded.entries else 0)
    index = last_index + limits.REFORM_INDEX_GAP
    term = loaded.hard_state.term + limits.REFORM_TERM_GAP
    view = View(loaded.tables, {}, store, term)
    if unapplied := [entry for entry in loaded.entries if entry.index > loaded.applied]:
        view.changes = StateMachine(loaded, store, 0, lambda change, index: Membership()).apply(unapplied).changes
    old_topology = view.get(*topology.KEY)
    if loaded.node is None or old_topology is None or not topology.tag_of(old_topology, loaded.node["id"]):
        raise OperationFailed("the node is not a member of a cluster, so there is nothing to re-form")
    tag, node_id = loaded.node["tag"], loaded.node["id"]
    view.put("cluster", "identity", {"topology_id": loaded.node["topology_id"], "reformation": guid(rand)})
    by_role: dict[str | None, list[str]] = {"Member": [], "Rehab": [], "Promotable": [], None: []}
    sequences = {}
    for key in sorted(view.keys("records")):
        record = view.record(key)
        if (sequence := strong.sequence_of(record)) is not None:
            sequences[record["DatabaseName"]] = sequence
        by_role[Topology.of_record(record).role(tag)].append(record["DatabaseName"])
        _keep_database(view, key, tag, index)
    for key in view.keys("identities"):
        view.put("identities", key, view.get("identities", key) + limits.REFORM_IDENTITY_GAP)
    others = {other_tag: node for other_tag, node in topology.nodes(old_topology).items() if other_tag != tag}
    addresses = {other: node["url"] for other, node in others.items()}
    for other_tag, node in others.items():
        nodes.change_membership(view, topology.removal(other_tag, node["id"]), index)
    url = topology.nodes(old_topology)[tag]["url"]
    nodes.change_membership(view, topology.addition(tag, node_id, url, topology.MEMBER), index)
    layout = view.get("cluster", keyvalue.LAYOUT)
    started = sorted(int(key.removeprefix(keyvalue.SHARD)) for key in view.keys("cluster", keyvalue.SHARD))
    terms = [view.get("cluster", keyvalue.shard_key(shard))["term"] for shard in started]
    known_term = max([view.get("cluster", keyvalue.LEAST_TERM) or 0, *terms])
    least_term = max(least_term, term_after(known_term, limits.REFORM_TERM_GAP, least_term))
    had_service = view.get("cluster", keyvalue.NODES) is not None
    keeps_shards = _keep_shards(view, node_id, index)
    if had_service:  # these hold for all shards, since the majority may have used some that this node never heard of
        view.put("cluster", keyvalue.LEAST_TERM, least_term)
        view.put("cluster", keyvalue.REFORMED_AT, index)
    work = Round(
        hard_state=HardState(term, 0, index), applied=index, applied_term=term, changes=view.changes,
        membership=Membership(frozenset((node_id,))), before=(index, term), first_index=index + 1,
    )  # fmt: skip
    return Reformation(
        tag=tag,
        node_id=node_id,
        topology_id=loaded.node["topology_id"],
        known_index=last_index,
        removed=addresses,
        complete=by_role["Member"],
        behind=by_role["Rehab"] + by_role["Promotable"],
        absent=by_role[None],
        sequences=sequences,
        shard_count=0 if layout is None else layout["shards"],
        started=started,
        keeps_shards=keeps_shards,
        least_term=least_term,
        round=work,
    )


def _keep_database(view: View, key: str, tag: str, index: int) -> None:
    """Make this node a database's only instance. The replication factor stays, so new nodes can get copies again."""
    record = view.record(key)
    old_topology = Topology.of_record(record)
    if tag not in old_topology.instances:  # so that it does not count as a new instance, which would be made empty
        record = database_topology.in_record(record, database_topology.add(old_topology, tag))
    databases.put_topology(view, record, database_topology.only_on(old_topology, tag), index)
    if (sequence := strong.sequence_of(record)) is not None:  # The node finishes this recovery when it starts.
        strong_groups.freeze(view, {"name": key, "epoch": sequence.epoch, "node": tag}, index)
    count = view.get("cluster_transactions", group_id(record)) or 0
    view.put("cluster_transactions", group_id(record), count + limits.REFORM_INDEX_GAP)


def _keep_shards(view: View, node_id: int, index: int) -> bool:
    """Place all shards on this node. If it does not run the service, the service begins again without keys."""
    own_entry = (view.get("cluster", keyvalue.NODES) or {}).get("nodes", {}).get(str(node_id))
    if own_entry is None:
        for key in set(view.keys("cluster", keyvalue.PREFIX)) - {keyvalue.SCHEDULES}:
            view.delete("cluster", key)
        return False
    own_entry = {**own_entry, "state": keyvalue.ALIVE, "leaving": False}
    view.put("cluster", keyvalue.NODES, {"nodes": {str(node_id): own_entry}, "etag": index})
    if (layout := view.get("cluster", keyvalue.LAYOUT)) is not None:
        plan = keyvalue.plan_value({node_id: own_entry["zone"]}, [[node_id]] * layout["shards"])
        view.put("cluster", keyvalue.PLAN, {**plan, "etag": index})
    for key in view.keys("cluster", keyvalue.SHARD):
        entry = view.get("cluster", key)
        alone = {name: [node_id] for name in ("founders", "replicas", "holders")}
        changed = {"goal": None, "step": entry["step"] + 1, "leader": node_id, "etag": index}
        view.put("cluster", key, entry | alone | changed)
    return True
