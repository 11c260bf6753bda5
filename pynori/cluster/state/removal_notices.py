"""Decides whether a node believes another one that says that it was removed from the cluster.

The sender may have been re-formed by mistake. A node whose leader is alive would hear of a real removal from that
leader, or lose it within an election. So a peer that goes on saying so beside a live leader is a *rival*, and is never
believed. Without a leader, a node believes once the voters that have not said so cannot elect one: at once if they are
too few, and after a wait if too few of them can be reached.

Nodes that all start after a re-formation are the majority that was given up, and must not form again. So one that is
told before it has known a leader asks its peers, and believes unless one of them has *run on*: it had a leader when
it was first told. Times are seconds of the event loop.
"""

from __future__ import annotations

from collections.abc import Set

from pynori.cluster.model.topology import quorum


class RemovalNotices:
    """The notices that one member of one cluster has got."""

    def __init__(self, patience_s: float) -> None:
        """patience_s: longer than a removed node can go on hearing a leader, and than an election takes."""
        self._patience_s = patience_s
        self._first_at: dict[int, float] = {}  # by raft id of the sender
        self._last_at: dict[int, float] = {}
        self.known_rivals: frozenset[int] = frozenset()  # also those of earlier runs
        self.came_before_leader = False  # the first notice did, since the start

    @property
    def has_any(self) -> bool:
        """Whether a notice has come since the start."""
        return bool(self._first_at)

    def believes(self, sender: int, live_leader: int, voters: Set[int], reached: Set[int], now: float) -> bool:
        """Take a notice, and return whether this node is to leave.

        live_leader: 0 if it hears none and is none. reached: this node, and those to which it has a channel.
        """
        first_at = self._first_at.setdefault(sender, now)
        self._last_at[sender] = now
        has_waited = now - first_at > self._patience_s
        if live_leader not in (0, sender) and has_waited:
            self.known_rivals |= {sender}
        if sender in self.known_rivals:
            return False
        if live_leader:
            return live_leader == sender
        loyal = set(voters) - self._first_at.keys() - self.known_rivals
        return len(loyal & reached if has_waited else loyal) < quorum(len(voters))

    def rivals(self, now: float) -> list[int]:
        """Return the raft ids of the rivals that are still running."""
        running = {sender for sender, last_at in self._last_at.items() if now - last_at < self._patience_s}
        return sorted(running & self.known_rivals)
