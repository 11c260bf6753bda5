"""`pynori key`: make a key, decrypt an output, or give a data directory another master key."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import click

from pynori.cli import exit_codes
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.files import DIRECTORY, using
from pynori.cli.keys import given_key, key_option
from pynori.cli.outputs import open_output
from pynori.cli.terminal import end, say
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.system.host import sync_file
from pynori.security.key_ring import KEYS, KeyRing, has_ring
from pynori.security.keys import Key
from pynori.security.sealed import read_sealed
from pynori.server.process.data_directory import DataDirectory


@click.group
def command() -> None:
    """Create encryption keys, decrypt an output, and change a master key."""


@command.command
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
def new(file: Path) -> None:
    """Write a random key to a new FILE, for a database or as a master key."""
    if os.path.lexists(file):
        end(exit_codes.CONFLICT, f"{file} already exists, and may be the only copy of a key")
    with using(file), os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as out:
        out.write(Key.generate().text() + "\n")
        out.flush()
        sync_file(out.fileno())
        sync_directory(file.parent)
    say(f"{file}: keep a copy in a safe place. Nobody can read the data without the key.")


@command.command
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@key_option("--key-file", "The key that was given as --output-key-file.", required=True)
@click.option("--output", "-o", type=click.Path(dir_okay=False, path_type=Path), help="Write here, and not to stdout.")
def decrypt(file: Path, output: Path | None) -> None:
    """Decrypt a FILE that `export`, `query` or `salvage` has encrypted."""
    key = given_key("--key-file")
    assert key is not None
    with using(file), file.open("rb") as sealed, open_output(output, None) as plain:
        shutil.copyfileobj(read_sealed(sealed, key, "it"), plain)


@command.command("change-master")
@DIRECTORY
@key_option("--master-key-file", "The current master key.", required=True)
@key_option("--new-key-file", "The new master key.", required=True)
@DRY_RUN
def change_master(directory: Path, dry_run: bool) -> None:
    """Give the data directory of a stopped server another master key. The databases keep their keys."""
    present, following = given_key("--master-key-file"), given_key("--new-key-file")
    assert present is not None and following is not None
    if not has_ring(directory):
        end(exit_codes.FAILED, f"{directory} is not the data directory of a server with a master key")
    with using(directory):
        held = DataDirectory.acquire(directory)
        try:
            ring = KeyRing.read(directory / KEYS, present)
            if dry_run:
                show_dry_run(f"seal the keys of {directory} with the new master key")
                return
            ring.change_master(following)
        finally:
            held.release()
    say(f"{directory}: the server needs the new master key from now on")
