"""The interface through which the engine of `pynori_core.keyvalue` calls Python.

The engine itself appends, commits, applies and reads while a shard has a working leader. It calls back for everything
else, such as a missing leader, logs that differ, a lost frame or a failed disk. A *frame* is one network message to a
peer, and consists of *records*, each of which concerns one shard. DESIGN.md describes both sides.
"""

from __future__ import annotations

from typing import Protocol

from pynori_core.base import EngineError
from pynori_core.keyvalue import Call, Follower, Group, Peer


class Callbacks(Protocol):
    """All that the engine calls on its `control`. `pynori.keyvalue.control.Control` implements it.

    Each method runs on the event loop, in the middle of a step of the engine, and may call the engine again. One that
    raises an EngineError while a record is taken, or an entry is applied, halts that group.
    """

    # ------------------------------------------------------------ groups and their logs

    def open_group(self, shard: int) -> Group:
        """Load a shard at its first use, and put it into `Engine.groups`."""

    def follow(self, group: Group, peer: Peer, term: int) -> bool:
        """Handle a peer that acts as the leader of `term`. Return whether the engine should process its record."""

    def reject_append(self, group: Group, previous_index: int, previous_term: int) -> None:
        """Tell the leader that this log lacks the entry before its append."""

    def cut_log(self, group: Group, index: int) -> None:
        """Remove the entries from an index on. They are not committed, and the leader has others."""

    def needs_snapshot(self, follower: Follower) -> None:
        """Arrange a snapshot for a follower whose next entry has been truncated. The engine has paused the follower."""

    def apply_change(self, group: Group, entry: bytes) -> None:
        """Put a committed change of the membership into effect."""

    def applied(self, groups: list[Group]) -> None:
        """Tell the watches that these groups have applied entries in this turn."""

    def halt(self, group: Group, error: EngineError) -> None:
        """Stop a group whose files cannot be used, or, for an InvariantError, whose state contradicts Raft."""

    # ------------------------------------------------------------ calls

    def turn_away(self, call: Call) -> None:
        """Fail a new call, because the engine is closed or too many calls wait."""

    def park(self, group: Group, call: Call) -> None:
        """Keep a call of this node until its shard has a leader."""

    def seek_leader(self, group: Group) -> None:
        """Look for a leader, although no call waits for one."""

    def admit(self, group: Group, call: Call) -> bool:
        """Decide whether the leader appends a write that is a retry, or that arrives while writes are restricted.

        If the result is False, this method has taken over the call, and completes, fails or redirects it.
        """

    def redirect(self, group: Group, call: Call, is_void: bool) -> None:
        """Give a call back to the node that made it. `is_void` says that this attempt has certainly had no effect."""

    def defer(self, group: Group, call: Call) -> None:
        """Let a read wait for an entry that decides whether its key has expired."""

    def inspect(self, group: Group, query: bytes) -> bytes:
        """Return the outcome of a question about the members, for which a quorum has confirmed the term."""

    def query_failed(self, group: Group, call: Call, error: Exception) -> None:
        """Handle an exception of a query: repeat the query if it only had to wait for the disk, or else fail it."""

    def fail(self, call: Call, error: Exception) -> None:
        """End a call with an error."""

    def callback_failed(self, error: Exception) -> None:
        """Report that the `done` of a call has raised."""

    # ------------------------------------------------------------ peers

    def meet(self, peer: Peer, session: int) -> None:
        """Switch to a peer's new session, because a frame has come from a different process than the last one."""

    def repair(self, peer: Peer, is_restarted: bool, is_heard: bool) -> None:
        """Resend everything unacknowledged to a peer that has restarted or come back, or after a frame was lost.

        `is_heard` means that the peer's frame confirms a new frame of ours, so both directions of the link work.
        """

    def take_message(self, peer: Peer, shard: int, data: bytes) -> None:
        """Handle a message of `pynori.keyvalue.messages`, or raise ValueError if it is malformed."""

    def flags_changed(self) -> None:
        """Act on new flags of a peer."""

    def entries_dropped(self, peer: Peer) -> None:
        """Note that a leader's entries were dropped while the disk was stalled, so that it is asked to resend them."""

    # ------------------------------------------------------------ the disk and the timer

    def write_failed(self, error: EngineError) -> None:
        """Act on a batch that the disk has refused. The engine offers it again in each turn."""

    def wake(self) -> None:
        """Run the timer at its fast rate, because there is work."""
