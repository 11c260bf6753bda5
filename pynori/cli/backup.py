"""`pynori backup`: one backup of a server's database or of a folder."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import msgspec

from pynori.backup.destinations import destination_at
from pynori.backup.order import BackupOrder
from pynori.cli.backup_places import KEY_FILE, place_of, result_of, served_at
from pynori.cli.backup_tasks import INCLUDE_SECRETS, WithSubcommands
from pynori.cli.keys import key_of, with_keys
from pynori.cli.named_database import database_at, ending_on_errors
from pynori.cli.server import node_with, server_at, with_tls
from pynori.cli.terminal import show
from pynori.client.http import database_path
from pynori.runtime.files.folder_names import resolve
from pynori.security.keys import key_in


@click.command(cls=WithSubcommands)
@click.argument("database")
@click.argument("backups")
@click.option(
    "--incremental", is_flag=True, help="Continue the database's newest backup chain in BACKUPS, if there is one."
)
@click.option("--snapshot", is_flag=True, help="Include the index files.")
@click.option("--backup-key-file", type=KEY_FILE, help="Encrypt the backup with this key.")
@click.option("--in-the-clear", is_flag=True, help="Do not encrypt the backup of an encrypted database.")
@INCLUDE_SECRETS
@with_tls
@with_keys
def command(
    database: str,
    backups: str,
    incremental: bool,
    snapshot: bool,
    backup_key_file: Path | None,
    in_the_clear: bool,
    include_secrets: bool,
) -> None:
    """Back up DATABASE, a URL or a folder, to the folder or S3 bucket BACKUPS, and print the file name.

    \b
    pynori backup http://127.0.0.1:8080/Shop /var/backups/shop       the server writes to its own disk
    pynori backup shop s3://backups/shop --incremental               a folder, even while it is in use
    pynori backup pynori-data/Databases/Shop backups --snapshot      a stopped server
    """
    if in_the_clear and backup_key_file:
        raise click.UsageError("--in-the-clear and --backup-key-file cannot be used together")
    with ending_on_errors():
        key = key_in(backup_key_file)
        order = BackupOrder(
            place_of(backups),
            incremental,
            snapshot,
            key.text() if key else "",
            in_the_clear,
            include_secrets=include_secrets,
        )
        served = served_at(database)
        path = _back_up_on_server(*served, order) if served else back_up_folder(database, order)
        show(destination_at(backups).address_of(path))


def back_up_folder(folder: str, order: BackupOrder) -> str:
    """Back up the database in a folder, and return the path of the file within its destination."""
    from pynori.embed.folder_files import data_directory_of
    from pynori.embed.held import Held
    from pynori.embed.joined import Joined

    data = data_directory_of(resolve(folder))
    if data and not order.without_state and (key := key_of(data / "System")):
        order = replace(order, state_key=key.text())
    with database_at(folder, only_reads=True, is_backup=True) as database:
        assert isinstance(database.backend, Held | Joined)
        return database.backend.back_up(msgspec.json.encode(order))


def _back_up_on_server(url: str, name: str, order: BackupOrder) -> str:
    body: dict[str, Any] = {"BackupType": "Snapshot" if order.snapshot else "Backup", "Incremental": order.incremental}
    body["IncludeSecrets"] = order.include_secrets
    place = order.place
    body |= {"LocalSettings": {"FolderPath": place}} if isinstance(place, str) else {"S3Settings": place}
    if order.key or order.in_the_clear:
        mode = "UseProvidedKey" if order.key else "None"
        body["BackupEncryptionSettings"] = {"EncryptionMode": mode, "Key": order.key or None}
    with server_at(node_with(url, name)) as client:
        started = client.call("POST", database_path(name, "/admin/backup"), body)
        paths = database_path(name, "/operations/state"), database_path(name, "/operations/kill")
        written = result_of(client, started, *paths)["LocalBackup"]
    return f"{Path(written['BackupDirectory']).name}/{written['FileName']}"
