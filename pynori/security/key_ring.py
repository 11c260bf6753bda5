"""The key ring: a node's encryption keys, in a file that is encrypted with its master key.

The ring has the *system* key for the cluster's state, and one key for each encrypted database. Two more files serve as
fallbacks if that file is damaged or lost: a full copy, and one with only the system key. With the latter, the server
still starts and serves its unencrypted databases, and the keys of the others can be supplied again.
"""

from __future__ import annotations

import errno
import threading
from pathlib import Path
from typing import Any

import msgspec

from pynori.errors import Corrupt, StorageFailed, WrongKey
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.reporting.commands import format_command
from pynori.security.keys import Key
from pynori.security.sealed_files import read_file, replace_file

KEYS = "keys.sealed"  # in the data directory
KEYS_COPY = "keys.sealed.copy"
SYSTEM_KEY = "system-key.sealed"
FILES = (KEYS, KEYS_COPY, SYSTEM_KEY)  # read in this order, and written in the reverse order
FORMAT = 1


def is_encrypted(environment: Path) -> bool:
    """Whether a folder of the engine asks for a key."""
    return filesystem.exists(environment / "seals.pynori")


def has_ring(directory: Path) -> bool:
    """Whether this is the data directory of a server with a master key."""
    return any(filesystem.exists(directory / name) for name in FILES)


class _Saved(msgspec.Struct, frozen=True, rename="pascal"):
    format: int
    system: bytes
    # Once this is set, an unencrypted cluster state must come from elsewhere, and must not get access to the keys.
    system_is_encrypted: bool = False
    databases: dict[str, bytes] = {}  # by the name in lower case


class KeyRing:
    """The keys in memory. Reads do no I/O. Changes block until they are durable, and raise StorageFailed."""

    def __init__(self, path: Path | None = None, master: Key | None = None) -> None:
        """A new ring, which is not saved yet. Without a path it stays in memory."""
        assert path is None or master is not None
        self._path, self._master = path, master
        self._saved = _Saved(FORMAT, Key.generate().secret)
        self._changing = threading.Lock()
        self.source = KEYS  # the file that it was read from

    @property
    def master(self) -> Key | None:
        return self._master

    @classmethod
    def read(cls, path: Path, master: Key) -> KeyRing:
        """Read the first of the files that is intact, and change none. Raises: WrongKey, StorageFailed."""
        ring = cls(path, master)
        failures = []
        for name in FILES:
            try:
                ring._saved = _read(path.with_name(name), master)
                break
            except (WrongKey, Corrupt) as error:
                failures.append(error)
        else:
            raise _unreadable(path, failures)
        if ring._saved.format != FORMAT:
            raise StorageFailed(f"{path} has format {ring._saved.format}; this version of Pynori reads format {FORMAT}")
        ring.source = name
        return ring

    def repair(self) -> None:
        """Write the files again unless all are right. One that cannot be read is kept, with the suffix `.damaged`."""
        assert self._path is not None and self._master is not None
        intact = True
        for name in FILES:
            path = self._path.with_name(name)
            try:
                intact &= _read(path, self._master) == _part(self._saved, name)
            except WrongKey, Corrupt:
                intact = False
                if filesystem.exists(path):
                    path.rename(path.with_name(f"{name}.damaged"))
        if not intact:
            self.change_master(self._master)

    @property
    def system(self) -> Key:
        return Key(self._saved.system)

    @property
    def system_is_encrypted(self) -> bool:
        return self._saved.system_is_encrypted

    def names(self) -> list[str]:
        return sorted(self._saved.databases)

    def get(self, name: str) -> Key | None:
        secret = self._saved.databases.get(to_lower(name))
        return None if secret is None else Key(secret)

    def put(self, name: str, key: Key | None) -> None:
        """Store the key of a database, or remove it if `key` is None."""
        with self._changing:
            others = {
                database: secret for database, secret in self._saved.databases.items() if database != to_lower(name)
            }
            if key != self.get(name):
                self._save(self._master, databases=others if key is None else {**others, to_lower(name): key.secret})

    def note_system(self, *, is_encrypted: bool) -> None:
        with self._changing:
            self._save(self._master, system_is_encrypted=is_encrypted)

    def change_master(self, master: Key) -> None:
        with self._changing:
            self._save(master)

    def _save(self, master: Key | None, **changes: Any) -> None:
        saved = msgspec.structs.replace(self._saved, **changes)
        paths = [self._path.with_name(name) for name in reversed(FILES)] if self._path else []
        for path in paths:
            try:
                replace_file(path, msgspec.json.encode(_part(saved, path.name)), master)
            except OSError as error:
                raise StorageFailed(f"{path} cannot be written: {error.strerror}") from error
        self._saved, self._master = saved, master


def _part(saved: _Saved, name: str) -> _Saved:
    """Return what the file with this name holds of the ring."""
    return msgspec.structs.replace(saved, databases={}) if name == SYSTEM_KEY else saved


def _read(path: Path, master: Key) -> _Saved:
    """Read one file of the ring.

    Raises: WrongKey; Corrupt, also for a lost file; StorageFailed where a later try may succeed.
    """
    try:
        return msgspec.json.decode(read_file(path, master), type=_Saved)
    except OSError as error:
        kind = Corrupt if error.errno in (errno.ENOENT, errno.EIO) else StorageFailed
        raise kind(f"{path} cannot be read: {error.strerror}") from error
    except msgspec.DecodeError:
        raise Corrupt(f"{path} does not hold the keys of a server") from None


def _unreadable(path: Path, failures: list[WrongKey | Corrupt]) -> WrongKey | Corrupt:
    rescue = format_command("copy", path.parent / "Databases" / "NAME", "TARGET", "--allow-partial")
    way_out = (
        f"restore {KEYS} from a copy of the data directory. Without such a copy, rescue each database with "
        f"`{rescue}`, adding --key-file if it is encrypted."
    )
    if any(isinstance(failure, WrongKey) for failure in failures):
        return WrongKey(f"{path} is encrypted with another master key, or damaged. If the key is right, {way_out}")
    return Corrupt(f"{failures[0]}, and neither {KEYS_COPY} nor {SYSTEM_KEY} is usable. To recover, {way_out}")
