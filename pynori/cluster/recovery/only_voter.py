"""Keeps an old image of the cluster's only voter from leading the cluster that has grown out of it.

The recovery guard relies on other voters, so it cannot help here. But an only voter has every committed entry. If any
node has a milestone that it lacks (`model/timeline.py`), its files are therefore old.

**Invariant:** no node opens a channel with an only voter that may lead and lacks one of its milestones.

Both ends check that in the hello. An image that learns of its age under the guard is *behind*: it has committed
nothing, and catches up from a leader. Otherwise it is *outgrown*, for good. Neither serves anything (`doubt.py`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.cluster.consensus.vote_guard import Cause
from pynori.cluster.model import timeline, topology
from pynori.cluster.model.timeline import Timeline
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.recovery.local_node import LocalNode
from pynori.errors import BadRequest, OperationFailed, Unavailable
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem, Severity

_OPERATOR: Final = 0  # in place of a raft id: a guard that waits for it ends only by a leader or by `resume-voting`
_IS_OLD: Final = (
    "this node was started from an old copy of its files, made before the other nodes joined its cluster or while they "
    "were watchers. It does not vote, and serves no database and no keys"
)


class _Hello(msgspec.Struct):
    """The fields of a hello that this module reads."""

    id: int = 0
    milestone: int = 0  # the caller's last one
    timeline: Timeline | None = None  # of an only voter that may lead
    outgrown: bool = False


class OnlyVoterCheck:
    """Compares the timelines of this node and its peers."""

    def __init__(self, node: LocalNode, folder: Path | None) -> None:
        self.on_change: Callable[[], None] = lambda: None  # of `refusal`
        self._node = node
        self._folder = folder
        self._missed = 0  # a milestone that this node has heard of and lacks, while its state has one voter
        self._informant_id = 0  # the node that has named it last
        self._outgrown_id = 0  # A node that leaves its cluster takes another raft id.
        self._was_refusing = False

    def load(self) -> None:
        """Read what the last run has left. Call it before the first `review`."""
        if self._marker is not None and filesystem.exists(self._marker):
            self._outgrown_id = self._node.driver.node_id
        if self._high_water is not None and self._node.driver.is_only_voter:
            self._missed = self._high_water.read() or 0

    # ------------------------------------------------------------ the verdict

    @property
    def refusal(self) -> str:
        """Why this node must serve nothing, or ""."""
        return _IS_OLD if self._is_outgrown or self._is_behind else ""

    @property
    def has_had_peers(self) -> bool:
        """Whether the cluster has had several nodes since it was founded or re-formed."""
        return self._timeline.shows_peers

    @property
    def _is_outgrown(self) -> bool:
        return self._outgrown_id == self._node.driver.node_id

    @property
    def _is_behind(self) -> bool:
        driver = self._node.driver
        if not self._missed or not driver.is_only_voter:
            return False
        _, _, last_index = driver.position
        may_be_in_log = driver.applied_index < timeline.index_of(self._missed) <= last_index
        return not may_be_in_log and self._timeline.lacks(self._missed)

    @property
    def _timeline(self) -> Timeline:
        return Timeline.of(self._node.tables["cluster"].get(timeline.KEY, ()), self._node.topology)

    def review(self) -> None:
        """Act on the verdict, after a change of the topology, the timeline, the guard, or what was heard."""
        driver = self._node.driver
        if len(driver.membership.voters) != 1 or not self._timeline.lacks(self._missed):
            self._missed = 0
            self._informant_id = 0
        has_led_on_old_files = driver.guard.is_active and driver.is_leader and bool(self._awaited_ids())
        if has_led_on_old_files and not self._is_outgrown:
            self._become_outgrown()
        elif self._is_behind and driver.guard.is_active:
            driver.begin_guard_for_old_files()
        elif self._is_behind and not self._is_outgrown and driver.leader_id in (0, driver.node_id):
            self._become_outgrown()
        driver.guard.awaited_ids = self._awaited_ids()
        if self._timeline.last and not self._missed and self._high_water is not None:
            self._high_water.note(self._timeline.last)
        if self._was_refusing != bool(self.refusal):
            self._was_refusing = not self._was_refusing
            self.on_change()

    def forget_cluster(self) -> None:
        """Drop what was heard in the cluster that this node is leaving."""
        self._missed = 0

    def _awaited_ids(self) -> set[int]:
        """Return whom the guard of an only voter waits for, so that it does not confirm its own files.

        Its watchers may have been down since the image was made, so their word is not enough for old files.
        """
        driver = self._node.driver
        if not driver.is_only_voter or not (self._timeline.last or self._missed):
            return set()
        awaited_ids = set(driver.membership.members())
        if self._informant_id:
            awaited_ids.add(self._informant_id)
        elif driver.guard.cause is Cause.OLD_FILES:
            awaited_ids.add(_OPERATOR)
        return awaited_ids

    def _become_outgrown(self) -> None:
        self._outgrown_id = self._node.driver.node_id
        log.error("cluster", _IS_OLD)
        if self._marker is not None:
            with contextlib.suppress(OSError):  # The next start then needs the evidence again.
                self._marker.touch()
                sync_directory(self._marker.parent)
        self._node.driver.transport.renew_hellos()

    # ------------------------------------------------------------ the peers

    def hello_fields(self) -> dict[str, Any]:
        if self._is_outgrown:
            return {"outgrown": True}
        fields: dict[str, Any] = {"milestone": self._timeline.last}
        driver = self._node.driver
        waits_for_leader = self._missed and driver.guard.is_active
        if driver.is_only_voter and not waits_for_leader:
            fields["timeline"] = msgspec.to_builtins(self._timeline)
        return fields

    def compare_timelines(self, hello: dict[str, Any]) -> int:
        """Return a milestone that the caller lacks although it may lead alone, or 0.

        Raises Unavailable if this node is such an image, or if the caller knows that it is one.
        """
        try:
            caller = msgspec.convert(hello, _Hello)
        except msgspec.ValidationError as error:
            raise BadRequest(f"the hello is malformed: {error}") from None
        if self._is_outgrown:
            raise Unavailable(_IS_OLD)
        lacked = self._find_lacked_milestone(caller.timeline)
        if topology.is_removed(self._node.topology, caller.id):
            return lacked  # Without one, it is told of its removal.
        if caller.outgrown:
            raise Unavailable("the caller was started from an old copy of its files")
        driver = self._node.driver
        if not lacked or driver.is_only_voter:  # Two only voters that have diverged both stop.
            self.hear_milestone(caller.id, caller.milestone)
        if not lacked and self._missed and driver.is_only_voter and not driver.guard.is_active:
            raise Unavailable(self.refusal or "this node has yet to apply its log. Try again.")
        return lacked

    def _find_lacked_milestone(self, other: Timeline | None) -> int:
        """Return a milestone of this node, or of a connected one, that another timeline lacks; or else 0."""
        if other is None:
            return 0
        known = [self._timeline.last]
        if self._node.driver.transport.calls_from(self._informant_id):
            known.append(self._missed)
        return next(filter(other.lacks, known), 0)

    def hear_milestone(self, node_id: int, milestone: int) -> None:
        """Take note of a milestone that another node has, or has heard of."""
        driver = self._node.driver
        voters = driver.membership.voters
        if len(voters) != 1 or node_id in voters or not self._timeline.lacks(milestone):
            return
        is_news = milestone > self._missed or not driver.transport.calls_from(self._informant_id)
        if is_news and not driver.is_only_voter:
            driver.transport.renew_hellos(voters)  # This node may be following an image.
        self._missed = max(self._missed, milestone)
        self._informant_id = node_id
        self.review()

    # ------------------------------------------------------------ for operators

    def accept_files(self) -> bool:
        """Forget the verdict, because the other nodes are gone for good. Return whether there was one.

        Raises OperationFailed if a node that knows more is connected.
        """
        if not self.refusal:
            return False
        transport = self._node.driver.transport
        if url := transport.calls_from(self._informant_id):
            raise OperationFailed(f"the node at {url} runs, and has a later state of the cluster. {self._advice()}")
        if self._marker is not None and self._high_water is not None:
            self._marker.unlink(missing_ok=True)
            sync_directory(self._marker.parent)
            self._high_water.note(0)
        self._outgrown_id = 0
        self._missed = 0
        transport.renew_hellos()
        self._node.driver.resume_voting()
        self.review()
        return True

    def problems(self) -> list[Problem]:
        if self.refusal:
            advice = (
                f"If you have its latest directory, start it on that. {self._advice()} "
                "If they are all gone for good, run: pynori cluster resume-voting"
            )
            return [Problem("old-copy", self.refusal, advice, severity=Severity.CRITICAL)]
        guard = self._node.driver.guard
        if guard.active_cause is Cause.OLD_FILES and self._awaited_ids():
            text = "the only member runs on files that were moved, copied or rolled back, so the cluster has no leader"
            advice = (
                "If they are the files of its last run, run: pynori cluster resume-voting. "
                "Otherwise start the other nodes. If those elect no leader, re-form the cluster on one of them."
            )
            return [Problem("old-copy", text, advice, severity=Severity.CRITICAL)]
        return []

    def _advice(self) -> str:
        repair = "It catches up when the other nodes run and have a leader."
        if self._is_outgrown:
            repair = (
                "Keep its files. If another node reports this too, both have led alone: compare their data, and resume "
                "voting on one. Otherwise remove this node through another, and add it with an empty directory."
            )
        return f"{repair} If the others elect no leader, re-form the cluster on one of them."

    # ------------------------------------------------------------ evidence for the next start

    @property
    def _marker(self) -> Path | None:
        """The file that says "outgrown", until the node leaves its cluster or an operator re-forms that."""
        if self._folder is None:
            return None
        reform_count = self._node.topology["etag"] // limits.REFORM_INDEX_GAP
        return self._folder / f"outgrown-{self._node.driver.node_id:014x}-{reform_count}"

    @property
    def _high_water(self) -> HighWater | None:
        """The last milestone that this machine has seen."""
        return None if self._folder is None else HighWater(self._folder, f"{self._node.driver.node_id}/timeline")
