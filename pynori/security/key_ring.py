"""The keys of one node, in a file that its master key encrypts: one for the cluster's state, one for each database."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Any

import msgspec

from pynori.errors import Corrupt, StorageFailed, WrongKey
from pynori.security.keys import Key
from pynori.security.sealed_files import read_file, replace_file

KEYS = "keys.sealed"  # in the data directory
FORMAT = 1


def is_encrypted(environment: Path) -> bool:
    """Whether a folder of the engine asks for a key."""
    return (environment / "seals.pynori").exists()


class _Saved(msgspec.Struct, frozen=True, rename="pascal"):
    format: int
    system: bytes
    # From then on a state in the clear is somebody else's, and must not get at the keys.
    system_is_encrypted: bool = False
    databases: dict[str, bytes] = {}  # by the name in lower case


class KeyRing:
    """Reads are lookups. Changes block until they are durable, and raise StorageFailed."""

    def __init__(self, path: Path | None = None, master: Key | None = None) -> None:
        """A new ring, which is not saved yet. Without a path it stays in memory."""
        assert path is None or master is not None
        self._path, self._master = path, master
        self._saved = _Saved(FORMAT, Key.generate().secret)
        self._changing = threading.Lock()

    @classmethod
    def read(cls, path: Path, master: Key) -> KeyRing:
        """Raises: WrongKey, StorageFailed."""
        ring = cls(path, master)
        try:
            ring._saved = msgspec.json.decode(read_file(path, master), type=_Saved)
        except WrongKey:
            raise WrongKey(f"{path} is encrypted with another master key") from None
        except OSError as error:
            raise StorageFailed(f"{path} cannot be read: {error.strerror}") from error
        except msgspec.DecodeError:
            raise Corrupt(f"{path} does not hold the keys of a server") from None
        if ring._saved.format != FORMAT:
            raise StorageFailed(f"{path} has format {ring._saved.format}; this version of Pynori reads format {FORMAT}")
        return ring

    @property
    def system(self) -> Key:
        return Key(self._saved.system)

    @property
    def system_is_encrypted(self) -> bool:
        return self._saved.system_is_encrypted

    def names(self) -> list[str]:
        return sorted(self._saved.databases)

    def get(self, name: str) -> Key | None:
        secret = self._saved.databases.get(name.lower())
        return None if secret is None else Key(secret)

    def put(self, name: str, key: Key | None) -> None:
        """None removes the key of a database."""
        with self._changing:
            others = {each: secret for each, secret in self._saved.databases.items() if each != name.lower()}
            if key != self.get(name):
                self._save(self._master, databases=others if key is None else {**others, name.lower(): key.secret})

    def note_system(self, *, is_encrypted: bool) -> None:
        with self._changing:
            self._save(self._master, system_is_encrypted=is_encrypted)

    def change_master(self, master: Key) -> None:
        with self._changing:
            self._save(master)

    def _save(self, master: Key | None, **changes: Any) -> None:
        saved = msgspec.structs.replace(self._saved, **changes)
        if self._path is not None:
            try:
                replace_file(self._path, msgspec.json.encode(saved), master)
            except OSError as error:
                raise StorageFailed(f"{self._path} cannot be written: {error.strerror}") from error
        self._saved, self._master = saved, master
