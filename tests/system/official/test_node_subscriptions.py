"""The workers of the official Node client. PYNORI_PEER_URL runs the scenarios against another server."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.official.node import FOLDER, needs_node, node_modules  # noqa: F401  (a fixture)
from tests.system.official.scenarios import Ask, answering

pytestmark = needs_node

# The scenarios of node_subscriptions.cjs, and what each proves.
SCENARIOS = {
    "batches": "A worker gets filtered projections in batches, and a second one continues after them.",
    "includes": "The session of a batch has the included documents.",
    "administration": "Workers are refused, dropped, disabled and deleted, each with its own error.",
}


@pytest.fixture(scope="module")
def run_scenario(server_url: str, node_modules: Path) -> Iterator[Ask]:  # noqa: F811
    """Start the Node script once, and yield a function that runs a scenario in it and returns the printed lines."""
    url = os.environ.get("PYNORI_PEER_URL", server_url)
    with answering("node", FOLDER / "node_subscriptions.cjs", node_modules, url) as ask:
        yield ask


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenarios(scenario: str, run_scenario: Ask) -> None:
    lines = run_scenario(scenario)
    assert lines == ["passed"], "\n".join([SCENARIOS[scenario], *lines])
