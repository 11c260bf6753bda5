"""The workers of the official Node client. PYNORI_PEER_URL runs the scenarios against another server."""

import os
from pathlib import Path

import pytest

from tests.system.official.test_node_client import node_modules, pytestmark, run  # noqa: F401

SCENARIOS = {
    "batches": "A worker gets filtered projections in batches, and a second one continues after them.",
    "includes": "The session of a batch has the included documents.",
    "administration": "Workers are refused, dropped, disabled and deleted, each with its own error.",
}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenarios(scenario: str, server_url: str, node_modules: Path) -> None:  # noqa: F811
    url = os.environ.get("PYNORI_PEER_URL", server_url)
    run("node_subscriptions.cjs", scenario, url, node_modules, SCENARIOS[scenario])
