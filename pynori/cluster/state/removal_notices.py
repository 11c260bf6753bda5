"""Decides whether a node believes another one that says that it was removed from the cluster.

A node whose leader is alive would hear of a real removal from that leader, or lose it within an election. So a peer
that goes on saying so beside a live leader has been re-formed by mistake. It is a *rival*, and is not believed again,
also not during a later election. Times are seconds of the event loop.
"""

from __future__ import annotations


class RemovalNotices:
    """The notices that one member of one cluster has got."""

    def __init__(self, patience_s: float) -> None:
        """patience_s: longer than a removed node can go on hearing a leader."""
        self._patience_s = patience_s
        self._first_at: dict[int, float] = {}  # by raft id of the sender
        self._last_at: dict[int, float] = {}
        self._rivals: set[int] = set()

    def believes(self, sender: int, live_leader: int, now: float) -> bool:
        """Take a notice, and return whether this node is to leave. live_leader: 0 if it hears none and is none."""
        first_at = self._first_at.setdefault(sender, now)
        self._last_at[sender] = now
        if live_leader not in (0, sender) and now - first_at > self._patience_s:
            self._rivals.add(sender)
        return sender not in self._rivals and live_leader in (0, sender)

    def rivals(self, now: float) -> list[int]:
        """Return the raft ids of the rivals that are still running."""
        return sorted(sender for sender in self._rivals if now - self._last_at[sender] < self._patience_s)
