"""Confirms the counters and time series that a script on another shard has read (`documents/script_reads.py`).

Etags are each member's own, so such a check has a digest of the rows in their place. It is compared under the lock.
"""

from __future__ import annotations

from contextlib import closing

from pynori_core.writer import exported_extension_checks

from pynori.documents.database import Database
from pynori.documents.script_extensions import digest_of_rows
from pynori.errors import CounterMoved, with_our_errors
from pynori.sharding.parts import Part


@with_our_errors
def confirm_extensions(database: Database, part: Part) -> None:
    """Raise CounterMoved if a part expects other rows than are stored."""
    for id, kind, digest in exported_extension_checks(part.commands):
        with closing(database.snapshot()) as snapshot:
            if digest_of_rows(snapshot, id, kind) != digest:
                raise CounterMoved(f"a counter or time series of '{id}' has changed since it was read")
