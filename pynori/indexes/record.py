"""Reads and changes the index definitions in a database's *record*, its entry in the cluster's replicated state.

Reads use this node's copy of the state. A change is a command, which returns once the cluster has committed it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, Protocol

from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.definition import ARCHIVED, IndexDefinition
from pynori.indexes.settings import WorkSettings, check_names, work_settings
from pynori.indexes.tables import Definition, definitions_of
from pynori.letters import to_lower
from pynori.runtime.time.clock import Clock, wire_time


class Definitions(Protocol):
    """The part of the cluster's state that holds definitions."""

    def index_tables(self, name: str) -> tuple[Mapping[str, Any], Mapping[str, Any]]: ...

    def registered(self, kind: str, db: str | None) -> Mapping[str, str]: ...

    def settings(self, db: str) -> Mapping[str, str | None]: ...

    async def change_indexes(self, command: str, fields: Mapping[str, Any], version: int = 1) -> tuple[int, Any]: ...


class IndexRecord:
    """The definitions of one database. A change returns when the cluster has agreed to it."""

    def __init__(self, definitions: Definitions, database: str, clock: Clock) -> None:
        self._definitions = definitions
        self._database = database
        self._clock = clock

    def wanted(self) -> dict[str, Definition]:
        """The definitions by lower-case name."""
        static, automatic = self._definitions.index_tables(self._database)
        return definitions_of(static, automatic, self.analyzers())

    def read(self, given: Mapping[str, Any]) -> IndexDefinition:
        """Parse a definition that a client sends, and add the custom analyzers and the defaults that apply to it.

        If the index is locked, fields that its stored definition lacks are left out, so that an unchanged definition
        still compares as equal. Raises InvalidArgument, CompilationError, IndexNotCreated.
        """
        definition = IndexDefinition.from_json(given).with_analyzers(self.analyzers())
        check_names(definition.name, definition.configuration)
        locked = self._locked(definition.name)
        if locked is not None and "CompoundFields" not in locked:
            definition = replace(definition, compound_fields=())
        if locked is None or ARCHIVED in locked:
            definition = definition.with_default_archived(self._definitions.settings(self._database))
        if locked is not None:
            definition = replace(definition, states_archived=ARCHIVED in locked)
        return definition

    def _locked(self, name: str) -> Mapping[str, Any] | None:
        """Return the stored definition if it is locked. It may lack fields that a deployment fills in.

        Applications deploy the definition of a locked index again, and any difference would be an error.
        """
        static, _ = self._definitions.index_tables(self._database)
        stored = {to_lower(key): entry for key, entry in static.items()}.get(to_lower(name), {})
        return stored if stored.get("LockMode") == "LockedError" else None

    def rule_to_state(self, definition: Definition) -> dict[str, str]:
        """Return the rule for archived documents if deploying the definition without it would give another one."""
        settings = self._definitions.settings(self._database)
        if isinstance(definition, IndexDefinition) and definition.archived != definition.default_archived(settings):
            return {ARCHIVED: definition.archived}
        return {}

    def analyzers(self) -> Mapping[str, str]:
        """The code of the registered analyzers by name."""
        return self._definitions.registered("Analyzers", self._database)

    def sorters(self) -> Mapping[str, str]:
        """The code of the registered sorters by name."""
        return self._definitions.registered("Sorters", self._database)

    def settings_of(self, definition: Definition) -> WorkSettings:
        """The settings for an index's work: its own, else those of the database."""
        of_database = self._definitions.settings(self._database)
        if isinstance(definition, IndexDefinition):
            return work_settings(definition.configuration, of_database)
        return work_settings({}, of_database, is_auto=True)

    async def put(self, definitions: Iterable[IndexDefinition], source: str) -> int:
        """Store all definitions or none; returns the raft index. Raises IndexNotCreated when one is locked."""
        fields = {"definitions": [definition.to_json() for definition in definitions], "source": source}
        raft_index, _ = await self._change("index.put", version=2, **fields, created_at=wire_time(self._clock.now()))
        return raft_index

    async def put_automatic(self, definition: AutoIndexDefinition) -> None:
        await self._change("index.put_auto", definition=definition.to_json())

    async def set(self, names: Iterable[str], property_name: str, value: str) -> int:
        """Change one property of several indexes; returns the raft index."""
        raft_index, _ = await self._change("index.set", names=list(names), property=property_name, value=value)
        return raft_index

    async def delete(self, name: str) -> bool:
        """Delete an index of this name; returns whether one was deleted. Raises IndexNotDeleted when it is locked."""
        _, was_deleted = await self._change("index.delete", 2, name=name)
        return bool(was_deleted)

    async def note_rolled(self, name: str, node: str) -> None:
        """Tell the cluster that a rolling deployment is done on a node."""
        await self._change("index.rolled", name=name, node=node, finished_at=wire_time(self._clock.now()))

    async def _change(self, command: str, version: int = 1, **fields: Any) -> tuple[int, Any]:
        return await self._definitions.change_indexes(command, {"database": self._database, **fields}, version)
