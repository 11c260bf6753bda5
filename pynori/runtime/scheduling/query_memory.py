"""Counts the memory that the queries of one database hold, and refuses what goes beyond its limit.

Each query has an `Account`. Bytes count there until the query ends, or, through a `Loan`, until that object is freed.
One lock guards all accounts of a database, so that two queries cannot both take the last bytes. It is reentrant,
because a loan ends in a finalizer, which may run while the thread holds the lock.
"""

from __future__ import annotations

import threading

from pynori.errors import LimitExceeded, Overloaded
from pynori.limits import MIB


class QueryMemory:
    """The limit and the open accounts of one database."""

    def __init__(self) -> None:
        self.size_bytes_max = 0  # 0: no limit, and nothing is counted
        self.refusals = 0
        self.accounts: set[Account] = set()
        self.lock = threading.RLock()

    @property
    def held_bytes(self) -> int:
        with self.lock:
            return sum(account.held_bytes for account in self.accounts.copy())

    def open(self) -> Account | None:
        """Return an account for a new query, which must close it. Return None if the database has no limit."""
        return Account(self) if self.size_bytes_max else None


class Account:
    """The memory that one query holds. It keeps the limit that was in force when the query began."""

    __slots__ = ("_memory", "held_bytes", "lent_bytes", "size_bytes_max")

    def __init__(self, memory: QueryMemory) -> None:
        self.size_bytes_max = memory.size_bytes_max
        self.held_bytes = 0
        self.lent_bytes = 0  # the part of them that loans hold
        self._memory = memory
        with memory.lock:
            memory.accounts.add(self)

    def hold(self, size_bytes: int) -> None:
        """Count bytes until the query ends.

        Raises LimitExceeded if this query alone exceeds the limit, and Overloaded if it would fit without the others.
        """
        with self._memory.lock:
            if self._memory.held_bytes + size_bytes <= self.size_bytes_max:
                self.held_bytes += size_bytes
                return
            self._memory.refusals += 1
        limit = f"Limits.MaxQueryMemoryInMb ({self.size_bytes_max // MIB})"
        advice = "or ask an operator to raise the limit."
        if self.held_bytes + size_bytes > self.size_bytes_max:
            raise LimitExceeded(f"the query needs more memory than {limit}. Narrow it, use a smaller page, {advice}")
        raise Overloaded(f"the running queries of this database hold {limit}. Retry the query later, {advice}")

    def close(self) -> None:
        with self._memory.lock:
            self._memory.accounts.discard(self)


class Loan:
    """Bytes that count as long as this object lives. Raises: as `Account.hold`."""

    __slots__ = ("_account", "_size_bytes")

    def __init__(self, account: Account, size_bytes: int) -> None:
        self._account = account
        self._size_bytes = 0  # so that `__del__` gives nothing back if `hold` raises
        account.hold(size_bytes)
        with account._memory.lock:
            account.lent_bytes += size_bytes
        self._size_bytes = size_bytes

    def __del__(self) -> None:
        with self._account._memory.lock:
            self._account.held_bytes -= self._size_bytes
            self._account.lent_bytes -= self._size_bytes
