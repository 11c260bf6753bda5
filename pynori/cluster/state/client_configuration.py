"""The configuration that clients fetch: a server-wide one, and one for each database that overrides it."""

from __future__ import annotations

import copy
import unicodedata
from typing import Any

from pynori.cluster.state.database_records import DatabaseRecords
from pynori.cluster.state.replica import Replica


def is_separator(value: object) -> bool:
    """Return whether a value can separate the parts of an id: one UTF-16 unit, not `|` or a control character."""
    if not isinstance(value, str) or len(value) != 1 or value == "|":
        return False
    return ord(value) <= 0xFFFF and unicodedata.category(value) not in ("Cc", "Cs")


class ClientConfiguration:
    """Reads and changes the configurations. A `db` of None stands for the server-wide one."""

    def __init__(self, replica: Replica, records: DatabaseRecords) -> None:
        self._replica = replica
        self._records = records

    def get(self, db: str | None = None) -> tuple[int, dict[str, Any] | None]:
        """Return the etag and the configuration that apply to a database: its own, or else the server-wide one.

        The etag grows whenever the result may have changed, also when a configuration is removed.
        """
        stored = self._replica.tables["cluster"].get("client_configuration")
        server_etag = int(stored["Etag"]) if stored else 0
        server_wide = stored["Configuration"] if stored else None
        if db is None:
            return server_etag, copy.deepcopy(server_wide)
        of_database = self._replica.record(db)["Client"]
        database_etag = int(of_database.get("Etag", 0)) if of_database else 0
        if of_database and (not of_database.get("Disabled") or server_wide is None or server_wide.get("Disabled")):
            return max(database_etag, server_etag), copy.deepcopy(of_database)
        return max(database_etag, server_etag), copy.deepcopy(server_wide)

    def id_separator(self, own: dict[str, Any] | None) -> str:
        """Return the separator of a database with this configuration: its own, else the server's, else a slash.

        A stored configuration may hold any string. One that is not a separator is skipped.
        """
        _, server_wide = self.get()
        for configuration in (own or {}, server_wide or {}):
            separator = configuration.get("IdentityPartsSeparator")
            if not configuration.get("Disabled") and is_separator(separator):
                return str(separator)
        return "/"

    async def put(self, db: str | None, configuration: dict[str, Any] | None) -> int:
        """Set a configuration, or remove it for None; returns the raft index."""
        if db is None:
            await self._replica.found()
            fields = {"configuration": configuration}
            index, _ = await self._replica.driver.propose("client_configuration.put", fields)
            return index
        # A removed configuration is stored as a disabled one, whose etag tells clients that something has changed.
        value = {"Disabled": True} if configuration is None else configuration
        return await self._records.update(db, lambda record: record.update(Client=dict(value)))
