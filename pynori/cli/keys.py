"""The options that give a subcommand the keys of encrypted folders. They name files, so that `ps` shows no key."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from pynori.errors import InvalidArgument, WrongKey
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import owner_of, resolve
from pynori.security.key_ring import KEYS, KeyRing, has_ring, is_encrypted
from pynori.security.keys import Key, key_in

Command = TypeVar("Command", bound=Callable[..., Any])


def key_option(flag: str, sentence: str, *, required: bool = False) -> Callable[[Command], Command]:
    """Return an option that names a key file. The subcommand gets its key from `given_key`, not as a parameter.

    The file is read only once, because it may be a pipe.
    """

    def keep(context: click.Context, option: click.Parameter, path: str | None) -> None:
        try:
            context.meta[flag] = None if path is None else key_in(Path(path))
        except InvalidArgument as error:
            raise click.BadParameter(error.message) from None

    return click.option(flag, metavar="FILE", expose_value=False, callback=keep, required=required, help=sentence)


def with_keys[Command: Callable[..., Any]](command: Command) -> Command:
    """Give a subcommand the options that `key_of` reads."""
    command = key_option("--master-key-file", "The master key of a server, for the folders in its data directory.")(
        command
    )
    return key_option("--key-file", "The key of an encrypted database.")(command)


def given_key(flag: str) -> Key | None:
    context = click.get_current_context(silent=True)
    return None if context is None else context.meta.get(flag)


def key_of(folder: Path) -> Key | None:
    """The key of a database, an index or the cluster's state. Raises: WrongKey, StorageFailed."""
    key = given_key("--key-file")
    master = given_key("--master-key-file")
    folder = resolve(folder)
    data_directory = next((parent for parent in folder.parents if has_ring(parent)), None)
    if not is_encrypted(folder):
        if master is not None and key is None and not filesystem.exists(folder):
            raise WrongKey("--master-key-file is for folders in a server's data directory; this one does not exist")
        return key
    if master is not None and data_directory is not None:
        from pynori.cluster.model.sharding import plain_name

        ring = KeyRing.read(data_directory / KEYS, master)
        kind, *names = folder.relative_to(data_directory).parts
        if kind in ("System", "Shards", "StrongLogs"):
            key = ring.system
        elif names:
            key = ring.get(plain_name(owner_of(names[0]))) or key
    elif data_directory is not None and folder == data_directory / "System":
        raise WrongKey("the cluster's state is encrypted; pass --master-key-file")
    if key is None:
        other = " or --master-key-file" if data_directory is not None and master is None else ""
        raise WrongKey(f"the files are encrypted; pass --key-file{other}")
    return key
