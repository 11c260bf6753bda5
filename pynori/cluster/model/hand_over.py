"""Decides the next step of removing one instance from its group, from the topology and from what the nodes report.

A *hand-over* makes sure that no write is lost with the instance. It has three steps:

1. While the instance still serves clients, a member catches up with it.
2. It is *retired*: it refuses requests, and only replicates. Once no client's write can follow, it is *sealed*.
3. It is deleted when a member that stays, its *keeper*, has everything that it has.

The caller collects a `Survey`, carries out what `next_step` returns, and repeats. The cluster accepts the last two
steps only for the topology that they were decided for. So if two removals each rely on the other's instance, the second
is decided again.

An instance that cannot be read or reached has no hand-over. It is removed if a complete copy stays and nothing shows
that it has unsent writes. Its node keeps the files if they hold more than the keeper had.

An instance of a strong database has no writes of its own. But a commit that the log has trimmed is only in the files of
the instances, so a majority of those that stay must have caught up before one is retired. One that cannot be compared
is removed when another has *confirmed* with the log that it is current.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import msgspec

from pynori.cluster.model import change_vectors
from pynori.cluster.model import database_topology as groups
from pynori.cluster.model.database_topology import Topology
from pynori.errors import OperationFailed, PynoriError
from pynori.runtime.sharding.shard_names import describe_group


class CopyReport(msgspec.Struct, frozen=True):
    """What a node reports of its instance of one database."""

    stamp: int = 0  # `Stamp.Index` of the topology that the node knows
    vector: str | None = None  # None: the instance cannot be read
    is_opening: bool = False  # it may be readable in a moment
    is_sealed: bool = False  # it is retired, and no write of a client can follow `vector`
    is_damaged: bool = False
    last_vectors: dict[str, str] = {}  # of the leader: what each instance had at its last report, by tag
    is_recovering: bool = False  # it has joined late or may be an old copy, and has not been fed since
    is_confirmed: bool = False  # it is strong, and has just passed a read barrier
    is_unverified: bool = False  # it is strong and open, and its log has not confirmed that the files are its prefix
    reach: int = -1  # `StrongInstance.reach`, if it is strong and open


@dataclass(frozen=True, slots=True)
class Terms:
    """The options of a removal. (They have nothing to do with the terms of Raft.)"""

    keeps_files: bool = False
    keeps_factor: bool = False
    force: bool = False  # the database does without the writes that no other member has
    is_lost: bool = False  # an operator has said that its node is gone for good
    with_others: frozenset[str] = frozenset()  # nodes whose instances go too, and so cannot be keepers


@dataclass(frozen=True, slots=True)
class Wait:
    """The step of waiting and surveying again. `refusal` is the error message if the wait lasts too long."""

    refusal: str


@dataclass(frozen=True, slots=True)
class Retire:
    """Have the instance refuse requests and send the rest."""


@dataclass(frozen=True, slots=True)
class Delete:
    """Take the instance out of the topology."""

    keeper: str
    covered: str | None  # the files go only if they hold nothing beyond this vector; None: they go in any case
    loss: str = ""  # the writes that the database loses or may lose; "": none


class LastCopy(OperationFailed):
    """The instance is the only complete copy of its database."""

    code = "last_copy"


@dataclass(frozen=True, slots=True)
class Survey:
    """A database's topology, and what its nodes report about their instances, at one time."""

    name: str
    topology: Topology
    is_disabled: bool
    reports: Mapping[str, CopyReport]  # of the nodes that respond, by tag
    is_strong: bool = False

    @property
    def title(self) -> str:
        """The name of the group in a message."""
        return describe_group(self.name)

    def vector(self, tag: str) -> str | None:
        """Return the change vector of an instance, or None if it cannot be read or reached."""
        report = self.reports.get(tag)
        return None if report is None else report.vector

    def is_current(self, tag: str) -> bool:
        """Return whether the node reported while it knew this very topology."""
        return tag in self.reports and self.reports[tag].stamp == self.topology.stamp

    def is_sound(self, tag: str) -> bool:
        """Return whether the instance on `tag` can be read and is not damaged."""
        return self.vector(tag) is not None and not self.reports[tag].is_damaged

    def is_complete(self, tag: str) -> bool:
        """Return whether the instance is sound, and lacks at most what replication has yet to bring."""
        return self.is_sound(tag) and not self.reports[tag].is_recovering

    def has_all(self, tag: str, vector: str) -> bool:
        """Return whether the instance on `tag` has everything that a change vector counts."""
        return change_vectors.covers(change_vectors.read(self.vector(tag) or ""), change_vectors.read(vector))

    def can_keep(self, tag: str, vector: str) -> bool:
        """Return whether a sound instance can take the place of one with this vector."""
        return self.has_all(tag, vector) and not (vector and self.reports[tag].is_unverified)

    def is_in_doubt(self, tag: str) -> bool:
        """Return whether a strong instance is not known to agree with its log, so no files may be erased for it."""
        return self.is_strong and (self.is_disabled or self.reports[tag].is_unverified or not self.is_current(tag))

    def standstill(self, tag: str, receivers: list[str]) -> str:
        """Return why an instance can send nothing to any of the receivers, or "" if it can."""
        paused = set() if self.is_strong else set(self.topology.paused)
        if self.is_disabled:
            return "the database is disabled"
        if paused & {groups.ALL_NODES, tag} or (receivers and paused.issuperset(receivers)):
            return "its replication is paused"
        return ""


def note_departures(error: PynoriError, tags: Iterable[str], names: Iterable[str]) -> None:
    """Add to the error of a command that these nodes have left these groups before it failed."""
    note = (
        f"Node {', '.join(sorted(tags))} has left the group of {', '.join(sorted(map(describe_group, names)))} already."
    )
    error.args = (f"{error.message.rstrip('.')}. {note}",)
    error.is_partly_done = True


def next_step(survey: Survey, tag: str, terms: Terms, sampled: str | None, is_late: bool) -> Wait | Retire | Delete:
    """Return what to do about the instance on `tag`. Raises OperationFailed if waiting cannot help.

    `sampled` is its change vector when the removal began. An instance that is being written to is always ahead of the
    others, so a member needs only this much for the retirement. `is_late` says that the time for the hand-over has
    passed.
    """
    report = survey.reports.get(tag)
    topology = survey.topology
    if report is not None and report.is_opening and not is_late:
        return Wait(f"the instance of {survey.title} on node {tag} is being opened. Try again.")
    if report is None or report.vector is None:
        return _without_hand_over(survey, tag, terms)
    keepers = [other for other in _staying(topology.members, tag, terms) if survey.is_sound(other)]
    if not keepers:
        return _without_keeper(survey, tag, terms)
    is_retired = topology.is_retired(tag)
    needed = report.vector if is_retired or sampled is None else sampled
    is_guarded = survey.is_strong and not (is_retired or terms.force or report.is_damaged or report.is_recovering)
    if is_guarded and (wait := _wait_for_majority(survey, tag, terms, needed)):
        return wait
    covering = [keeper for keeper in keepers if survey.can_keep(keeper, needed)]
    standstill = "" if covering else survey.standstill(tag, keepers)
    current = [keeper for keeper in covering if survey.is_current(keeper)]
    if is_retired and current and report.is_sealed and survey.is_current(tag):
        if survey.is_in_doubt(current[0]) or (survey.is_strong and report.is_recovering and not report.is_damaged):
            return Delete(current[0], "")
        return Delete(current[0], None if report.is_damaged else survey.vector(current[0]))
    complete = covering or [keeper for keeper in keepers if survey.is_complete(keeper)]
    if not complete:
        return _beside_incomplete_copies(survey, tag, keepers, standstill)
    if terms.force and (standstill or (is_late and is_retired)):
        keeper = min(complete, key=survey.is_in_doubt)
        covered = survey.vector(keeper)  # The instance may take writes until it hears of its removal.
        if survey.is_strong:
            covered = "" if survey.is_in_doubt(keeper) else None
        return Delete(keeper, covered, f"the writes to {survey.title} that only node {tag} has")
    unsent = f"node {tag} has writes to {survey.title} that no other member has"
    if standstill:
        raise OperationFailed(f"{unsent}, and {standstill}. To give them up, add --force.")
    is_replicating = tag in topology.members or topology.is_drained(tag)
    if not is_retired and (covering or terms.force or not is_replicating):
        return Retire()
    if not current and (holders := [keeper for keeper in keepers if survey.has_all(keeper, needed)]):
        advice = "See its /health, and try again."
        return Wait(f"node {', '.join(holders)} has not confirmed its copy of {survey.title}. {advice}")
    return Wait(f"{unsent}. Check its replication links. To give them up, add --force.")


def _staying(tags: list[str], tag: str, terms: Terms) -> list[str]:
    """Return those of `tags` that are not being removed, with `tag` or together with it."""
    return [other for other in tags if other != tag and other not in terms.with_others]


def _wait_for_majority(survey: Survey, tag: str, terms: Terms, needed: str) -> Wait | None:
    """Wait or refuse, unless most of the strong instances that stay have the commits that `needed` counts."""
    staying = [
        other for other in _staying(survey.topology.instances, tag, terms) if not survey.topology.is_retired(other)
    ]
    unsound = [other for other in staying if not survey.is_sound(other)]
    behind = [other for other in staying if other in unsound or not survey.can_keep(other, needed)]
    if 2 * len(behind) < len(staying):
        return None
    too_few = f"without node {tag}, the strong database {survey.title} would have too few copies"
    advice = "Start, repair or remove that one first. To go on anyway, add --force."
    failed = [other for other in unsound if other not in survey.reports or not survey.reports[other].is_opening]
    if 2 * len(failed) >= len(staying):
        raise OperationFailed(f"{too_few}, because node {', '.join(failed)} is down or damaged. {advice}")
    refusal = f"{too_few}, because node {', '.join(behind)} has not caught up"
    if survey.is_disabled:
        raise OperationFailed(f"{refusal}. Enable the database first. To go on anyway, add --force.")
    return Wait(f"{refusal}. {advice}")


def _beside_incomplete_copies(survey: Survey, tag: str, keepers: list[str], standstill: str) -> Wait:
    """Wait or refuse, because all members that stay are new or old copies, and have not caught up.

    They may lack any amount of what the instance has, so not even `force` removes it.
    """
    refusal = (
        f"node {tag} has the only complete copy of {survey.title}, "
        f"because node {', '.join(keepers)} is new or was started from an old copy, and has not caught up"
    )
    if standstill:
        raise LastCopy(f"{refusal}, and {standstill}")
    return Wait(refusal)


def _without_keeper(survey: Survey, tag: str, terms: Terms) -> Wait | Delete:
    """Decide the case in which the instance can be read, but no member that stays can."""
    topology = survey.topology
    members = _staying(topology.members, tag, terms)
    if members and tag in topology.promotables and (terms.force or not survey.vector(tag)):
        return _without_hand_over(survey, tag, terms)
    others = _staying(topology.instances, tag, terms)
    future_keepers = [other for other in others if other in survey.reports and not topology.is_retired(other)]
    is_opening = any(survey.reports[other].is_opening for other in future_keepers)
    is_fed = (
        not survey.is_disabled
        and any(map(survey.is_sound, future_keepers))
        and not survey.standstill(tag, future_keepers)
    )
    refusal = _last_copy(survey, tag, terms)
    if is_opening or is_fed:
        return Wait(refusal.message)
    raise refusal


def _without_hand_over(survey: Survey, tag: str, terms: Terms) -> Wait | Delete:
    """Decide the removal of an instance without comparing it, mostly because it cannot be read or reached."""
    name, topology = survey.title, survey.topology
    holders = _staying(topology.complete_copies, tag, terms)
    sound = [holder for holder in holders if survey.is_sound(holder)]
    deletes_blindly = terms.force and not terms.keeps_files
    complete = [holder for holder in holders if survey.is_complete(holder)]
    if not holders or (deletes_blindly and not complete and tag not in topology.promotables):
        raise _last_copy(survey, tag, terms)
    keeper = (complete or sound or holders)[0]
    if survey.is_strong:
        return _without_strong_hand_over(survey, tag, terms, keeper, complete)
    loss = f"any writes to {name} that node {tag} has not sent"
    if deletes_blindly:
        # The instance may take writes until it hears of its removal, so only its own node can tell what it has.
        keeper_vector = survey.vector(keeper) or ""
        return Delete(keeper, keeper_vector, loss)
    state = "cannot read its instance" if tag in survey.reports else "does not respond"
    are_unfilled = sound == holders and not complete
    if not terms.force and are_unfilled and tag not in topology.promotables:
        raise OperationFailed(
            f"node {tag} {state}, and the instance of {name} on node {', '.join(holders)} has not caught up yet. "
            "Bring it back first. To give up its documents, use --force with cluster remove or cluster replace, "
            "or --force --keep-files with remove-node."
        )
    if not terms.force and not terms.is_lost and _has_unsent_writes(survey, tag, sound):
        raise OperationFailed(
            f"node {tag} {state}, and may have writes to {name} that no other member has. "
            "Bring it back first. To give them up, add --force."
        )
    return Delete(keeper, survey.vector(keeper) or "", f"{loss}, which stay in its files")


def _without_strong_hand_over(
    survey: Survey, tag: str, terms: Terms, keeper: str, complete: list[str]
) -> Wait | Delete:
    """Decide the removal of a strong instance that is not compared. Unless another one is current, its files stay."""
    if confirmed := [holder for holder in complete if survey.reports[holder].is_confirmed]:
        # A promotable may have refused a folder from the time when the database was multi-master.
        is_erased = terms.force and not terms.keeps_files and tag not in survey.topology.promotables
        return Delete(confirmed[0], None if is_erased else survey.vector(confirmed[0]))
    if terms.force or tag in survey.topology.promotables or (survey.is_disabled and terms.is_lost and complete):
        return Delete(keeper, "", f"any writes to {survey.title} that only node {tag} has, which stay in its files")
    if not complete:
        raise _last_copy(survey, tag, terms)
    risk = f"node {tag} may have writes to the strong database {survey.title} that the running nodes lack"
    if survey.is_disabled:
        raise OperationFailed(f"{risk}. Enable the database first. To give them up, add --force.")
    return Wait(f"{risk}, because they have no majority. Start the other nodes, or run `pynori database recover`.")


def _has_unsent_writes(survey: Survey, tag: str, holders: list[str]) -> bool:
    """Return whether an unreachable instance may have writes that the holders lack.

    Its last report decides. Without one, it may have some if its replication is paused or it is the only Member.
    """
    reported = [report.last_vectors[tag] for report in survey.reports.values() if report.last_vectors.get(tag)]
    if reported:
        return not any(survey.has_all(holder, reported[0]) for holder in holders)
    is_paused = bool({groups.ALL_NODES, tag} & set(survey.topology.paused))
    return is_paused or survey.topology.members == [tag]


def _last_copy(survey: Survey, tag: str, terms: Terms) -> OperationFailed:
    """Return the error for an instance that must stay because no other complete copy is usable."""
    holders = _staying(survey.topology.complete_copies, tag, terms)
    if not holders:
        return LastCopy(
            f"node {tag} has the only complete copy of {survey.title}. Wait until another node is a member."
        )
    return OperationFailed(
        f"no other member has a sound copy of {survey.title} open, so the one on node {tag} must stay. "
        f"Check node {', '.join(holders)}."
    )
