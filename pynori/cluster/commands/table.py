"""The table of all commands: the name and version that the log stores, and the function that applies each.

To add a command, write its function and add a row. Commands that are no longer proposed are in
`upgrade/cluster/commands.py`, because a stored log may still hold them.

`once` and `if_unchanged`, which wrap other commands, are defined here because they need the table.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from pynori.cluster.commands import (
    backups,
    catalog,
    cdc_slots,
    certificates,
    compare_exchange,
    conditions,
    configuration,
    conversions,
    databases,
    held_names,
    identities,
    indexes,
    instance_files,
    kept_files,
    keyvalue,
    nodes,
    pending_commits,
    removals,
    requests,
    shard_conditions,
    sharding,
    strong_groups,
    subscriptions,
    supervisor,
    task_statuses,
    tokens,
    transactions,
)
from pynori.cluster.commands.view import Fields, View


@dataclass(frozen=True, slots=True)
class Command:
    """One row of the table."""

    name: str
    version: int
    apply: Callable[[View, Fields, int], Any]  # (view, fields, raft index) -> result for the proposer


Commands = Mapping[tuple[str, int], Command]  # by name and version


def once(view: View, fields: Fields, index: int) -> tuple[int, Any]:
    """Apply a wrapped command, unless one was already applied under the same request id.

    fields: request, the id; name, version and fields of the wrapped command. Returns the raft index and the result of
    its first application.
    """
    return apply_once(COMMANDS, view, fields, index)


def apply_once(commands: Commands, view: View, fields: Fields, index: int) -> tuple[int, Any]:
    """Apply `once`, with the wrapped command taken from a table."""
    known = requests.recall(view, fields["request"])
    if known is not None:
        return known
    result = commands[(fields["name"], fields["version"])].apply(view, fields["fields"], index)
    requests.remember(view, fields["request"], index, result)
    return index, result


def if_unchanged(view: View, fields: Fields, index: int) -> Any:
    """Apply a wrapped command if a value is still as its proposer read it, and return the command's result.

    fields: table, key, members and digest of the value; name, version and fields of the wrapped command.
    """
    conditions.check_unchanged(view, fields)
    return COMMANDS[(fields["name"], fields["version"])].apply(view, fields["fields"], index)


def is_known(commands: Commands, name: str, version: int, fields: Fields) -> bool:
    """Return whether a table has the command, and the one that it wraps."""
    if (name, version) not in commands:
        return False
    is_wrapper = name in ("once", "if_unchanged")
    return not is_wrapper or is_known(commands, fields["name"], fields["version"], fields["fields"])


COMMANDS: dict[tuple[str, int], Command] = {
    (command.name, command.version): command
    for command in (
        Command("backup.delete_server_wide", 1, backups.delete_server_wide),
        Command("backup.put_server_wide", 1, backups.put_server_wide),
        Command("catalog.put", 1, catalog.put_entry),
        Command("cdc_slot.put", 1, cdc_slots.put),
        Command("certificate.put", 1, certificates.put),
        Command("certificate.renewed", 1, certificates.renewed),
        Command("certificate.edit", 1, certificates.edit),
        Command("certificate.delete", 1, certificates.delete),
        Command("cluster.bootstrap", 1, nodes.bootstrap),
        Command("cluster.mark", 1, nodes.mark),
        Command("cluster.node", 1, nodes.put_node),
        Command("cluster.run", 1, nodes.record_run),
        Command("client_configuration.put", 1, configuration.put_client_configuration),
        Command("compare_exchange.put", 2, compare_exchange.put),
        Command("compare_exchange.delete", 1, compare_exchange.delete),
        Command("compare_exchange.transact", 3, transactions.transact),
        Command("compare_exchange.transact", 4, transactions.transact_on_bases),
        Command("compare_exchange.decide", 1, pending_commits.decide),
        Command("compare_exchange.applied", 2, transactions.applied),
        Command("compare_exchange.count_from", 1, transactions.count_from),
        Command("compare_exchange.expire", 1, compare_exchange.expire),
        Command("compare_exchange.purge", 1, databases.purge),
        Command("database.closed", 1, held_names.release),
        Command("database.create", 2, held_names.if_free(databases.create)),
        Command("database.create", 3, held_names.if_free(databases.create_strong)),
        Command("database.created", 2, instance_files.instance_made),
        Command("database.update", 1, databases.update),
        Command("database.topology", 1, databases.change_topology),
        Command("database.delete", 2, databases.delete),
        Command("database.delete", 3, removals.delete_database),
        Command("database.deleted", 2, instance_files.instance_removed),
        Command("database.forget_files", 1, kept_files.forget_missing),
        Command("database.remove_instance", 1, removals.remove_instance),
        Command("definitions.put", 1, configuration.put_definitions),
        Command("definitions.delete", 1, configuration.delete_definition),
        Command("identity.next", 1, identities.take),
        Command("identity.seed", 1, identities.seed),
        Command("if_unchanged", 1, if_unchanged),
        Command("index.put", 2, indexes.put_together),
        Command("index.put_auto", 1, indexes.put_auto),
        Command("index.delete", 2, indexes.delete),
        Command("index.rolled", 1, indexes.finish_rolling),
        Command("index.set", 1, indexes.set_property),
        Command("node_certificates.publish", 1, certificates.publish),
        Command("once", 1, once),
        Command("sharding.add_shard", 1, sharding.add_shard),
        Command("sharding.begin", 1, sharding.begin),
        Command("sharding.cancel", 1, sharding.cancel),
        Command("sharding.create", 1, held_names.if_free(sharding.create)),
        Command("sharding.decide", 1, shard_conditions.decide),
        Command("sharding.delete", 1, sharding.delete),
        Command("sharding.fence", 1, sharding.fence),
        Command("sharding.release", 1, sharding.release),
        Command("sharding.switch", 1, sharding.switch),
        Command("shards.lead", 1, keyvalue.lead),
        Command("shards.leave", 1, keyvalue.leave),
        Command("shards.move", 1, keyvalue.move),
        Command("shards.moved", 1, keyvalue.moved),
        Command("shards.note_loss", 1, keyvalue.note_loss),
        Command("shards.place", 1, keyvalue.place),
        Command("shards.put_plan", 1, keyvalue.put_plan),
        Command("shards.put_schedule", 1, keyvalue.put_schedule),
        Command("shards.put_status", 1, keyvalue.put_status),
        Command("shards.raise_terms", 1, keyvalue.raise_terms),
        Command("shards.register", 1, keyvalue.register),
        Command("shards.revive", 1, keyvalue.revive),
        Command("shards.set_states", 1, keyvalue.set_states),
        Command("shards.start", 1, keyvalue.start),
        Command("strong.abandon", 1, strong_groups.abandon),
        Command("strong.begin", 1, conversions.make_strong),
        Command("strong.end", 1, conversions.make_eventual),
        Command("strong.free", 1, strong_groups.free),
        Command("strong.freeze", 1, strong_groups.freeze),
        Command("strong.leave", 1, strong_groups.mark_leaving),
        Command("strong.release", 1, strong_groups.release_name),
        Command("strong.restart", 1, strong_groups.restart),
        Command("strong.stage", 1, conversions.set_stage),
        Command("strong.voters", 1, strong_groups.note_voters),
        Command("subscription.acknowledge", 1, subscriptions.acknowledge),
        Command("subscription.create", 1, subscriptions.create),
        Command("subscription.delete", 1, subscriptions.delete),
        Command("subscription.drop", 1, subscriptions.drop),
        Command("subscription.update", 1, subscriptions.update),
        Command("supervisor.change", 1, supervisor.change),
        Command("supervisor.suspend", 1, supervisor.suspend),
        Command("task.status", 1, task_statuses.put),
        Command("token.create", 1, tokens.create),
        Command("token.revoke", 1, tokens.revoke),
    )
}
