"""Addresses the files of a directory through a descriptor, so that no other directory can take its place.

Linux resolves `/proc/self/fd/N/name` within the directory that N has open, whatever has become of that directory's
name. Such a *bound path* works with every function that takes a path. It is valid only in this process and its forks,
and only until its `BoundFolder` is closed. Without /proc, the ordinary path is used.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from pynori.errors import DatabaseClosed, StorageFailed

_DESCRIPTORS = "/proc/self/fd"
_BOUND_PATH = re.compile(rf"{_DESCRIPTORS}/\d+")
_HAS_DESCRIPTORS = os.path.isdir(_DESCRIPTORS)


class BoundFolder:
    """An open directory. It has one owner, and whoever may outlive that takes a `copy`."""

    def __init__(self, directory: Path, origin: BoundFolder | None = None) -> None:
        """Open a directory. Raises OSError."""
        self._descriptors: list[int] = []
        self._descriptors.append(os.open(directory, os.O_PATH | os.O_DIRECTORY))
        self._status = os.fstat(self._descriptors[0])
        self._path = Path(f"{_DESCRIPTORS}/{self._descriptors[0]}") if _HAS_DESCRIPTORS else directory.resolve()
        # The absolute path when it was first opened: with the symbolic links that the caller used, and without.
        self.given: Path = directory.absolute() if origin is None else origin.given
        self.location: Path = real_path(self._path) if origin is None else origin.location

    @property
    def path(self) -> Path:
        """The bound path of the directory."""
        if not self._descriptors:
            raise DatabaseClosed("the database is closed")
        return self._path

    def copy(self) -> BoundFolder:
        """Open the same directory again. Its location serves if the descriptor is gone, as in a daemonized process."""
        folder = BoundFolder(self.path if self._is_at(self.path) else self.location, self)
        if not os.path.samestat(folder._status, self._status):
            raise self._replaced_error()
        return folder

    def current_location(self) -> Path:
        """Return where the directory is now. Raise if it was deleted, or if another has taken its former name."""
        if self._is_at(self.location):
            return self.location
        if self.location.exists():
            raise self._replaced_error()
        if not self._is_at(moved := real_path(self.path)):
            raise StorageFailed(f"{self.location} cannot be used: it was deleted")
        return moved

    def close(self) -> None:
        while self._descriptors:
            descriptor = self._descriptors.pop()
            if self._is_at(descriptor):
                os.close(descriptor)

    __del__ = close

    def _is_at(self, place: Path | int) -> bool:
        try:
            return os.path.samestat(os.stat(place), self._status)
        except OSError:
            return False

    def _replaced_error(self) -> DatabaseClosed:
        return DatabaseClosed(f"{self.location} now contains a different database. Open it again.")


def with_real_paths(message: object) -> str:
    """Return a message in which each bound path is replaced with the one that a user knows."""
    return _BOUND_PATH.sub(lambda match: os.path.realpath(match[0]), str(message))


def real_path(path: Path) -> Path:
    """Return the present name of a bound path, or any other path unchanged."""
    return Path(with_real_paths(path))
