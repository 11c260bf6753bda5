"""Counts a query's memory against its database's limit.

Code that builds something whose size grows with the data calls `hold` or `borrow` with an estimate from the constants
here. These find the query's account through the job of the current thread, and do nothing if it has no limit. When the
limit is exceeded, they raise the error of `Account.hold`.
"""

from __future__ import annotations

from typing import Final

from pynori.runtime.scheduling import jobs
from pynori.runtime.scheduling.query_memory import Account, Loan

ENTRY_SIZE_BYTES: Final = 8  # of an entry in a set, or of its number in a column
ORDERED_SIZE_BYTES: Final = 64  # of an entry while it is sorted
VALUE_SIZE_BYTES: Final = 128  # of a value in a list, set or dictionary of Python, without its text
DOCUMENT_SIZE_BYTES_MIN: Final = 4096  # Smaller documents are not counted, since a batch of them is small too.
# Batches grow only while they use at most 1/32 of the limit. The next is eight times larger, and two are alive at a
# time, so together they stay within half of it.
GROWTH_SHARE: Final = 32


def hold(size_bytes: int) -> None:
    """Count bytes until the query ends."""
    if (account := _account()) is not None:
        account.hold(size_bytes)


def borrow(size_bytes: int) -> Loan | None:
    """Count bytes for as long as the returned object is alive."""
    return None if (account := _account()) is None else Loan(account, size_bytes)


def is_limited() -> bool:
    return _account() is not None


def lets_batches_grow() -> bool:
    """Return whether the documents now in memory leave room for a larger batch."""
    return (account := _account()) is None or account.lent_bytes <= account.size_bytes_max // GROWTH_SHARE


def _account() -> Account | None:
    return None if (job := jobs.current()) is None else job.memory
