"""Reads what the imports of earlier releases have left beside their files. `importer/FORMAT.md` lists the versions."""

from __future__ import annotations

import re
from itertools import islice
from typing import Final

from msgspec.structs import replace

from pynori.importer.state import STATE_VERSION, State

_STRING: Final = r'"(?:[^"\\]|\\.)*"'
_UNMARKED_ENTRY_START: Final = re.compile(rf'\s*\{{\s*"line":\s*\d+,\s*"reason":\s*{_STRING},\s*"row":\s*["{{]')


def upgrade_state(found: State, fresh: State, document_count: int) -> State | None:
    """Return a stored state in the present version, or None if it cannot be of this import.

    What its version did not record is taken from `fresh`, the state with which the import would begin otherwise.
    """
    if found.version == 1:
        return _upgrade_first_version(found, fresh, document_count)
    if found.version == 2:
        found.version = STATE_VERSION
        found.file_identity = fresh.file_identity
    return found


def _upgrade_first_version(found: State, fresh: State, document_count: int) -> State | None:
    """It had no ledger, and knew its database only by name. That must have at least the documents that were stored."""
    if document_count < max(found.stored, 1):
        return None
    return replace(
        fresh, target=found.target, file_size_bytes=found.file_size_bytes, file_modified_ns=found.file_modified_ns,
        rows=found.rows, rows_without_ledger=found.rows, ranges=found.ranges,
    )  # fmt: skip


def reserved_ids(state: State, prefix: str, count: int) -> list[str]:
    """Return the ids under which version 1 may have sent the first rows that it has not confirmed."""
    ids = (f"{prefix}{number}-{tag}" for first, last, tag in state.ranges for number in range(first, last + 1))
    return list(islice(ids, count))


def begins_with_unmarked_rejection(sample: str) -> bool:
    """Whether a text begins like a file of rejected rows from before 0.5.0, whose entries lack `@rejected`."""
    return _UNMARKED_ENTRY_START.match(sample) is not None
