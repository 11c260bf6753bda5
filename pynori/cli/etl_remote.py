"""The database whose tasks the subcommands of `pynori etl` address."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from pynori.cli import exit_codes
from pynori.cli.named_database import ending_on_errors
from pynori.cli.server import node_with, server_at
from pynori.cli.terminal import end
from pynori.client.http import HttpClient, database_path
from pynori.runtime.net.address import SERVER, parse_database_address

Task = dict[str, Any]  # one result of /etl/stats


class Remote:
    """A database on a server."""

    def __init__(self, client: HttpClient, name: str) -> None:
        self.client, self.name = client, name

    def call(self, method: str, path: str, body: object = None, **query: object) -> Any:
        return self.client.call(method, database_path(self.name, path, query), body)

    def task(self, name: str) -> Task:
        found: list[Task] = self.call("GET", "/etl/stats", name=name)["Results"] if name else []
        if not found:
            end(exit_codes.NOT_FOUND, f"there is no ETL task '{name}'")
        return found[0]

    def definition(self, name: str) -> dict[str, Any]:
        task = self.task(name)
        found = self.call("GET", "/task", key=task["TaskId"], type=task["TaskType"])["Configuration"]
        is_outgoing = task["TaskType"].endswith("Etl")
        return {**found, **({"EtlType": task["TaskType"].removesuffix("Etl")} if is_outgoing else {})}


@contextmanager
def remote_at(database: str) -> Iterator[Remote]:
    try:
        address, name = parse_database_address(database)
    except ValueError:
        name = ""
    if not name:
        end(exit_codes.FAILED, f"ETL runs on a server, so DATABASE must be a URL such as {SERVER}/Shop")
    with ending_on_errors(), server_at(node_with(str(address), name)) as client:
        yield Remote(client, name)
