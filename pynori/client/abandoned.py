"""Keeps a write whose caller was interrupted, as by Ctrl-C, from overtaking later requests.

**Invariant:** a node is asked for the outcome of such a write before it gets another request of this client. That
voids the write if it has not arrived. The interrupted call itself asks nothing, so it ends at once.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from pynori.client.node import Call, Reply
from pynori.documents.wire import NOT_STORED, STORED


@dataclass(eq=False, slots=True)
class AbandonedWrite:
    question: Call  # for its outcome
    asked_urls: set[str] = field(default_factory=set)  # of the nodes that have responded without knowing it


def tells_outcome(reply: Reply) -> bool:
    """Return whether no other node needs to be asked."""
    return reply.status < 300 and reply.json().get("Outcome") in (STORED, NOT_STORED)
