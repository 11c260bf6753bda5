"""`pynori copy`: makes a new database from a folder or a server's database.

A copy is a full backup that is restored at once, so it appears only when it is complete. The backup travels as a stream
(`backup/streams.py`). That of an encrypted database has a random key, which exists only while the command runs.
"""

from __future__ import annotations

import io
import os
import tempfile
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

import click
import msgspec

from pynori import limits
from pynori.api.options import Options
from pynori.backup.destinations import Folder
from pynori.backup.order import BackupOrder, RestoreOrder
from pynori.backup.streams import Received, frames_of
from pynori.cli import exit_codes, restore
from pynori.cli.backup import back_up_folder
from pynori.cli.backup_places import result_of, served_at
from pynori.cli.files import using
from pynori.cli.keys import given_key, key_of, key_option, with_keys
from pynori.cli.named_database import ending_on_errors, is_served_encrypted
from pynori.cli.server import node_with, server_at, tls_keywords, with_tls
from pynori.cli.terminal import end, say
from pynori.client.http import database_path
from pynori.client.tls import token_of, variable_of
from pynori.importer.source import PulledStream
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import resolve
from pynori.runtime.net.address import host_and_path, is_secure
from pynori.security.key_ring import has_ring
from pynori.security.keys import Key


@click.command
@click.argument("source")
@click.argument("target")
@restore.shape_options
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
def command(source: str, target: str, target_token: str | None, **choices: Any) -> None:
    """Copy the database SOURCE to the new database TARGET. Each is a folder or a URL.

    \b
    pynori copy shop http://127.0.0.1:8080/Shop          a folder to a server
    pynori copy http://127.0.0.1:8080/Shop shop-again    and back

    SOURCE can stay in use. TARGET has what a restored backup would have, and appears only when it is complete.
    """
    if choices["in_the_clear"] and given_key("--target-key-file"):
        raise click.UsageError("--in-the-clear and --target-key-file cannot be used together")
    if not target_token:
        _refuse_shared_token(source, target)
    with ending_on_errors(), closing(Received()) as received:
        key, backup_key = _choose_keys(source, choices["in_the_clear"])
        order = RestoreOrder(received, key=key, backup_key=backup_key, is_copy=True, **choices)
        if served := served_at(target):
            result = _copy_to_server(source, _Target(*served, target_token), order)
        else:
            result = _copy_to_folder(source, Path(target), received, order)
    counts = {name: result[name]["ReadCount"] for name in ("Documents", "Indexes")}
    say(f"Copied to {target}. Documents: {counts['Documents']:,}. Indexes: {counts['Indexes']}.")
    restore.report(result, order)


class _Target(NamedTuple):
    url: str
    name: str
    token: str | None


def _choose_keys(source: str, in_the_clear: bool) -> tuple[Key | None, Key | None]:
    """Return the key of the target and that of the backup. Each is None if that is not encrypted."""
    key = given_key("--target-key-file")
    if served := served_at(source):
        with server_at(served[0]) as client:
            is_encrypted = is_served_encrypted(client, served[1])
        key = key or given_key("--key-file")
    else:
        source_key = key_of(Path(source))
        is_encrypted = source_key is not None
        key = key or source_key
    if is_encrypted and key is None and not in_the_clear:
        raise click.UsageError(f"{source} is encrypted. Use --target-key-file or --in-the-clear.")
    return None if in_the_clear else key, Key.generate() if is_encrypted else None


def _copy_to_folder(source: str, directory: Path, received: Received, order: RestoreOrder) -> dict[str, Any]:
    from pynori.embed.restores import check_target

    if served_at(source) is None and resolve(Path(source)) == resolve(directory):
        end(exit_codes.CONFLICT, f"{directory} is the source itself, so nothing was copied")
    with using(directory), ending_on_errors():
        check_target(order, directory)
        existing_parent = next(filter(filesystem.is_dir, resolve(directory).parents))
        with _stream_of(source, order) as frames:
            name = received.receive(io.BufferedReader(PulledStream(lambda _: next(frames, b""))), existing_parent)
    return restore.to_folder(directory, replace(order, last_file=name))


def _copy_to_server(source: str, target: _Target, order: RestoreOrder) -> dict[str, Any]:
    if order.key is not None and not is_secure(target.url):
        raise click.UsageError("only a server with an https address can encrypt the copy. Use --in-the-clear.")
    options = msgspec.json.encode(restore.request_body(target.name, order)) + b"\n"
    with server_at(target.url, limits.DUMP_ANSWER_WAIT_MS, target.token) as client:
        if to_lower(target.name) in map(to_lower, client.get_json("/databases?namesOnly=true")["Databases"]):
            end(
                exit_codes.CONFLICT,
                f"the database {target.name} already exists, so nothing was copied. A copy creates its target, and "
                "takes --replication-factor and --consistency. Choose a new name, or delete that database first.",
            )
        with _stream_of(source, order) as frames:
            body = chain([options], frames)
            started = client.request("POST", "/admin/restore/stream", body, "application/octet-stream")
        return result_of(client, msgspec.json.decode(started), "/operations/state", "/admin/operations/kill")


@contextmanager
def _stream_of(source: str, order: RestoreOrder) -> Iterator[Iterator[bytes]]:
    """Begin a full backup of the source, and yield the pieces of its stream."""
    key = order.backup_key.text() if order.backup_key else ""
    if (served := served_at(source)) is None:
        with _backup_of_folder(Path(source), key, order.allow_partial) as backups:
            yield frames_of(backups)
        return
    pieces = _download(*served, msgspec.json.encode({"Key": key, "AllowPartial": order.allow_partial}))
    with closing(pieces):
        yield chain([next(pieces)], pieces)  # A refusal by the source ends the program before the target is asked.


def _download(url: str, name: str, body: bytes) -> Generator[bytes]:
    with server_at(node_with(url, name), limits.DUMP_ANSWER_WAIT_MS) as client:
        yield from filter(None, client.stream("POST", database_path(name, "/admin/backup/stream"), body))


@contextmanager
def _backup_of_folder(source: Path, key: str, allow_partial: bool) -> Iterator[Folder]:
    """Back up a folder into a temporary one. That is beside it if possible, where the folder's holder can write too."""
    from pynori.embed.folder_files import data_directory_of

    parent = resolve(source).parent
    data = data_directory_of(source)
    is_beside = data is None and os.access(parent, os.W_OK)
    is_state_locked = data is not None and has_ring(data) and given_key("--master-key-file") is None
    if is_state_locked and not allow_partial:
        why = "the server keeps the indexes, rules and compare-exchange values of this database encrypted"
        raise click.UsageError(f"{why}. Use --master-key-file, or --allow-partial to copy the documents alone.")
    with tempfile.TemporaryDirectory(prefix=".copying-", dir=parent if is_beside else None) as temporary:
        back_up_folder(
            str(source), BackupOrder(temporary, key=key, without_state=is_state_locked, include_secrets=True)
        )
        yield Folder(temporary)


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
