"""The interface of a destination of backups, which a local folder and an S3 bucket implement. All methods block.

A *name* is a path relative to the destination, with `/` between its parts. A file appears under its name only when it
is complete and durable. Every failure of the disk or the network is raised as a StorageFailed that names the file.
"""

from __future__ import annotations

import contextlib
import io
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, BinaryIO, Final, NamedTuple

from pynori.errors import InvalidArgument, StorageFailed

UNFINISHED_SUFFIX: Final = ".in-progress"


class Archived(StorageFailed):
    """A bucket has moved the file to an archive tier, from which it cannot be read directly."""

    code = "backup_archived"


class Entry(NamedTuple):
    """A file or a folder of a listing. `name` is the last part of its path."""

    name: str
    is_folder: bool
    size_bytes: int = 0


class Destination(ABC):
    """A place for files. `str` gives its address, which holds no secret."""

    @abstractmethod
    def list(self, folder: str = "") -> list[Entry]:
        """Return the files and folders directly in a folder, sorted by name. A folder that does not exist is empty."""

    @abstractmethod
    def read(self, name: str) -> BinaryIO:
        """Open a file as a buffered stream that can seek. The caller closes it."""

    @abstractmethod
    def write(self, name: str) -> contextlib.AbstractContextManager[BinaryIO]:
        """Return a context manager with a stream that cannot seek.

        The file appears when the `with` block ends. After an exception, nothing is left.
        """

    @abstractmethod
    def delete(self, name: str) -> None:
        """Delete a file, and its folder if that is empty then. A file that is absent is no error."""

    def delete_unfinished(self, folder: str) -> None:  # noqa: B027
        """Delete what a killed writer has left in a folder. Nobody may be writing there."""

    def files(self, folder: str = "", depth: int = 1) -> dict[str, int]:
        """Return the size of each file by its name, for a folder and `depth` levels of folders below it."""
        sizes = {}
        for entry in self.list(folder):
            name = f"{folder}/{entry.name}" if folder else entry.name
            if not entry.is_folder:
                sizes[name] = entry.size_bytes
            elif depth:
                sizes.update(self.files(name, depth - 1))
        return sizes

    def address_of(self, name: str) -> str:
        """Return the full address of a file or a folder, for use in messages."""
        return f"{str(self).rstrip('/')}/{name}" if name else str(self)


def checked_name(name: str) -> str:
    """Return the name unchanged, or raise InvalidArgument if it could lead out of its destination."""
    if name and ("\0" in name or any(part in ("", ".", "..") for part in name.split("/"))):
        raise InvalidArgument(f"a path must stay inside the backup destination, got {name[:200]!r}")
    return name


class Sink(io.RawIOBase):
    """A writable stream that passes its data to a function. The function must take all of it, or raise."""

    def __init__(self, take: Callable[[memoryview], object]) -> None:
        self._take = take
        self._size_bytes = 0

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        with memoryview(data) as view:
            self._take(view)
            self._size_bytes += view.nbytes
            return view.nbytes

    def tell(self) -> int:
        return self._size_bytes
