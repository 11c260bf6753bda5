"""The data directory: made on first use, and used by one process at a time.

`PYNORI` has the number of the format and the version that made the folder. `lock` names the process that uses it; the
kernel holds the lock as long as the process lives. `run.json` has the addresses of the server while it runs. `System`
has the cluster's state, `Databases` a folder for each database, `Imports` the ids of unfinished imports.
`Shards` has the replicas of the key-value service.
"""

from __future__ import annotations

import fcntl
import os
from pathlib import Path
from typing import Any

import msgspec

import pynori
from pynori.errors import CannotStart
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.system.host import sync_file
from pynori.upgrade.server.directory_format import FORMAT, FORMAT_FILE
from pynori.upgrade.server.steps import DIRECTORY_STEPS
from pynori.upgrade.steps import run_steps

SYSTEM = "System"
SHARDS = "Shards"
STRONG_LOGS = "StrongLogs"
AUDIT = "Audit"  # the folder of a secured server's audit log, unless a setting names another one


class DataDirectory:
    """A data directory that this process holds. `release` when the server has stopped."""

    __slots__ = ("_lock", "is_new", "path")

    def __init__(self, path: Path, lock: int) -> None:
        self.path = path
        self._lock = lock

    @classmethod
    def acquire(cls, path: Path) -> DataDirectory:
        """Make the directory if it is not there, lock it, and upgrade it. Raises: CannotStart, with the reason."""
        try:
            _refuse_ravendb(path)
            path.mkdir(parents=True, exist_ok=True)
            lock = os.open(path / "lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise CannotStart(f"data directory {path} cannot be used: {error.strerror}") from error
        try:
            _take_lock(path, lock)
            if not filesystem.exists(path / FORMAT_FILE):
                _write_format(path)
            run_steps(DIRECTORY_STEPS, path, path)
            (path / "Databases").mkdir(exist_ok=True)
            sync_directory(path)
        except OSError as error:
            os.close(lock)
            raise CannotStart(f"data directory {path} cannot be used: {error.strerror}") from error
        except BaseException:
            os.close(lock)
            raise
        return cls(path, lock)

    @property
    def system(self) -> Path:
        return self.path / SYSTEM

    @property
    def databases(self) -> Path:
        return self.path / "Databases"

    @property
    def imports(self) -> Path:
        return self.path / "Imports"

    def write_run_file(self, content: dict[str, Any]) -> None:
        """Write `run.json`, by which tools find the running server. Raises CannotStart."""
        temporary = self.path / "run.json.new"
        try:
            temporary.write_bytes(msgspec.json.encode(content) + b"\n")
            temporary.rename(self.path / "run.json")
        except OSError as error:
            raise CannotStart(f"data directory {self.path} cannot be used: {error.strerror}") from error

    def release(self) -> None:
        """Unlock the directory. The lock file stays: without it two processes could each lock a file of their own."""
        (self.path / "run.json").unlink(missing_ok=True)
        os.close(self._lock)


def _take_lock(path: Path, lock: int) -> None:
    """Lock the open lock file and write this process's id into it. Raises CannotStart if another has it."""
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.pread(lock, 200, 0).decode("utf-8", "replace").strip() or "another process"
        raise CannotStart(f"data directory {path} is in use by {holder}") from None
    os.ftruncate(lock, 0)
    os.pwrite(lock, f"process {os.getpid()}\n".encode(), 0)


def _refuse_ravendb(path: Path) -> None:
    """Raise CannotStart for a directory of RavenDB, before anything is written into it."""
    if filesystem.exists(path / "System" / "Raven.voron") and not filesystem.exists(path / "System" / "data.pynori"):
        raise CannotStart(
            f"data directory {path} holds RavenDB's files, which Pynori cannot read. Use an empty directory, and "
            "import a dump from RavenDB."
        )


def _write_format(path: Path) -> None:
    """Give a new directory its file `PYNORI`."""
    temporary = path / f"{FORMAT_FILE}.new"
    with temporary.open("w") as file:
        file.write(f"format {FORMAT}\ncreated by pynori {pynori.__version__}\n")
        file.flush()
        # Synced before it gets its name: an empty file after a power cut would make the whole folder unreadable.
        sync_file(file.fileno())
    temporary.rename(path / FORMAT_FILE)
