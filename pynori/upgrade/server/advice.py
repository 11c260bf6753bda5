"""What the operator of a server should know before an upgrade, judging by the cluster's state that a node has stored.

The changelog has all upgrade steps. Those that depend on what the cluster has are repeated here for whom they concern.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from pynori.cluster.commands import backups
from pynori.cluster.consensus.store import Tables
from pynori.cluster.model import records, sharding, strong
from pynori.cluster.model.task_definitions import tasks_in_list
from pynori.errors import PynoriError
from pynori.etl.definitions import UNENCRYPTED
from pynori.etl.targets.sql import SqlTarget
from pynori.parts.catalog import catalog_of
from pynori.runtime.reporting.commands import format_group_command
from pynori.security.redaction import has_secrets
from pynori.server.tasks.etl.kinds import EtlKind, OutgoingKind, etl_tasks

Record = Mapping[str, Any]


def tasks_that_would_stop(tables: Tables) -> Iterator[str]:
    """Yield a sentence for each enabled ETL task or CDC sink that this version refuses to run, with its remedy."""
    for record in _databases(tables):
        database = record["DatabaseName"]
        for kind, task in etl_tasks(record):
            if not task.is_disabled and (reason := _why_refused(record, kind, task.stored)):
                yield f"The task '{task.name}' of database '{database}' will stop, and keep its position: {reason}"


def _why_refused(record: Record, kind: EtlKind, task: Mapping[str, Any]) -> str:
    connection_string = kind.connection_string(record, task)
    target_class = kind.target_class if isinstance(kind, OutgoingKind) else SqlTarget
    try:
        checked_task = kind.validate(dict(task))
        if isinstance(kind, OutgoingKind):
            target_class.admit(checked_task, connection_string)
    except PynoriError as error:
        return f"{error.message.removesuffix('.')}. `pynori etl update` changes a task."
    needs_tls = records.is_encrypted(record) and not task.get(UNENCRYPTED)
    if needs_tls and not target_class.is_encrypted(connection_string):
        return (
            f"the database is encrypted, but {kind.address(connection_string)} is not reached by verified TLS. Give "
            "it a URL that requires that, such as one with sslmode=verify-full, by `pynori etl update --to`. Or have "
            "an operator run `pynori etl update --allow-unencrypted` after the upgrade."
        )
    return ""


def advice_for_earlier_release(tables: Tables) -> Iterator[str]:
    """Yield what changes for a node that 0.4.0 or an earlier release has run last."""
    cluster = tables["cluster"]
    if len(nodes := cluster.get("topology", {}).get("nodes", ())) > 1:
        yield (
            f"Stop all {len(nodes)} nodes of the cluster ({', '.join(sorted(nodes))}) before you start the first on "
            "this version. It does not work beside nodes of an earlier release."
        )
    for record in _databases(tables):
        yield from _advice_for_database(record)
    if cluster.get(backups.SERVER_WIDE) and "kv/layout" in cluster:
        yield (
            "The server-wide backup tasks will also take snapshots of the key-value service. To prevent that, add "
            "@key-value to their ExcludedDatabases."
        )
    has_clients = any(key.startswith(("certificate/", "token/")) for key in cluster)
    if has_clients and tables["subscriptions"]:
        yield (
            "Consuming a subscription will need write permission. Name read-only workers with "
            "`pynori subscription update --consumer`."
        )


def _advice_for_database(record: Record) -> Iterator[str]:
    database = record["DatabaseName"]
    if len(records.instances(record)) > 1 and not strong.setting_of(record) and not strong.is_strong(record):
        yield (
            f"Database '{database}' has replicas and names no consistency, so it will become strong. That needs all "
            "its nodes, waits until its conflicts are resolved, and holds its writes while the copies are compared. "
            "It then serves only with a majority, so a cluster of two nodes has no failover. "
            f"To keep it multi-master, run `{format_group_command('consistency', database, 'eventual')}` before the "
            "upgrade, or start all nodes with `--consistency eventual`."
        )
    if strong.is_multi_master(record):
        for rule in catalog_of(record).rules:
            yield (
                f"The unique rule '{rule.name}' of database '{database}' will refuse new values for as long as that "
                f"is multi-master. Run `{format_group_command('consistency', database, 'strong')}` before the "
                "upgrade, or remove the rule with Database.delete_index()."
            )
    if record.get("ExternalReplications") or record.get("SinkPullReplications") or record.get("HubPullReplications"):
        yield f"The replication of database '{database}' with other Pynori clusters pauses until those are upgraded."
    for task in tasks_in_list(record.get("ExternalReplications")):
        if records.is_encrypted(record) and not task.is_disabled and not task.stored.get(UNENCRYPTED):
            yield (
                f"The replication task '{task.name}' of the encrypted database '{database}' will stop unless its "
                f"target is encrypted too. Encrypt that, or have an operator set {UNENCRYPTED} in the task."
            )
    for task in tasks_in_list(record.get("OlapEtls")):
        yield (
            f"The Parquet task '{task.name}' of database '{database}' will fail a document with a number that its "
            "column would round. Round such numbers in the script, or declare the column as Double."
        )
    for task in tasks_in_list(record.get(backups.LIST_NAME)):
        encryption = task.stored.get("BackupEncryptionSettings")
        mode = encryption.get("EncryptionMode") if isinstance(encryption, Mapping) else None
        is_encrypted = mode not in (None, "None") or (mode is None and records.is_encrypted(record))
        if not is_encrypted and not task.is_disabled and has_secrets(record):
            yield (
                f"The backups of task '{task.name}' of database '{database}' are not encrypted, so they will "
                "lack the passwords and keys of its tasks. Encrypt them, or add --include-secrets."
            )


def _databases(tables: Tables) -> Iterator[Record]:
    """Yield the records of all databases. A shard's has only what differs from that of its database."""
    return (record for record in tables["records"].values() if not sharding.is_shard(record))
