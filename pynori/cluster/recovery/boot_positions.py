"""Remembers how far the log of the cluster's state reached in the files that each earlier boot has left.

That position dates all stores of the data directory, so a running node can vouch for them (`absences.py`). The log
itself dates them only until the state catches up. A store may stay in doubt for longer, through restarts and further
reboots. Its mark then still names the boot whose files it has, and the position of that boot applies to it.

TABLES.md of the cluster has the format.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

import msgspec

from pynori.security.sealed_files import replace_file

Position = tuple[int, int]  # the term and index of a log's last entry

_FILE_NAME = "boots.json"
_BOOTS_MAX = 16  # Nobody can vouch for a store that has been in doubt for more boots.


def load_positions(folder: Path) -> dict[str, Position]:
    """Return the positions by boot id, or none if the file is missing or damaged. Blocks."""
    try:
        return msgspec.json.decode((folder / _FILE_NAME).read_bytes(), type=dict[str, Position])
    except OSError, ValueError:
        return {}


def add_position(folder: Path, boot: str, position: Position) -> dict[str, Position]:
    """Store the position of a boot unless it has one, and return them all. Call it before the log grows. Blocks."""
    positions = load_positions(folder)
    if boot not in positions:
        positions = dict([*positions.items(), (boot, position)][-_BOOTS_MAX:])
        with contextlib.suppress(OSError):  # The position is then known only until the process ends.
            replace_file(folder / _FILE_NAME, msgspec.json.encode(positions), None)
    return positions
