"""Moves the unique rules of a folder from its index definitions to its catalog (`parts.py`), or reads them there."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final, NamedTuple

from pynori.documents.unique_rules import UNIQUE_PREFIX
from pynori.embed.folder_files import data_directory_of
from pynori.errors import Corrupt, StorageFailed
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import DEFINITIONS, RULES_FILE
from pynori.security.keys import Key
from pynori.upgrade.steps import Step, Work


class EmbeddedFolder(NamedTuple):
    directory: Path
    key: Key | None


def with_old_rules(record: dict[str, Any], folder: EmbeddedFolder, database_id: str) -> dict[str, Any]:
    """Return a folder's record with the rules that its indexes still declare. Raises Corrupt or StorageFailed.

    No step has run if the folder is read-only, or belongs to a server that has not been started since its upgrade.
    """
    if not _may_have_old_rules(folder):
        return record
    from pynori.embed.definitions import FolderDefinitions
    from pynori.upgrade.parts import with_rules_of_indexes

    static, _ = FolderDefinitions(folder.directory, database_id, folder.key, read_only=True).index_tables("")
    return with_rules_of_indexes(record, static)


def _may_have_old_rules(folder: EmbeddedFolder) -> bool:
    """Most folders have none, and then no further module is imported. An encrypted file of definitions may have one."""
    try:
        return UNIQUE_PREFIX.encode() in (folder.directory / DEFINITIONS).read_bytes() or folder.key is not None
    except FileNotFoundError:  # A server keeps the definitions in the files of the indexes.
        is_of_server = data_directory_of(folder.directory) is not None
        return is_of_server and not filesystem.exists(folder.directory / RULES_FILE)
    except OSError:
        return True


def _find_old_rules(folder: EmbeddedFolder) -> Work | None:
    if not filesystem.exists(folder.directory / DEFINITIONS):
        return None
    try:
        has_rules = bool(with_old_rules({}, folder, ""))
    except Corrupt, StorageFailed:  # Queries report it, and the writer keeps the rules that it has stored.
        return None
    return Work("move the unique rules from their indexes to the catalog") if has_rules else None


def _move_rules(folder: EmbeddedFolder) -> None:
    from pynori.embed.configuration import read_configuration, save_configuration
    from pynori.embed.definitions import FolderDefinitions, save_definitions
    from pynori.upgrade.parts import rules_in_indexes, with_rules_of_indexes

    directory, key = folder
    static, automatic = FolderDefinitions(directory, "", key, read_only=True).index_tables("")
    save_configuration(directory, with_rules_of_indexes(read_configuration(directory, key), static), key)
    moved = rules_in_indexes(static)
    save_definitions(directory, {name: index for name, index in static.items() if name not in moved}, automatic, key)


# When a folder has been opened for writing, after the steps of its database.
EMBEDDED_STEPS: Final[tuple[Step[EmbeddedFolder], ...]] = (Step("catalog", _find_old_rules, _move_rules),)
