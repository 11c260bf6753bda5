"""Keeps a node whose files may be an old copy from breaking promises that it has forgotten: votes and acknowledgements.

Such a node goes through two steps.

1. It counts for no majority, until it knows a *floor* that is above all it can have promised. A leader gives one by
   confirming a read without this node. Or it is the highest of the logs and terms that all others have named, in their
   hellos or pre-votes, who vote or are about to as far as any of them knows. So a whole cluster can start from copies.
2. It follows a leader again. But it votes only for a log that reaches the floor, in a later term, and stands for
   election only when its own log does.

The guard filters the messages of the core, which knows nothing of it. Times are seconds of the event loop.
"""

from __future__ import annotations

import math
from collections.abc import Set
from dataclasses import dataclass, replace

from pynori import limits
from pynori.cluster.raft.storage import Storage
from pynori.cluster.raft.types import Message, MessageKind

READ_CONTEXT = b"floor"
# Skipped by a node that votes although nobody has confirmed its files. New entries then differ by their terms from any
# that it has forgotten, so that a node which has those can tell.
UNCONFIRMED_TERMS = 1_000
_ACKNOWLEDGEMENTS = (MessageKind.APPEND_RESPONSE, MessageKind.HEARTBEAT_RESPONSE)


@dataclass(frozen=True, slots=True)
class Floor:
    term: int  # in which a forgotten vote may have been given
    log: tuple[int, int]  # term and index of an entry that may have been acknowledged


class VoteGuard:
    """The guard of one node. It does nothing until `begin`."""

    def __init__(self, log: Storage, stall_s: float) -> None:
        """stall_s: how long a leader may count on an entry that this node cannot confirm."""
        self.is_active = False
        self.is_certain = False  # the files are a copy, and the machine has not merely booted
        self.floor: Floor | None = None
        self._log = log
        self._stall_s = stall_s
        self.until = math.inf
        self._ask_at = -math.inf
        self._heard: dict[int, Floor] = {}  # by raft id, since this process started
        self._voters: dict[int, Set[int]] = {}  # by the raft id of who has named them
        self._unconfirmed_since = math.inf

    def begin(self, until: float = math.inf) -> None:
        """until: when a node that is only in doubt takes its files as they are."""
        self.floor = self.floor if self.is_active else None
        self.is_active = True
        self.is_certain = until == math.inf
        self.until = until

    def end(self) -> None:
        """Take the files as they are."""
        self.is_active = False
        self.floor = None

    @property
    def is_silent(self) -> bool:
        """Whether it is in step 1."""
        return self.is_active and self.floor is None

    def is_floor_held_by(self, node_id: int) -> bool:
        """Return whether a floor is known, and that node has told of a log that reaches it."""
        heard = self._heard.get(node_id)
        return self.floor is not None and heard is not None and heard.log >= self.floor.log

    def may_have_applied(self, index: int) -> bool:
        """Whether an entry may have been applied and acted on in the time that this node has forgotten."""
        return self.is_certain and (self.is_active if self.floor is None else index <= self.floor.log[1])

    def asks_leader(self, now: float) -> bool:
        """Whether it is time to ask for the read READ_CONTEXT. The leader confirms by a heartbeat, so not at each."""
        if not self.is_silent or now < self._ask_at:
            return False
        self._ask_at = now + limits.READ_RETRY_MS / 1_000
        return True

    def confirmed(self, term: int, index: int) -> None:
        """The leader of a term has answered the read READ_CONTEXT."""
        if self.is_silent:
            self.floor = Floor(term, (term, index))

    def hear(self, node_id: int, term: int, log: tuple[int, int]) -> None:
        """Another node is in this term, and its log reaches at least this term and index."""
        known = self._heard.get(node_id, Floor(0, (0, 0)))
        self._heard[node_id] = Floor(max(term, known.term), max(log, known.log))

    def hear_voters(self, node_id: int, voters: Set[int]) -> None:
        """A node, or this one, knows of these that vote or are to be promoted."""
        self._voters[node_id] = voters

    def forget_removed(self, present: Set[int]) -> None:
        """Stop waiting for the voters that others have named, and that have left the cluster since."""
        self._voters = {node_id: voters & present for node_id, voters in self._voters.items()}

    def look(self, own_id: int, voters: Set[int], now: float) -> bool:
        """Take the next step if it is due; returns whether the guard has just ended."""
        if not self.is_active:
            return False
        others = set(voters).union(*self._voters.values()) - {own_id}
        if self.floor is None and voters and others <= self._heard.keys():
            heard = [Floor(0, (0, 0)), *(self._heard[each] for each in others)]
            self.floor = Floor(max(each.term for each in heard), max(each.log for each in heard))
        last = self._log.last_index()
        if self.floor is not None and (self._log.term(last) or 0, last) >= self.floor.log:
            self.is_active = False
        elif now >= self.until:
            self.end()
        return not self.is_active

    def lets_in(self, message: Message) -> bool:
        kind, floor = message.kind, self.floor
        if kind == MessageKind.PRE_VOTE:
            self.hear(message.source, message.term - 1, (message.log_term, message.index))
        if floor is None and not self.is_active:
            return True
        if kind in (MessageKind.PRE_VOTE, MessageKind.VOTE):
            if floor is None or (kind == MessageKind.VOTE and message.term <= floor.term):
                return False
            return not self.is_active or (message.log_term, message.index) >= floor.log
        begins_election = kind == MessageKind.TIMEOUT_NOW or (
            kind == MessageKind.PRE_VOTE_RESPONSE and not message.reject
        )
        return not (begins_election and self.is_active)

    def lets_out(self, message: Message) -> bool:
        if message.kind == MessageKind.APPEND_RESPONSE and not message.reject:
            self._unconfirmed_since = math.inf
        return not (self.is_silent and message.kind in _ACKNOWLEDGEMENTS)

    def checked(self, heartbeat: Message, applied: int, now: float) -> tuple[Message, bool]:
        """A heartbeat that the core may take, and whether its leader counts on entries that this node has lost.

        A heartbeat commits what the leader believes to be here. That is sure only of an entry of the leader's own term.
        """
        if heartbeat.commit <= applied or self._log.term(heartbeat.commit) == heartbeat.term:
            self._unconfirmed_since = math.inf
            return heartbeat, False
        self._unconfirmed_since = min(self._unconfirmed_since, now)
        has_lost = heartbeat.commit > self._log.last_index() or now - self._unconfirmed_since > self._stall_s
        if has_lost:
            self.hear(heartbeat.source, heartbeat.term, (heartbeat.term, heartbeat.commit))
        return replace(heartbeat, commit=0), has_lost
