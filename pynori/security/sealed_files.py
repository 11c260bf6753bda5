"""Reads and atomically replaces small files, which are encrypted if a key is given."""

from __future__ import annotations

import os
from pathlib import Path

from pynori.runtime.files.bound_folder import require_own_files
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.system.host import sync_file
from pynori.security.keys import Key
from pynori.security.sealed import SealedWriter, read_sealed


def read_file(path: Path, key: Key | None) -> bytes:
    """Return a file's content, decrypted if there is a key. Raises: OSError, WrongKey, Corrupt."""
    with path.open("rb") as file:
        return (file if key is None else read_sealed(file, key, str(path))).read()


def replace_file(path: Path, content: bytes, key: Key | None) -> None:
    """Durable when this returns; a crash leaves the old file or the new one. Raises: OSError."""
    require_own_files(path)
    temporary = path.with_suffix(".new")
    with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600), "wb") as file:
        if key is None:
            file.write(content)
        else:
            with SealedWriter(file, key) as writer:
                writer.write(content)
        file.flush()
        sync_file(file.fileno())
    temporary.rename(path)
    sync_directory(path.parent)
