"""Remembers on the machine which members have run here, whom they count as their peers, and whether they still run.

Each member keeps one *member mark*, a small file in shared memory, and holds a lock on it. The system releases the lock
when the process ends, and not while it is slow or suspended. So a starting server learns for certain which members of
this machine are running, and which addresses they count as members. It calls nobody, and waits for nothing.

All servers of a user share one folder, which ends with the boot or the container. A mark that is missing or cannot be
read proves nothing. `claims.py` draws the conclusions, and TABLES.md has the format.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import stat
import tempfile
from pathlib import Path
from typing import IO, Final, NamedTuple

import msgspec

from pynori.runtime.system.host import VOLATILE_FOLDER

VERSION: Final = 2
MARKS_MAX: Final = 1_024  # A starting server reads them all. Beyond this, the oldest of stopped members are deleted.
_READS_MAX: Final = 3  # of a mark that is replaced while it is read


class MemberMark(msgspec.Struct, frozen=True):
    """What the machine knows of one member."""

    id: int  # its raft id
    url: str
    folder: str  # see `name_folder`
    peers: dict[int, str] = {}  # the addresses of the other nodes, by raft id
    is_retired: bool = False  # It has left its cluster, or its address has passed to another server.
    cluster: str = ""  # the id of its cluster
    rpc_urls: dict[int, str] = {}  # the gRPC addresses of all nodes, itself included, by raft id

    def urls_of(self, node_id: int) -> list[str]:
        """Return the addresses of the member or of one of its peers."""
        http_url = self.url if node_id == self.id else self.peers.get(node_id)
        return [url for url in (http_url, self.rpc_urls.get(node_id)) if url]


class Sighting(NamedTuple):
    """A mark, and whether the process of its member was running when it was read."""

    mark: MemberMark
    is_running: bool


class MemberMarks:
    """One server's access to the marks of its machine."""

    def __init__(self, directory: Path | None) -> None:
        """`directory` is the server's folder `Shards`, or None for a server in memory."""
        self.own_folder = name_folder(directory)
        self._locked: IO[bytes] | None = None  # the file of this server's own mark

    def read(self) -> list[Sighting]:
        """Return all marks that can be read."""
        try:
            paths = _list_marks()
        except OSError:
            return []
        return [sighting for path in paths if (sighting := _read_mark(path)) is not None]

    def hold(self, mark: MemberMark) -> bool:
        """Write this server's own mark, lock it until `release`, and return whether that has succeeded."""
        try:
            locked = _write_mark(mark)
        except OSError:
            if self._locked is None:  # The mark of an earlier run would say that this member has stopped.
                with contextlib.suppress(OSError):
                    _path_of(mark).unlink()
            return False
        is_first = self._locked is None
        self.release()
        self._locked = locked
        if is_first:
            with contextlib.suppress(OSError):
                _delete_oldest()
        return True

    def release(self) -> None:
        """Unlock this server's own mark, which stays."""
        if self._locked is not None:
            self._locked.close()
            self._locked = None

    def retire(self, mark: MemberMark) -> None:
        """Replace a mark by one that only says that its member counts nobody and holds no address."""
        with contextlib.suppress(OSError):
            _write_mark(msgspec.structs.replace(mark, peers={}, rpc_urls={}, is_retired=True)).close()


def name_folder(directory: Path | None) -> str:
    """Return what stands in a mark for the folder `Shards` of a server: a hash of its path, or "" in memory."""
    if directory is None:
        return ""
    return hashlib.blake2b(os.fsencode(directory.absolute()), digest_size=8).hexdigest()


def _open_folder() -> Path:
    """Return the folder of the marks, and create it if it is missing. Raises OSError.

    All users can write to its parent, so a link or a folder of another user is refused.
    """
    folder = Path(VOLATILE_FOLDER, f"pynori-members-{VERSION}-{os.geteuid()}")
    with contextlib.suppress(FileExistsError):
        folder.mkdir(0o700)
    status = folder.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid():
        raise PermissionError(f"{folder} was made by another user")
    return folder


def _path_of(mark: MemberMark) -> Path:
    return _open_folder() / f"{mark.id}-{mark.folder}.json"


def _list_marks() -> list[Path]:
    return [path for path in _open_folder().iterdir() if path.suffix == ".json"]


def _write_mark(mark: MemberMark) -> IO[bytes]:
    """Put a mark in place, and return its file. That is locked before any reader can see it. Raises OSError."""
    path = _path_of(mark)
    descriptor, temporary = tempfile.mkstemp(".new", dir=path.parent)
    with contextlib.ExitStack() as on_failure:
        on_failure.callback(os.unlink, temporary)
        file = on_failure.enter_context(os.fdopen(descriptor, "wb"))
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(msgspec.json.encode(mark))
        file.flush()
        os.replace(temporary, path)
        on_failure.pop_all()
    return file


def _read_mark(path: Path) -> Sighting | None:
    """Return a mark with the state of its lock, or None if it is gone or damaged."""
    try:
        for _ in range(_READS_MAX):
            with path.open("rb") as file:
                mark = msgspec.json.decode(file.read(), type=MemberMark)
                try:
                    fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                except BlockingIOError:
                    return Sighting(mark, is_running=True)
                if os.fstat(file.fileno()).st_nlink:  # Otherwise the lock has moved to a newer mark.
                    return Sighting(mark, is_running=False)
    except OSError, ValueError, msgspec.DecodeError:
        return None
    return Sighting(mark, is_running=True)  # Only a running member keeps replacing its mark.


def _delete_oldest() -> None:
    """Delete the marks that exceed MARKS_MAX, but none of a running member. Raises OSError."""
    paths = _list_marks()
    if len(paths) <= MARKS_MAX:
        return
    paths.sort(key=lambda path: path.stat().st_mtime_ns)
    for path in paths[:-MARKS_MAX]:
        sighting = _read_mark(path)
        if sighting is None or not sighting.is_running:
            path.unlink(missing_ok=True)
        else:
            os.utime(path)  # Otherwise it would be the first to go when its member stops.
