"""For tests of encryption: a key, and the search for a marker in all that a process has on disk."""

import os
from contextlib import suppress
from pathlib import Path

from pynori.security.keys import Key

KEY = Key(bytes(range(32)))  # of the golden files too
MARKER = "xyzzyplugh"


def nameless_files(folder: Path) -> list[Path]:
    """The open files of this process that were made in a folder, and have no name."""
    found = []
    for link in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            target = os.readlink(link)
            found += [link] if target.startswith(str(folder)) and target.endswith("(deleted)") else []
    return found


def files_with(folder: Path, *secrets: bytes) -> list[Path]:
    """The files below a folder that hold the marker or one of the secrets."""
    found = []
    for path in [*filter(Path.is_file, folder.rglob("*")), *nameless_files(folder)]:
        with suppress(FileNotFoundError):
            content = path.read_bytes()
            found += [path] if any(each in content for each in (MARKER.encode(), *secrets)) else []
    return found
