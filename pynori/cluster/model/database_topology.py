"""The topology of a database: which nodes have an instance, in which role and order. Pure values in and out.

It is the field `Topology` of a database's record. The instances of a database are called its group. Only this module
knows the names in that JSON: all other code reads the attributes of `Topology`, and changes it with the functions here.

- A *Member* has everything, serves clients, and sends what it has to the others. Clients prefer Members in their order.
- A *Promotable* is new and has yet to get everything. A *Rehab* is a former Member that was lost. A Member, the mentor,
  replicates to each. They run no tasks, and become the last Member when they have everything. Clients are not sent to
  them, but a client that comes anyway is served. When all Members are gone, only a Rehab may be called back.
- A *retired* instance is about to go: it refuses requests, and only sends what it has. A *drained* Rehab is fed and
  sends, and stays a Rehab.

Six fields exist only while they are in use. `Added` lists the instances, of any role, that began when others may
have had documents already. `Moves` has, by the tag of an instance, that of the Promotable which is to replace it.
`PausedReplication` lists the nodes whose links are paused, or ALL_NODES. `Leaving` has, by the tag of a surplus
Promotable or a retired instance that an operator removes, how it is to go: {KeepsFiles, Shrinks}. `Silent` lists the
Members whose tasks other Members run, because their nodes have stopped responding. `Awaited` has the nodes that get
an instance as soon as the database is strong, each with the tag of the instance that it is to replace, or "".

`Stamp.Index`, the raft index of the last change, tells which of two topologies of a group is the newer one.

Every change returns a new topology; the given one stays as it was. A group always has at least one instance, and a
Member unless nobody could be made one.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from pynori.cluster.model.stored_json import as_integer, as_list, as_object
from pynori.errors import InvalidArgument, OperationFailed

FIELD: Final = "Topology"  # in the record of a database
LISTS_OF_NODES: Final = ("Members", "Promotables", "Rehabs", "PriorityOrder")
_NOTES_BY_NODE: Final = ("PredefinedMentors", "DemotionReasons", "PromotablesStatus")

WAITING = "WaitingForFirstPromotion"  # what a Promotable is shown to do until the supervisor knows more
RETIRED = "Retired"  # of a Rehab or a Promotable: it sends what it has, and goes then
DRAINED = "Drained"
UNDRAINED = "its node was drained"  # why an instance is a Rehab, until it has caught up
ALL_NODES = "*"
NOT_OPEN = "DatabaseNotLoaded"
NO_MENTOR = "WaitingForMentor"
NO_VOTE = "WaitingForVote"
# The .NET client reads a status into an enumeration, and fails on a name that it lacks. These are its nearest names.
_CLIENT_STATUSES = {
    NOT_OPEN: "WaitingForResponse",
    NO_MENTOR: "WaitingForResponse",
    NO_VOTE: "WaitingForResponse",
    RETIRED: "Ok",
    DRAINED: "Ok",
}


@dataclass(frozen=True, slots=True)
class Departure:
    """The options of an instance's removal, which are stored in `Leaving` while the instance is retired."""

    keeps_files: bool
    shrinks: bool  # the replication factor is lowered when it goes


class Topology:
    """The topology of one group, read from its JSON. Its lists and tables are shared, and must not be changed.

    Reading never raises, because commands of the state machine read too: a field that is missing, null or of another
    type counts as empty. `stored` is the JSON itself, with its unknown fields and its order of keys. That is what goes
    into records, commands and responses. The class is not a dataclass, so that no encoder accepts it by mistake.
    """

    def __init__(self, stored: Mapping[str, Any]) -> None:
        self.stored: Final = stored
        self.group_id: Final = str(stored.get("DatabaseTopologyIdBase64", ""))
        self.transactions_id: Final = str(stored.get("ClusterTransactionIdBase64", ""))
        self.stamp: Final = as_integer(as_object(stored.get("Stamp")).get("Index"))
        self.replication_factor: Final = as_integer(stored.get("ReplicationFactor"))
        self.is_dynamic: Final = bool(stored.get("DynamicNodesDistribution"))  # the supervisor may move instances

        self.members: Final[list[str]] = as_list(stored.get("Members"))
        self.promotables: Final[list[str]] = as_list(stored.get("Promotables"))
        self.rehabs: Final[list[str]] = as_list(stored.get("Rehabs"))
        self.priority_order: Final[list[str]] = as_list(stored.get("PriorityOrder"))  # empty: no order is fixed
        self.paused: Final[list[str]] = as_list(stored.get("PausedReplication"))
        self.added: Final[list[str]] = as_list(stored.get("Added"))  # some may have no instance
        self.silent: Final[list[str]] = as_list(stored.get("Silent"))  # some may have ceased to be Members

        # These tables are by the tag of an instance.
        self.asked_mentors: Final[Mapping[str, str]] = as_object(stored.get("PredefinedMentors"))
        self.statuses: Final[Mapping[str, str]] = as_object(stored.get("PromotablesStatus"))
        self.reasons: Final[Mapping[str, str]] = as_object(stored.get("DemotionReasons"))
        self.moves: Final[Mapping[str, str]] = as_object(stored.get("Moves"))
        self.awaited: Final[Mapping[str, str]] = as_object(stored.get("Awaited"))  # these have no instance yet

    @classmethod
    def of_record(cls, record: Mapping[str, Any]) -> Topology:
        """Read the topology of a record. Code that runs for each request asks `DatabaseRecords.topology` instead."""
        return cls(as_object(record.get(FIELD)))

    def is_read_from(self, record: Mapping[str, Any]) -> bool:
        """Return whether a record holds the very JSON that this was read from, so that it need not be read again."""
        return record.get(FIELD) is self.stored

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Topology) and self.stored == other.stored

    def __repr__(self) -> str:
        return f"Topology({self.stored!r})"

    @property
    def instances(self) -> list[str]:
        """The tags of the nodes that have an instance, or are to have one."""
        return [*self.members, *self.promotables, *self.rehabs]

    @property
    def by_role(self) -> dict[str, list[str]]:
        """The tags of the instances under `Member`, `Promotable` and `Rehab`."""
        return {"Member": self.members, "Promotable": self.promotables, "Rehab": self.rehabs}

    @property
    def complete_copies(self) -> list[str]:
        """The nodes whose instances have had all documents at some time and are to stay, the Members first."""
        return [tag for tag in (*self.members, *self.rehabs) if not self.is_retired(tag)]

    @property
    def leaving(self) -> dict[str, Departure]:
        """The removal options of the retired instances that are listed in `Leaving`, by tag."""
        return {
            tag: Departure(bool(as_object(terms).get("KeepsFiles")), bool(as_object(terms).get("Shrinks")))
            for tag, terms in _stored_departures(self).items()
        }

    def role(self, tag: str) -> str | None:
        """Return `Member`, `Promotable` or `Rehab`, or None when the node has no instance."""
        return next((role for role, tags in self.by_role.items() if tag in tags), None)

    def is_founder(self, tag: str) -> bool:
        """Return whether the instance is a Member that began before any other one had documents."""
        return tag in self.members and tag not in self.added

    def is_retired(self, tag: str) -> bool:
        """Return whether the instance only hands over what it has, and goes then."""
        return tag not in self.members and self.statuses.get(tag) == RETIRED

    def is_drained(self, tag: str) -> bool:
        """Return whether the instance stays a Rehab because its node is drained."""
        return tag in self.rehabs and self.statuses.get(tag) == DRAINED

    def is_move_target(self, tag: str) -> bool:
        """Return whether the instance is being filled in order to replace another one."""
        return tag in self.promotables and tag in self.moves.values()

    def mentor(self, tag: str) -> str | None:
        """Return the Member that replicates to a Promotable or a Rehab. Return None for others, or if there is no
        Member.

        That is the mentor that was asked for, or else one chosen by a hash of the tags, so that it rarely changes.
        """
        if tag in self.members or tag not in self.instances or not self.members or self.is_retired(tag):
            return None
        asked_mentor = self.asked_mentors.get(tag)
        if asked_mentor in self.members:
            return asked_mentor
        return max(self.members, key=lambda member: (zlib.crc32(f"{member}/{tag}".encode()), member))

    def destinations(self, tag: str) -> list[str]:
        """Return the other instances to which the one on `tag` replicates.

        A Member sends to all other Members, and to those whose mentor it is. A retired or drained instance sends to the
        Members. Any other sends to nobody.
        """
        if tag not in self.members:
            return list(self.members) if self.is_retired(tag) or self.is_drained(tag) else []
        mentored = [other for other in (*self.promotables, *self.rehabs) if self.mentor(other) == tag]
        return [*(member for member in self.members if member != tag), *mentored]

    def task_runner(self, member: str, number: int) -> str:
        """Return the Member that runs a task of `member`: itself, unless it is silent. `number` spreads such tasks."""
        if member not in self.silent or member not in self.members:
            return member
        others = sorted(set(self.members) - set(self.silent))
        return others[number % len(others)] if others else member

    def for_clients(self) -> dict[str, Any]:
        """Return the JSON for a response, with only those status names that RavenDB's clients know."""
        statuses = {tag: status_for_clients(status) for tag, status in self.statuses.items()}
        return {**self.stored, "PromotablesStatus": statuses}


def group_id(record: Mapping[str, Any]) -> str:
    """Return the `group_id` of a record's topology without reading the rest. Each compare-exchange key contains it."""
    return str(record[FIELD]["DatabaseTopologyIdBase64"])


def status_for_clients(status: str) -> str:
    """Return the status of an instance under a name that RavenDB's clients know."""
    return _CLIENT_STATUSES.get(status, status)


def _stored_departures(topology: Topology) -> dict[str, Any]:
    """Return the entries of `Leaving` that are not out of date, as they are stored."""
    return {tag: terms for tag, terms in as_object(topology.stored.get("Leaving")).items() if topology.is_retired(tag)}


# ---------------------------------------------------------------- writing the JSON


def new(members: Sequence[str], ids: tuple[str, str], is_dynamic: bool) -> Topology:
    """Return the topology of a new group. `ids` are those of the group and of its cluster-wide transactions."""
    stored = {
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
    return Topology(stored)


def in_record(record: Mapping[str, Any], topology: Topology) -> dict[str, Any]:
    """Return a copy of a record that has this topology."""
    return {**record, FIELD: topology.stored}


def _with(topology: Topology, **fields: object) -> Topology:
    """Replace fields of the JSON. The others, and the order of all, stay as they are."""
    return Topology({**topology.stored, **fields})


def _with_optional(topology: Topology, field: str, value: Collection[str]) -> Topology:
    """Replace a field that is left out while it is empty."""
    if value:
        return _with(topology, **{field: value})
    return Topology({name: stored for name, stored in topology.stored.items() if name != field})


def stamped(topology: Topology, index: int) -> Topology:
    """Return the topology as the command with this raft index stores it."""
    return _with(topology, Stamp={"Index": index, "Term": 1, "LeadersTicks": -2})


def with_members(topology: Topology, members: Sequence[str]) -> Topology:
    return _with(topology, Members=list(members))


def with_factor(topology: Topology, replication_factor: int) -> Topology:
    return _with(topology, ReplicationFactor=replication_factor)


def with_dynamic(topology: Topology, is_dynamic: bool) -> Topology:
    return _with(topology, DynamicNodesDistribution=is_dynamic)


def with_moves(topology: Topology, moves: Mapping[str, str]) -> Topology:
    return _with_optional(topology, "Moves", dict(moves))


def with_awaited(topology: Topology, awaited: Mapping[str, str]) -> Topology:
    return _with_optional(topology, "Awaited", dict(awaited))


def with_paused(topology: Topology, tags: Sequence[str]) -> Topology:
    return _with_optional(topology, "PausedReplication", list(tags))


def with_silent(topology: Topology, tags: Sequence[str]) -> Topology:
    return _with_optional(topology, "Silent", list(tags))


def with_added(topology: Topology, tags: Sequence[str]) -> Topology:
    return _with_optional(topology, "Added", list(tags))


def with_additions(before: Topology, changed: Topology) -> Topology:
    """Return `changed` with the instances that `before` lacks listed in `Added`.

    The proposer of a change calls this. A command must not, because entries in stored logs would change their meaning.
    """
    return with_added(changed, [tag for tag in changed.instances if tag in before.added or tag not in before.instances])


def of_orchestrators(like: Topology, nodes: Sequence[str], id: str, replication_factor: int, stamp: int) -> Topology:
    """Return the topology that clients see of the sharded database `id`. `like` is that of one of its shards."""
    shown = new(nodes, (id, like.transactions_id), like.is_dynamic)
    stored_stamp = {**as_object(like.stored.get("Stamp")), "Index": stamp}
    return _with(shown, ReplicationFactor=replication_factor, Stamp=stored_stamp)


# ---------------------------------------------------------------- changes


def move(topology: Topology, source: str, target: str, asked_mentor: str | None = None) -> Topology:
    """Begin a move by adding an instance on `target`. Once that is a Member, the supervisor retires `source`."""
    return with_moves(add(topology, target, asked_mentor, grows=False), {**topology.moves, source: target})


def delay_additions(before: Topology, changed: Topology) -> Topology:
    """Return the topology of a group with one instance, in which those that `changed` adds are only awaited."""
    sources = {target: source for source, target in changed.moves.items()}
    added = {tag: sources.get(tag, "") for tag in changed.instances if tag not in before.instances}
    if not added:
        return changed
    awaited = {**changed.awaited, **added}
    factor = max(changed.replication_factor, 1 + sum(not source for source in awaited.values()))
    return with_awaited(with_factor(with_dynamic(before, changed.is_dynamic), factor), awaited)


def add_awaited(topology: Topology) -> Topology:
    """Add the instances that are awaited."""
    changed = with_awaited(topology, {})
    for tag, source in topology.awaited.items():
        if tag not in changed.instances:
            changed = move(changed, source, tag) if source else add(changed, tag, grows=False)
    return with_additions(topology, changed)


def awaited_moves(topology: Topology) -> dict[str, str]:
    """Return the moves that begin when the group has its log, in the form of `Moves`."""
    return {source: target for target, source in topology.awaited.items() if source}


def without_awaited_moves(topology: Topology) -> Topology:
    return with_awaited(topology, {target: source for target, source in topology.awaited.items() if not source})


def drain(topology: Topology, tag: str) -> Topology:
    """Make a Member or a Rehab a drained Rehab, which is not promoted until `undrain`."""
    changed = topology if tag in topology.rehabs else demote(topology, tag, "")
    return set_status(changed, tag, DRAINED, "its node is drained")


def undrain(topology: Topology, tag: str) -> Topology:
    return set_status(topology, tag, WAITING, UNDRAINED) if topology.is_drained(tag) else topology


def add(topology: Topology, tag: str, asked_mentor: str | None = None, grows: bool = True) -> Topology:
    """Add an instance as a Promotable, or as a Member if it is the first. `grows` raises the factor to match."""
    if tag in topology.instances:
        raise InvalidArgument(f"node '{tag}' already has an instance of the database")
    if asked_mentor and asked_mentor not in topology.members:
        raise InvalidArgument(f"node '{asked_mentor}' is not a member of the database, so it cannot be the mentor")
    if not topology.instances:
        changed = with_members(topology, [tag])
    else:
        statuses = {**topology.statuses, tag: WAITING}
        changed = _with(topology, Promotables=[*topology.promotables, tag], PromotablesStatus=statuses)
        if asked_mentor:
            changed = _with(changed, PredefinedMentors={**topology.asked_mentors, tag: asked_mentor})
    if grows:
        changed = with_factor(changed, max(topology.replication_factor, len(changed.instances)))
    return changed


def remove(topology: Topology, tag: str, shrinks: bool = True) -> Topology:
    """Remove the instance on `tag`. If it was the last Member, a Rehab or else a Promotable takes its place.

    `shrinks` lowers the replication factor. Entries of stored logs are applied with this function, so it must not begin
    to change further fields.
    """
    if tag not in topology.instances:
        raise InvalidArgument(f"node '{tag}' has no instance of the database")
    changed = _without(topology, tag)
    remaining = changed.instances
    if shrinks:
        changed = with_factor(changed, max(1, min(topology.replication_factor - 1, len(remaining))))
    if remaining and not changed.members:
        # Some instance has to serve clients, and a former Member has the most data.
        changed = _as_member(changed, (changed.rehabs or remaining)[0])
    return changed


def only_on(topology: Topology, tag: str) -> Topology:
    """Return the topology with one Member and no other instance. The replication factor stays."""
    alone = _with(topology, Members=[tag], Promotables=[], Rehabs=[], PriorityOrder=[])
    alone = _with(alone, PredefinedMentors={}, DemotionReasons={}, PromotablesStatus={})
    return with_paused(with_awaited(with_moves(alone, {}), {}), [])


def hand_over(topology: Topology, tag: str, keeper: str, shrinks: bool) -> Topology:
    """Return the topology without the instance on `tag`. Raises OperationFailed unless `keeper` has a complete copy."""
    if keeper == tag or keeper not in topology.complete_copies:
        raise OperationFailed(f"node {keeper} has no complete copy of the database, so the one on node {tag} must stay")
    changed = remove(promote(topology, keeper) if topology.members == [tag] else topology, tag, shrinks)
    return not_leaving(changed, tag)


def leave(topology: Topology, tag: str, keeps_files: bool, shrinks: bool) -> Topology:
    """Retire an instance, and list it in `Leaving` with the options of its removal. The last Member is refused."""
    changed = demote(topology, tag, "") if tag in topology.members else topology
    changed = set_status(changed, tag, RETIRED, "it is being removed, and goes once it has sent everything")
    terms = {"KeepsFiles": keeps_files, "Shrinks": shrinks}
    return _with(changed, Leaving={**_stored_departures(topology), tag: terms})


def stay(topology: Topology, tag: str, before: Topology) -> Topology:
    """Undo `leave`, which was applied to the topology `before`."""
    if tag not in topology.leaving:
        return topology
    if tag in before.members:
        changed = promote(topology, tag)
        return with_members(changed, ordered(changed.members, before.members))
    status, reason = before.statuses.get(tag, WAITING), before.reasons.get(tag, "")
    return not_leaving(set_status(topology, tag, status, reason), tag)


def not_leaving(topology: Topology, tag: str) -> Topology:
    """Remove `tag` from `Leaving`, together with any entries that are out of date."""
    return _with_optional(topology, "Leaving", _without_key(_stored_departures(topology), tag))


def promote(topology: Topology, tag: str) -> Topology:
    """Make an instance a Member, the last in order, or at its place where the order is fixed."""
    if tag in topology.members:
        return topology
    if tag not in topology.instances:
        raise InvalidArgument(f"node '{tag}' has no instance of the database")
    return not_leaving(_as_member(topology, tag), tag)


def _as_member(topology: Topology, tag: str) -> Topology:
    return with_members(_without(topology, tag), ordered([*topology.members, tag], topology.priority_order))


def demote(topology: Topology, tag: str, reason: str) -> Topology:
    """Make a Member a Rehab. Raises InvalidArgument for the last Member."""
    if tag not in topology.members:
        raise InvalidArgument(f"node '{tag}' is not a member of the database")
    if len(topology.members) == 1:
        raise InvalidArgument(f"node '{tag}' is the last member of the database")
    changed = _without(not_leaving(topology, tag), tag)
    return _with(changed, Rehabs=[*topology.rehabs, tag], DemotionReasons={**changed.reasons, tag: reason})


def retire(topology: Topology, tag: str) -> Topology:
    """Retire a surplus instance. It is no longer used by clients or sent to, and only hands over what it has."""
    if topology.is_retired(tag):
        return topology
    changed = not_leaving(topology, tag) if tag in topology.rehabs else demote(topology, tag, "")
    return set_status(changed, tag, RETIRED, "there are enough members; it is removed once it has sent everything")


def recall(topology: Topology, tag: str) -> Topology:
    """Take back a retirement because the instance is needed again. It then catches up like any Rehab."""
    return set_status(topology, tag, WAITING, "it is needed again")


def reorder(topology: Topology, order: Sequence[str], is_fixed: bool = False) -> Topology:
    """Put the Members in another order. With `is_fixed`, that order is restored after failures."""
    if sorted(order) != sorted(topology.members):
        members = ", ".join(topology.members)
        raise InvalidArgument(f"The reordered list doesn't correspond to the existing members: {members}")
    return _with(topology, Members=list(order), PriorityOrder=list(order) if is_fixed else [])


def set_status(topology: Topology, tag: str, status: str, reason: str) -> Topology:
    """Set the status and the reason that operators see for a Promotable or a Rehab."""
    statuses = {**topology.statuses, tag: status}
    reasons = {**topology.reasons, tag: reason}
    return _with(topology, PromotablesStatus=statuses, DemotionReasons=reasons)


def given(topology: Topology, asked: Mapping[str, Any], nodes: Iterable[str]) -> Topology:
    """Apply the fields that an operator has set by hand in `asked`. Raises InvalidArgument if the result is invalid."""
    lists = {field: _tags(asked, field) for field in LISTS_OF_NODES if asked.get(field) is not None}
    changed = _with(topology, **lists)
    tags = changed.instances
    if len(set(tags)) != len(tags):
        raise InvalidArgument(f"each node must be named once, got {', '.join(tags)}")
    unknown = [tag for tag in tags if tag not in set(nodes)]
    if unknown:
        raise InvalidArgument(f"node '{unknown[0]}' is not in the cluster, so it cannot hold the database")
    if not changed.members:
        raise InvalidArgument("a database must have at least one member")
    for field in _NOTES_BY_NODE:
        notes = asked[field] if isinstance(asked.get(field), dict) else as_object(topology.stored.get(field))
        changed = _with(changed, **{field: {tag: note for tag, note in notes.items() if tag in tags}})
    changed = with_dynamic(changed, bool(asked.get("DynamicNodesDistribution", topology.is_dynamic)))
    factor = as_integer(asked.get("ReplicationFactor"))
    if 0 < factor <= len(tags):
        changed = with_awaited(changed, {})
    return with_factor(changed, max(len(tags), factor))


def _tags(asked: Mapping[str, Any], field: str) -> list[str]:
    tags = asked[field]
    if not isinstance(tags, list) or not all(isinstance(tag, str) for tag in tags):
        raise InvalidArgument(f"'{field}' must be a list of node tags")
    return list(tags)


def _without(topology: Topology, tag: str) -> Topology:
    """Return the topology without an instance, and without its mentor, reason and status."""
    return _with(
        topology,
        Members=[other for other in topology.members if other != tag],
        Promotables=[other for other in topology.promotables if other != tag],
        Rehabs=[other for other in topology.rehabs if other != tag],
        PredefinedMentors=_without_key(topology.asked_mentors, tag),
        DemotionReasons=_without_key(topology.reasons, tag),
        PromotablesStatus=_without_key(topology.statuses, tag),
    )


def _without_key(by_tag: Mapping[str, object], tag: str) -> dict[str, object]:
    return {other: value for other, value in by_tag.items() if other != tag}


def ordered(members: list[str], order: Sequence[str]) -> list[str]:
    """Sort `members` by a fixed order. Those that it does not list come last, in their present order."""
    return [*(tag for tag in order if tag in members), *(tag for tag in members if tag not in order)]


# ---------------------------------------------------------------- where a new instance goes


def named_members(asked: Topology) -> list[str]:
    """The nodes that a client names for a new group. Raises: InvalidArgument."""
    named = asked.stored.get("Members") or []
    if not isinstance(named, list) or not all(isinstance(tag, str) for tag in named):
        raise InvalidArgument("'Members' of 'Topology' must be a list of node tags")
    return named


def check_shard_factor(asked: Topology) -> None:
    """Raise InvalidArgument unless the replication factor that a client gives for a shard is an integer or empty."""
    if type(asked.stored.get("ReplicationFactor") or 0) is not int:
        raise InvalidArgument("'ReplicationFactor' of a shard must be an integer")


def check_stays(topology: Topology) -> None:
    """Raise InvalidArgument if an encrypted database's instances may be moved automatically.

    Its key is only on the nodes to which an operator has sent it.
    """
    if topology.is_dynamic:
        raise InvalidArgument("an encrypted database cannot have 'DynamicNodesDistribution': other nodes lack its key")


def place(
    factor: int, named: Sequence[str], candidates: Sequence[str], away: Collection[str],
    others: Iterable[Topology],
) -> list[str]:  # fmt: skip
    """Choose the nodes of a new group, and return them with the preferred one first.

    The nodes that the client has `named` are always included, and come first. The rest are the `candidates` with the
    fewest instances in the topologies `others`, with ties decided by their order. Nodes that are `away` (unreachable)
    are chosen last. The chosen ones are sorted so that the node which is preferred in the fewest groups comes first.

    Raises: InvalidArgument.
    """
    for tag in named:
        if tag not in candidates:
            raise InvalidArgument(f"node '{tag}' is not in the cluster, so it cannot hold the database")
    if len(set(named)) != len(named):
        raise InvalidArgument(f"each node must be named once, got {', '.join(named)}")
    node_count = max(factor, len(named), 1)
    if node_count > len(candidates):
        raise InvalidArgument(
            f"the replication factor must be at most the number of nodes, {len(candidates)}, got {node_count}"
        )
    if node_count == len(named) or len(candidates) == 1:
        return list(named or candidates)
    instance_counts = dict.fromkeys(candidates, 0)
    preferred_counts = dict.fromkeys(candidates, 0)
    for topology in others:
        for tag in topology.instances:
            instance_counts[tag] = instance_counts.get(tag, 0) + 1
        for tag in topology.members[:1]:
            preferred_counts[tag] = preferred_counts.get(tag, 0) + 1
    free = [tag for tag in candidates if tag not in named]
    free.sort(key=lambda tag: (tag in away, instance_counts[tag]))
    chosen = free[: node_count - len(named)]
    chosen.sort(key=lambda tag: (preferred_counts[tag], candidates.index(tag)))
    return [*named, *chosen]
