"""The names of an embedded database's own files, and where a folder that belongs to a server has its files."""

from __future__ import annotations

from pathlib import Path

from pynori.runtime.files import filesystem
from pynori.runtime.files.bound_folder import real_path

NODE_TAG = "A"  # The node tag in change vectors. A server that runs alone uses the same.
INDEXES = "Indexes"
PROBE = "embedding.json"


def data_directory_of(directory: Path) -> Path | None:
    """Return the server's data directory if this folder is one of a server's databases, and otherwise None."""
    parent = real_path(directory).parent
    is_of_server = parent.name == "Databases" and filesystem.exists(parent.with_name("PYNORI"))
    return parent.parent if is_of_server else None


def server_indexes_of(directory: Path) -> Path:
    """Return where a server keeps the indexes of one of its databases. A bound path stays bound."""
    return directory / ".." / ".." / INDEXES / real_path(directory).name
