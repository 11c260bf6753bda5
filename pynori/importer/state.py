"""The content of `FILE.import-state.json`. FORMAT.md describes it, and `resume.py` keeps it."""

from __future__ import annotations

import msgspec

STATE_VERSION = 3


class State(msgspec.Struct):
    """Which import it is, and how far it has come."""

    target: str
    file_size_bytes: int
    file_modified_ns: int
    rows: int = 0  # rows that are confirmed, rejected or empty
    stored: int = 0
    rejected: int = 0
    rejected_size_bytes: int = 0  # not used
    ranges: list[tuple[int, int, str]] = []  # numbers and node tag of ids that are reserved for the next rows
    version: int = 1
    address: str = ""
    database_id: str = ""
    options: str = ""  # their digest
    last_id: str = ""  # of the document that was confirmed last
    refused: dict[int, str] = {}  # the server's reason, by the index of the row
    rows_without_ledger: int = 0  # the first rows, which are stored although the ledger lacks their ids
    file_identity: str = ""  # as `Place` has it
