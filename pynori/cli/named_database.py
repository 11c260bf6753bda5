"""Opens the database that a subcommand names by a folder or a URL, and turns its errors into exit codes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pynori
from pynori import errors
from pynori.cli import exit_codes
from pynori.cli.files import require_owner
from pynori.cli.keys import key_of
from pynori.cli.server import tls_keywords
from pynori.cli.terminal import end
from pynori.client.backend import ServerBackend
from pynori.security.key_ring import is_encrypted
from pynori.security.keys import Key

CODES = {
    errors.NodesNotReachable: exit_codes.NOT_REACHABLE,
    errors.DatabaseDoesNotExist: exit_codes.NOT_FOUND,
    errors.IndexDoesNotExist: exit_codes.NOT_FOUND,
    errors.BackupDoesNotExist: exit_codes.NOT_FOUND,
    errors.Forbidden: exit_codes.NOT_ALLOWED,
    errors.AlreadyExists: exit_codes.CONFLICT,
}


@contextmanager
def database_at(
    place: str, *, create: bool = False, find_key: Callable[[Path], Key | None] = key_of, token: str | None = None
) -> Iterator[pynori.Database]:
    """Open a database. A `token` replaces the token or the certificate of the running subcommand."""
    credentials = tls_keywords()
    if token:
        credentials = {"authority": credentials.get("authority"), "token": token}
    require_owner(Path(place))
    with ending_on_errors():
        key = find_key(Path(place))
        with pynori.open(place, create=create, cache="none", topology_cache=False, key=key, **credentials) as opened:
            yield opened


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
