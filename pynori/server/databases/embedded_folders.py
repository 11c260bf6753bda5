"""Keeps a new database from taking over the folder of an embedded one, whose rules a server does not read."""

from __future__ import annotations

from pathlib import Path

from pynori.documents.unique_rules import UNIQUE_PREFIX
from pynori.errors import OperationFailed
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import CONFIGURATION, DEFINITIONS


def refuse_embedded_folder(name: str, folder: Path) -> None:
    """Raise OperationFailed if a folder has a file that may hold rules or settings. This blocks."""
    if filesystem.exists(folder / CONFIGURATION):
        file_name = CONFIGURATION
    elif filesystem.exists(folder / DEFINITIONS) and _may_declare_rules((folder / DEFINITIONS).read_bytes()):
        file_name = DEFINITIONS
    else:
        return
    raise OperationFailed(
        f"the folder of '{name}' is that of an embedded database, whose rules and settings a server would ignore. "
        f"Move it out of the folder Databases, and use `pynori copy`. To give them up, delete its {file_name}."
    )


def _may_declare_rules(definitions: bytes) -> bool:
    """Earlier releases declared a unique rule by an index. What is not JSON is encrypted, and may have one."""
    return UNIQUE_PREFIX.encode() in definitions or not definitions.startswith(b"{")
