"""`pynori copy`: a folder becomes a server's database, or the reverse, with all versions, times and indexes."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from pynori.api.backend import Backend
from pynori.api.options import Options
from pynori.cli import exit_codes
from pynori.cli.copy_configuration import copy_configurations, describe_omissions
from pynori.cli.copy_items import copy_items
from pynori.cli.keys import given_key, key_of, key_option, with_keys
from pynori.cli.named_database import database_at, ending_on_errors
from pynori.cli.server import tls_keywords, with_tls
from pynori.cli.terminal import end, say
from pynori.client.backend import ServerBackend
from pynori.client.tls import token_of, variable_of
from pynori.documents.transfer import read_parcel
from pynori.errors import AlreadyExists, BadRequest, OperationFailed
from pynori.indexes.definition import REPLACEMENT_PREFIX
from pynori.runtime.net.address import host_and_path, is_secure
from pynori.security.keys import Key


@click.command
@click.argument("source")
@click.argument("target")
@with_tls
@with_keys
@key_option("--target-key-file", "Encrypt TARGET with this key.  [default: the key that opens SOURCE]")
@click.option("--in-the-clear", is_flag=True, help="Do not encrypt the copy of an encrypted database.")
@click.option(
    "--target-token",
    metavar="TEXT",
    envvar=variable_of("target_token"),
    help=f"The API token for TARGET, if SOURCE is on another server.  [default: ${variable_of('target_token')}]",
)
def command(source: str, target: str, in_the_clear: bool, target_token: str | None) -> None:
    """Copy the database SOURCE to TARGET, which must be new or empty. Each is a folder or a URL.

    \b
    pynori copy shop http://127.0.0.1:8080/Shop          a folder to a server
    pynori copy http://127.0.0.1:8080/Shop shop-again    and back

    SOURCE can stay in use. TARGET gets the state that SOURCE has when the copy ends, and its configuration of
    expiration, refresh, archival, revisions and time series. The command prints what it leaves out.
    """
    if in_the_clear and given_key("--target-key-file"):
        raise click.UsageError("--in-the-clear and --target-key-file cannot be used together")
    if not target_token:
        _refuse_shared_token(source, target)

    def target_key(_: Path) -> Key | None:
        if in_the_clear:
            return None
        key = given_key("--target-key-file") or key_of(Path(source))
        if key is None and isinstance(origin.backend, ServerBackend) and origin.backend.is_encrypted():
            raise click.UsageError(f"{source} is encrypted. Use --target-key-file or --in-the-clear.")
        return key

    with (
        database_at(source) as origin,
        database_at(target, create=True, find_key=target_key, token=target_token) as copy,
    ):
        _refuse_used_target(origin.backend, copy.backend, target)
        with _reporting_incomplete(target):
            copy_items(origin.backend, copy.backend)
            index_count, refusals = _copy_indexes(origin.backend, copy.backend)
            count = _count_documents(copy.backend)
            notes = copy_configurations(origin.backend, copy.backend)
        notes += describe_omissions(origin.backend)
    say(f"Copied to {target}. Documents: {count:,}. Indexes: {index_count}.")
    for note in notes:
        say(note)
    if refusals:
        end(exit_codes.PARTLY_DONE, "\n".join(refusals))


def _count_documents(backend: Backend) -> int:
    return sum(count for name, count in backend.collections().items() if name != "@hilo")


def _refuse_used_target(source: Backend, target: Backend, target_name: str) -> None:
    """Raise AlreadyExists if the target has ever been written to, as by a copy that was killed without a word."""
    if not read_parcel(target.parcel_after(0)).last_etag:
        return
    if source.database_id() == target.database_id():
        raise AlreadyExists(f"{target_name} is the source itself, or has its files, so nothing was copied")
    raise AlreadyExists(
        f"{target_name} has already been written to, so nothing was copied. "
        f"Documents: {_count_documents(source):,} in the source, {_count_documents(target):,} in the target.\n"
        "If an earlier copy to it was interrupted, it is incomplete even with equal counts, because indexes, unique "
        "fields and schemas come last. In that case delete it, and copy again. Otherwise copy to a new database."
    )


@contextmanager
def _reporting_incomplete(target_name: str) -> Iterator[None]:
    """Say that the target is incomplete if an error, Ctrl-C or SIGTERM ends the block."""
    advice = f"{target_name} is incomplete. Do not use it: delete it, and copy again."
    try:
        with _sigterm_as_interrupt():
            yield
    except KeyboardInterrupt:
        end(exit_codes.INTERRUPTED, f"interrupted. {advice}")
    except Exception as error:
        error.add_note(advice)
        raise


@contextmanager
def _sigterm_as_interrupt() -> Iterator[None]:
    """Let SIGTERM raise KeyboardInterrupt in the block. Only the main thread receives signals."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, previous_handler)


def _refuse_shared_token(source: str, target: str) -> None:
    """Refuse to send one token to two servers, because each could use it on the other."""
    if not (is_secure(source) and is_secure(target)):
        return
    (source_host, _), (target_host, _) = host_and_path(source), host_and_path(target)
    if source_host == target_host:
        return
    with ending_on_errors():
        if token_of(Options(**tls_keywords())):
            raise click.UsageError("the token is sent only to the server of SOURCE. Give --target-token for TARGET.")


def _copy_indexes(source: Backend, target: Backend) -> tuple[int, list[str]]:
    """Copy the index definitions. Return how many were copied, and a message for each that was refused.

    Automatic indexes are left out, since queries create them again.
    """
    # An index that is being replaced comes with its new definition.
    replacements_last = sorted(source.indexes(), key=lambda index: index["Name"].startswith(REPLACEMENT_PREFIX))
    wanted = {
        index["Name"].removeprefix(REPLACEMENT_PREFIX): index
        for index in replacements_last
        if "Auto" not in index["Type"]
    }
    refusals = []
    for name, definition in wanted.items():
        try:
            target.put_indexes([definition | {"Name": name}])
        except (BadRequest, OperationFailed) as error:
            refusals.append(f"index {name} was not copied: {error}")
    return len(wanted) - len(refusals), refusals
