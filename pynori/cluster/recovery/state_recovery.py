"""What the cluster's state does with the verdict on its files: it keeps the node from voting while they may be old.

At the start, the verdict decides whether the recovery guard of Raft begins (`consensus/vote_guard.py`). While the node
runs, this module passes the hellos of its peers to that guard, ends it when a running node vouches, and leaves the
evidence for the next start.

Invariant: the folder is not marked as current while the guard or a suspicion lasts. A restart ends neither.
"""

from __future__ import annotations

import asyncio
from collections.abc import Set
from pathlib import Path
from typing import Any

import msgspec

from pynori import limits
from pynori.cluster.commands import cdc_slots
from pynori.cluster.consensus.vote_guard import Cause, Stage
from pynori.cluster.model import keyvalue, topology
from pynori.cluster.model.task_definitions import all_tasks
from pynori.cluster.recovery.absences import Absences, Mark
from pynori.cluster.recovery.boot_positions import Position, add_position, load_positions
from pynori.cluster.recovery.conversion_marks import ConversionMarks
from pynori.cluster.recovery.copy_hold import CopyHold
from pynori.cluster.recovery.doubt import Doubt
from pynori.cluster.recovery.file_age import Evidence, FileAge, assess_files, gather_evidence
from pynori.cluster.recovery.folder_marks import FolderMark, Origin, write_mark
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.recovery.incarnations import Incarnations
from pynori.cluster.recovery.local_node import LocalNode
from pynori.cluster.recovery.only_copies import OnlyCopies
from pynori.cluster.recovery.only_voter import OnlyVoterCheck
from pynori.cluster.recovery.peer_notes import PeerNotebook
from pynori.cluster.recovery.runs import Runs
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand


class _PeerHello(msgspec.Struct):
    """The fields of another node's hello that recovery reads."""

    id: int  # its raft id
    log: tuple[int, int, int]  # its term, and the term and index of its last entry
    voters: set[int]  # the raft ids of the nodes that vote or are to be promoted, as far as it knows
    absent: list[Mark] = []


class _HighWaters:
    """The high-water marks of the state. A vote or an acknowledged entry does not move the applied index."""

    def __init__(self, folder: Path, node_id: int) -> None:
        self.applied_index = HighWater(folder, str(node_id))
        self.promise_count = HighWater(folder, f"{node_id}/promises")


class StateRecovery:
    """The recovery of the cluster's state on one node. Call `start` before the node speaks to any other."""

    def __init__(self, node: LocalNode, folder: Path | None, tasks: Tasks, rand: Rand, trusts_power_cuts: bool) -> None:
        """`folder` is None for a state in memory, which cannot be old."""
        self._node = node
        self._folder = folder
        self._tasks = tasks
        self._folder_lock = asyncio.Lock()  # held while the mark or the notes are written
        self._high_waters: _HighWaters | None = None  # None in memory
        self._age = FileAge.CURRENT  # the verdict at the start
        self._log_at_start: Position = (0, 0)
        self.earlier_boot = ""  # the boot that has left the files, if they are REBOOTED
        self._boot_positions: dict[str, Position] = {}
        self._trusts_power_cuts = trusts_power_cuts  # the setting
        self._was_resumed = False  # by an operator. That also counts for the stores that open later.
        self._named_voters: set[int] = set()  # by the peers, since old files may lack some
        self.origin = Origin.SAME  # what the folder's mark said at the start
        self.conversions = ConversionMarks(node, folder)
        self.only_voter = OnlyVoterCheck(node, folder)
        self._runs = Runs(node, folder, rand)
        self.only_copies = OnlyCopies(node, self._runs)
        self.doubt = Doubt(node, self.only_voter, self.only_copies, self._runs)
        self.doubt.listen(self.review_only_copies)
        self.doubt.listen(self._mark_folder_if_confirmed)
        self._was_suspect = False  # whether the folder's mark may say "old" because of the doubt
        self.copy_hold = CopyHold(folder)
        self.absences = Absences(node)
        self.peers = PeerNotebook(folder, node.driver.node_id, tasks, self._folder_lock)
        self.incarnations = Incarnations(node, self.peers, rand, folder)

    # ------------------------------------------------------------ the verdict

    async def start(self) -> None:
        """Assess the files, and begin the recovery guard if they may be old."""
        if self._folder is None:
            return
        await self.peers.load()
        driver = self._node.driver
        self._log_at_start = driver.position[1:]
        owner = str(driver.node_id)
        evidence = await asyncio.to_thread(gather_evidence, self._folder, owner)
        self._high_waters = _HighWaters(self._folder, driver.node_id)
        position = driver.applied_index
        of_promises = Evidence(evidence.mark, self._high_waters.promise_count.read())
        if of_promises.proves_rollback(driver.promise_count):
            evidence = of_promises
            position = driver.promise_count
        self._age = assess_files(evidence, position)
        await self._runs.load()
        if self.incarnations.check_machine():
            self._age = FileAge.OLD
        self.origin = evidence.mark.origin
        if self._age is FileAge.REBOOTED and evidence.mark.earlier_boot:
            self.earlier_boot = boot = evidence.mark.earlier_boot
            self._boot_positions = await asyncio.to_thread(add_position, self._folder, boot, self._log_at_start)
        else:
            self._boot_positions = await asyncio.to_thread(load_positions, self._folder)
        self.conversions.renew()
        self.only_voter.load()
        await self.copy_hold.start(self.origin is Origin.COPIED and self._has_tasks(), driver.membership.members())

        if not driver.is_alone:
            self.doubt.begin(has_sign=self._age is FileAge.OLD)
        elif self._age is FileAge.OLD and self.only_voter.has_had_peers:
            self.doubt.begin(has_sign=True)
        else:
            self.only_copies.examine_alone()
            self.review_only_copies()
        is_accepted = self._age is FileAge.REBOOTED and self._trusts_power_cuts
        if driver.is_alone or is_accepted or self._age in (FileAge.CURRENT, FileAge.UNWITNESSED):
            await self.mark_folder()
        elif self._age is FileAge.REBOOTED:
            driver.guard.begin_after_reboot()
        elif evidence.proves_rollback(position) or self.incarnations.superseded_count:
            # A reboot would erase the high-water mark, so the folder's mark gets the proof too.
            driver.guard.begin_for_old_files()
            self.record_guard_change()
        else:
            driver.guard.begin_for_old_files()
            log.warn("cluster", "this node was started from a copy of its files, and does not vote until it catches up")

    def _has_tasks(self) -> bool:
        """Return whether the state has anything that would reach beyond the cluster by itself."""
        tables = self._node.tables
        if any(not task.is_disabled for record in tables["records"].values() for task in all_tasks(record)):
            return True
        schedules = tables["cluster"].get(keyvalue.SCHEDULES) or {}
        has_schedules = any(not schedule["task"].get("Disabled") for schedule in schedules.values())
        return has_schedules or bool(tables["cluster"].get(cdc_slots.KEY))

    def refusal(self, name: str) -> str:
        """Return why this node must not act on its record of a database, or ""."""
        return self.doubt.refusal(name) or self.conversions.refusal(to_lower(name))

    @property
    def is_older_than_cluster(self) -> bool:
        """Whether this node takes itself to be the only member, although others have joined its cluster."""
        is_called_by_leader = _now() - self._node.driver.outgrown_at < limits.CHANNEL_SILENCE_MS / 1_000
        return is_called_by_leader or bool(self.only_voter.refusal)

    @property
    def may_be_old(self) -> bool:
        """Whether the state may be that of an old image, which no leader has brought up to date yet."""
        driver = self._node.driver
        return driver.guard.is_active or (self._age is not FileAge.CURRENT and not driver.leader_id)

    # ------------------------------------------------------------ what only this node has

    def review_only_copies(self) -> None:
        """Follow the cluster's state. A run that has no only copy left to keep closed can be recorded."""
        if self.only_copies.update():
            self.doubt.tell_listeners()
        if self.doubt.is_pending or self.only_copies.closed:
            return
        if self.only_copies.is_set_back:
            self.doubt.begin(has_sign=False)
        elif not (self._runs.has_served or self._node.driver.is_alone):
            self._runs.note_serving()
            self._tasks.start("note of this run", self._runs.note_first_peers())

    async def close(self) -> None:
        """Stop, and note that the files are complete. Call it after the databases and shards have been closed."""
        await self.absences.close()
        await self.doubt.close()
        await self._runs.note_clean_stop()

    # ------------------------------------------------------------ evidence for the next start

    def record_guard_change(self) -> None:
        """Log that the guard has found a rollback or has ended, and record that in the folder's mark."""
        guard = self._node.driver.guard
        if guard.is_active:
            self.doubt.begin(has_sign=True)
            log.warn(
                "cluster", "this node's files were rolled back to an old copy; it does not vote until it catches up"
            )
        elif guard.stage is Stage.CAUGHT_UP:
            log.info("cluster", "this node has caught up with the cluster, and votes again")
        else:
            log.warn(
                "cluster", "this node votes again, although the others could not confirm that its files are recent"
            )
        self._tasks.start("mark of the cluster's state", self.mark_folder())
        self.only_voter.review()

    @property
    def _is_unconfirmed(self) -> bool:
        """A guard may end before the entries that it has waited for are applied, so the doubt counts too."""
        return self._node.driver.guard.is_active or self.doubt.suspects_files

    def _mark_folder_if_confirmed(self) -> None:
        self._was_suspect |= self.doubt.suspects_files
        if self._was_suspect and not self._is_unconfirmed and not self.only_voter.refusal:
            self._was_suspect = False
            self._tasks.start("mark of the cluster's state", self.mark_folder())

    async def mark_folder(self) -> None:
        """Mark the folder as old until the node is confirmed, and as current from then on."""
        if self._folder is None:
            return
        async with self._folder_lock:
            await asyncio.to_thread(write_mark, self._folder, is_old=self._is_unconfirmed)
            # A node that has joined or left a cluster has another raft id, and its log starts again.
            self._high_waters = _HighWaters(self._folder, self._node.driver.node_id)
            self.note_positions()

    def note_positions(self) -> None:
        """Update the high-water marks. A node that is alone needs none, since it has promised nothing to others.

        Until the node is confirmed, the mark of the last run stays. It may be the only proof of a rollback, if the disk
        has refused the folder's mark.
        """
        driver = self._node.driver
        if self._high_waters is not None and not driver.is_alone and not self._is_unconfirmed:
            self._high_waters.applied_index.note(driver.applied_index)
            self._high_waters.promise_count.note(driver.promise_count)

    # ------------------------------------------------------------ the peers

    def check_hello(self, hello: dict[str, Any]) -> int:
        """Learn from any caller whether this node's files are old. The result is that of `compare_timelines`."""
        self.incarnations.check_own(hello)
        return self.only_voter.compare_timelines(hello)

    def hear_hello(self, hello: dict[str, Any]) -> None:
        """Tell the guard how far a peer's log reaches, and trust the files if the peer vouches for them."""
        try:
            peer = msgspec.convert(hello, _PeerHello)
        except msgspec.ValidationError:
            return  # A malformed hello proves nothing, so the guard stays as it is.
        if topology.is_removed(self._node.topology, peer.id):
            return
        self.incarnations.note_callers(hello)
        if self.copy_hold.is_ended_by(hello):
            self._tasks.start("end of the hold on tasks", self.copy_hold.release())
        guard = self._node.driver.guard
        term, last_term, last_index = peer.log
        guard.hear(peer.id, term, (last_term, last_index))
        guard.hear_voters(peer.id, peer.voters)
        self._named_voters |= peer.voters
        self.absences.hear(peer.id, peer.absent)
        if self._is_vouched_for(self._node.driver.membership.voters | self._named_voters | guard.awaited_ids):
            guard.trust_files()

    def _is_vouched_for(self, node_ids: Set[int]) -> bool:
        other_ids = node_ids - {self._node.driver.node_id}
        return self._age is FileAge.REBOOTED and self.absences.is_vouched_for(other_ids, self._log_at_start)

    # ------------------------------------------------------------ the other stores after a reboot

    @property
    def accepts_rebooted_files(self) -> bool:
        """Whether an operator has decided that the other stores go on without the absent nodes."""
        return self._was_resumed or (self._trusts_power_cuts and self._node.driver.guard.cause is not Cause.OLD_FILES)

    def excused_nodes(self, mark: FolderMark) -> set[int]:
        """Return the absent nodes for which the Raft groups in a folder with this mark need not wait."""
        boot = mark.earlier_boot
        if boot not in self._boot_positions or self._node.driver.guard.cause is Cause.OLD_FILES:
            return set()
        return self.absences.left_before(self._boot_positions[boot])

    @property
    def trusts_rebooted_files(self) -> bool:
        """Whether multi-master databases may keep their ids, without asking the nodes that are absent.

        Watchers have instances too, so somebody must vouch for their absence as well.
        """
        if self.accepts_rebooted_files:
            return True
        if self._node.driver.guard.cause is Cause.OLD_FILES:
            return False
        node_ids = {node["id"] for node in topology.nodes(self._node.topology).values()}
        return bool(self._node.away()) and self._is_vouched_for(node_ids | self._named_voters)

    # ------------------------------------------------------------ for operators

    def resume_voting(self) -> bool:
        """Go on without the absent nodes, and return whether the cluster's state was waiting for them.

        The guards that a reboot has given the other stores end too. Raises: OperationFailed, StorageFailed.
        """
        was_waiting = self.only_voter.accept_files()
        was_waiting |= self._node.driver.resume_voting()
        self._was_resumed = True
        was_waiting |= self.doubt.end_for_operator()
        return was_waiting

    def problems(self) -> list[Problem]:
        """Return what is wrong because the files of this node, or of another one, are or may be an old copy."""
        driver = self._node.driver
        if problems := self.only_voter.problems():
            return problems
        if self.is_older_than_cluster:
            # A leader keeps calling, although this node takes itself to be the only member.
            text = "this node was started from an old copy of its files, made before the other nodes joined its cluster"
            advice = "Export what was written to it, remove it from the cluster, and add it with an empty directory."
            return [Problem("old-copy", text, advice)]
        if driver.is_forked:
            text = "the cluster has lost changes that this node has, because another node was rolled back to a copy"
            advice = (
                "Save the compare-exchange values and keys that you need. When `pynori database verify` finds its "
                "documents on the other nodes, stop it and run: pynori cluster replace"
            )
            return [Problem("old-copy", text, advice, severity=Severity.CRITICAL)]
        if driver.guard.is_active:
            effect = "does not vote until it has caught up with a leader or with all other members"
            text = f"this node {self._describe_cause()}, and {effect}"
            absent = f"node {', '.join(away)}" if (away := self._node.away()) else "the other nodes"
            advice = f"Start {absent}. To go on without, run for each waiting node: pynori cluster resume-voting"
            if not driver.guard.trusts_reports:
                advice = "Most members run on such files. To give up later writes, run: pynori cluster resume-voting"
            if self.incarnations.superseded_count:
                advice = f"{advice}. But if you still have its latest directory, start it on that instead."
            return [Problem("old-copy", text, advice)]
        return self.doubt.problems()

    def _describe_cause(self) -> str:
        if self._node.driver.guard.cause is Cause.REBOOT:
            return "may have booted from a snapshot"
        if self.incarnations.superseded_count:
            return "has run on another copy of its data directory since this one"
        if self.origin is Origin.COPIED:
            return "runs on files that were moved or copied and may be old"
        return "was rolled back to a copy of its files"


def _now() -> float:
    """Return the time of the event loop, in seconds."""
    return asyncio.get_running_loop().time()
