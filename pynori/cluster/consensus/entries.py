"""The format of a command in the Raft log, and the detection of commands that were proposed twice.

A proposal can get lost on its way to the leader, and its proposer cannot tell. So the proposer sends it again under the
same number, and every node skips a proposal that it has already applied. For that, each node keeps a *mark* (index,
proposer, number) of each command in the last RAFT_REPEAT_WINDOW entries. A repeated proposal also says how far its
proposer had applied the log, which shows whether the first attempt could lie before that window.

The marks follow from the log alone, so all nodes skip the same entries. A snapshot includes them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Any

import msgspec

from pynori import limits
from pynori.cluster.raft.types import Entry, EntryKind

Mark = tuple[int, int, int]  # index, proposer, number


class Proposal(msgspec.Struct, array_like=True):
    """The data of an entry: a command, and who has proposed it."""

    proposer: int  # a number of the process that proposes
    number: int  # of the proposal, within that process
    since: int  # 0 in the first attempt; in a repetition, the proposer's applied index at the first attempt
    name: str  # of the command
    version: int
    fields: dict[str, Any]
    protocol: int = 0  # of the proposer, which decides what the command means; 0 in an entry without the number


encode_proposal = msgspec.msgpack.Encoder().encode
decode_proposal = msgspec.msgpack.Decoder(Proposal).decode


class Recent:
    """The marks of the commands in the last RAFT_REPEAT_WINDOW applied entries."""

    __slots__ = ("_known", "_marks")

    def __init__(self, marks: Iterable[Mark] = ()) -> None:
        self._marks: deque[Mark] = deque()
        self._known: set[tuple[int, int]] = set()  # proposer and number of each mark, for look-up
        for mark in marks:
            self.add(*mark)

    def add(self, index: int, proposer: int, number: int) -> None:
        """Record an applied command, and drop the marks that have left the window."""
        marks, proposals = self._marks, self._known
        while marks and marks[0][0] < index - limits.RAFT_REPEAT_WINDOW:
            _, old_proposer, old_number = marks.popleft()
            proposals.discard((old_proposer, old_number))
        marks.append((index, proposer, number))
        proposals.add((proposer, number))

    def was_applied(self, proposal: Proposal) -> bool:
        return (proposal.proposer, proposal.number) in self._known

    @staticmethod
    def is_too_old(proposal: Proposal, index: int) -> bool:
        """Return whether an earlier attempt of a repeated proposal may have been applied before the window begins."""
        return index - proposal.since > limits.RAFT_REPEAT_WINDOW


def marks_of(entries: Iterable[Entry], until: int) -> list[Mark]:
    """Return the marks of the commands among `entries`, up to the index `until`."""
    marks = []
    for entry in entries:
        if entry.kind == EntryKind.NORMAL and entry.data and entry.index <= until:
            proposal = decode_proposal(entry.data)
            marks.append((entry.index, proposal.proposer, proposal.number))
    return marks
