"""The tests that `ci/test --fast` runs although they are slow, because it would otherwise leave out a whole feature.

Choose a short test that needs no program beside Pynori. Of a test with parameters, name one case.
"""

SHARDING = "tests/sharding"
SIMULATION = "tests/robustness/simulation"

FEATURES = {
    "strong databases": "tests/strong/test_members.py::test_writers_on_all_members_lose_no_update",
    "a two-phase commit": f"{SHARDING}/test_strong_batches.py::test_successors_repeat_the_results_of_all_shards",
    "a resharding in the simulation": f"{SIMULATION}/test_sharding.py::test_no_request_fails_during_reshardings",
    "a batch over real shards": f"{SHARDING}/test_writes.py::test_a_batch_gives_the_results_of_an_unsharded_one",
    "queries of shards": f"{SHARDING}/test_queries.py::test_a_write_to_any_shard_ends_the_caching_of_a_query",
    "indexes of shards": f"{SHARDING}/test_indexes.py::test_reports_are_merged_and_commands_reach_all_shards",
    "patches by query in shards": f"{SHARDING}/test_by_query.py::test_an_operation_reports_its_error",
    "backups of shards": f"{SHARDING}/test_backups.py::test_a_chain_restores_a_working_database_with_the_same_shards",
    "imports into shards": f"{SHARDING}/test_transfer.py::test_a_table_is_imported_and_previewed_as_without_shards",
    "changes of shards": f"{SHARDING}/test_changes.py::test_each_node_reports_the_changes_of_all_shards",
    "subscriptions of shards": f"{SHARDING}/test_subscriptions.py::test_loads_and_includes_reach_other_shards",
    "ETL from shards": f"{SHARDING}/test_tasks.py::test_etl_loads_from_other_shards_and_adds_up_its_failures",
    "the balancer of shards": f"{SHARDING}/test_balancer.py::test_a_large_shard_is_split_in_halves",
    "a cluster in the simulation": f"{SIMULATION}/test_nodes.py::test_a_seed_gives_the_same_history[5004]",
    "the key-value service in the simulation": (
        "tests/system/keyvalue/test_simulation.py::test_the_first_use_of_a_shard_waits_for_no_timer"
    ),
    "database groups": "tests/cluster/test_groups.py::test_every_node_of_a_group_makes_its_files",
    "the verification of a group": "tests/cluster/test_verify.py::test_missing_revisions_are_copied",
    "the verification of ETL": "tests/verify/test_verify.py::test_a_copy_of_documents",
    "ETL to a queue": "tests/etl/test_queues.py::test_kafka_gets_the_events_of_a_document_in_one_partition",
    "compiled expressions": "tests/expr/test_evaluate.py::test_native_and_naive_agree[0]",
    "the Studio": "tests/studio/test_bulk_changes.py::test_an_import_preview_rejects_the_id_of_another_collection",
    "the race detector": "tests/concurrency/test_races.py::test_only_unguarded_state_is_reported",
    "the key-value client": "tests/kv/test_client.py::test_values_conditions_and_expiry",
    "patches by query": (
        "tests/queries/test_by_query.py::test_a_failure_to_prepare_the_next_batch_counts_what_was_written"
    ),
}
