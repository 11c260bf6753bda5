"""Tells the indexes that have read a database's present files from those that have read other files with its id.

When an older copy is put over a folder, the indexes of the newer state stay. Their etags prove nothing, because the
copy gives them out again, and a program may write long before it opens an index. So each time that a program opens the
indexes of a folder, it begins a *run* with a random number. It stores that in the database, and then in each index
before the index moves on. The number goes back with the documents, and an index that has another one is built again.

A server begins no runs, because it opens the indexes before it accepts a write, and judges the age of its files itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from pynori_core.documents import Batch

from pynori.runtime.system.rand import SystemRand

if TYPE_CHECKING:
    from pynori.documents.database import Database

# The names of two positions of the database. Both are 0 until a run has begun.
_PRESENT: Final = "indexes/run"
_PREVIOUS: Final = "indexes/previous run"
_NUMBERS_END: Final = 2**63


def present_run(database: Database) -> int:
    return database.position(_PRESENT)


def knows_run(database: Database, run: int) -> bool:
    """Return whether an index of this run has read only what the database's files have had.

    The previous run counts, because a crash may have come before the indexes got the present one.
    """
    return run in (database.position(_PRESENT), database.position(_PREVIOUS))


async def begin_run(database: Database) -> None:
    """Store the number of a new run in the database. Raises: PynoriError."""
    batch = Batch()
    batch.set_position(_PREVIOUS, present_run(database))
    batch.set_position(_PRESENT, 1 + SystemRand().below(_NUMBERS_END - 1))
    await database.submit_here(batch, is_accepted=True)
