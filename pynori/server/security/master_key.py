"""Prepares encryption when a server starts.

The *master key* comes from a file or from the output of a program. It opens the *key ring*, which holds the keys of the
encrypted databases and the *system key* that encrypts the cluster's state. At the first start with a master key, the
ring is created, and an existing state is encrypted.
"""

from __future__ import annotations

import contextlib
import shlex
import subprocess
from pathlib import Path

from pynori_core.base import EngineError
from pynori_core.storage import Env

from pynori.cluster.consensus.store import copy_store, encrypt_kept_copy, encrypt_store
from pynori.cluster.recovery.folder_marks import carry_mark
from pynori.config import Settings
from pynori.errors import BadRequest, CannotStart, StorageFailed
from pynori.runtime.files import filesystem
from pynori.runtime.files.replacement import REPLACING
from pynori.runtime.reporting import log
from pynori.runtime.system.cpu_time import output_within
from pynori.runtime.system.host import is_within, keep_memory_from_core_dumps
from pynori.security.key_ring import FILES, KEYS, SYSTEM_KEY, KeyRing, has_ring, is_encrypted
from pynori.security.keys import Key, key_in
from pynori.security.sodium import install_cipher
from pynori.server.process.data_directory import DataDirectory

SETTINGS = "Security.MasterKey.Path or Security.MasterKey.Exec"


def open_ring(settings: Settings, directory: DataDirectory | None) -> KeyRing | None:
    """Return the key ring, or None if this server cannot hold encrypted databases. Blocks. Raises CannotStart."""
    try:
        master = _master_key(settings)
        if directory is None:
            return KeyRing() if settings.secured else None
        if master is not None:
            return _ring_of(directory, master)
    except (BadRequest, StorageFailed, OSError) as error:
        raise CannotStart(str(error)) from None
    if has_ring(directory.path) or is_encrypted(directory.system):
        raise CannotStart(f"data directory {directory.path} is encrypted; provide its master key with {SETTINGS}")
    return None


def _ring_of(directory: DataDirectory, master: Key) -> KeyRing:
    """Open or create the key ring of a data directory, and make sure that the cluster's state is encrypted."""
    install_cipher()
    keep_memory_from_core_dumps()
    path = directory.path / KEYS
    if has_ring(directory.path) or is_encrypted(directory.system):
        ring = KeyRing.read(path, master)
        _repair(ring, path)
    else:
        ring = KeyRing(path, master)
        ring.note_system(is_encrypted=False)
    if not ring.system_is_encrypted:
        from pynori.security.held import seal_held_file

        seal_held_file(directory.path, ring.system)
        if filesystem.exists(directory.system):
            _encrypt_state(directory, ring.system)
        ring.note_system(is_encrypted=True)
    if filesystem.exists(directory.system) and not is_encrypted(directory.system):
        raise CannotStart(f"{directory.system} is not encrypted, so it does not belong to {path}")
    try:
        encrypt_kept_copy(directory.system, ring.system)
    except (EngineError, OSError) as error:  # the server does not need it, and the next start tries again
        log.error("security", f"{directory.system}.removed cannot be encrypted, and is still in the clear: {error}")
    return ring


def _repair(ring: KeyRing, path: Path) -> None:
    """Rewrite the ring's damaged or missing files.

    A failure, such as a full disk, does not stop the start. The next start tries again.
    """
    if ring.source == SYSTEM_KEY:
        log.error(
            "security", f"{path} and its copy are damaged or missing, so the keys of the encrypted databases are lost. "
            "Send each key again with POST /admin/secrets?name=NAME.",
        )  # fmt: skip
    elif ring.source != KEYS:
        log.warn("security", f"{path} is damaged or missing; the keys were read from {ring.source}")
    try:
        ring.repair()
    except (StorageFailed, OSError) as error:
        log.error("security", f"cannot repair the key files: {error}")


def _encrypt_state(directory: DataDirectory, key: Key) -> None:
    """Encrypt the cluster's state. Raises CannotStart if that fails, for example on a full disk.

    If the state is then still readable without a key, the new key files are removed, so that the server can start
    without a master key.
    """
    try:
        encrypt_store(directory.system, key, _copy_with_mark)
    except (EngineError, OSError) as error:
        with contextlib.suppress(EngineError):
            Env.open(directory.system, read_only=True).close()  # proves that the state needs no key
            if not filesystem.exists(directory.system / REPLACING):
                for name in FILES:
                    (directory.path / name).unlink()  # they get the keys of databases only after this step
        raise CannotStart(f"{directory.system} cannot be encrypted: {error}") from error
    log.info("security", "the cluster's state is encrypted now; the server needs its master key from now on")


def _master_key(settings: Settings) -> Key | None:
    """Return the master key from the file or the program that the settings name, or None if they name neither."""
    path = settings.master_key_path
    program = settings.master_key_program
    if path is None and program is None:
        if settings.master_key_arguments:
            raise CannotStart("Security.MasterKey.Exec.Arguments needs Security.MasterKey.Exec")
        return None
    if path is not None and program is not None:
        raise CannotStart(f"set {SETTINGS}, not both")
    if not settings.secured:
        raise CannotStart("a master key needs Security.Certificate.Path: without it anyone can read the data over HTTP")
    if program is not None:
        return _output_of(program, settings.master_key_arguments or "", settings.master_key_timeout_seconds)
    if path is not None and not settings.run_in_memory and is_within(path.resolve(), settings.data_dir.resolve()):
        raise CannotStart(
            f"Security.MasterKey.Path: {path} is inside the data directory; keep it separate from the data"
        )
    return key_in(path)


def _output_of(program: str, arguments: str, timeout_seconds: int) -> Key:
    """Run the program that prints the master key, and return the key.

    The program shares the server's standard error. No message repeats its arguments or its output, which may be secret.
    """
    name = f"Security.MasterKey.Exec: {program}"
    try:
        process = subprocess.Popen([program, *shlex.split(arguments)], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    except ValueError as error:
        raise CannotStart(f"Security.MasterKey.Exec.Arguments: {error}") from None
    except OSError as error:
        raise CannotStart(f"{name} cannot be run: {error.strerror}") from None
    with process:
        try:
            output = output_within(process, timeout_seconds * 1_000)
        finally:
            process.kill()
    if output is None:
        raise CannotStart(f"{name} takes longer than Security.MasterKey.Exec.TimeoutInSec")
    if process.returncode != 0:
        raise CannotStart(f"{name} has failed with exit code {process.returncode}")
    return Key(output, f"{name}: its output")


def _copy_with_mark(system: Path, copy: Path, key: Key) -> None:
    """Copy the cluster's state. Recovery judges its age only afterwards, so an old copy must still look old."""
    copy_store(system, copy, key)
    carry_mark(system, copy)
