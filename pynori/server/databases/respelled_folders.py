"""Lets an instance keep a folder that an earlier version has given it under another spelling.

Where the file system ignores case, versions up to 0.3.0 let `shop` take over the kept folder of a deleted `Shop`. Such
instances are listed once, at the first start there. Later, the same signs mean that an instance has lost its folder,
and that its name leads into another's.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import find_folder
from pynori.runtime.reporting import log
from pynori.security.sealed_files import replace_file

FILE_NAME: Final = "respelled.1.json"  # in the data directory: an array with the ids of those instances' groups


def find_respelled(directory: Path, groups: Mapping[str, str]) -> set[str]:
    """Return the instances whose name leads to their own folder, although that is spelled otherwise. Blocks.

    `directory` is the folder `Databases`. `groups` has the group id of each instance that should be in it, by name.
    """
    candidates = {name for name in groups if _has_only_another_spelling(directory, name)}
    file = directory.with_name(FILE_NAME)
    try:
        if filesystem.exists(file):
            listed = msgspec.json.decode(file.read_bytes(), type=set[str])
            return {name for name in candidates if groups[name] in listed}
    except (OSError, msgspec.DecodeError) as error:
        log.error("databases", f"{file} cannot be read: {error}")
        return set()
    try:
        if candidates or filesystem.exists(directory.with_name(directory.name.swapcase())):
            replace_file(file, msgspec.json.encode(sorted(groups[name] for name in candidates)), None)
    except OSError as error:  # A server must start on a full disk.
        log.warn("databases", f"{file} cannot be written: {error}")
    return candidates


def _has_only_another_spelling(directory: Path, name: str) -> bool:
    try:
        return not filesystem.exists(find_folder(directory, name)) and filesystem.exists(directory / name)
    except OSError:  # Opening that database reports it, and the others are served.
        return False
