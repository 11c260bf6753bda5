"""Reads and writes `configuration.json`, in which a folder keeps the fields of its database record.

Most folders have one, so this module imports little. The folder of a stopped server has that server's copy of the rules
instead.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from pynori.embed.folder_files import data_directory_of
from pynori.errors import Corrupt, OperationFailed, StorageFailed
from pynori.runtime.files import filesystem
from pynori.runtime.files.bound_folder import real_path
from pynori.runtime.files.folders import CONFIGURATION, RULES_FILE
from pynori.security.keys import Key
from pynori.security.sealed_files import read_file, replace_file

CONFIGURATION_FORMAT = 1


class Versioned(msgspec.Struct, rename="pascal"):
    """The content of one of a folder's JSON files."""

    format: int


class Configured(Versioned):
    """The content of `configuration.json`."""

    record: dict[str, dict[str, Any] | list[dict[str, Any]]]


def read_configuration(directory: Path | None, key: Key | None) -> dict[str, Any]:
    """Return the fields of a database record that are stored in a folder. Raises Corrupt or StorageFailed."""
    if directory is None:
        return {}
    has_own = filesystem.exists(directory / CONFIGURATION)
    if filesystem.exists(directory / RULES_FILE) and (not has_own or data_directory_of(directory) is not None):
        from pynori.parts.rules_file import read_rules_file

        return read_rules_file(directory, key)
    if not has_own:
        return {}
    return read_versioned(
        directory / CONFIGURATION, key, Configured, CONFIGURATION_FORMAT, "configure the database"
    ).record


def require_own_configuration(directory: Path | None) -> None:
    """Raise OperationFailed for the folder of a server."""
    if directory is not None and data_directory_of(directory) is not None:
        raise OperationFailed("this folder belongs to a server, which stores its configuration. Change it there.")


def save_configuration(directory: Path, record: dict[str, Any], key: Key | None) -> None:
    write_versioned(directory / CONFIGURATION, Configured(CONFIGURATION_FORMAT, record), key)


def read_versioned[Stored: Versioned](
    path: Path, key: Key | None, shape: type[Stored], latest: int, repair: str
) -> Stored:
    try:
        saved = msgspec.json.decode(read_file(path, key), type=shape)
    except OSError as error:
        raise StorageFailed(f"{real_path(path)} cannot be read: {error.strerror}") from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Corrupt(f"{real_path(path)} is damaged: {error}. Delete it, and {repair} again.") from error
    if not 1 <= saved.format <= latest:  # All have the same fields.
        raise StorageFailed(
            f"{real_path(path)} has format {saved.format}, but this version of Pynori reads format {latest}"
        )
    return saved


def write_versioned(path: Path, saved: Versioned, key: Key | None) -> None:
    try:
        replace_file(path, msgspec.json.format(msgspec.json.encode(saved)), key)
    except OSError as error:
        raise StorageFailed(f"{real_path(path)} cannot be written: {error.strerror}") from error
