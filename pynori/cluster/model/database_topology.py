"""The topology of a database: which nodes have an instance, in which role and order. Pure values in and out.

It is the field `Topology` of a database's record. The instances of a database are called its group.

- A *Member* has everything, serves clients, and sends what it has to the others. Clients prefer Members in their order.
- A *Promotable* is new and has yet to get everything. A *Rehab* is a Member that has fallen. One Member, the mentor,
  feeds each of them. They run no tasks, and become the last Member when they have everything. Clients are not sent to
  them, but a client that comes anyway is served. When all Members are gone, only a Rehab may be called back.
- A *retired* instance is about to go: it refuses requests, and only sends what it has. A *drained* Rehab is fed and
  sends, and stays a Rehab.

Four fields exist only while they are in use. `Moves` has, by the tag of an instance, that of the Promotable which is
to replace it. `PausedReplication` lists the nodes whose links are paused, or ALL_NODES. `Leaving` has, by the tag
of a surplus Promotable or a retired instance that an operator removes, how it is to go: {KeepsFiles, Shrinks}. `Silent`
lists the Members whose tasks other Members run, because their nodes have stopped responding.

`Stamp.Index`, the raft index of the last change, tells which of two topologies of a group is the newer one.

Every change returns a new topology; the given one stays as it was. A group always has at least one instance, and a
Member unless nobody could be made one.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from pynori.errors import InvalidArgument, OperationFailed

Topology = dict[str, Any]

MEMBERS, PROMOTABLES, REHABS = "Members", "Promotables", "Rehabs"
ROLES = {MEMBERS: "Member", PROMOTABLES: "Promotable", REHABS: "Rehab"}
WAITING = "WaitingForFirstPromotion"  # what a Promotable is shown to do until the supervisor knows more
RETIRED = "Retired"  # of a Rehab or a Promotable: it sends what it has, and goes then
DRAINED = "Drained"
UNDRAINED = "its node was drained"  # why an instance is a Rehab, until it has caught up
ALL_NODES = "*"
NOT_OPEN = "DatabaseNotLoaded"
NO_MENTOR = "WaitingForMentor"
# The .NET client reads a status into an enumeration, and fails on a name that it lacks. These are its nearest names.
_CLIENT_STATUSES = {NOT_OPEN: "WaitingForResponse", NO_MENTOR: "WaitingForResponse", RETIRED: "Ok", DRAINED: "Ok"}


def new(members: Sequence[str], ids: tuple[str, str], is_dynamic: bool) -> Topology:
    """The topology of a new group. ids: of the group and of its cluster-wide transactions, base64."""
    return {
        "Members": list(members),
        "Promotables": [],
        "Rehabs": [],
        "PredefinedMentors": {},
        "DemotionReasons": {},
        "PromotablesStatus": {},
        "Stamp": {"Index": 0, "Term": 0, "LeadersTicks": -2},
        "DynamicNodesDistribution": is_dynamic,
        "ReplicationFactor": len(members),
        "DatabaseTopologyIdBase64": ids[0],
        "ClusterTransactionIdBase64": ids[1],
        "PriorityOrder": [],
    }


# ---------------------------------------------------------------- reading


def instances(topology: Mapping[str, Any]) -> list[str]:
    """Tags of the nodes that have an instance, or are to have one."""
    return [*topology["Members"], *topology["Promotables"], *topology["Rehabs"]]


def role(topology: Mapping[str, Any], tag: str) -> str | None:
    """`Member`, `Promotable` or `Rehab`; None when the node has no instance."""
    return next((name for field, name in ROLES.items() if tag in topology[field]), None)


def mentor(topology: Mapping[str, Any], tag: str) -> str | None:
    """The Member that feeds the instance on `tag`; None for a Member, a retired one, and where there is no Member.

    The one that was asked for, else one that depends on the tags alone, so that it moves only when it is lost itself.
    """
    members: list[str] = topology["Members"]
    if tag in members or tag not in instances(topology) or not members or is_retired(topology, tag):
        return None
    asked = topology["PredefinedMentors"].get(tag)
    if asked in members:
        return str(asked)
    return max(members, key=lambda member: (zlib.crc32(f"{member}/{tag}".encode()), member))


def destinations(topology: Mapping[str, Any], tag: str) -> list[str]:
    """The siblings that the instance on `tag` sends to.

    A Member: all other Members, and those whose mentor it is. A retired or drained one: the Members. Else nobody.
    """
    if tag not in topology["Members"]:
        return list(topology["Members"]) if is_retired(topology, tag) or is_drained(topology, tag) else []
    fed = [each for each in (*topology["Promotables"], *topology["Rehabs"]) if mentor(topology, each) == tag]
    return [*(each for each in topology["Members"] if each != tag), *fed]


def is_retired(topology: Mapping[str, Any], tag: str) -> bool:
    """Whether the instance only hands over what it has, and goes then."""
    return tag not in topology["Members"] and topology.get("PromotablesStatus", {}).get(tag) == RETIRED


def leaving(topology: Mapping[str, Any]) -> dict[str, dict[str, bool]]:
    """Return the terms of the retired instances that an operator removes, by tag."""
    return {tag: terms for tag, terms in topology.get("Leaving", {}).items() if is_retired(topology, tag)}


def complete_copies(topology: Mapping[str, Any]) -> list[str]:
    """Return the nodes whose instances have had all documents at some time and are to stay, the Members first."""
    return [tag for tag in (*topology["Members"], *topology["Rehabs"]) if not is_retired(topology, tag)]


def silent(topology: Mapping[str, Any]) -> list[str]:
    """Return the Members whose tasks the others have taken over."""
    return [tag for tag in topology.get("Silent", ()) if tag in topology["Members"]]


def task_runner(topology: Mapping[str, Any], member: str, number: int) -> str:
    """Return the Member that runs a task of `member`: itself, unless it is silent. `number` spreads such tasks."""
    if member not in topology.get("Silent", ()):
        return member
    away = silent(topology)
    others = sorted(set(topology["Members"]) - set(away))
    return others[number % len(others)] if member in away and others else member


def is_drained(topology: Mapping[str, Any], tag: str) -> bool:
    return tag in topology["Rehabs"] and topology["PromotablesStatus"].get(tag) == DRAINED


def moves(topology: Mapping[str, Any]) -> dict[str, str]:
    return dict(topology.get("Moves", {}))


def paused(topology: Mapping[str, Any]) -> list[str]:
    return list(topology.get("PausedReplication", ()))


# ---------------------------------------------------------------- changes


def with_field(topology: Mapping[str, Any], name: str, value: Collection[str]) -> Topology:
    """Set a field that is left out while it is empty."""
    return {**topology, name: value} if value else {field: each for field, each in topology.items() if field != name}


def move(topology: Mapping[str, Any], source: str, target: str, asked_mentor: str | None = None) -> Topology:
    """A new instance on `target`. When it is a Member, the supervisor retires the one on `source`."""
    return with_field(add(topology, target, asked_mentor, grows=False), "Moves", {**moves(topology), source: target})


def drain(topology: Mapping[str, Any], tag: str) -> Topology:
    """Of a Member or a Rehab."""
    changed = topology if tag in topology["Rehabs"] else demote(topology, tag, "")
    return set_status(changed, tag, DRAINED, "its node is drained")


def undrain(topology: Mapping[str, Any], tag: str) -> Topology:
    return set_status(topology, tag, WAITING, UNDRAINED) if is_drained(topology, tag) else dict(topology)


def add(topology: Mapping[str, Any], tag: str, asked_mentor: str | None = None, grows: bool = True) -> Topology:
    """A new instance, to be fed; without any other it is a Member. grows: the replication factor follows."""
    if tag in instances(topology):
        raise InvalidArgument(f"node '{tag}' already has an instance of the database")
    if asked_mentor and asked_mentor not in topology["Members"]:
        raise InvalidArgument(f"node '{asked_mentor}' is not a member of the database, so it cannot be the mentor")
    changed = dict(topology)
    if not instances(topology):
        changed["Members"] = [tag]
    else:
        changed["Promotables"] = [*topology["Promotables"], tag]
        changed["PromotablesStatus"] = {**topology["PromotablesStatus"], tag: WAITING}
        if asked_mentor:
            changed["PredefinedMentors"] = {**topology["PredefinedMentors"], tag: asked_mentor}
    if grows:
        changed["ReplicationFactor"] = max(topology["ReplicationFactor"], len(instances(changed)))
    return changed


def remove(topology: Mapping[str, Any], tag: str, shrinks: bool = True) -> Topology:
    """Without the instance on `tag`; a Rehab takes the place of the last Member. shrinks: the factor follows.

    Commands of all levels apply this, so it leaves the fields alone that nodes below level 4 do not know.
    """
    if tag not in instances(topology):
        raise InvalidArgument(f"node '{tag}' has no instance of the database")
    changed = _without(topology, tag)
    left = instances(changed)
    if shrinks:
        changed["ReplicationFactor"] = max(1, min(topology["ReplicationFactor"] - 1, len(left)))
    if left and not changed["Members"]:
        # Somebody has to answer; of what there is, a former Member has the most.
        changed = _as_member(changed, left[0] if not changed["Rehabs"] else changed["Rehabs"][0])
    return changed


def hand_over(topology: Mapping[str, Any], tag: str, keeper: str, shrinks: bool) -> Topology:
    """Return the topology without the instance on `tag`. Raises OperationFailed unless `keeper` has a complete copy."""
    if keeper == tag or keeper not in complete_copies(topology):
        raise OperationFailed(f"node {keeper} has no complete copy of the database, so the one on node {tag} must stay")
    changed = remove(promote(topology, keeper) if topology["Members"] == [tag] else topology, tag, shrinks)
    return not_leaving(changed, tag)


def leave(topology: Mapping[str, Any], tag: str, keeps_files: bool, shrinks: bool) -> Topology:
    """Retire an instance that an operator removes; never the last Member."""
    changed = demote(topology, tag, "") if tag in topology["Members"] else topology
    changed = set_status(changed, tag, RETIRED, "it is being removed, and goes once it has sent everything")
    return {**changed, "Leaving": {**leaving(topology), tag: {"KeepsFiles": keeps_files, "Shrinks": shrinks}}}


def stay(topology: Mapping[str, Any], tag: str, before: Mapping[str, Any]) -> Topology:
    """Undo `leave`, which was applied to the topology `before`."""
    if tag not in leaving(topology):
        return dict(topology)
    if tag in before["Members"]:
        changed = promote(topology, tag)
        return {**changed, "Members": ordered(changed["Members"], before["Members"])}
    status, reason = before["PromotablesStatus"].get(tag, WAITING), before["DemotionReasons"].get(tag, "")
    return not_leaving(set_status(topology, tag, status, reason), tag)


def not_leaving(topology: Mapping[str, Any], tag: str) -> Topology:
    """Return the topology without the terms of a removal of `tag`, and without any that are out of date."""
    return with_field(topology, "Leaving", {other: terms for other, terms in leaving(topology).items() if other != tag})


def promote(topology: Mapping[str, Any], tag: str) -> Topology:
    """Make an instance a Member, the last in order, or at its place where the order is fixed."""
    if tag in topology["Members"]:
        return dict(topology)
    if tag not in instances(topology):
        raise InvalidArgument(f"node '{tag}' has no instance of the database")
    return not_leaving(_as_member(topology, tag), tag)


def _as_member(topology: Mapping[str, Any], tag: str) -> Topology:
    changed = _without(topology, tag)
    changed["Members"] = ordered([*topology["Members"], tag], topology["PriorityOrder"])
    return changed


def demote(topology: Mapping[str, Any], tag: str, reason: str) -> Topology:
    """Make a Member a Rehab; never the last one."""
    if tag not in topology["Members"]:
        raise InvalidArgument(f"node '{tag}' is not a member of the database")
    if len(topology["Members"]) == 1:
        raise InvalidArgument(f"node '{tag}' is the last member of the database")
    changed = _without(not_leaving(topology, tag), tag)
    changed["Rehabs"] = [*topology["Rehabs"], tag]
    changed["DemotionReasons"] = {**changed["DemotionReasons"], tag: reason}
    return changed


def retire(topology: Mapping[str, Any], tag: str) -> Topology:
    """A Member that is one too many: clients and siblings leave it, while it hands over what it has."""
    if is_retired(topology, tag):
        return dict(topology)
    changed = not_leaving(topology, tag) if tag in topology["Rehabs"] else demote(topology, tag, "")
    return set_status(changed, tag, RETIRED, "there are enough members; it is removed once it has sent everything")


def recall(topology: Mapping[str, Any], tag: str) -> Topology:
    """A retired instance is needed again: it is fed as any Rehab."""
    return set_status(topology, tag, WAITING, "it is needed again")


def reorder(topology: Mapping[str, Any], order: Sequence[str], is_fixed: bool = False) -> Topology:
    """The Members in another order, which is kept over failures when it is fixed."""
    if sorted(order) != sorted(topology["Members"]):
        members = ", ".join(topology["Members"])
        raise InvalidArgument(f"The reordered list doesn't correspond to the existing members: {members}")
    return {**topology, "Members": list(order), "PriorityOrder": list(order) if is_fixed else []}


def set_status(topology: Mapping[str, Any], tag: str, status: str, reason: str) -> Topology:
    """What a Promotable or Rehab still lacks, for those who look."""
    return {
        **topology,
        "PromotablesStatus": {**topology["PromotablesStatus"], tag: status},
        "DemotionReasons": {**topology["DemotionReasons"], tag: reason},
    }


def given(topology: Mapping[str, Any], asked: Mapping[str, Any], nodes: Iterable[str]) -> Topology:
    """The topology with what a person has set by hand. Raises: InvalidArgument when it cannot stand."""
    changed = dict(topology)
    for field in (MEMBERS, PROMOTABLES, REHABS, "PriorityOrder"):
        if asked.get(field) is not None:
            changed[field] = _tags(asked, field)
    for field in ("PredefinedMentors", "DemotionReasons", "PromotablesStatus"):
        if isinstance(asked.get(field), dict):
            changed[field] = {str(tag): text for tag, text in asked[field].items()}
    tags = instances(changed)
    if len(set(tags)) != len(tags):
        raise InvalidArgument(f"each node must be named once, got {', '.join(tags)}")
    unknown = [tag for tag in tags if tag not in set(nodes)]
    if unknown:
        raise InvalidArgument(f"node '{unknown[0]}' is not in the cluster, so it cannot hold the database")
    if not changed["Members"]:
        raise InvalidArgument("a database must have at least one member")
    for field in ("PredefinedMentors", "DemotionReasons", "PromotablesStatus"):
        changed[field] = {tag: text for tag, text in changed[field].items() if tag in tags}
    changed["DynamicNodesDistribution"] = bool(
        asked.get("DynamicNodesDistribution", topology["DynamicNodesDistribution"])
    )
    factor = asked.get("ReplicationFactor")
    changed["ReplicationFactor"] = max(len(tags), factor if isinstance(factor, int) else 0)
    return changed


def _tags(asked: Mapping[str, Any], field: str) -> list[str]:
    tags = asked[field]
    if not isinstance(tags, list) or not all(isinstance(tag, str) for tag in tags):
        raise InvalidArgument(f"'{field}' must be a list of node tags")
    return list(tags)


def _without(topology: Mapping[str, Any], tag: str) -> Topology:
    changed = dict(topology)
    for field in ROLES:
        changed[field] = [each for each in topology[field] if each != tag]
    for field in ("PredefinedMentors", "DemotionReasons", "PromotablesStatus"):
        changed[field] = {each: value for each, value in topology[field].items() if each != tag}
    return changed


def status_for_clients(status: str) -> str:
    """Return the status of an instance under a name that RavenDB's clients know."""
    return _CLIENT_STATUSES.get(status, status)


def for_clients(topology: Mapping[str, Any]) -> Topology:
    """Return a topology as responses have it. `DemotionReasons` tells more than its statuses."""
    statuses = {tag: status_for_clients(status) for tag, status in topology["PromotablesStatus"].items()}
    return {**topology, "PromotablesStatus": statuses}


def ordered(members: list[str], order: Sequence[str]) -> list[str]:
    """Those of a fixed order at their places, the others behind them as they come."""
    return [*(tag for tag in order if tag in members), *(tag for tag in members if tag not in order)]


# ---------------------------------------------------------------- where a new instance goes


def named_members(asked: Mapping[str, Any]) -> list[str]:
    """The nodes that a client names for a new group. Raises: InvalidArgument."""
    named = asked.get("Members") or []
    if not isinstance(named, list) or not all(isinstance(tag, str) for tag in named):
        raise InvalidArgument("'Members' of 'Topology' must be a list of node tags")
    return named


def check_stays(topology: Mapping[str, Any]) -> None:
    """For an encrypted database, whose key goes only where an operator sends it. Raises: InvalidArgument."""
    if topology.get("DynamicNodesDistribution"):
        raise InvalidArgument("an encrypted database cannot have 'DynamicNodesDistribution': other nodes lack its key")


def place(
    factor: int, named: Sequence[str], candidates: Sequence[str], away: Collection[str],
    others: Iterable[Mapping[str, Any]],
) -> list[str]:  # fmt: skip
    """The nodes of a new group, the preferred one first.

    named: by the client; they are part of it. candidates: all nodes, the ones to be taken first of equals first.
    away: those that cannot be reached now; they are taken last.
    others: topologies of the groups that there are: the nodes with the fewest instances are taken, and of those that
    are, the one that is the first of the fewest groups becomes the first. Raises: InvalidArgument.
    """
    for tag in named:
        if tag not in candidates:
            raise InvalidArgument(f"node '{tag}' is not in the cluster, so it cannot hold the database")
    if len(set(named)) != len(named):
        raise InvalidArgument(f"each node must be named once, got {', '.join(named)}")
    wanted = max(factor, len(named), 1)
    if wanted > len(candidates):
        raise InvalidArgument(
            f"the replication factor must be at most the number of nodes, {len(candidates)}, got {wanted}"
        )
    if wanted == len(named) or len(candidates) == 1:
        return list(named or candidates)
    load = dict.fromkeys(candidates, 0)
    firsts = dict.fromkeys(candidates, 0)
    for topology in others:
        for tag in instances(topology):
            load[tag] = load.get(tag, 0) + 1
        for tag in topology["Members"][:1]:
            firsts[tag] = firsts.get(tag, 0) + 1
    free = [tag for tag in candidates if tag not in named]
    free.sort(key=lambda tag: (tag in away, load[tag]))
    chosen = free[: wanted - len(named)]
    chosen.sort(key=lambda tag: (firsts[tag], candidates.index(tag)))
    return [*named, *chosen]
