"""What a query counts against its database's limit of memory: whatever grows with the data, by estimated sizes.

The calls find the account through the job of their thread, and do nothing without one. They raise as `Account.hold`.
"""

from __future__ import annotations

from typing import Final

from pynori.runtime.scheduling import jobs
from pynori.runtime.scheduling.query_memory import Account, Loan

ENTRY_SIZE_BYTES: Final = 8  # of an entry in a set, or of its number in a column
ORDERED_SIZE_BYTES: Final = 64  # of an entry while it is sorted
VALUE_SIZE_BYTES: Final = 128  # of a value in a list, set or dictionary of Python, without its text
DOCUMENT_SIZE_BYTES_MIN: Final = 4096  # a batch of smaller documents is too small to count
GROWTH_SHARE: Final = 32  # a batch grows eightfold, and two are alive at a time: together at most half of the limit


def hold(size_bytes: int) -> None:
    """Count bytes until the query ends."""
    if (account := _account()) is not None:
        account.hold(size_bytes)


def borrow(size_bytes: int) -> Loan | None:
    """Count bytes as long as the result lives."""
    return None if (account := _account()) is None else Loan(account, size_bytes)


def is_limited() -> bool:
    return _account() is not None


def lets_batches_grow() -> bool:
    """Whether the documents at hand leave room for a larger batch."""
    return (account := _account()) is None or account.lent_bytes <= account.size_bytes_max // GROWTH_SHARE


def _account() -> Account | None:
    return None if (job := jobs.current()) is None else job.memory
