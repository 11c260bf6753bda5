"""The marks by which a task recognizes the documents that it has written.

A task stores its mark in a document's metadata, bound to the id. Programs and the Studio copy metadata along when they
clone a document, and the clone must not pass for the task's.
"""

from __future__ import annotations

import zlib
from typing import Final

from pynori.text.filters import lower

ETL_MARK: Final = "Etl-Task"  # in the metadata. A move to another collection ends it.


def bind_mark(mark: str, id: str) -> str:
    """Return what a task with this mark stores in the document with this id."""
    return f"{mark}-{zlib.crc32(lower(id).encode(errors='replace')):08x}"


def read_mark(stored: object, id: str) -> str | None:
    """Return the mark of the task that has stored a value in the document with this id, or None if no task has."""
    if not isinstance(stored, str):
        return None
    mark = stored.rpartition("-")[0]
    return mark if bind_mark(mark, id) == stored else None
