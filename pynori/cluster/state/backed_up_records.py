"""Converts a database's record for a backup, and back for a restore.

A backup leaves out the fields that only have a meaning in one cluster, such as the topology. A restore first creates a
*reservation*, a disabled record that holds the database's name, and fills in the restored record at the end.
"""

from __future__ import annotations

import copy
import itertools
from collections.abc import Container, Iterable
from contextlib import suppress
from typing import Any

import msgspec

from pynori.cluster.commands import subscriptions
from pynori.cluster.commands.backups import LIST_NAME, backup_tasks
from pynori.cluster.model.records import ENCRYPTED_FILES, RESTORED_AT, RESTORING_ON, Record
from pynori.cluster.model.sharding import is_shard, plain_name, without_sharding
from pynori.cluster.model.strong import OWN_FIELDS
from pynori.cluster.model.task_definitions import all_tasks, disable, json_to_edit
from pynori.errors import InvalidArgument
from pynori.security.redaction import has_secrets, without_secrets
from pynori.sql.addresses import TARGET_DIGEST, parse_address

# In the record of a backup only: for the id of each task whose secrets were left out, what it needs to run again.
MISSING_SECRETS = "MissingSecrets"
_STRINGS_SUFFIX = "ConnectionStrings"  # ends the name of each field of a record that has connection strings
_OF_CLUSTER = (
    "Topology", "Etag", "DeletionInProgress", "RollingIndexes", "Disabled", "Encrypted", ENCRYPTED_FILES, RESTORED_AT,
    *OWN_FIELDS, "CollectionOperations",  # A restore must not go on with a drop.
)  # fmt: skip


def backed_up(record: Record) -> Record:
    """Return a record for a backup: without the cluster's fields, sharding, or copies of server-wide tasks."""
    if is_shard(record):
        record = {**without_sharding(record), "DatabaseName": plain_name(record["DatabaseName"])}
    own = {field: value for field, value in record.items() if field not in _OF_CLUSTER}
    return own | {LIST_NAME: [task.stored for task in backup_tasks(record) if not task.is_server_wide]}


def without_task_secrets(record: Record) -> Record:
    """Return the result of `backed_up` without passwords and keys, and with the tasks that need them disabled."""
    record = copy.deepcopy(record)
    emptied = set()  # the names of the connection strings that have lost something
    for field, strings in record.items():
        if field.endswith(_STRINGS_SUFFIX) and isinstance(strings, dict):
            for name in [name for name in strings if has_secrets(strings[name])]:
                strings[name] = _emptied(strings[name])
                emptied.add(name)
    needs = {}
    for task in all_tasks(record):
        if task.connection_string_name in emptied:
            needs[str(task.id)] = f"the connection string '{task.connection_string_name}'"
            disable(task)
    for backup in backup_tasks(record):
        if has_secrets(backup.stored):
            json_to_edit(backup).update(without_secrets(backup.stored), Disabled=True)
            needs[str(backup.id)] = "the keys in its definition"
    return record | {MISSING_SECRETS: needs} if needs else record


def _emptied(string: Any) -> Any:
    """Return a connection string without its secrets. One of SQL loses its address too, and gets a digest of that."""
    emptied = without_secrets(string)
    match string:
        case {"ConnectionString": str(text)}:
            with suppress(InvalidArgument):
                emptied[TARGET_DIGEST] = parse_address(text, str(string.get("FactoryName") or "")).target_digest
    return emptied


def with_subscriptions(record: Record, stored: Iterable[tuple[bytes, bytes]]) -> Record:
    """Return a record with the database's subscriptions added, which a restore takes out again.

    `stored` has the database's rows of the table of subscriptions.
    """
    entries = [msgspec.json.decode(entry) for _, entry in stored]
    return record | {subscriptions.RECORD_FIELD: entries} if entries else record


def reservation(name: str, tag: str, is_encrypted: bool) -> Record:
    """Return the record that a database has while the node `tag` restores it."""
    return {
        "DatabaseName": name, "Topology": {"Members": [tag]}, "Encrypted": is_encrypted, "Disabled": True,
        "DatabaseState": "RestoreInProgress", RESTORING_ON: tag,
    }  # fmt: skip


def fill_reservation(
    record: Record, restored: Record, raft_index: int, stamp: Record, paused: Container[int] | None
) -> None:
    """Turn a reservation into the record of the restored database, in place. It keeps this cluster's server-wide tasks.

    `stamp` has fields that are set in each restored backup task. `paused` has the ids of the tasks to disable, and None
    disables all.
    """
    server_wide = backup_tasks(record)
    record.update(backed_up(copy.deepcopy(restored)), Disabled=False, DatabaseState="Normal")
    record[RESTORED_AT] = raft_index
    del record[RESTORING_ON]
    for task in all_tasks(record):
        if paused is None or task.id in paused:
            disable(task)
    for backup in backup_tasks(record):
        json_to_edit(backup).update(stamp)
    ids = itertools.count(max((task.id for task in all_tasks(record)), default=0) + 1)
    record[LIST_NAME] += [{**task.stored, "TaskId": next(ids)} for task in server_wide]
