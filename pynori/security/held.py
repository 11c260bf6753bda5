"""Stores the TLS credentials that a node currently uses in a file of its data directory. FORMAT.md describes it.

A certificate can be replaced while the cluster runs, so the one in use may differ from the one in the file that the
settings name. `Held` records both, and `node.py` explains why a node may use two at once.

If the stored file cannot be read, the node does not start. It must not fall back to the certificate of the settings,
because that may have been replaced after its key leaked.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import msgspec

from pynori.errors import CannotStart, OperationFailed, PynoriError
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.security.certificates import read_certificates
from pynori.security.credentials import Credential, read_credential
from pynori.security.keys import Key
from pynori.security.sealed_files import read_file, replace_file

PLAIN = "certificates.json"
SEALED = "certificates.sealed"  # in its place on a node with a master key
VERSION = 1


@dataclass(frozen=True, slots=True)
class Held:
    """The credentials and certificates that a node must remember across restarts."""

    of_file: Credential  # the credential last seen in the file that the settings name
    serving: Credential  # shown to clients
    known: Credential  # shown to nodes
    introduced: frozenset[str] = frozenset()  # fingerprints of the cluster that it joins, until it has the state
    has_peers: bool = False
    waiting: Credential | None = None  # a replacement for all nodes, which waits until all of them are up


class _Versioned(msgspec.Struct):
    version: int


class _Stored(_Versioned):
    of_file: str  # a fingerprint
    serving: str  # PEM
    known: str
    introduced: frozenset[str]
    has_peers: bool
    waiting: str | None = None


class HeldFile:
    """Reads and writes the file. Its methods block.

    `key` encrypts the whole file. Without a key, `password` encrypts the private keys in it.
    """

    def __init__(self, directory: Path, password: str | None, key: Key | None) -> None:
        self._path = directory / (PLAIN if key is None else SEALED)
        self._password = password
        self._key = key

    def read(self, of_file: Credential) -> Held:
        """Return the stored credentials. Raises: CannotStart.

        `of_file` is the credential that the settings' file has now. If it has changed, it becomes the serving one.
        """
        try:
            content = read_file(self._path, self._key)
            version = msgspec.json.decode(content, type=_Versioned).version
            if version == VERSION:
                return self._held(msgspec.json.decode(content, type=_Stored), of_file)
        except FileNotFoundError:
            return Held(of_file, of_file, of_file)
        except (OSError, ValueError, msgspec.DecodeError, PynoriError) as error:
            raise CannotStart(
                f"{self._path} cannot be used: {error}. If Security.Certificate.Password has changed, set it back. "
                "Or put the certificate in use into Security.Certificate.Path, and delete this file"
            ) from None
        raise CannotStart(f"{self._path} has version {version}, but this Pynori reads {VERSION}")

    def _held(self, stored: _Stored, of_file: Credential) -> Held:
        """Combine the stored credentials with the one that the settings' file has now."""

        def load_pem(pem: str) -> Credential:
            is_of_file = read_certificates(pem.encode())[0] == of_file.certificate  # then the password may be new
            return of_file if is_of_file else read_credential(pem.encode(), self._password)

        is_same_file = stored.of_file == of_file.certificate.fingerprint
        serving = load_pem(stored.serving) if is_same_file else of_file
        known = load_pem(stored.known) if stored.has_peers else serving
        waiting = load_pem(stored.waiting) if stored.waiting and is_same_file else None
        return Held(of_file, serving, known, stored.introduced, stored.has_peers, waiting)

    def write(self, held: Held) -> None:
        """Store the credentials, or delete the file if they add nothing to the settings. Raises: OperationFailed."""
        try:
            if held != Held(held.of_file, held.of_file, held.of_file):
                replace_file(self._path, self._encoded(held), self._key)
            elif filesystem.exists(self._path):
                _remove(self._path)
        except OSError as error:
            raise OperationFailed(f"{self._path} cannot be written: {error.strerror}") from None

    def _encoded(self, held: Held) -> bytes:
        def pem(credential: Credential) -> str:
            return credential.pem(self._password if self._key is None else None).decode()

        stored = _Stored(
            VERSION, held.of_file.certificate.fingerprint, pem(held.serving), pem(held.known), held.introduced,
            held.has_peers, None if held.waiting is None else pem(held.waiting),
        )  # fmt: skip
        return msgspec.json.encode(stored)


def seal_held_file(directory: Path, key: Key) -> None:
    """Encrypt the plain file at the first start with a master key. Later starts ignore a plain one. Raises: OSError."""
    if filesystem.exists(directory / PLAIN):
        replace_file(directory / SEALED, (directory / PLAIN).read_bytes(), key)
        _remove(directory / PLAIN)


def _remove(path: Path) -> None:
    path.unlink()
    sync_directory(path.parent)
