"""ETL tasks through the official Node client."""

from pathlib import Path

import pytest

from tests.system.official.test_node_client import node_modules, pytestmark, run  # noqa: F401

SCENARIOS = {
    "documents": "A task copies documents, and is updated, reset, read, disabled and deleted.",
    "configurations": "Tasks for SQL, Parquet, Kafka and RabbitMQ are read back as they were defined.",
}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenarios(scenario: str, server_url: str, node_modules: Path) -> None:  # noqa: F811
    run("node_etl.cjs", scenario, server_url, node_modules, SCENARIOS[scenario])
