"""The scenarios of the official Node and .NET clients on databases with three shards, and their shard contexts."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.official import test_dotnet_client
from tests.system.official.csharp import CSHARP, needs_dotnet
from tests.system.official.node import FOLDER, needs_node, node_modules  # noqa: F401  (a fixture)
from tests.system.official.scenarios import Ask, answering
from tests.system.official.test_dotnet_client import program  # noqa: F401  (a fixture)
from tests.system.official.test_node_client import QUERY_SCENARIOS, SCENARIOS

NODE_SCENARIOS = {"node_shards.cjs": ["context"], "node_client.cjs": SCENARIOS, "node_queries.cjs": QUERY_SCENARIOS}
DOTNET_SUBJECTS = ["Shards", "Sessions", "Queries", "Patches", "Changes", "Subscriptions"]


@needs_node
@pytest.mark.parametrize("script", NODE_SCENARIOS)
def test_node_client(script: str, server_url: str, node_modules: Path) -> None:  # noqa: F811
    with answering("env", "SHARDED=1", "node", FOLDER / script, node_modules, server_url) as ask:
        outcomes = {name: "\n".join(ask(name)) for name in NODE_SCENARIOS[script]}
    failures = [f"{name}: {outcome}" for name, outcome in outcomes.items() if outcome != "passed"]
    assert not failures, "\n".join(failures)


@pytest.fixture(scope="module")
def dotnet(program: Path, server_url: str) -> Iterator[Ask]:  # noqa: F811
    with answering("env", "SHARDED=1", CSHARP, program, "-", server_url) as ask:
        yield ask


@needs_dotnet
@pytest.mark.parametrize("subject", DOTNET_SUBJECTS)
def test_dotnet_subject(subject: str, dotnet: Ask) -> None:
    test_dotnet_client.test_scenarios(subject, dotnet)
