"""Keeps the folders of tables and partitions apart where the file system ignores case.

Readers take a partition's value from its folder, so `city=oslo` must not lead into `city=Oslo`. They also decode
percent escapes, with which the later of the two is spelled: `city=%6Fslo`. A folder is created before its spelling is
read, so the file system decides between writers that come at the same moment.
"""

from __future__ import annotations

import re

from pynori.backup.destinations import Folder
from pynori.errors import StorageFailed

_ESCAPE_OR_LETTER = re.compile(r"%[0-9A-F]{2}|[A-Za-z]")


def claim_partition(destination: Folder, folder: str) -> str:
    """Create the folder `table/name=value/...`, and return the path that it has got. Raises StorageFailed."""
    parent = ""
    for part in folder.split("/"):
        path = parent + part
        if not destination.claim_folder(path):
            name, separator, value = part.partition("=")
            path = parent + name + separator + _escape_case(value)
            if not destination.claim_folder(path):
                raise StorageFailed(
                    f"'{parent}{part}' differs only in case from a folder in {destination}, whose file system ignores "
                    "case. Use another name in the script."
                )
        parent = f"{path}/"
    return parent.removesuffix("/")


def _escape_case(value: str) -> str:
    """Escape the first letter and all capitals, so that the result differs from any other in more than its case."""
    letters = [match for match in _ESCAPE_OR_LETTER.finditer(value) if match[0].isalpha()]
    characters = list(value)
    for letter in letters:
        if letter is letters[0] or letter[0].isupper():
            characters[letter.start()] = f"%{ord(letter[0]):02X}"
    return "".join(characters)
