"""What a member of a strong database needs from its node."""

from __future__ import annotations

from typing import Any, NamedTuple

from pynori.errors import Unavailable
from pynori.strong.messages import Head, Pending


class NeedsCopy(Unavailable):
    """The sequence cannot bring the files of an instance up to date, so they must be copied from another one."""

    code = "needs_copy"


class SequenceEnded(Unavailable):
    """The database has been converted or deleted, and this node has not followed that yet."""

    code = "sequence_ended"


class Decision(NamedTuple):
    """Whether the condition of a pending commit holds. `result` is for the caller who has stated the condition."""

    holds: bool
    result: Any = None


class MemberHost:
    """The surroundings of one member. These defaults are those of a member without a cluster."""

    def has_record(self, record_index: int) -> bool:
        """Return whether the instance follows the database's record of this raft index, or a later one."""
        return True

    async def wait_for_record(self, record_index: int) -> None:
        """Return when `has_record` is true."""

    async def decide(self, pending: Pending) -> Decision | None:
        """Return the one decision that all members get for a pending commit, or None if a later one has replaced it."""
        raise Unavailable("only a cluster can decide the condition of a commit")

    def request_copy(self) -> None:
        """Replace the files of this instance by a copy of another one. It is called again until that is done."""

    def note_lag(self, is_lagging: bool) -> None:
        """Take note that the writer has begun, or has ceased, to lag the agreed commits. It should then not lead."""

    def note_head(self, head: Head, position: int) -> bool:
        """Take the state of the sequence and the position of this instance. Return False to get them again soon."""
        return True
