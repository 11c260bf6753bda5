"""Stores what the planner has learned of a folder's queries, for programs that open it only briefly.

The file is only advice. One that cannot be read counts as empty, and a failure to write it is ignored.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec

from pynori.documents.scan_counts import ScanCount
from pynori.embed.folder_files import data_directory_of
from pynori.errors import PynoriError
from pynori.security.keys import Key
from pynori.security.sealed_files import read_file, replace_file

FILE_NAME = "queries.json"
FORMAT = 1


class History(msgspec.Struct, rename="pascal"):
    format: int
    scans: dict[str, ScanCount] = {}  # as `ScanCounts.all` returns them
    paged_indexes: dict[str, bool] = {}  # as `Indexes.paged`


class HistoryFile:
    """The history of the database in `directory`. A database in memory, or of a stopped server, stores none."""

    def __init__(self, directory: Path | None, key: Key | None) -> None:
        self._path = None if directory is None or data_directory_of(directory) else directory / FILE_NAME
        self._key = key
        self.at_open = self._read()

    def _read(self) -> History:
        if self._path is not None:
            with suppress(OSError, PynoriError, msgspec.DecodeError, UnicodeDecodeError):
                history = msgspec.json.decode(read_file(self._path, self._key), type=History)
                if history.format == FORMAT:
                    return history
        return History(FORMAT)

    def save(self, scans: dict[str, ScanCount], paged_indexes: dict[str, bool]) -> None:
        history = History(FORMAT, scans, paged_indexes)
        if self._path is not None and history != self.at_open:
            with suppress(OSError):
                replace_file(self._path, msgspec.json.encode(history), self._key)
