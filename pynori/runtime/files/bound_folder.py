"""Addresses the files of a directory through a descriptor, so that no other directory can take its place.

Linux resolves `/proc/self/fd/N/name` within the directory that N has open, whatever has become of that directory's
name. Such a *bound path* works with every function that takes a path. It is valid only in this process and its forks,
and only until its `BoundFolder` is closed.

Other systems have no such paths. There a bound path is the ordinary one after one or more `/..`, a spelling that no
other `BoundFolder` has. It does not follow a directory that is moved, but tells `require_own_files` whose it is.

The files of a directory can be replaced too. Code that creates, replaces or removes a file of an open database by its
name therefore calls `require_own_files` first. The engine checks its commits itself.
"""

from __future__ import annotations

import errno
import os
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from pynori.errors import DatabaseClosed, StorageFailed
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import resolve
from pynori.runtime.files.folders import DATA_FILE, read_headers
from pynori.runtime.system.host import DESCRIPTOR_LINKS, open_directory
from pynori.runtime.threadsafe.cache import LruCache

# What sets a bound path apart from an ordinary one.
_BOUND_PREFIX = re.compile(rf"{DESCRIPTOR_LINKS}/\d+" if DESCRIPTOR_LINKS else r"(?<![\w.])(/\.\.)+/")
_ENVIRONMENT_ID = slice(32, 48)  # `FileHeader.env_id`, in the data file
# The identity of the open data file, by bound path. Only the owner of a descriptor changes its entry.
_data_files = LruCache[str, set[tuple[int, bytes]]](sys.maxsize)
_spellings: dict[Path, int] = {}  # the descriptor that owns each one in use; changed only by single, atomic calls


class BoundFolder:
    """An open directory. It has one owner, and whoever may outlive that takes a `copy`."""

    def __init__(self, directory: Path, origin: BoundFolder | None = None) -> None:
        """Open a directory. Raises OSError."""
        self._descriptors: list[int] = []
        self._descriptors.append(open_directory(directory))
        self._status = os.fstat(self._descriptors[0])
        self._path = _bind_path(directory, self._descriptors[0])
        _data_files.pop(str(self._path))  # A daemonized process reuses the numbers of its descriptors.
        # The absolute path when it was first opened: with the symbolic links that the caller used, and without.
        self.given: Path = directory.absolute() if origin is None else origin.given
        self.location: Path = real_path(self._path) if origin is None else origin.location

    @property
    def path(self) -> Path:
        """The bound path of the directory."""
        if not self._descriptors:
            raise DatabaseClosed("the database is closed")
        return self._path

    def bind_files(self) -> None:
        """Tie the bound path to the data file, which the caller keeps open. Copies are not tied. Raises OSError."""
        _data_files.put(str(self.path), _identify_data_file(str(self.path)))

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
        if filesystem.exists(self.location):
            raise self._replaced_error()
        if not self._is_at(moved := real_path(self.path)):
            raise StorageFailed(f"{self.location} cannot be used: it was deleted")
        return moved

    @property
    def is_deleted(self) -> bool:
        return any(os.fstat(descriptor).st_nlink == 0 for descriptor in self._descriptors)

    @property
    def is_replaced(self) -> bool:
        """Whether another directory has taken its name."""
        return os.path.exists(self.location) and not self._is_at(self.location)

    def close(self) -> None:
        while self._descriptors:
            descriptor = self._descriptors.pop()
            if self._is_at(descriptor):
                _data_files.pop(str(self._path))
                _spellings.pop(self._path, None)
                os.close(descriptor)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():  # Otherwise the tables of this module may be gone, and the descriptor soon is.
            self.close()

    def _is_at(self, place: Path | int) -> bool:
        try:
            return os.path.samestat(os.stat(place), self._status)
        except OSError:
            return False

    def _replaced_error(self) -> DatabaseClosed:
        return DatabaseClosed(f"{self.location} now contains a different database. Open it again.")


def _bind_path(directory: Path, descriptor: int) -> Path:
    """Return the bound path of a directory that has just been opened."""
    if DESCRIPTOR_LINKS:
        return Path(f"{DESCRIPTOR_LINKS}/{descriptor}")
    path = Path(f"/..{resolve(directory)}")
    while _spellings.setdefault(path, descriptor) != descriptor:
        path = Path(f"/..{path}")
    return path


def _bound_folder_of(path: Path) -> str | None:
    """Return the bound path with which a path begins, or None."""
    if DESCRIPTOR_LINKS:
        prefix = _BOUND_PREFIX.match(str(path))
        return None if prefix is None else prefix[0]
    return next((str(folder) for folder in (path, *path.parents) if folder in _spellings), None)


def require_own_files(path: Path) -> None:
    """Raise OSError if a path is in a bound folder that no longer has the data file to which it was tied."""
    folder = _bound_folder_of(path)
    if folder is None or (identity := _data_files.get(folder)) is None:
        return
    with suppress(FileNotFoundError):
        if _identify_data_file(folder) & identity:
            return
    raise OSError(errno.ESTALE, "the database's files were deleted or replaced while they were open")


def _identify_data_file(directory: str) -> set[tuple[int, bytes]]:
    """Return the inode with the environment's id from each header, of which one may be damaged.

    The id reveals another database that was copied over the file.
    """
    with open(f"{directory}/{DATA_FILE}", "rb", buffering=0) as file:
        inode = os.fstat(file.fileno()).st_ino
        return {(inode, header[_ENVIRONMENT_ID]) for header in read_headers(file.fileno())}


def with_real_paths(message: object) -> str:
    """Return a message in which each bound path is replaced with the one that a user knows."""
    return _BOUND_PREFIX.sub(lambda match: str(resolve(match[0])), str(message))


def real_path(path: Path) -> Path:
    """Return the present name of a bound path, or any other path unchanged."""
    return Path(with_real_paths(path))
