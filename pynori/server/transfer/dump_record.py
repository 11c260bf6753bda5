"""Exports the parts of a database's record to a dump, and imports them from one.

On import, each part is validated in the same way as by the route that normally sets it, and needs the same permission.
Nothing that names a path on the server is exported or imported. Whatever is left out is listed in the `DumpResult`,
with the reason.

The *steering* fields of an ETL task, which control its progress in this database, are left out too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import filterfalse
from typing import Any

from pynori.cluster.commands.task_statuses import FIRST_ID
from pynori.cluster.model.records import DEFAULTS, Record, checked_lock_mode
from pynori.cluster.model.strong import is_consistency_setting
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog
from pynori.documents.time_rules import TIME_RULES
from pynori.dumps.catalog import OWN_PREFIX, is_set, option_of
from pynori.dumps.merging import SEPARATOR, merge_configuration, replaced_rules
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.dumps.writes import REFUSALS
from pynori.errors import InvalidArgument
from pynori.indexes.settings import SETTING_NAMES
from pynori.letters import to_lower
from pynori.parts.catalog import checked_catalog
from pynori.parts.compression import checked_compression
from pynori.parts.expiration import checked_configuration
from pynori.parts.revisions import REVISION_FIELDS
from pynori.parts.schemas import checked_schemas
from pynori.parts.series_policies import checked_series
from pynori.server.base.bodies import NAMED_OBJECTS, OBJECT, OBJECTS, FieldType, typed
from pynori.server.databases import code_checks
from pynori.server.databases.ongoing import (
    CONNECTION_STRINGS,
    check_tasks_on_shards,
    find_task,
    named,
    put_task,
    task_type,
)
from pynori.server.databases.record_checks import (
    MISSING_TASKS,
    checked_client,
    checked_connection_string,
    checked_settings,
)
from pynori.server.parts.catalog import change_catalog
from pynori.server.server import Server
from pynori.server.tasks.etl.kinds import KINDS, etl_tasks
from pynori.server.tasks.etl.pipeline import STEERING
from pynori.server.tasks.external_replication import LIST_NAME as REPLICATIONS

KIND = "DatabaseRecord"
SOLVER = "ConflictSolverConfig"
CONFIGURATIONS: dict[str, Callable[[Any], Any]] = {
    **REVISION_FIELDS,
    **{rule.record_field: partial(checked_configuration, rule) for rule in TIME_RULES},
    "TimeSeries": checked_series,
    "SchemaValidation": checked_schemas,
    "DocumentsCompression": checked_compression,
    "Client": checked_client,
    CATALOG: checked_catalog,
}
CODE = ("Analyzers", "Sorters")
STRING_TYPES = {field: name for name, field in CONNECTION_STRINGS.items()}
ETL_KINDS = {kind.list_name: kind for kind in KINDS}
WITH_SECRETS = (REPLICATIONS, *STRING_TYPES, *ETL_KINDS)  # A task cannot be stored without its connection string.
FOR_OPERATORS = ("LockMode", *WITH_SECRETS)
_OF_ONE_CLUSTER = {"TaskId", "Disabled", "MentorNode", "PinToMentorNode"}  # members of a task that are not imported
_ONLY_ADMIN = "only a database admin may import it"
NO_BACKUPS = "a backup task refers to destinations and keys of its server; define it again"


def _is_portable(setting: str) -> bool:
    """Return whether a setting may be exported and imported: only index settings that name no path may."""
    return setting.lower() in SETTING_NAMES and "path" not in setting.lower()


def dumped_record(record: Record, has_conflicts: bool, options: DumpOptions, result: DumpResult) -> dict[str, Any]:
    """Return the parts of a record that the options ask for and the caller may export, as a dump stores them."""
    dumped: dict[str, Any] = {"DatabaseName": record["DatabaseName"], "Encrypted": False}
    for field in (*CONFIGURATIONS, SOLVER, *CODE, *FOR_OPERATORS, "Settings", *MISSING_TASKS, "PeriodicBackups"):
        value = record.get(field)
        what = f"'{field}' of the record"
        if not is_set(field, value) or value == DEFAULTS.get(field) or not options.has_record_part(option_of(field)):
            continue
        if field in WITH_SECRETS and not options.include_secrets:
            result.skip(KIND)
        elif not options.is_admin and field != CATALOG:
            result.leave_out(KIND, what, "only a database admin may export it")
        elif field in STRING_TYPES and not options.is_operator:
            result.leave_out(KIND, what, "it may contain passwords, which only an operator may export")
        elif field == "PeriodicBackups" or field in MISSING_TASKS:
            result.leave_out(KIND, what, NO_BACKUPS if field == "PeriodicBackups" else "Pynori does not run such tasks")
        elif field == "Settings":
            dumped[field] = [{name: setting} for name, setting in record[field].items() if _is_portable(name)]
            for name in filterfalse(_is_portable, record[field]):
                if not is_consistency_setting(name):  # Like the number of copies, it is the target's choice.
                    result.leave_out(KIND, f"setting '{name}'", "only index settings are exported")
        elif field in CODE:
            for name, definition in record[field].items():
                dump_field = field if code_checks.is_csharp(definition["Code"]) else OWN_PREFIX + field
                dumped.setdefault(dump_field, {})[name] = definition
        else:
            dumped[field] = [_without_steering(task) for task in record[field]] if field in ETL_KINDS else value
    if has_conflicts and options.has_record_part(SOLVER):
        dumped.setdefault(SOLVER, DEFAULTS[SOLVER])  # by default, RavenDB resolves them
    return dumped


class RecordImport:
    """Imports the parts of a dump's record into a database. Belongs to the event loop.

    `is_empty` says that the database had no documents before the import.
    """

    def __init__(self, server: Server, database: str, options: DumpOptions, result: DumpResult, is_empty: bool) -> None:
        self._is_empty = is_empty
        self._state = server.state
        self._scripts = server.scripts
        self._database = database
        self._options = options
        self._result = result

    async def put(self, field: str, value: Any) -> None:
        """Validate one field of the dump's record, and store it. Raises a PynoriError if it is refused."""
        field = field.removeprefix(OWN_PREFIX)
        if field in FOR_OPERATORS and not self._options.is_operator:
            raise InvalidArgument("only an operator may import it")
        if not self._options.is_admin and field != CATALOG:
            raise InvalidArgument(_ONLY_ADMIN)
        if field in CONFIGURATIONS:
            configuration = await asyncio.to_thread(CONFIGURATIONS[field], _typed(field, value, OBJECT))
            await self._put_configuration(field, configuration)
        elif field == SOLVER:
            rules = await asyncio.to_thread(code_checks.checked_solver, _typed(field, value, OBJECT), self._scripts)
            await self._put_configuration(field, rules)
        elif field == "LockMode":
            await self._set(field, checked_lock_mode(value))
        elif field == "Settings":
            await self._put_settings(_typed(field, value, OBJECTS))
        elif field == REPLICATIONS or field in ETL_KINDS:
            await self._put_each(field, [(task.get("Name"), task) for task in _typed(field, value, OBJECTS)])
        elif field in (*CODE, *STRING_TYPES):
            await self._put_each(field, list(_typed(field, value, NAMED_OBJECTS).items()))
        else:
            raise InvalidArgument(NO_BACKUPS if field == "PeriodicBackups" else "Pynori does not have this feature")

    async def replaced_rules(self, field: str, value: Any) -> list[str]:
        """Describe what `put` would replace by something else. Raises a PynoriError if `put` would refuse the value."""
        field = field.removeprefix(OWN_PREFIX)
        stored = self._state.records.shared(self._database).get(field)
        is_allowed = self._options.is_operator if field in FOR_OPERATORS else self._options.is_admin
        if not is_allowed or not is_set(field, stored) or stored == DEFAULTS.get(field):
            return []
        if field in CONFIGURATIONS:
            imported = await asyncio.to_thread(CONFIGURATIONS[field], _typed(field, value, OBJECT))
            return replaced_rules(field, stored, imported)
        if field == SOLVER:
            rules = await asyncio.to_thread(code_checks.checked_solver, _typed(field, value, OBJECT), self._scripts)
            return replaced_rules(field, stored, rules)
        if field == "LockMode":
            return [] if stored == value else ["the lock mode"]
        if field == REPLICATIONS:
            return _replaced_entries(field, _typed(field, stored, OBJECTS), _typed(field, value, OBJECTS))
        if field in (*CODE, *STRING_TYPES):
            old, new = (_typed(field, entries, NAMED_OBJECTS).values() for entries in (stored, value))
            return _replaced_entries(field, old, new)
        return []

    async def _change(self, field: str, change: Callable[[Record], None]) -> None:
        await self._state.records.update(self._database, change)
        self._result.updated[field + ("ConfigurationUpdated" if field in CONFIGURATIONS else "Updated")] = True

    async def _set(self, field: str, value: object) -> None:
        await self._change(field, lambda record: record.update({field: value}))

    async def _put_configuration(self, field: str, imported: Mapping[str, Any]) -> None:
        def merge(record: Record) -> None:
            record[field] = merge_configuration(field, record.get(field), imported)

        if field == CATALOG:
            await self._change(field, partial(change_catalog, partial(self._imported_catalog, imported)))
            return
        if self._options.is_restore:  # each file of a chain has the whole record
            await self._set(field, imported)
            return
        if field == "Client":
            imported = self._without_other_separator(imported)
        await self._change(field, merge)

    def _imported_catalog(self, imported: Mapping[str, Any], stored: object) -> dict[str, Any]:
        """Return the merged catalog. Any caller who may write documents may record their classes, but no more."""
        merged = dict(merge_configuration(CATALOG, None if self._options.is_restore else stored, imported))
        if not self._options.is_admin:
            before, after = Catalog.of(stored), Catalog.of(merged)
            if {*after.rules, *after.indexes} != {*before.rules, *before.indexes}:
                raise InvalidArgument(_ONLY_ADMIN)
            after.validate()
        return merged

    def _without_other_separator(self, client: Mapping[str, Any]) -> Mapping[str, Any]:
        """Leave out a separator that would change the meaning of the ids that the target's clients send."""
        target_client = self._state.records.shared(self._database).get("Client")
        current = self._state.client_configuration.id_separator(target_client)
        imported = client.get(SEPARATOR)
        is_unset = current == "/" and not (target_client or {}).get(SEPARATOR)
        if client.get("Disabled") or imported in (None, current) or (self._is_empty and is_unset):
            return client
        why = f"the database already uses {current!a}; change its client configuration if you want the dump's"
        self._result.leave_out(KIND, f"'{SEPARATOR}' {imported!a}", why)
        return {**client, SEPARATOR: None}

    async def _put_settings(self, entries: list[dict[str, Any]]) -> None:
        accepted = {}
        for name, value in (pair for entry in entries for pair in entry.items()):
            if self._options.is_restore and _is_portable(name):
                accepted[name] = value
            else:
                why = "only index settings are imported, and only by a restore"
                self._result.leave_out(KIND, f"setting '{name}'", why)
        if accepted:
            await self._change("Settings", lambda record: record["Settings"].update(checked_settings(accepted)))

    async def _put_each(self, field: str, entries: list[tuple[Any, dict[str, Any]]]) -> None:
        """Import the named entries of a field one by one. An entry that is refused is left out and reported."""
        for name, entry in entries:
            try:
                if field in CODE:
                    await self._put_code(field, code_checks.definition_of(entry))
                elif field in ETL_KINDS:
                    await self._change(field, partial(self._put_etl, ETL_KINDS[field].name, entry))
                else:
                    change = self._put_task if field == REPLICATIONS else partial(_put_string, field, name)
                    await self._change(field, partial(change, entry))
            except REFUSALS as error:
                self._result.leave_out(KIND, f"'{name}' in {field}", error)

    async def _put_code(self, field: str, definition: code_checks.Definition) -> None:
        if field == "Analyzers":
            code_checks.check_analyzer(definition)
        else:
            await asyncio.to_thread(code_checks.check_sorter, definition, self._scripts)
        await self._state.definitions.register(field, self._database, [definition])
        self._result.updated[field + "Updated"] = True

    def _put_task(self, dumped_task: Mapping[str, Any], record: Record) -> None:
        """Add a replication task, in place of any with the same name.

        Its mentor node is dropped, because that was a node of another cluster.
        """
        kind = task_type("Replication")
        task = named(kind, {**dumped_task, "MentorNode": None, "PinToMentorNode": False})
        earlier = find_task(record, kind, 0, task["Name"])
        if earlier and not self._options.replaces:
            return  # It is equal, and must go on running.
        task["TaskId"] = earlier.id if earlier else 0
        task["Disabled"] |= self._options.disable_tasks
        put_task(record, kind, task, record["Etag"] + 1)
        check_tasks_on_shards(record)

    def _put_etl(self, kind_name: str, given: Mapping[str, Any], record: Record) -> None:
        """Add an ETL task. As in RavenDB it is disabled, since the dump's database may still feed the same target."""
        kind = task_type(kind_name)
        overrides: dict[str, Any] = {"TaskId": 0, "MentorNode": None, "PinToMentorNode": False, "Disabled": True}
        overrides["Owned"] = {}  # What its target already has was written by another task.
        task = named(kind, _without_steering(given) | overrides)
        if any(to_lower(other.name) == to_lower(task["Name"]) for _, other in etl_tasks(record)):
            raise InvalidArgument("the database has an ETL task of this name")
        put_task(record, kind, task, self._state.raft_index + 1)


def _replaced_entries(
    field: str, stored: Iterable[Mapping[str, Any]], imported: Iterable[Mapping[str, Any]]
) -> list[str]:
    """Describe the stored entries of a field that differ from the imported ones of the same name."""
    by_name = {to_lower(str(entry.get("Name"))): entry for entry in stored}
    replaced = []
    for entry in imported:
        earlier = by_name.get(to_lower(str(entry.get("Name"))), entry)
        if any((earlier.get(member) or None) != (entry[member] or None) for member in entry.keys() - _OF_ONE_CLUSTER):
            replaced.append(f"'{entry.get('Name')}' in {field}")
    return replaced


def _without_steering(task: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in task.items() if name not in (*STEERING, FIRST_ID)}


def _put_string(field: str, name: str, given: Mapping[str, Any], record: Record) -> None:
    """Add a connection string to a record. One for OLAP is refused."""
    string = {**given, "Name": name, "Type": STRING_TYPES[field]}
    if string["Type"] == "Olap":
        raise InvalidArgument("it refers to folders and programs on its server")
    record[field][name] = checked_connection_string(string) if string["Type"] == "Raven" else string


def _typed(field: str, value: object, wanted: FieldType) -> Any:
    """Return the value of a field, or raise InvalidArgument if it is not of the wanted type."""
    return typed({field: value}, **{field: wanted})[field]
