"""Limits the memory that requests hold together. One budget is for large request bodies, and one for large responses.

Each request has a *claim* on a budget. It counts the bytes that the request holds, not those that it announces, so a
slow client takes no more than it has sent. The *owner* of a claim is its database, and one owner may use half of a
budget.

Requests that each hold a part of what they need could fill the budget and wait for each other forever. So one claim at
a time has the *overdraft*: it is not counted, and may grow up to the size limit of its request.

Invariant: while a claim waits, another one has the overdraft. Everything here belongs to the event loop.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable

from pynori.errors import Overloaded
from pynori.letters import to_lower
from pynori.limits import BUDGET_FREE_SIZE_BYTES, BUDGET_WAIT_MS_MAX, MIB


class Budget:
    """A number of bytes that claims share. `what` names the things that they hold, for error messages."""

    def __init__(self, size_bytes: int, what: str, wait_ms: int = BUDGET_WAIT_MS_MAX) -> None:
        self.size_bytes = size_bytes
        self.wait_ms = wait_ms
        self.held_bytes = 0  # without the overdraft
        self.overdraft: Claim | None = None
        self.waiting: dict[Claim, Callable[[], None]] = {}  # with the call that wakes each; the oldest first
        self._what = what
        self._held = Counter[str]()  # by owner
        self._shared_bytes = 0  # the sum of `_held`, in which each owner counts for at most half of the budget

    def fits(self, owner: str, more_bytes: int) -> bool:
        """Whether so many more bytes stay within the budget, and within the owner's half."""
        return more_bytes <= min(self.size_bytes - self._shared_bytes, self.size_bytes // 2 - self._held[owner])

    def can_wait(self, owner: str, more_bytes: int) -> bool:
        """Return whether a request may wait with this many bytes in memory. The limits are twice those of `fits`."""
        return more_bytes <= min(2 * self.size_bytes - self.held_bytes, self.size_bytes - self._held[owner])

    def count(self, owner: str, more_bytes: int) -> None:
        """Add bytes to those that an owner holds. A negative number releases them."""
        before = self._held[owner]
        half = self.size_bytes // 2
        self.held_bytes += more_bytes
        self._shared_bytes += min(before + more_bytes, half) - min(before, half)
        self._held[owner] += more_bytes
        if not self._held[owner]:
            del self._held[owner]

    def pass_on(self) -> None:
        """Grant the waiting claims that can now be granted, beginning with the owner that holds the least."""
        for claim in sorted(self.waiting, key=lambda waiter: self._held[waiter.owner]):
            if claim.grant():
                asyncio.get_running_loop().call_soon(self.waiting.pop(claim))

    def refusal(self, has_waited: bool) -> Overloaded:
        waited = f" for longer than BUDGET_WAIT_MS_MAX ({self.wait_ms})" if has_waited else ""
        return Overloaded(
            f"large {self._what} have filled their part of Memory.BudgetInMb ({self.size_bytes // MIB} MB, half of it "
            f"for one database){waited}. Retry the request later."
        )


class Claim:
    """The part of a budget that one request holds. The code that creates it must call `release`."""

    __slots__ = ("_counted_bytes", "_wanted_bytes", "budget", "owner")

    def __init__(self, budget: Budget, database_name: str) -> None:
        self.budget = budget
        self.owner = to_lower(database_name)
        self._counted_bytes = 0
        self._wanted_bytes = 0

    @property
    def is_waiting(self) -> bool:
        return self in self.budget.waiting

    def fits(self, size_bytes: int) -> bool:
        """Return whether the claim can have this size without the overdraft. Small sizes always fit."""
        return size_bytes <= BUDGET_FREE_SIZE_BYTES or self.budget.fits(self.owner, size_bytes - self._counted_bytes)

    def ask(self, size_bytes: int, wake: Callable[[], None], is_held: bool = True) -> bool:
        """Change the size of the claim. Return False if the request has to wait until `wake` is called.

        `is_held` means that the bytes are in memory already, so they count during the wait. Raises Overloaded if the
        budget is so far exceeded that the request may not even wait (see `Budget.can_wait`).
        """
        budget = self.budget
        held_before, overdraft_before = budget.held_bytes, budget.overdraft
        self._wanted_bytes = size_bytes
        if self.grant():
            budget.waiting.pop(self, None)
            if budget.held_bytes < held_before or budget.overdraft is not overdraft_before:
                budget.pass_on()  # Bytes or the overdraft may have become free.
            return True
        if is_held:
            if not self._counted_bytes and not budget.can_wait(self.owner, size_bytes):
                raise budget.refusal(has_waited=False)
            self._count(size_bytes)
        budget.waiting[self] = wake
        return False

    async def hold(self, size_bytes: int, is_held: bool = True) -> None:
        """Change the size as `ask` does, and wait until it is granted. A timeout raises Overloaded too."""
        granted = asyncio.Event()
        if not self.ask(size_bytes, granted.set, is_held):
            try:
                async with asyncio.timeout(self.budget.wait_ms / 1_000):
                    await granted.wait()
            except TimeoutError:
                raise self.budget.refusal(has_waited=True) from None

    def release(self) -> None:
        """Give back all bytes of the claim, and stop waiting."""
        self.ask(0, lambda: None)

    def grant(self) -> bool:
        """Take the requested size from the budget or as the overdraft. Return False if neither is possible."""
        budget = self.budget
        if self.fits(self._wanted_bytes):
            self._count(self._wanted_bytes)
            if budget.overdraft is self:
                budget.overdraft = None
        elif budget.overdraft in (None, self):
            self._count(0)
            budget.overdraft = self
        else:
            return False
        return True

    def _count(self, size_bytes: int) -> None:
        self.budget.count(self.owner, size_bytes - self._counted_bytes)
        self._counted_bytes = size_bytes
