"""ETL tasks through the official Node client."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.official.node import FOLDER, needs_node, node_modules  # noqa: F401  (a fixture)
from tests.system.official.scenarios import Ask, answering

pytestmark = needs_node

# The scenarios of node_etl.cjs, and what each proves.
SCENARIOS = {
    "documents": "A task copies documents, and is updated, reset, read, disabled and deleted.",
    "configurations": "Tasks for SQL, Parquet, Kafka and RabbitMQ are read back as they were defined.",
}


@pytest.fixture(scope="module")
def run_scenario(server_url: str, node_modules: Path) -> Iterator[Ask]:  # noqa: F811
    """Start the Node script once, and yield a function that runs a scenario in it and returns the printed lines."""
    with answering("node", FOLDER / "node_etl.cjs", node_modules, server_url) as ask:
        yield ask


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenarios(scenario: str, run_scenario: Ask) -> None:
    lines = run_scenario(scenario)
    assert lines == ["passed"], "\n".join([SCENARIOS[scenario], *lines])
