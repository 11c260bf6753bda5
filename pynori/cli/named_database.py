"""Opens the database that a subcommand names by a folder or a URL, and turns its errors into exit codes."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

import pynori
from pynori import errors
from pynori.cli import exit_codes
from pynori.cli.files import require_owner
from pynori.cli.keys import key_of
from pynori.cli.server import tls_keywords
from pynori.cli.terminal import end
from pynori.client.backend import ServerBackend
from pynori.client.http import HttpClient, with_query
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import DATA_FILE, OneMemberWarning
from pynori.security.key_ring import is_encrypted
from pynori.security.keys import Key

CODES = {
    errors.NodesNotReachable: exit_codes.NOT_REACHABLE,
    errors.DatabaseDoesNotExist: exit_codes.NOT_FOUND,
    errors.IndexDoesNotExist: exit_codes.NOT_FOUND,
    errors.BackupDoesNotExist: exit_codes.NOT_FOUND,
    errors.Forbidden: exit_codes.NOT_ALLOWED,
    errors.Conflict: exit_codes.CONFLICT,
    errors.AlreadyExists: exit_codes.CONFLICT,
}


@contextmanager
def database_at(
    place: str, only_reads: bool = False, *, allow_partial: bool = False, is_backup: bool = False
) -> Iterator[pynori.Database]:
    """Open a database that exists. `requiring_whole_database` says which folders are refused."""
    require_owner(Path(place))
    with ending_on_errors():
        key = key_of(Path(place))
        with requiring_whole_database(only_reads):
            opened = pynori.open(
                place,
                create=False,
                cache="none",
                topology_cache=False,
                key=key,
                read_only=only_reads and must_stay_unchanged(Path(place), key, is_backup),
                allow_partial=allow_partial,
                **tls_keywords(),
            )
        with opened:
            yield opened


def must_stay_unchanged(folder: Path, key: Key | None, is_backup: bool = False) -> bool:
    """Return whether a command that only reads has to open a folder read-only.

    That is so if the folder is old or a strong member, or if documents may expire in it. The last does not count for a
    backup, which may have to record itself in the state of the folder's server.
    """
    if not filesystem.is_file(folder / DATA_FILE):
        return False
    from pynori.embed.expiry import may_expire
    from pynori.embed.store import is_member_folder
    from pynori.upgrade.documents import is_old_but_readable

    return (
        is_member_folder(folder, key) or is_old_but_readable(folder, key) or (not is_backup and may_expire(folder, key))
    )


@contextmanager
def requiring_whole_database(only_reads: bool) -> Iterator[None]:
    """Keep the folder of one member of a strong database, if the block opens one, from passing for the database.

    It may be all that is left. So a command that only reads may use it, and exits with 8. One that writes is refused
    before it begins its work.
    """
    try:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always" if only_reads else "error", OneMemberWarning)
            yield
        for doubt in caught:
            if doubt.category is OneMemberWarning:
                click.get_current_context().meta[exit_codes.DOUBT] = str(doubt.message)
            else:
                warnings.showwarning(doubt.message, doubt.category, doubt.filename, doubt.lineno)
    except OneMemberWarning as warning:
        end(exit_codes.FAILED, f"{warning} Nothing was changed. Use the database through its server.")


def is_served_encrypted(client: HttpClient, name: str) -> bool:
    """Return whether a server's database is encrypted. Only a secured server encrypts."""
    return client.is_secure and bool(client.get_json(with_query("/databases", name=name)).get("IsEncrypted"))


def is_encrypted_at(place: str, opened: pynori.Database) -> bool:
    """Return whether the database that `database_at(place)` has opened is encrypted."""
    backend = opened.backend
    return backend.is_encrypted() if isinstance(backend, ServerBackend) else is_encrypted(Path(place))


@contextmanager
def ending_on_errors() -> Iterator[None]:
    try:
        yield
    except errors.PynoriError as error:
        end(CODES.get(type(error), exit_codes.FAILED), "\n".join([str(error), *getattr(error, "__notes__", ())]))
