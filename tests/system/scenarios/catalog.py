"""The scenarios by name, and the function that runs one of them.

A script is a function that starts nodes, acts on them and records its observations in the `Scenario` that it is given.
"""

from __future__ import annotations

from collections.abc import Callable

from tests.system.scenarios import (
    bank_transfers,
    client_failover,
    conflicts,
    external_replication,
    growing_cluster,
    keyvalue,
    node_loss,
    task_failover,
)
from tests.system.scenarios.scenario import Scenario

SCRIPTS: dict[str, Callable[[Scenario], None]] = {
    "growing-cluster": growing_cluster.grow_to_five_nodes,
    "two-nodes": growing_cluster.lose_one_of_two_nodes,
    "node-loss": node_loss.lose_one_of_five_nodes,
    "majorities": node_loss.keep_and_lose_majorities,
    "client-failover": client_failover.kill_the_preferred_node,
    "write-assurance": client_failover.wait_for_replicas,
    "read-balancing": client_failover.balance_reads,
    "missed-changes": conflicts.replicate_missed_changes,
    "change-vectors": conflicts.compare_change_vectors,
    "manual-resolution": conflicts.resolve_by_hand,
    "automatic-resolution": conflicts.resolve_by_rules,
    "bank-transfers": bank_transfers.replicate_transfers,
    "external-replication": external_replication.replicate_externally,
    "promotion": external_replication.promote_and_rehabilitate,
    "task-failover": task_failover.fail_over_tasks,
    "backup-checklist": task_failover.check_backup_checklist,
    "key-value-node": keyvalue.serve_on_one_node,
    "key-value-cluster": keyvalue.serve_on_a_cluster,
}
# These scripts need nodes with the key-value service. All others get a plain `Scenario`.
SCENARIO_FACTORIES = {"key-value-node": keyvalue.QuickStart, "key-value-cluster": keyvalue.with_relays}


def run_scenario(name: str, quiet: bool = False) -> Scenario:
    """Run the script with this name, stop its nodes, and return the scenario with its observations and failures."""
    create_scenario = SCENARIO_FACTORIES.get(name, Scenario)
    scenario = create_scenario(name, quiet)
    try:
        SCRIPTS[name](scenario)
    except Exception as error:
        scenario.expect("the script runs to its end", "no exception", repr(error))
    finally:
        scenario.end()
    return scenario
