"""The kinds of definitions that have a version, and where each is found in the cluster's state.

A definition is the part of the configuration that one request replaces, such as an index, a task or the rules for
revisions. A client sends its version in `If-Match` to make a change conditional. The version is a hash of the
definition, so it is the same on all nodes and is not affected by changes to anything else.

DATABASE_KINDS and SERVER_KINDS list the kinds. The functions above them each look up one kind of definition.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from pynori.cluster.commands import backups, certificates, subscriptions
from pynori.cluster.commands.task_statuses import FIRST_ID
from pynori.cluster.consensus.preconditions import Row
from pynori.cluster.model.keyvalue import SCHEDULES
from pynori.cluster.model.records import find_name
from pynori.cluster.model.task_definitions import all_tasks
from pynori.cluster.state import ClusterState
from pynori.http.core.access import Permission
from pynori.indexes.tables import with_stated_rule
from pynori.letters import to_lower
from pynori.server.databases.ongoing import CONNECTION_STRINGS
from pynori.server.tasks.etl.pipeline import STEERING
from pynori.server.tasks.subscriptions import ClusterSubscriptions

READ, DATABASE_ADMIN, OPERATOR = Permission.READ, Permission.DATABASE_ADMIN, Permission.OPERATOR
_SUBSCRIPTION_SETTINGS = (
    "SubscriptionId",
    "SubscriptionName",
    "Query",
    "MentorNode",
    "PinToMentorNode",
    "Disabled",
    "IncludeDeletions",
    "ArchivedDataProcessingBehavior",
    "Consumers",
)


class Stored(NamedTuple):
    """A definition as this node's state has it."""

    definition: Any  # None if there is none
    row: Row | None = None  # where it is stored, unless `database.update` changes it, which compares the record itself
    lasting_name: str = ""  # the name under which it is still found after a change, if that is another one


@dataclass(frozen=True, slots=True)
class Kind:
    """One kind of definitions."""

    find: Callable[[ClusterState, str, str], Stored]  # takes the name of the database and that of the definition
    permission: Permission  # to read it
    commands: tuple[str, ...] = ("database.update",)  # that change it
    is_named: bool = False
    has_secrets: bool = False


def _record_field(field: str, state: ClusterState, database: str, name: str) -> Stored:
    return Stored(state.records.shared(database).get(field))


def _without_etag(configuration: Mapping[str, Any] | None) -> dict[str, Any] | None:
    return None if configuration is None else {name: value for name, value in configuration.items() if name != "Etag"}


def _database_client(state: ClusterState, database: str, name: str) -> Stored:
    return Stored(_without_etag(state.records.shared(database).get("Client")))


def _server_client(state: ClusterState, database: str, name: str) -> Stored:
    _, configuration = state.client_configuration.get()
    return Stored(_without_etag(configuration), Row("cluster", "client_configuration"))


def _named(definitions: Mapping[str, Any] | None, name: str) -> Any:
    """Return the definition with a name, which is case-insensitive, or None."""
    spelling = find_name(definitions or {}, name)
    return None if definitions is None or spelling is None else definitions[spelling]


def _record_entry(field: str, state: ClusterState, database: str, name: str) -> Stored:
    return Stored(_named(state.records.shared(database).get(field), name), Row("records", to_lower(database), (field,)))


def _index(state: ClusterState, database: str, name: str) -> Stored:
    stored = _record_entry("Indexes", state, database, name)
    if stored.definition is None:
        return stored
    return stored._replace(definition=with_stated_rule(stored.definition, state.records.shared(database)["Settings"]))


def _server_entry(key: str, state: ClusterState, database: str, name: str) -> Stored:
    return Stored(_named(state.tables["cluster"].get(key), name), Row("cluster", key))


def _task(state: ClusterState, database: str, name: str) -> Stored:
    """Find a task by its id. An ETL task gets a new id at each change, and is also found by its first one."""
    for task in all_tasks(state.records.shared(database)):
        if name in (str(task.id), str(task.status_id)):
            definition = {field: value for field, value in task.stored.items() if field not in (*STEERING, FIRST_ID)}
            return Stored(definition, lasting_name=str(task.status_id))
    return Stored(None)


def _connection_string(state: ClusterState, database: str, name: str) -> Stored:
    """Find a connection string by its type and its name, as in `Sql/warehouse`."""
    string_type, _, string_name = name.partition("/")
    strings = state.records.shared(database).get(CONNECTION_STRINGS.get(string_type, ""))
    return Stored((strings or {}).get(string_name))


def _subscription(state: ClusterState, database: str, name: str) -> Stored:
    """Find a subscription by its id. Its position is not a part of its definition."""
    for entry in ClusterSubscriptions(state, database).all():
        if name == str(entry["SubscriptionId"]):
            row = Row(
                subscriptions.TABLE, subscriptions.key_of(database, entry["SubscriptionName"]), _SUBSCRIPTION_SETTINGS
            )
            return Stored({field: entry[field] for field in _SUBSCRIPTION_SETTINGS if field in entry}, row)
    return Stored(None)


def _server_wide_backup(state: ClusterState, database: str, name: str) -> Stored:
    tasks = state.tables["cluster"].get(backups.SERVER_WIDE) or ()
    definition = next((task for task in tasks if name == str(task["TaskId"])), None)
    return Stored(definition, Row("cluster", backups.SERVER_WIDE))


def _snapshot_schedule(state: ClusterState, database: str, name: str) -> Stored:
    schedule = (state.tables["cluster"].get(SCHEDULES) or {}).get(name)
    return Stored(schedule and schedule["task"], Row("cluster", SCHEDULES, (name,)))


def _certificate(state: ClusterState, database: str, name: str) -> Stored:
    thumbprint = name.replace(":", "").strip().upper()
    for registration in state.certificates.all():
        if registration.is_named_by(thumbprint):
            rights = registration.rights
            definition = {
                "Thumbprint": registration.thumbprint,
                "Name": rights.name,
                "SecurityClearance": rights.clearance,
                "Permissions": rights.permissions,
                "Disabled": rights.disabled,
            }
            return Stored(definition, Row("cluster", certificates.PREFIX + registration.identity))
    return Stored(None)


_CODE_COMMANDS = ("definitions.put", "definitions.delete")

DATABASE_KINDS: dict[str, Kind] = {
    "analyzer": Kind(partial(_record_entry, "Analyzers"), READ, _CODE_COMMANDS, is_named=True),
    "client": Kind(_database_client, READ),
    "conflict-revisions": Kind(partial(_record_field, "RevisionsForConflicts"), READ),
    "conflict-solver": Kind(partial(_record_field, "ConflictSolverConfig"), READ),
    "connection-string": Kind(_connection_string, DATABASE_ADMIN, is_named=True, has_secrets=True),
    "data-archival": Kind(partial(_record_field, "DataArchival"), READ),
    "documents-compression": Kind(partial(_record_field, "DocumentsCompression"), READ),
    "expiration": Kind(partial(_record_field, "Expiration"), READ),
    "index": Kind(_index, READ, ("index.put", "index.delete"), is_named=True),
    "refresh": Kind(partial(_record_field, "Refresh"), READ),
    "revisions": Kind(partial(_record_field, "Revisions"), READ),
    "revisions-bin": Kind(partial(_record_field, "RevisionsBin"), READ),
    "schemas": Kind(partial(_record_field, "SchemaValidation"), READ),
    "settings": Kind(partial(_record_field, "Settings"), DATABASE_ADMIN, has_secrets=True),
    "sorter": Kind(partial(_record_entry, "Sorters"), READ, _CODE_COMMANDS, is_named=True),
    "subscription": Kind(_subscription, READ, ("subscription.update", "subscription.delete"), is_named=True),
    "task": Kind(_task, DATABASE_ADMIN, is_named=True, has_secrets=True),
    "time-series": Kind(partial(_record_field, "TimeSeries"), READ),
}

SERVER_KINDS: dict[str, Kind] = {
    "analyzer": Kind(partial(_server_entry, "analyzers"), OPERATOR, _CODE_COMMANDS, is_named=True),
    "backup": Kind(
        _server_wide_backup,
        OPERATOR,
        ("backup.put_server_wide", "backup.delete_server_wide"),
        is_named=True,
        has_secrets=True,
    ),
    "certificate": Kind(_certificate, OPERATOR, ("certificate.edit", "certificate.delete"), is_named=True),
    "client": Kind(_server_client, OPERATOR, ("client_configuration.put",)),
    "snapshot-schedule": Kind(_snapshot_schedule, OPERATOR, ("shards.put_schedule",), is_named=True, has_secrets=True),
    "sorter": Kind(partial(_server_entry, "sorters"), OPERATOR, _CODE_COMMANDS, is_named=True),
}
