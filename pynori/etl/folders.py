"""Decides which files of the server an ETL task may use."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from pynori.errors import InvalidArgument
from pynori.runtime.files.folder_names import resolve
from pynori.runtime.system.host import is_within


class Folders(NamedTuple):
    """The folders that restrict the local paths of ETL tasks.

    root: the setting Etl.LocalRootPath. If it is set, every path must be inside it.
    data: the server's data directory, which no path may be inside. It is None if the server runs in memory.
    """

    root: Path | None = None
    data: Path | None = None

    def allowed(self, text: str) -> Path:
        """Return a path with its symbolic links resolved, or raise InvalidArgument if a task may not use it.

        A relative path is taken from `root`. This method accesses the disk.
        """
        given = Path(text.strip())
        if "\0" in text or "://" in text or not text.strip():
            raise InvalidArgument(f"expected the path of a file or a folder, got {text[:200]!r}")
        if self.root is None and not given.is_absolute():
            raise InvalidArgument(f"a path must be absolute unless Etl.LocalRootPath is set, got {text[:200]!r}")
        path = resolve(given if self.root is None else self.root / given)
        if self.root is not None and not path.is_relative_to(resolve(self.root)):
            raise InvalidArgument(f"the path {text[:200]!r} is outside Etl.LocalRootPath")
        if self.data is not None and is_within(path, resolve(self.data)):
            raise InvalidArgument(f"the path {text[:200]!r} is in the data directory")
        return path
