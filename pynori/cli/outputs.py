"""Writes every output of the command line that holds a database's data.

An output is as protected as its source. Only its owner can read it, and if the source is encrypted, so is the output,
unless the user asks for the opposite.

An output replaces only the file that the user has named, and only when it is complete. It never replaces what is needed
to get data back: a file of a database or a server, a backup, or a key.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import BinaryIO, cast

import click

from pynori.cli import exit_codes
from pynori.cli.keys import Command, given_key, key_option
from pynori.cli.terminal import end
from pynori.errors import InvalidArgument
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import resolve
from pynori.runtime.files.folders import DATA_FILE, JOURNALS_OWNER, sync_directory
from pynori.runtime.system.host import sync_file
from pynori.runtime.system.rand import SystemRand
from pynori.security.keys import KEY_SIZE_BYTES, Key
from pynori.security.sealed import SealedWriter

# An environment has the first of these, a data directory the second, and a folder of journals the third.
_SIGNS_OF_DATA = (DATA_FILE, "PYNORI", f"{JOURNALS_OWNER}/{DATA_FILE}")
_OWN_FILE = re.compile(
    r".+\.(pynori|sealed|sealed\.copy)|(journal|run)\.[0-9a-f]{16}|PYNORI|lock"
    r"|(alerts|certificates|configuration|embedding|indexes|origin|peers|queries|run)\.json"
)
_BACKUP_NAME = re.compile(r".+\.pynori-[a-z-]*(backup|snapshot)")
_PRIVATE_KEY = re.compile(rb'[^"]*^-----BEGIN [A-Z ]*PRIVATE KEY-----', re.MULTILINE)  # An export would quote it.
_HEAD_SIZE_BYTES = 32_768  # A private key may follow a chain of certificates.
_KEY_FLAG = "--output-key-file"
_CLEAR_FLAG = "--in-the-clear"


def with_protection(command: Command) -> Command:
    """Give a subcommand the options that `output_key` reads. They do not become its parameters."""

    def keep(context: click.Context, option: click.Parameter, is_given: bool) -> None:
        context.meta[_CLEAR_FLAG] = is_given

    sentence = "Write the data of an encrypted database without encryption."
    command = click.option(_CLEAR_FLAG, is_flag=True, expose_value=False, callback=keep, help=sentence)(command)
    return key_option(_KEY_FLAG, "Encrypt the output with this key. `pynori key decrypt` reads it.")(command)


def output_key(is_source_encrypted: bool, other_key: Key | None = None) -> Key | None:
    """Return the key for an output, or None to write it in the clear. `other_key` is from another option for it.

    Raises UsageError if the source is encrypted and the user has not chosen.
    """
    context = click.get_current_context(silent=True)
    is_clear = context is not None and context.meta.get(_CLEAR_FLAG, False)
    key = given_key(_KEY_FLAG) or other_key
    if is_clear and key is not None:
        raise click.UsageError(f"{_CLEAR_FLAG} cannot be used together with a key for the output")
    if is_source_encrypted and not is_clear and key is None:
        raise click.UsageError(f"the database is encrypted. Use {_KEY_FLAG} or {_CLEAR_FLAG}.")
    return key


@contextmanager
def open_output(path: Path | None, key: Key | None) -> Iterator[BinaryIO]:
    """Open a file like `whole_file`, or standard output for None. `key` is the result of `output_key`."""
    if path is None and key is not None and sys.stdout.isatty():
        raise click.UsageError("an encrypted output is binary and cannot go to a terminal")
    with nullcontext(sys.stdout.buffer) if path is None else whole_file(path) as file:
        with nullcontext(file) if key is None else SealedWriter(file, key) as output:
            yield cast(BinaryIO, output)
        file.flush()


@contextmanager
def whole_file(path: Path) -> Iterator[BinaryIO]:
    """Open a file to write, with mode 0600. It gets its name at the end, and a failure leaves nothing of it behind."""
    if filesystem.exists(path) and not filesystem.is_file(path):  # a pipe or a device, which must not be replaced
        with path.open("wb") as file:
            yield file
        return
    target = resolve(path)
    if kind := _describe_irreplaceable(target):
        end(exit_codes.FAILED, f"{path} is {kind}, and must not be overwritten. Choose another output.")
    prefix = f"pynori-{hashlib.sha256(os.fsencode(target.name)).hexdigest()[:16]}"
    _remove_abandoned(filesystem.glob(target.parent, f"{prefix}-*.new"))
    temporary = target.with_name(f"{prefix}-{SystemRand().random_bytes(8).hex()}.new")
    try:
        file = open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, 0o600))  # noqa: SIM115
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(path)) from None
    try:
        with file:
            with suppress(OSError):  # Where there are no locks, nothing counts as abandoned.
                fcntl.flock(file, fcntl.LOCK_EX)
            yield file
            file.flush()
            sync_file(file.fileno())  # some file systems report a full disk only now
            temporary.rename(target)
        with suppress(PermissionError):  # A drop folder can be written, but not opened.
            sync_directory(target.parent)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise


def _remove_abandoned(temporaries: list[Path]) -> None:
    """Remove the temporary files of runs that were killed. A living run locks its file before it writes."""
    for path in temporaries:
        with suppress(OSError), path.open("r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if file.read(1):
                path.unlink()


def _describe_irreplaceable(path: Path) -> str | None:
    """Say what a file is if no output may take its place, or return None."""
    if _OWN_FILE.fullmatch(path.name) and any(filesystem.is_file(path.parent / sign) for sign in _SIGNS_OF_DATA):
        return "a file of a database"
    if not filesystem.exists(path):
        return None
    from pynori.backup.files import MAGIC

    head = b""
    with suppress(PermissionError), path.open("rb") as file:
        head = file.read(_HEAD_SIZE_BYTES)
    if _BACKUP_NAME.fullmatch(path.name) or head.startswith(MAGIC):
        return "a backup"
    if _is_key(head) or _PRIVATE_KEY.match(head) or path.suffix in (".pfx", ".p12"):
        return "a key"
    return None


def _is_key(content: bytes) -> bool:
    if len(content) == KEY_SIZE_BYTES:  # A raw key, unless it is a short export.
        return not (content.endswith(b"\n") and content.decode(errors="ignore").encode() == content)
    try:
        Key(content)
    except InvalidArgument:
        return False
    return True
