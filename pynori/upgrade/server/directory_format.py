"""The file `PYNORI`, whose first line has the format of a data directory. `cluster/TABLES.md` lists the formats.

The number is raised before anything else is written, so an earlier release refuses a directory that is half upgraded.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from pynori.errors import CannotStart
from pynori.runtime.system.host import sync_file
from pynori.upgrade.steps import Work

FORMAT: Final = 3
FORMAT_FILE: Final = "PYNORI"


def read_format(directory: Path) -> int:
    """Return the format of a data directory. Raises CannotStart for one that is not known, and OSError."""
    first_line = next(iter((directory / FORMAT_FILE).read_text(errors="replace").splitlines()), "nothing")
    match = re.fullmatch(r"format ([1-9][0-9]{0,8})", first_line)
    if match is None or int(match[1]) > FORMAT:
        advice = f"Its file {FORMAT_FILE} is damaged." if match is None else "A newer release has written it."
        raise CannotStart(
            f"data directory {directory} has '{first_line[:60]}', but this version of pynori reads formats up to "
            f"{FORMAT}. {advice}"
        )
    return int(match[1])


def find_old_format(directory: Path) -> Work | None:
    format = read_format(directory)
    return None if format == FORMAT else Work(f"raise the data directory from format {format} to {FORMAT}")


def raise_format(directory: Path) -> None:
    # Only one byte changes, which is atomic and needs no free space.
    with (directory / FORMAT_FILE).open("r+b", buffering=0) as file:
        file.write(f"format {FORMAT}".encode())
        sync_file(file.fileno())
