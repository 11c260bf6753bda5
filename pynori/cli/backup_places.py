"""Helpers that `pynori backup` and `pynori restore` share.

They interpret the arguments that name a database and a *place* for backups, which is a folder or an S3 bucket, and wait
for an operation that runs on a server.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any

import click

from pynori import errors, limits
from pynori.backup.destinations import Folder, destination_at
from pynori.backup.destinations_s3 import settings_at
from pynori.cli import exit_codes
from pynori.cli.terminal import end
from pynori.client.http import HttpClient, RequestFailed, with_query
from pynori.runtime.net.address import parse_database_address, with_scheme
from pynori.runtime.scheduling import threads

KEY_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


def served_at(place: str) -> tuple[str, str] | None:
    """Split the URL of a database into the server's URL and the database's name. Return None for a folder's path."""
    if re.match(r"[^/]+:[0-9]+/", place):
        raise click.UsageError(f"a URL must have a scheme. Use {with_scheme(place)}, or ./{place} for a folder.")
    if "://" not in place:
        return None
    try:
        address, name = parse_database_address(place)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    if not name:
        raise click.UsageError(f"the URL must include the name of the database, as in {address}/Shop")
    return str(address), name


def place_of(backups: str) -> str | dict[str, Any]:
    """Return a place for backups in a form that another process can use: a folder's full path, or S3 settings."""
    found = destination_at(backups)
    return str(found) if isinstance(found, Folder) else settings_at(backups, os.environ)


def state_of(client: HttpClient, state_path: str, id: int) -> Any:
    """Return the state of a server's operation. Exit if the server does not know it."""
    try:
        return client.get_json(with_query(state_path, id=id))
    except RequestFailed as error:
        if error.status == 404 and not error.wire_name:  # A missing database has a message of its own.
            end(
                exit_codes.FAILED,
                "the server no longer knows the operation, as after a restart. The operation may or may not have "
                "finished. Check its result before you rely on it.",
            )
        raise


def result_of(client: HttpClient, started: dict[str, Any], state_path: str, kill_path: str) -> dict[str, Any]:
    """Wait for a server's operation, and return its result. Exit if it fails, and cancel it on Ctrl-C."""
    id = started["OperationId"]
    try:
        while (state := state_of(client, state_path, id))["Status"] == "InProgress":
            threads.sleep(limits.BACKUP_POLL_MS)
    except KeyboardInterrupt:
        client.close()
        client.request("POST", with_query(kill_path, id=id))
        end(exit_codes.INTERRUPTED, "interrupted; the server was asked to stop the operation")
    result: dict[str, Any] = state["Result"]
    if state["Status"] != "Completed":
        is_conflict = result.get("StatusCode") == errors.AlreadyExists.status
        end(exit_codes.CONFLICT if is_conflict else exit_codes.FAILED, result["Message"])
    return result
