"""The recovery guard of Raft: it keeps a node whose files may be old from breaking promises that it has forgotten.

Those promises are votes and acknowledgements of entries. The node goes through these stages:

1. SILENT. It counts for no majority, until it knows a *floor*: a term and a log position that are at least as high as
   anything it can have promised. There are two ways to get one. A leader confirms a read without this node. Or all
   other voters report their terms and logs, in their hellos or pre-votes, and the floor is the highest of these. The
   second way needs no leader, so a whole cluster can start from copies.
2. CATCHING_UP. It follows a leader again. It votes only in a term after the floor's, and for a log that reaches the
   floor. It does not stand for election.
3. CAUGHT_UP. Its own log reaches the floor. It still gives no vote in a term up to the floor's.

The guard filters the messages of the core, which knows nothing of it. Times are seconds of the event loop.
`cluster/recovery/DESIGN.md` says when a guard begins.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Set
from dataclasses import dataclass, replace
from enum import Enum, auto

from pynori import limits
from pynori.cluster.raft.storage import Storage
from pynori.cluster.raft.types import Message, MessageKind

READ_CONTEXT = b"floor"  # marks the read by which a silent node asks its leader for a floor
# Skipped by a node that votes although nobody has confirmed its files. New entries then differ by their terms from any
# that it has forgotten, so that a node which has those can tell.
UNCONFIRMED_TERMS = 1_000
_ACKNOWLEDGEMENTS = (MessageKind.APPEND_RESPONSE, MessageKind.HEARTBEAT_RESPONSE)


class Stage(Enum):
    """How far a guard has come. It has a floor exactly while it is CATCHING_UP or CAUGHT_UP."""

    OFF = auto()  # It has not begun, or it was lifted by an operator or because a running node vouches.
    SILENT = auto()
    CATCHING_UP = auto()
    CAUGHT_UP = auto()


class Cause(Enum):
    """Why a guard has begun."""

    NONE = auto()  # It has not begun.
    REBOOT = auto()  # The files may be a snapshot. `trust_files` ends the guard too. Time alone never does.
    OLD_FILES = auto()  # The files are known to be old. Only catching up or an operator ends the guard.


@dataclass(frozen=True, slots=True)
class Floor:
    """An upper bound of what a node may have promised."""

    term: int  # the last one in which it may have voted
    log: tuple[int, int]  # the term and index of the last entry that it may have acknowledged

    def raised_to(self, other: Floor) -> Floor:
        """Return the lowest floor that covers both."""
        return Floor(max(self.term, other.term), max(self.log, other.log))


_NO_PROMISES = Floor(0, (0, 0))


class VoteGuard:
    """The guard of one node in one Raft group."""

    def __init__(self, log: Storage, stall_s: float) -> None:
        """`stall_s` is how long a leader may count on an entry that this node cannot confirm."""
        self.stage = Stage.OFF
        self.cause = Cause.NONE  # It stays when the guard ends.
        self.floor: Floor | None = None
        self.awaited_ids: Set[int] = frozenset()  # of an only voter: the nodes whose reports it needs
        self.excused_ids: Set[int] = frozenset()  # absent nodes that had left before the files of a reboot were written
        self.on_silence_end: Callable[[], None] = lambda: None  # The node is about to make promises again.
        self.trusts_reports = True  # False if most voters are known to have forgotten their promises
        self._log = log
        self._stall_s = stall_s
        self._is_trusted = False  # see `trust_files`
        self._next_read_at = -math.inf  # when the leader may be asked for a floor again
        self._reports: dict[int, Floor] = {}  # by raft id, the highest term and log that a peer has reported
        self._voters: dict[int, Set[int]] = {}  # by raft id, the voters that a node has named
        self._unconfirmed_since = math.inf  # since when heartbeats commit an entry that this node cannot confirm

    # ------------------------------------------------------------ beginning and end

    def begin_after_reboot(self) -> None:
        """Guard the node until it has caught up, or its files are trusted."""
        self._begin(Cause.REBOOT)

    def begin_for_old_files(self) -> None:
        """Guard the node until it has caught up."""
        self._begin(Cause.OLD_FILES)

    def take_over(self, earlier: VoteGuard) -> None:
        """Continue the guard that this one replaces, if that one is active."""
        if earlier.is_active:
            self._begin(earlier.cause)
            self._is_trusted = earlier._is_trusted

    def _begin(self, cause: Cause) -> None:
        if not self.is_active:
            self.stage = Stage.SILENT
            self.floor = None
        self.cause = cause
        self._is_trusted = False

    def trust_files(self) -> None:
        """Let the next `advance` end a guard that a reboot has begun. Files that are known to be old stay guarded."""
        self._is_trusted = self.cause is Cause.REBOOT

    def end(self) -> None:
        """Lift the guard, and trust the files as they are."""
        if self.is_silent:
            self.on_silence_end()
        self.stage = Stage.OFF
        self.floor = None

    # ------------------------------------------------------------ what is known

    @property
    def is_active(self) -> bool:
        """Whether the node has yet to catch up."""
        return self.stage is Stage.SILENT or self.stage is Stage.CATCHING_UP

    @property
    def is_silent(self) -> bool:
        """Whether the node counts for no majority."""
        return self.stage is Stage.SILENT

    @property
    def active_cause(self) -> Cause:
        """Why the guard is active, or NONE if it is not."""
        return self.cause if self.is_active else Cause.NONE

    def is_floor_held_by(self, node_id: int) -> bool:
        """Return whether a floor is known, and that node has reported a log that reaches it."""
        report = self._reports.get(node_id)
        return self.floor is not None and report is not None and report.log >= self.floor.log

    def may_have_applied(self, index: int) -> bool:
        """Return whether this node may have applied an entry, and acted on it, in the time that it has forgotten."""
        if self.cause is not Cause.OLD_FILES:
            return False
        if self.floor is None:
            return self.is_silent
        _, floor_index = self.floor.log
        return index <= floor_index

    # ------------------------------------------------------------ finding a floor

    def asks_leader(self, now: float) -> bool:
        """Return whether to ask the leader for the read READ_CONTEXT now.

        The leader confirms a read by a round of heartbeats, so asking at each heartbeat would never end.
        """
        if not self.is_silent or now < self._next_read_at:
            return False
        self._next_read_at = now + limits.READ_RETRY_MS / 1_000
        return True

    def confirmed(self, term: int, index: int) -> None:
        """Take the floor from the response of a term's leader to the read READ_CONTEXT."""
        if self.is_silent:
            self._start_catching_up(Floor(term, (term, index)))

    def hear(self, node_id: int, term: int, log: tuple[int, int]) -> None:
        """Note that a peer is in this term, and that its log reaches at least this term and index."""
        self._reports[node_id] = self._reports.get(node_id, _NO_PROMISES).raised_to(Floor(term, log))

    def hear_voters(self, node_id: int, voters: Set[int]) -> None:
        """Note which nodes vote or are to be promoted, according to a peer or to this node."""
        self._voters[node_id] = voters

    def forget_removed(self, present: Set[int]) -> None:
        """Stop waiting for the voters that others have named, and that have left the cluster since."""
        self._voters = {node_id: voters & present for node_id, voters in self._voters.items()}

    def raise_floor_term(self, term: int) -> None:
        """Assume that the node may have voted in all terms up to this one. The guard must have a floor."""
        assert self.floor is not None
        self.floor = Floor(term, self.floor.log)

    def advance(self, own_id: int, voters: Set[int]) -> bool:
        """Enter the next stages if they are due, and return whether the guard has just stopped being active."""
        if not self.is_active:
            return False
        if self.is_silent and voters and self.trusts_reports:
            self._take_floor_from_reports(own_id, voters)
        if self.floor is not None and self._end_of_log() >= self.floor.log:
            self.stage = Stage.CAUGHT_UP
        elif self._is_trusted:
            self.end()
        return not self.is_active

    def _take_floor_from_reports(self, own_id: int, voters: Set[int]) -> None:
        """Leave the silent stage if all other voters have reported.

        Old files may lack voters that joined later, so every voter counts that any node has named. After a reboot, the
        files are trusted if only excused voters have not reported.
        """
        other_voters = set(voters).union(self.awaited_ids, *self._voters.values()) - {own_id}
        if missing := other_voters - self._reports.keys():
            if missing <= self.excused_ids:
                self.trust_files()
            return
        floor = _NO_PROMISES
        for voter in other_voters:
            floor = floor.raised_to(self._reports[voter])
        self._start_catching_up(floor)

    def _start_catching_up(self, floor: Floor) -> None:
        self.on_silence_end()
        self.stage = Stage.CATCHING_UP
        self.floor = floor

    def _end_of_log(self) -> tuple[int, int]:
        """Return the term and index of this node's last entry."""
        last_index = self._log.last_index()
        return self._log.term(last_index) or 0, last_index

    # ------------------------------------------------------------ the filter

    def lets_in(self, message: Message) -> bool:
        """Return whether the core may receive a message. A pre-vote also counts as a report of its sender."""
        if message.kind == MessageKind.PRE_VOTE:
            self.hear(message.source, message.term - 1, (message.log_term, message.index))
        if self.stage is Stage.OFF:
            return True
        if message.kind in (MessageKind.PRE_VOTE, MessageKind.VOTE):
            return self._may_consider(message)
        return not (self.is_active and _begins_own_election(message))

    def _may_consider(self, request: Message) -> bool:
        """Return whether granting a vote or a pre-vote would break no forgotten promise."""
        if self.floor is None:
            return False
        if request.kind == MessageKind.VOTE and request.term <= self.floor.term:
            return False
        if self.stage is Stage.CAUGHT_UP:
            return True  # The core compares the candidate's log with this node's, which reaches the floor.
        return (request.log_term, request.index) >= self.floor.log

    def lets_out(self, message: Message) -> bool:
        """Return whether a message of the core may be sent. A silent node acknowledges nothing."""
        if message.kind == MessageKind.APPEND_RESPONSE and not message.reject:
            self._unconfirmed_since = math.inf
        return not (message.kind in _ACKNOWLEDGEMENTS and self.is_silent)

    def check_heartbeat(self, heartbeat: Message, applied: int, now: float) -> tuple[Message, bool]:
        """Return a heartbeat that is safe for the core, and whether its leader counts on entries that are lost here.

        A heartbeat commits the entries that the leader believes this node to have. After a rollback, the node may have
        other entries at those indexes. Only an entry of the leader's own term is sure to be the leader's. This check
        runs in every stage, because it also finds the rollbacks that no mark has shown.
        """
        if heartbeat.commit <= applied or self._log.term(heartbeat.commit) == heartbeat.term:
            self._unconfirmed_since = math.inf
            return heartbeat, False
        self._unconfirmed_since = min(self._unconfirmed_since, now)
        has_lost = heartbeat.commit > self._log.last_index() or now - self._unconfirmed_since > self._stall_s
        if has_lost:
            self.hear(heartbeat.source, heartbeat.term, (heartbeat.term, heartbeat.commit))
        return replace(heartbeat, commit=0), has_lost


def _begins_own_election(message: Message) -> bool:
    """Return whether a message would make its receiver a candidate."""
    if message.kind == MessageKind.PRE_VOTE_RESPONSE:
        return not message.reject
    return message.kind == MessageKind.TIMEOUT_NOW
