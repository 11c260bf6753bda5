"""Definitions of indexes, analyzers and sorters. Analyzers and sorters may belong to one database or to all."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.model.shardable import CORRECTIONS, find_corrections
from pynori.cluster.model.sharding import is_shard
from pynori.cluster.state.replica import Replica
from pynori.letters import to_lower


class Definitions:
    """Reads and changes the definitions. `kind` is "Analyzers" or "Sorters"."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    def index_tables(self, db: str) -> tuple[Mapping[str, Any], Mapping[str, Any]]:
        """`Indexes` and `AutoIndexes` of a database's record, shared: not to be changed."""
        record = self._replica.record(db)
        return record["Indexes"], record["AutoIndexes"]

    async def change_indexes(self, command: str, fields: Mapping[str, Any], version: int = 1) -> tuple[int, Any]:
        """Propose one of the commands of `commands/indexes.py`; returns the raft index and the command's result."""
        if command == "index.put" and is_shard(self._replica.record(fields["database"])):
            corrections = find_corrections(fields["definitions"])
            if corrections:
                fields = {**fields, CORRECTIONS: corrections}
        return await self._replica.driver.propose(command, fields, version)

    def settings(self, db: str) -> Mapping[str, str | None]:
        """The settings of a database's record, which hold for its indexes; shared: not to be changed."""
        settings: Mapping[str, str | None] = self._replica.record(db)["Settings"] or {}
        return settings

    def registered(self, kind: str, db: str | None) -> dict[str, str]:
        """Return the code of the analyzers or sorters that a database can use, by name.

        Its own hide server-wide ones of the same name. If `db` is None, only the server-wide ones are returned.
        """
        by_name: dict[str, Any] = dict(self._replica.tables["cluster"].get(to_lower(kind)) or {})
        of_database = {} if db is None else self._replica.record(db).get(kind) or {}
        for name, definition in of_database.items():
            hidden_name = next((other for other in by_name if to_lower(other) == to_lower(name)), None)
            if hidden_name is not None:
                del by_name[hidden_name]
            by_name[name] = definition
        return {
            name: str(definition.get("Code", ""))
            for name, definition in by_name.items()
            if isinstance(definition, Mapping)
        }

    async def register(self, kind: str, db: str | None, definitions: list[dict[str, str]]) -> int:
        """Add or replace analyzers or sorters of a database, or of all for None; returns the raft index."""
        await self._replica.found()
        fields = {"kind": kind, "database": db, "definitions": definitions}
        index, _ = await self._replica.driver.propose("definitions.put", fields)
        return index

    async def unregister(self, kind: str, db: str | None, name: str) -> tuple[int, bool]:
        """Remove an analyzer or sorter; returns the raft index and whether there was one."""
        fields = {"kind": kind, "database": db, "name": name}
        index, existed = await self._replica.driver.propose("definitions.delete", fields)
        return index, bool(existed)
