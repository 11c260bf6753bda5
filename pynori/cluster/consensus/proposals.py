"""Tracks the commands that this process has proposed, until each is applied or its wait times out.

Each proposal has a number, and is complete when the entry with that number is applied on this node. That works the same
on a leader and on a follower, whose Raft core forwards it. A proposal is *fresh* until the core has taken it. If it may
have been lost after that, it becomes fresh again and is repeated (see `entries.py`).

Without a leader, a proposal waits for one. The timeout is the same for all, so they expire in the order of their
numbers, and one timer serves them all.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any

from pynori import limits
from pynori.cluster.commands.table import COMMANDS
from pynori.cluster.commands.view import Fields
from pynori.cluster.consensus.entries import Proposal, encode_proposal
from pynori.errors import LimitExceeded, NoLeader, OutcomeNotKnown, Overloaded, PynoriError
from pynori.protocol.hello import PROTOCOL

Agreed = tuple[int, Any]  # raft index of the command, and what it returned


def _check_size(size_bytes: int, fields: Fields) -> None:
    """Raise LimitExceeded if a proposal of `size_bytes` for a command with these fields is too large.

    The bases of a transaction have a limit of their own. The server adds them, so a client cannot allow for their size.
    """
    bases_bytes = len(encode_proposal("bases")) + len(encode_proposal(fields["bases"])) if "bases" in fields else 0
    change_bytes = size_bytes - bases_bytes
    if change_bytes > limits.STATE_COMMAND_SIZE_BYTES_MAX:
        raise LimitExceeded(
            f"a change of {change_bytes} bytes exceeds STATE_COMMAND_SIZE_BYTES_MAX: "
            f"at most {limits.STATE_COMMAND_SIZE_BYTES_MAX} are allowed"
        )
    if bases_bytes > limits.STATE_CHECKS_SIZE_BYTES_MAX:
        raise LimitExceeded(
            f"the checks of a transaction have {bases_bytes} bytes and exceed STATE_CHECKS_SIZE_BYTES_MAX: "
            f"at most {limits.STATE_CHECKS_SIZE_BYTES_MAX} are allowed"
        )


class _Waiting:
    """A proposal that is not applied yet."""

    __slots__ = ("deadline", "future", "proposal", "sent_at")

    def __init__(self, proposal: Proposal, future: asyncio.Future[Agreed], deadline: float) -> None:
        self.proposal = proposal
        self.future = future
        self.deadline = deadline  # by the clock of the event loop
        self.sent_at = 0.0  # when the core took it last; 0: never


class Proposals:
    """The pending proposals of one process. It belongs to one event loop."""

    def __init__(self, process: int, wait_s: float) -> None:
        """`process` is a number that no other process has, and `wait_s` is the timeout of each proposal."""
        self._process = process
        self._wait_s = wait_s
        self._last_number = 0
        self._waiting: dict[int, _Waiting] = {}
        self._fresh: dict[int, bytes] = {}  # those that the core is to take, as data of entries
        self._timer: asyncio.TimerHandle | None = None  # due no later than the first deadline

    @property
    def has_any(self) -> bool:
        return bool(self._waiting)

    @property
    def fresh(self) -> list[bytes]:
        """The proposals that the core is to take next, encoded as the data of entries."""
        return [self._fresh[number] for number in self._next_numbers()]

    def _next_numbers(self) -> list[int]:
        """Return the first fresh proposals, as many as a leader accepts at once. A follower sends them in one frame."""
        numbers: list[int] = []
        size_bytes = 0
        for number, data in self._fresh.items():
            size_bytes += len(data)
            if numbers and size_bytes > limits.RAFT_UNCOMMITTED_BYTES_MAX:
                break
            numbers.append(number)
        return numbers

    # ------------------------------------------------------------ of the proposer

    def add(self, name: str, version: int, fields: Fields) -> int:
        """Queue a command for the core, and return the number of its proposal. Raises: Overloaded, LimitExceeded."""
        if len(self._waiting) >= limits.STATE_COMMANDS_WAITING_MAX:
            raise Overloaded(
                f"{limits.STATE_COMMANDS_WAITING_MAX} changes are already waiting (STATE_COMMANDS_WAITING_MAX)"
            )
        self._last_number = number = self._last_number + 1
        proposal = Proposal(self._process, number, 0, COMMANDS[(name, version)].name, version, dict(fields), PROTOCOL)
        data = encode_proposal(proposal)
        if len(data) > limits.STATE_COMMAND_SIZE_BYTES_MAX:
            _check_size(len(data), fields["fields"] if name == "once" else fields)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._wait_s
        self._waiting[number] = _Waiting(proposal, loop.create_future(), deadline)
        self._fresh[number] = data
        if self._timer is None:
            self._timer = loop.call_at(deadline, self._expire, deadline)
        return number

    async def result(self, number: int) -> Agreed:
        """Wait for a proposal, and return its raft index and its result.

        Raises: the command's own error; NoLeader; OutcomeNotKnown if the command may or may not be applied.
        """
        try:
            return await self._waiting[number].future
        finally:
            self._waiting.pop(number, None)
            self._fresh.pop(number, None)
            if not self._waiting and self._timer is not None:
                self._timer.cancel()
                self._timer = None

    def _expire(self, due: float) -> None:
        """Fail the proposals whose time is up, and set the timer for the next one."""
        loop = asyncio.get_running_loop()
        now = max(due, loop.time())  # a timer may fire slightly early
        self._timer = None
        for number, waiting in self._waiting.items():
            if waiting.deadline > now:
                self._timer = loop.call_at(waiting.deadline, self._expire, waiting.deadline)
                return
            if not waiting.future.done():
                self._fresh.pop(number, None)  # The core must not take it after its proposer is told that none did.
                waiting.future.set_exception(self._timeout_error(waiting))

    def _timeout_error(self, waiting: _Waiting) -> PynoriError:
        seconds = f"{self._wait_s:g} s"
        if not waiting.sent_at:
            return NoLeader(
                f"the cluster had no leader for {seconds}: nothing was changed. "
                "Check that a majority of its voting members can reach each other."
            )
        return OutcomeNotKnown(
            f"the cluster did not agree on '{waiting.proposal.name}' within {seconds} "
            "(Cluster.OperationTimeoutInSec); it is not known whether it will"
        )

    # ------------------------------------------------------------ of the driver

    def taken(self, now: float, applied_index: int) -> None:
        """Record that the core has taken the proposals in `fresh`.

        A repetition names the applied index of the first attempt. A later index would not prove that the attempt was
        lost, because the node may have skipped its entry by installing a snapshot.
        """
        for number in self._next_numbers():
            waiting = self._waiting[number]
            waiting.sent_at = now
            waiting.proposal.since = waiting.proposal.since or max(1, applied_index)
            del self._fresh[number]

    def repeat(self, until: float) -> None:
        """Make the proposals fresh again that the core took up to the time `until`, since they may have been lost."""
        for number, waiting in self._waiting.items():
            if waiting.sent_at and waiting.sent_at <= until and number not in self._fresh:
                self._fresh[number] = encode_proposal(waiting.proposal)

    def settle(self, results: Iterable[tuple[int, Agreed | Exception]]) -> None:
        """Pass on the results of commands that are applied and durable. Those of cancelled proposers are dropped."""
        for number, result in results:
            waiting = self._waiting.get(number)
            if waiting is None or waiting.future.done():
                continue
            if isinstance(result, Exception):
                waiting.future.set_exception(result)
            else:
                waiting.future.set_result(result)

    def give_up(self, reason: PynoriError) -> None:
        """Fail all pending proposals: with `reason` if the core never took one, and otherwise with OutcomeNotKnown."""
        for waiting in self._waiting.values():
            if waiting.future.done():
                continue
            if waiting.sent_at:
                message = f"{reason}; it is not known whether '{waiting.proposal.name}' will be applied"
                waiting.future.set_exception(OutcomeNotKnown(message))
            else:
                waiting.future.set_exception(reason)

    def fail(self, error: Exception) -> None:
        """Fail all pending proposals with this error, because the only node that could apply them has failed."""
        for waiting in self._waiting.values():
            if not waiting.future.done():
                waiting.future.set_exception(error)
