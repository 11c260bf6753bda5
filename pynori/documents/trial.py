"""Has the writer execute a batch and roll it back, so that no condition of a write is implemented twice."""

from __future__ import annotations

from pynori.documents.database import Batch, Database
from pynori.documents.kinds import Kind
from pynori.errors import InvalidArgument


async def try_batch(database: Database, batch: Batch) -> None:
    """Raise what the writer would raise for a batch, after all writes that it has now. The batch is used up."""
    batch.extend(Kind.NOTE, "trial", b"", grows=False)  # the writer always refuses this last command
    last_position = len(batch) - 1
    try:
        await database.submit_here(batch)
    except InvalidArgument as error:
        if getattr(error.__cause__, "command_index", None) != last_position:
            raise
