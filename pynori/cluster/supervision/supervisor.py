"""Decides how each database's topology should change: a pure function of topologies, the nodes' reports and the time.

The leader calls `decide` again and again, and proposes what it returns. When a topology has changed meanwhile, the
proposal is refused, and the next round decides again. A *group* is the instances of one database. A *Member* is up to
date, a *Promotable* is new, and a *Rehab* is a former Member. The last two catch up from a Member, their *mentor* (see
`model/database_topology.py`). The waiting periods are the fields of `Periods`. The rules, for one group at a time:

1. When all Members are lost and a Rehab answers, the Rehab becomes a Member again.
2. A Member that is lost becomes a Rehab, if another Member answers. A Member is lost when its node was silent for
   the rehab period, or when the instance itself says for the rotation period that it cannot serve. The other databases
   of its node are not touched.
3. When the preferred Member was not heard of for the (shorter) rotation period, the others come before it.
4. A Promotable or Rehab becomes a Member, the last one, when it has what its mentor had and its indexes have read it.
   A Promotable must also have what the other Members that respond had.
5. A group with DynamicNodesDistribution may move. When a node was not heard of for the replacement period, another node
   takes its place. When there are enough Members again, one too many goes in two steps: first it is retired, which
   means that it only sends; and when all Members have what it had, its instance is deleted. A Promotable that is no
   longer needed is retired too, and deleted as in rule 8.
6. A node may live although its reports do not come: another node or the leader has had an answer from it since, and
   lately. Then the leader's link is broken, and clients may well reach the node. Rules 1 to 3 do not take such a node
   to be silent. That holds for as long as the replacement period, or the rehab period if that is longer, since its disk
   may fill meanwhile and nobody learns of it. It does not hold for an instance that had told that it cannot serve.
   The leader's own failure to reach a node is no evidence against it. So until the rehab period ends, rules 3 and 9
   also wait for another node to miss it, or for gossip to declare it failed.
7. When the target of a move has become a Member, the source is retired and deleted as in rule 5, in any group. It is
   called back if the group loses another instance first.
8. An instance that an operator removes is deleted when one Member has what it had, if the node that was asked has not
   done so. No other rule takes it back, but rule 1.
9. A Member that was not heard of for the takeover period is listed as silent, so the others run its tasks. It gets them
   back when it has what they had.

No rule makes an instance of a strong database a Member before its node votes. The command delays a second
instance until the database is strong, and the rules count it as present meanwhile.

When other nodes take a node to have failed, that does not shorten its period: the periods are how long a restart may
take. The reason of a later decision tells what the others have said.

Every instance accepts writes until it is retired, whatever its role. So an instance is deleted only on the strength of
a report that it has made since it was retired. One that is silent or cannot be read stays until an operator removes it.

A group never loses its last Member. A leader always hears itself, so one without followers could decide. But it stops
to lead before any period has passed, and what it has proposed holds only in its term.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field

from pynori import limits
from pynori.cluster.membership.swim_types import Liveness, Sight
from pynori.cluster.model import change_vectors
from pynori.cluster.model import database_topology as groups
from pynori.cluster.model.database_topology import NO_MENTOR, NO_VOTE, NOT_OPEN, Topology
from pynori.cluster.model.sharding import SEPARATOR
from pynori.cluster.supervision.reports import FAILED, FULL, OPEN, Instance, NodeHealth
from pynori.errors import InvalidArgument

# What is shown of an instance that is not a Member yet.
NOT_SEEN = "NotResponding"
BEHIND, INDEXING = "ChangeVectorNotMerged", "IndexNotUpToDate"
_SENTENCES = {
    NOT_SEEN: "its node does not respond",
    NOT_OPEN: "the database is not open there",
    NO_MENTOR: "its mentor does not respond",
    NO_VOTE: "its node does not vote on the commits yet",
    BEHIND: "it has not caught up with its mentor yet",
    INDEXING: "it has the documents, but its indexes are still stale",
}


@dataclass(frozen=True, slots=True)
class Periods:
    """How long the supervisor waits for a silent node, in milliseconds.

    After `rotate_ms` its instance stops being the preferred one, after `takeover_ms` other Members run its tasks, after
    `rehab_ms` it becomes a Rehab, and after `replace_ms` another node may take its place.
    """

    rotate_ms: float
    rehab_ms: float
    replace_ms: float
    takeover_ms: float


@dataclass(frozen=True, slots=True)
class Decision:
    """One thing that is done, and why."""

    kind: str  # Promote, Demote, Rotate, Reorder, Status, Add, Retire, Recall, Delete, Cancel
    tag: str
    reason: str


@dataclass(slots=True)
class Change:
    """Everything that is done for one group in one round."""

    name: str
    expected_index: int  # of the topology that it was made from
    topology: Topology
    decisions: list[Decision] = field(default_factory=list)
    # The instances whose files are to be removed, each with a change vector that the remaining Members have. An
    # instance that holds anything beyond it keeps its files.
    deleted: dict[str, str] = field(default_factory=dict)


def decide(
    topologies: Mapping[str, Topology],
    nodes: Mapping[str, NodeHealth],
    now_ms: float,
    periods: Periods,
    settled: Container[str] = (),
    lacks_vote: Callable[[str, str], bool] = lambda name, tag: False,
) -> list[Change]:
    """Return the changes that are due now.

    `topologies` holds the databases that are not disabled, by lower-case name, and `nodes` all nodes, by tag.
    `settled` names groups for which `is_settled` is known to hold.
    `lacks_vote` says whether a database is strong, and a node is not among its voters.
    """
    changes = []
    for name, topology in topologies.items():
        if name in settled:
            continue
        group = _Group(name, topology, nodes, now_ms, periods, topologies, lacks_vote)
        group.run()
        if group.change.decisions:
            changes.append(group.change)
    return changes


def is_settled(name: str, topology: Topology, nodes: Mapping[str, NodeHealth], now_ms: float) -> bool:
    """Return whether there is nothing to do for a group. This quick test spares most groups the rules."""
    order = topology.priority_order
    return (
        not topology.promotables
        and not topology.rehabs
        and (not order or groups.ordered(topology.members, order) == topology.members)
        and not topology.moves
        and not topology.silent
        and len(topology.members) <= topology.replication_factor
        and (not topology.is_dynamic or len(topology.members) == topology.replication_factor)
        and all(_is_fresh(name, topology, nodes.get(tag), now_ms) for tag in topology.members)
    )


def _is_fresh(name: str, topology: Topology, node: NodeHealth | None, now_ms: float) -> bool:
    if node is None or not node.is_fresh(now_ms):
        return False
    instance = node.instance(name, topology.group_id)
    return instance is not None and instance.report.state == OPEN


def lives_unheard(node: NodeHealth, now_ms: float, periods: Periods) -> bool:
    """Return whether gossip shows a node to be alive although its reports do not arrive, so that rule 6 spares it."""
    sight = node.sight
    if sight is None or _is_missed_by_others(sight) or not sight.is_fresh or sight.answered_ms is None:
        return False
    # Two reports were due between the last one that came and its sign of life.
    outlived = sight.answered_ms - node.seen_ms > 2 * limits.REPORT_MS
    return outlived and now_ms - node.seen_ms <= max(periods.rehab_ms, periods.replace_ms)


def awaits_witness(node: NodeHealth, now_ms: float, periods: Periods) -> bool:
    """Return whether to wait for another node to confirm a node's silence, which may be a broken link (rule 6).

    The wait ends with the rehab period, and there is none without a `sight` of the node.
    """
    return node.sight is not None and not _is_missed_by_others(node.sight) and now_ms - node.seen_ms <= periods.rehab_ms


def _is_missed_by_others(sight: Sight) -> bool:
    return sight.state is Liveness.FAILED or (sight.state is Liveness.SUSPECT and bool(sight.missed_by))


def others_say(node: NodeHealth) -> str:
    """Describe which other nodes reach a node or miss it, such as "B and C reach it". Return "" if none is known."""
    sight = node.sight
    if sight is None:
        return ""
    if sight.state is Liveness.ALIVE:
        names = sight.reached_by
        verb = "reach it" if len(names) > 1 else "reaches it"
    else:
        names = sight.missed_by
        verb = "cannot reach it either"
    listed = " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))  # such as "B, C and D"
    return f"{listed} {verb}" if names else ""


class _Group:
    """One round of the rules for one group. `topology` includes the changes of the rules that have run so far."""

    def __init__(
        self, name: str, topology: Topology, nodes: Mapping[str, NodeHealth], now_ms: float, periods: Periods,
        topologies: Mapping[str, Topology], lacks_vote: Callable[[str, str], bool],
    ) -> None:  # fmt: skip
        self.name = name
        self.topology = topology
        self.nodes = nodes
        self.now_ms = now_ms
        self.periods = periods
        self.topologies = topologies
        self.lacks_vote = lacks_vote
        self.change = Change(name, topology.stamp, topology)

    def run(self) -> None:
        """Apply all rules in their order, and collect the outcome in `change`."""
        if is_settled(self.name, self.topology, self.nodes, self.now_ms):
            return
        self.call_back_a_rehab()
        self.demote_the_lost()
        self.rotate()
        self.take_over_tasks()
        self.promote_the_complete()
        self.restore_order()
        self.finish_moves()
        if self.topology.is_dynamic and not self.topology.moves:
            self.replace_the_lost()
            self.retire_a_surplus()
        else:
            self.recall_the_needed()
        self.delete_the_retired()
        self.finish_removals()
        self.change.topology = self.topology

    def done(self, topology: Topology, kind: str, tag: str, reason: str) -> None:
        """Record a decision, and continue with the topology that results from it."""
        self.topology = topology
        self.change.decisions.append(Decision(kind, tag, reason))

    # ---- what is known

    def instance(self, tag: str) -> Instance | None:
        node = self.nodes.get(tag)
        return None if node is None else node.instance(self.name, self.topology.group_id)

    def silent_ms(self, tag: str) -> float:
        """How long the node was not heard of; infinity when it is not in the cluster."""
        node = self.nodes.get(tag)
        return float("inf") if node is None else self.now_ms - node.seen_ms

    def is_fresh(self, tag: str) -> bool:
        """Whether the node is heard of, and its instance is open and takes documents."""
        return _is_fresh(self.name, self.topology, self.nodes.get(tag), self.now_ms)

    def can_send(self, tag: str) -> bool:
        """Whether the node is heard of, and its instance is open. A full disk does not keep it from sending."""
        instance = self.instance(tag)
        is_open = instance is not None and instance.report.state in (OPEN, FULL)
        return is_open and self.silent_ms(tag) <= limits.REPORT_FRESH_MS

    def loss(self, tag: str) -> str | None:
        """Return why an instance counts as lost under rule 2, or None if it does not."""
        silent_ms = self.silent_ms(tag)
        if silent_ms > self.periods.rehab_ms:
            return None if self.is_spared(tag) else self.silence(tag)
        instance = self.instance(tag)
        if silent_ms > limits.REPORT_FRESH_MS or instance is None or instance.report.state not in (FAILED, FULL):
            return None
        if self.now_ms - instance.since_ms <= self.periods.rotate_ms:
            return None
        state = "it refuses documents" if instance.report.state == FULL else "it cannot be served"
        return f"{state}: {instance.report.reason}" if instance.report.reason else state

    def is_spared(self, tag: str) -> bool:
        """Whether the node's silence does not count: see rule 6."""
        node, instance = self.nodes.get(tag), self.instance(tag)
        has_failed = instance is not None and instance.report.state in (FAILED, FULL)
        if node is None or has_failed:
            return False
        return lives_unheard(node, self.now_ms, self.periods) or awaits_witness(node, self.now_ms, self.periods)

    def silence(self, tag: str) -> str:
        """Describe how long a node has been silent, and what other nodes know of it."""
        node = self.nodes.get(tag)
        if node is None:
            return "its node is not in the cluster"
        silence = f"its node has not responded for {self.silent_ms(tag) / 1_000:.1f} s"
        return "; ".join(filter(None, (silence, others_say(node))))

    def fresh_members(self) -> list[str]:
        return [tag for tag in self.topology.members if self.is_fresh(tag)]

    def lack(self, tag: str) -> str | None:
        """Return the status that says why a Promotable or Rehab cannot become a Member yet, or None if it can."""
        if self.silent_ms(tag) > limits.REPORT_FRESH_MS:
            return NOT_SEEN
        instance = self.instance(tag)
        if instance is None or instance.report.state != OPEN:
            return NOT_OPEN
        mentor = self.topology.mentor(tag)
        mentor_instance = None if mentor is None or not self.can_send(mentor) else self.instance(mentor)
        if mentor is None or mentor_instance is None:
            return NO_MENTOR
        if self.lacks_vote(self.name, tag):
            return NO_VOTE
        if instance.report.reason:  # It needs a copy. Its empty change vector would cover that of a new mentor.
            return BEHIND
        wanted = _read(self.nodes[mentor].earlier_vector(mentor_instance, 2))
        mine = _read(self.nodes[tag].earlier_vector(instance, 1))
        if wanted is None or mine is None or not change_vectors.covers(mine, wanted):
            return BEHIND
        if tag in self.topology.promotables and not all(self.has_had(mine, other) for other in self.fresh_members()):
            return BEHIND
        if instance.report.stale_indexes:
            return INDEXING
        if tag in self.topology.promotables:
            # After a repair, the earlier reports are those of the deleted instance.
            latest = self.current_counts(tag)
            if latest is None:
                status = self.topology.statuses.get(tag)
                return status if status in _SENTENCES else BEHIND
            if not change_vectors.covers(latest, wanted):
                return BEHIND
        return None

    def can_stand_in(self, tag: str) -> bool:
        """Whether a Rehab could serve without the Members. A strong one needs its vote and its copy for that."""
        instance = self.instance(tag)
        return instance is not None and not instance.report.reason and not self.lacks_vote(self.name, tag)

    def has_had(self, counts: change_vectors.Counts, member: str) -> bool:
        """Whether these counts include what a Member had two reports ago."""
        instance = self.instance(member)
        wanted = None if instance is None else _read(self.nodes[member].earlier_vector(instance, 2))
        return wanted is None or change_vectors.covers(counts, wanted)

    # ---- the rules

    def call_back_a_rehab(self) -> None:
        """Apply rule 1: promote a Rehab when all Members are lost."""
        if any(self.loss(tag) is None for tag in self.topology.members):
            return
        candidates = [tag for tag in self.topology.rehabs if self.is_fresh(tag) and self.can_stand_in(tag)]
        if SEPARATOR in self.name and self.topology.replication_factor == 1:
            # A shard with one copy has no conflicts, and the instance that it has moved from lacks its latest writes.
            candidates = [tag for tag in candidates if not self.is_retired(tag)]
        if not candidates:
            return
        counts = {tag: self.counts(tag) or {} for tag in candidates}
        # Choose the Rehab whose change vector covers those of the most others.
        best = max(
            candidates,
            key=lambda tag: (sum(change_vectors.covers(counts[tag], other) for other in counts.values()), tag),
        )
        self.done(groups.promote(self.topology, best), "Promote", best, "all members are lost, and it responds")

    def demote_the_lost(self) -> None:
        """Apply rule 2: make each lost Member a Rehab, if another Member is working."""
        for tag in list(self.topology.members):
            reason = self.loss(tag)
            if reason is not None and any(self.is_fresh(other) for other in self.topology.members if other != tag):
                self.done(groups.demote(self.topology, tag, reason), "Demote", tag, reason)

    def rotate(self) -> None:
        """Apply rule 3: if the preferred Member is silent, put the working Members first."""
        members = self.topology.members
        if not members or self.silent_ms(members[0]) <= self.periods.rotate_ms or self.is_spared(members[0]):
            return
        fresh = self.fresh_members()
        if fresh:
            order = [*fresh, *(tag for tag in members if tag not in fresh)]
            reason = f"it is the preferred one, and {self.silence(members[0])}"
            self.done(groups.with_members(self.topology, order), "Rotate", members[0], reason)

    def take_over_tasks(self) -> None:
        """Apply rule 9: list the silent Members, and take those that have caught up off the list."""
        listed, working = self.topology.silent, self.fresh_members()
        for tag in listed:
            counts = self.counts(tag) if tag in working else None
            has_caught_up = counts is not None and all(self.has_had(counts, other) for other in working)
            if has_caught_up or tag not in self.topology.members:
                still_silent = [other for other in self.topology.silent if other != tag]
                reason = "it runs its tasks again" if has_caught_up else "it is not a member, and has no tasks"
                self.done(groups.with_silent(self.topology, still_silent), "Status", tag, reason)
        if not working:
            return
        for tag in self.topology.members:
            if tag not in listed and self.silent_ms(tag) > self.periods.takeover_ms and not self.is_spared(tag):
                changed = groups.with_silent(self.topology, [*self.topology.silent, tag])
                self.done(changed, "Status", tag, f"the other members run its tasks: {self.silence(tag)}")

    def promote_the_complete(self) -> None:
        """Apply rule 4: promote the instances that have caught up, and update the status of the others."""
        for tag in (*self.topology.promotables, *self.topology.rehabs):
            if self.is_retired(tag) or self.topology.is_drained(tag):
                continue
            lack = self.lack(tag)
            if lack is None:
                self.done(groups.promote(self.topology, tag), "Promote", tag, "it has everything that its mentor has")
            elif self.topology.statuses.get(tag) != lack:
                shown = groups.set_status(self.topology, tag, lack, self.demotion(tag, lack))
                self.done(shown, "Status", tag, _SENTENCES[lack])

    def demotion(self, tag: str, lack: str) -> str:
        """Return the reason to show for an instance that is not a Member. A Rehab keeps the reason of its demotion."""
        earlier_reason = self.topology.reasons.get(tag)
        return earlier_reason if earlier_reason and tag in self.topology.rehabs else _SENTENCES[lack]

    def restore_order(self) -> None:
        """Sort the Members into their fixed order, if there is one and all of them respond."""
        members, order = self.topology.members, self.topology.priority_order
        wanted = groups.ordered(members, order)
        if order and wanted != members and all(self.is_fresh(tag) for tag in members):
            self.done(
                groups.with_members(self.topology, wanted),
                "Reorder",
                wanted[0],
                "the order is fixed, and all members respond",
            )

    # ---- groups that may move

    def finish_moves(self) -> None:
        """Apply rule 7: retire the source of a move once its target is a Member. Cancel moves that cannot finish."""
        for source, target in self.topology.moves.items():
            instances = self.topology.instances
            other_moves = dict(self.topology.moves)
            del other_moves[source]
            without_move = groups.with_moves(self.topology, other_moves)
            if source not in instances or target not in instances or self.is_gone(target):
                self.done(without_move, "Cancel", source, f"its move to node {target} cannot be finished")
            elif target in self.topology.members and source not in self.topology.promotables:
                self.done(groups.retire(without_move, source), "Retire", source, f"it has moved to node {target}")

    def replace_the_lost(self) -> None:
        """Apply rule 5: if the group has too few instances, recall a retired one or add one on a free node."""
        instances = self.topology.instances
        leaving = self.topology.leaving
        # A removal that lowers the factor needs no replacement, even if the node has died.
        awaited = [tag for tag, terms in leaving.items() if terms.shrinks or not self.is_gone(tag)]
        present = [tag for tag in instances if tag in awaited or not (self.is_gone(tag) or self.is_retired(tag))]
        if len(present) + len(self.topology.awaited) >= self.topology.replication_factor or not self.fresh_members():
            return
        retired = next(
            (
                tag
                for tag in instances
                if tag not in (*present, *leaving) and self.is_retired(tag) and self.is_fresh(tag)
            ),
            None,
        )
        if retired is not None:
            self.done(groups.recall(self.topology, retired), "Recall", retired, "it is needed again")
            return
        free_nodes = [
            tag for tag, node in self.nodes.items()
            if tag not in (*instances, *self.topology.awaited) and self.now_ms - node.seen_ms <= limits.REPORT_FRESH_MS
        ]  # fmt: skip
        if free_nodes:
            lost = ", ".join(tag for tag in instances if tag not in present) or "nobody"
            chosen = groups.place(1, [], free_nodes, [], self.topologies.values())[0]
            added = groups.with_additions(self.topology, groups.add(self.topology, chosen, grows=False))
            self.done(added, "Add", chosen, f"it replaces {lost}, which has not responded for too long")

    def is_gone(self, tag: str) -> bool:
        """Return whether the instance has been silent, failed or full for longer than the replacement period."""
        if self.silent_ms(tag) > self.periods.replace_ms:
            return True
        instance = self.instance(tag)
        if instance is None or instance.report.state not in (FAILED, FULL):
            return False
        return self.now_ms - instance.since_ms > self.periods.replace_ms

    def retire_a_surplus(self) -> None:
        """Apply rule 5: retire a Member or a Promotable that the replication factor does not need."""
        factor = self.topology.replication_factor
        fresh = self.fresh_members()
        if len(fresh) > factor:
            self.done(groups.retire(self.topology, fresh[-1]), "Retire", fresh[-1], "there are enough members")
        elif len(fresh) == factor and self.topology.promotables and not self.topology.leaving:
            self.retire_a_promotable(self.topology.promotables[-1])

    def retire_a_promotable(self, tag: str) -> None:
        """Have a Promotable that is no longer needed hand over what clients wrote to it."""
        retired = groups.leave(self.topology, tag, keeps_files=False, shrinks=False)
        self.done(retired, "Retire", tag, "there are enough members")

    def recall_the_needed(self) -> None:
        """Recall a retired instance if the group has too few others.

        Otherwise the source of a move would stay retired for good when another instance is removed before it has gone.
        """
        instances = self.topology.instances
        retired = [tag for tag in instances if self.is_retired(tag) and tag not in self.topology.leaving]
        fresh = [tag for tag in retired if self.is_fresh(tag)]
        if fresh and len(instances) - len(retired) < self.topology.replication_factor:
            self.done(groups.recall(self.topology, fresh[0]), "Recall", fresh[0], "it is needed again")

    def delete_the_retired(self) -> None:
        """Delete the retired instances whose writes all Members have.

        The instance and the Members must have known of the retirement when they reported, since until then clients may
        still write to it.
        """
        before = self.change.topology
        for tag in [tag for tag in before.rehabs if before.is_retired(tag) and self.is_retired(tag)]:
            members = self.topology.members
            if tag in before.leaving:
                continue
            if len(self.fresh_members()) < self.topology.replication_factor or not self.is_fresh(tag):
                continue
            reported = [self.instance(node_tag) for node_tag in (tag, *members)]
            if any(instance is None or instance.report.stamp < self.change.expected_index for instance in reported):
                continue
            retired_counts, member_counts = self.counts(tag), self.members_have()
            if (
                retired_counts is not None
                and member_counts is not None
                and change_vectors.covers(member_counts, retired_counts)
            ):
                self.change.deleted[tag] = change_vectors.write(member_counts)
                changed = groups.remove(self.topology, tag, shrinks=False)
                self.done(changed, "Delete", tag, "the members have all that it had")

    def finish_removals(self) -> None:
        """Delete surplus Promotables, and the instances that an operator has removed, once a Member has their data.

        As in `delete_the_retired`, both reports must be newer than the retirement.
        """
        for tag in self.change.topology.leaving:
            terms, mine = self.topology.leaving.get(tag), self.current_counts(tag)
            if terms is None or mine is None:
                continue
            for keeper in self.topology.members:
                theirs = self.current_counts(keeper)
                if theirs is not None and change_vectors.covers(theirs, mine):
                    if not terms.keeps_files:
                        self.change.deleted[tag] = change_vectors.write(theirs)
                    changed = groups.hand_over(self.topology, tag, keeper, terms.shrinks)
                    self.done(changed, "Delete", tag, f"node {keeper} has all that it had")
                    break

    def current_counts(self, tag: str) -> change_vectors.Counts | None:
        """Return a working instance's change vector if it knew this round's topology when it reported, or None."""
        instance = self.instance(tag)
        is_current = instance is not None and instance.report.stamp >= self.change.expected_index
        return self.counts(tag) if is_current and self.is_fresh(tag) else None

    def is_retired(self, tag: str) -> bool:
        return self.topology.is_retired(tag)

    def members_have(self) -> change_vectors.Counts | None:
        """Return the part of their change vectors that all Members have, or None if that of any is not known."""
        counts = [self.counts(tag) if self.is_fresh(tag) else None for tag in self.topology.members]
        known = [vector for vector in counts if vector is not None]
        return change_vectors.common(known) if len(known) == len(counts) else None

    def counts(self, tag: str) -> change_vectors.Counts | None:
        """Return the change vector that an instance last reported, or None if there is none or it is malformed."""
        instance = self.instance(tag)
        return None if instance is None else _read(instance.report.change_vector)


def _read(vector: str | None) -> change_vectors.Counts | None:
    """Parse a reported change vector. Return None if there is none or it is malformed."""
    try:
        return None if vector is None else change_vectors.read(vector)
    except InvalidArgument:
        return None  # One node's malformed report must not stop the supervision of the others.
