"""`View`, through which one command reads the cluster's state and collects its changes.

The state is a set of tables (see TABLES.md). *Small* tables are in memory and hold JSON values. *Large* ones are read
from the disk and hold bytes. Nothing is written here: the state machine takes `View.changes` if the command succeeds,
and discards them if it raises.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Protocol

from pynori.cluster.model import sharding
from pynori.cluster.model.records import Record
from pynori.errors import DatabaseDoesNotExist
from pynori.letters import to_lower

Fields = Mapping[str, Any]  # of a command
_READ_VALUES_KEPT = 16  # enough for a usual transaction; a value may be large


class LargeTables(Protocol):
    """Reads the tables that are not kept in memory."""

    def get(self, table: str, key: str) -> bytes | None: ...
    def scan(
        self, table: str, prefix: str, skip: int = 0, limit: int | None = None, start: str = ""
    ) -> Iterator[tuple[str, bytes]]: ...


class View:
    """The committed tables, overlaid with the changes of earlier commands of the same commit, and with this one's.

    A command must put a new value instead of changing one in place, since readers of the state may share it.
    """

    __slots__ = ("_large", "_pending", "_read", "_tables", "changes", "term")

    def __init__(
        self,
        tables: Mapping[str, Mapping[str, Any]],
        pending: Mapping[tuple[str, str], Any],
        large: LargeTables,
        term: int,
    ) -> None:
        self._tables = tables
        self._large = large
        self.term = term  # in which the command was agreed on
        self._pending = pending  # changes of commands before this one in the same transaction
        self._read: dict[tuple[str, str], bytes | None] = {}  # the last values read from large tables
        self.changes: dict[tuple[str, str], Any] = {}

    def get(self, table: str, key: str) -> Any:
        """The value, or None."""
        table_key = (table, key)
        if table_key in self.changes:
            return self.changes[table_key]
        if table_key in self._pending:
            return self._pending[table_key]
        small = self._tables.get(table)
        if small is not None:
            return small.get(key)
        if table_key not in self._read:  # a command often checks a value, and reads it again when it replaces it
            if len(self._read) >= _READ_VALUES_KEPT:
                self._read.clear()
            self._read[table_key] = self._large.get(table, key)
        return self._read[table_key]

    def put(self, table: str, key: str, value: Any) -> None:
        self.changes[(table, key)] = value

    def delete(self, table: str, key: str) -> None:
        if self.get(table, key) is not None:
            self.changes[(table, key)] = None

    def delete_existing(self, table: str, key: str) -> None:
        """Delete a key that is known to exist, without reading its value."""
        self.changes[(table, key)] = None

    def keys(self, table: str, prefix: str = "") -> list[str]:
        """All keys that begin with `prefix`, in no particular order."""
        keys = {key for key in self._known(table, prefix) if key.startswith(prefix)}
        for changes in (self._pending, self.changes):
            for (changed_table, key), value in changes.items():
                if changed_table == table and key.startswith(prefix):
                    if value is None:
                        keys.discard(key)
                    else:
                        keys.add(key)
        return list(keys)

    def values_from(self, table: str, prefix: str, start: str) -> list[bytes]:
        """The values of a large table whose keys begin with `prefix` and are not below `start`, in no set order."""
        values: dict[str, bytes | None] = dict(self._large.scan(table, prefix, start=start))
        for changes in (self._pending, self.changes):
            for (changed_table, key), value in changes.items():
                if changed_table == table and key.startswith(prefix) and key >= start:
                    values[key] = value
        return [value for value in values.values() if value is not None]

    def first_keys(self, table: str, prefix: str, count: int) -> list[str]:
        """The first `count` keys of a large table that begin with `prefix`, in order."""
        changed: dict[str, bool] = {}
        for changes in (self._pending, self.changes):
            for (changed_table, key), value in changes.items():
                if changed_table == table and key.startswith(prefix):
                    changed[key] = value is not None
        stored = self._large.scan(table, prefix, limit=count + len(changed))
        unchanged = [key for key, _ in stored if key not in changed]
        return sorted(unchanged + [key for key, is_there in changed.items() if is_there])[:count]

    def _known(self, table: str, prefix: str) -> Iterable[str]:
        """Return the committed keys of a table. Those of a small table are not filtered by `prefix`."""
        small = self._tables.get(table)
        return (key for key, _ in self._large.scan(table, prefix)) if small is None else small

    # ---- records of databases

    def record(self, database: str) -> Record:
        """Return a database's record, which the caller must not change. Raises: DatabaseDoesNotExist."""
        record: Record | None = self.get("records", to_lower(database))
        if record is None:
            raise DatabaseDoesNotExist(database)
        return record

    def put_record(self, record: Mapping[str, Any], index: int) -> None:
        """Store a record that the command with this raft index has changed.

        If it is a shard's, changes of the fields that all shards share are copied to the other shards' records.
        """
        key = to_lower(record["DatabaseName"])
        before = self.get("records", key)
        self.put("records", key, {**record, "Etag": index})
        if before is None:
            self._forget_kept_shards(sharding.plain_name(key))
        if before is None or not sharding.is_shard(record):
            return
        shared = sharding.shared_fields(record)
        if shared != sharding.shared_fields(before):
            for group in self.groups(key):
                self.put(
                    "records", to_lower(group["DatabaseName"]), {**shared, **sharding.own_fields(group), "Etag": index}
                )

    def _forget_kept_shards(self, database: str) -> None:
        """Stop offering the kept shard folders of a deleted database, because a new database has taken its name."""
        kept = self.get("cluster", sharding.KEPT_SHARDS + database)
        if kept and kept["Shards"]:
            self.put("cluster", sharding.KEPT_SHARDS + database, {**kept, "Shards": []})

    def groups(self, name: str) -> list[Record]:
        """Return the records of all groups of the sharded database to which a name belongs; none if it is unsharded."""
        database = to_lower(sharding.plain_name(name))
        keys = [database, *sorted(self.keys("records", database + sharding.SEPARATOR))]
        records = (self.get("records", key) for key in keys)
        return [record for record in records if record is not None and sharding.is_shard(record)]
