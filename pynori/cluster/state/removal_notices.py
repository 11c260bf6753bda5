"""Decides whether a node believes a *removal notice*, in which another node says that it was removed from the cluster.

A notice may be wrong, because its sender may have been re-formed by mistake (`reforming.py`). A node whose leader is
alive would hear of a real removal from that leader, or lose the leader within an election. So a peer that keeps sending
notices while the leader is alive is a *rival*, and is never believed. Without a leader, a node believes the notices
once the voters that have sent none cannot elect one: at once if they are too few, and after a wait if too few of them
can be reached.

If the removed nodes all start only after the re-formation, they are the majority that was given up, and must not form a
cluster again. So a node that gets a notice before it has known a leader asks its peers. It believes the notice unless
one of them has *run on*, which means that it had a leader before its own first notice.

Times are seconds of the event loop.
"""

from __future__ import annotations

from collections.abc import Set

from pynori.cluster.model.topology import quorum


class RemovalNotices:
    """The notices that one member of one cluster has got."""

    def __init__(self, patience_s: float) -> None:
        """`patience_s` must be longer than a removed node can go on hearing a leader, and than an election takes."""
        self._patience_s = patience_s
        self._first_at: dict[int, float] = {}  # by raft id of the sender
        self._last_at: dict[int, float] = {}
        self.known_rivals: frozenset[int] = frozenset()  # also those of earlier runs
        self.came_before_leader = False  # the first notice since the start came before any leader was known

    @property
    def has_any(self) -> bool:
        """Whether a notice has come since the start."""
        return bool(self._first_at)

    def believes(self, sender: int, live_leader: int, voters: Set[int], reached: Set[int], now: float) -> bool:
        """Record a notice, and return whether this node should leave the cluster.

        `live_leader` is the leader that this node hears or is, or 0. `reached` has this node and those that it has a
        channel to.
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
