"""Tests whether a batch would succeed, by having the writer execute it and roll it back.

The batch gets a last command that always fails. If that is the one which is refused, all the others have passed. The
conditions of a write thus need no second implementation outside the writer.
"""

from __future__ import annotations

from pynori_core.writer import copy_batch, refusal_name

from pynori.documents.database import Batch, Database
from pynori.documents.kinds import Kind
from pynori.errors import InvalidArgument


async def try_batch(database: Database, batch: Batch, released_lock: bytes = b"", claims: bytes = b"") -> bool:
    """Raise the error that writing a batch would raise after all pending writes. The batch cannot be reused.

    Return whether it would give a document a new unique value.
    `released_lock` names the lock that the batch itself has in a shard, and `claims` are as for `copy_batch`.
    """
    batch.extend(Kind.NOTE, "trial", b"", grows=False)  # the writer always refuses this last command
    if released_lock or claims:
        batch = copy_batch(batch, released_lock, claims)
    last_position = len(batch) - 1
    try:
        await database.submit_here(batch)
    except InvalidArgument as error:
        if getattr(error.__cause__, "command_index", None) != last_position:
            raise
        return refusal_name(error.__cause__) == "after_taking"
    raise AssertionError("the writer refuses every trial")
