"""The data subscriptions of an embedded database.

They run on the server's code (`pynori/subscriptions/`). A server keeps their definitions and positions in the cluster's
state. `FolderStore` keeps them with the folder's configuration instead, and applies the cluster's commands to them
directly.

A *worker* is the client that consumes a subscription. It gets one end of a socket, in this process or in another, and
speaks the same protocol over it as with a server.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, cast

from pynori.cluster.commands import subscriptions as commands
from pynori.cluster.commands.view import LargeTables, View
from pynori.embed.folder_files import NODE_TAG
from pynori.errors import InvalidArgument
from pynori.parts.part import Part
from pynori.subscriptions.connection import WorkerConnection
from pynori.subscriptions.definitions import Entry, Store
from pynori.subscriptions.part import Subscriptions


class FolderStore(Store):
    """The entries of an embedded database's subscriptions. `save` must store all of them durably, or raise."""

    def __init__(self, entries: Iterable[Entry], save: Callable[[list[Entry]], None]) -> None:
        self.on_change: Callable[[str], None] = lambda name: None
        self._table = {commands.key_of("", each["SubscriptionName"]): each for each in entries}
        self._index = max(
            (max(each["Version"], each.get("Dropped", {}).get("Index", 0)) for each in self.all()), default=0
        )
        self._save = save

    def all(self) -> list[Entry]:
        return [entry for _, entry in sorted(self._table.items())]

    def get(self, name: str) -> Entry | None:
        return self._table.get(commands.key_of("", name))

    async def change(self, command: str, fields: dict[str, Any], request: str = "") -> Any:
        """Apply one of the cluster's commands for subscriptions, and save the entries. A counter serves as the raft
        index.
        """
        self._index += 1
        view = View({commands.TABLE: self._table}, {}, cast("LargeTables", None), 0)
        result = getattr(commands, command)(view, {**fields, "database": "", "group": ""}, self._index)
        changes = {key: entry for (_, key), entry in view.changes.items()}
        table = {key: entry for key, entry in (self._table | changes).items() if entry is not None}
        self._save(list(table.values()))
        self._table = table
        for key in changes:
            self.on_change(key.removeprefix("/"))
        return result

    def responsible(self, entry: Entry) -> str:
        return NODE_TAG

    def check_mentor(self, tag: str) -> None:
        """Accept any preferred node. It matters only if the folder is restored to a cluster."""


class FolderWorkers(Part):
    """Serves the API's calls about subscriptions, and the connections of their workers. Belongs to the event loop."""

    def __init__(self, subscriptions: Subscriptions) -> None:
        self.subscriptions = subscriptions
        self._connections: set[WorkerConnection] = set()

    async def serve(self, connected: socket.socket) -> None:
        """Serve a worker on a connected socket. It needs no permission, and any database name means this database."""

        async def find(database: str) -> Subscriptions:
            return self.subscriptions

        connection = WorkerConnection(lambda database: lambda entry: None, find, lambda identity, name: None)
        await asyncio.get_running_loop().connect_accepted_socket(lambda: connection, connected)
        self._connections.add(connection)
        connection.on_lost = partial(self._connections.discard, connection)

    async def statuses(self, name: str) -> list[dict[str, Any]]:
        store = self.subscriptions.store
        return self.subscriptions.statuses(list(filter(None, [store.get(name)])) if name else store.all())

    async def change(self, action: str, options: Mapping[str, Any]) -> None:
        """See `Operations.change_subscription`."""
        subscriptions = self.subscriptions
        if action == "create":
            await subscriptions.create(options)
        elif action == "update":
            await subscriptions.update(options)
        elif action == "drop":
            await subscriptions.drop(subscriptions.known(options["Name"]))
        elif action == "delete":
            await subscriptions.delete(options["Name"])
        else:
            raise InvalidArgument(f"there is no action '{action}' on subscriptions")

    async def close(self) -> None:
        await asyncio.gather(*(each.abort() for each in self._connections.copy()))
