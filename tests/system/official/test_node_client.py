"""The official Node client, unmodified, against a real server process: what a first application does."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.official.manual import first_program
from tests.system.official.node import FOLDER, needs_node, node_modules  # noqa: F401  (a fixture)
from tests.system.official.scenarios import Ask, answering

SCENARIO_SECONDS_MAX = 30

pytestmark = needs_node

SCENARIOS = {
    "life": "A document is stored, loaded, changed and deleted; its change vector moves with each save.",
    "several": "Several ids at once, missing ones among them, and ids and text beyond ASCII.",
    "concurrency": "The slower of two sessions fails whole; what must be new and is not, fails too.",
    "includes": "An included document costs no second request.",
    "lazy": "Lazy loads share one request, also for what is not there.",
    "bulk": "2,000 documents go in through one stream, with ids given and generated, and are counted.",
    "prefix": "Listings by prefix: page, pattern, exclusion, start and start after.",
    "stream": "All documents stream out in order, with ids, metadata and change vectors.",
    "ids": "HiLo ids are consecutive from 1; `users/` is completed by the server.",
    "identities": "`people|` counts by the cluster, can be seeded and listed.",
    "databases": "A database is created once, listed, described and deleted.",
    "queries": "Documents are found by a range and by a name whatever its case, in the order that was asked for.",
    "notifications": "A watched collection reports a put and a deletion.",
    "carried": "Attachments and counters go in with a save and a bulk insert, and come back.",
    "backups": "An encrypted backup task is defined, started by hand, and tells its status; its file is restored.",
    "dumps": "An export of one collection is imported again, through a script.",
}

QUERY_SCENARIOS = {
    "builder": "What the query builder can say of documents without an index of their own, and groups.",
    "projections": "Chosen fields, scripts, loaded documents, `filter`, distinct rows.",
    "scripts": "Indexes in JavaScript: a map that loads, a map-reduce, their definitions, terms and statistics.",
    "sharp": "Indexes in C#: computed and spatial fields; what does not compile fails as such.",
    "words": "Suggestions, highlighting, explanations, timings, more like this.",
    "vectors": "The nearest documents by a vector and by a document, as floats and quantised.",
    "facets": "Facets by term, by range, paged, and from a stored set-up.",
    "streams": "Query results as streams with their statistics, and lazy queries in one request.",
    "failingStreams": "A stream whose projection fails raises an error, wherever that happens.",
    "changes": "Patches and deletion by query, over an index and over a collection.",
    "management": "Indexes are paused, locked, disabled, built anew and deleted; sorters and analyzers come and go.",
}


@pytest.fixture(scope="module")
def application(server_url: str, node_modules: Path) -> Iterator[Ask]:  # noqa: F811
    with answering("node", FOLDER / "node_client.cjs", node_modules, server_url) as ask:
        yield ask


@pytest.fixture(scope="module")
def queries(server_url: str, node_modules: Path) -> Iterator[Ask]:  # noqa: F811
    with answering("node", FOLDER / "node_queries.cjs", node_modules, server_url) as ask:
        yield ask


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_node_client(scenario: str, application: Ask) -> None:
    """Each scenario of the script holds; SCENARIOS says what it proves."""
    lines = application(scenario)
    assert lines == ["passed"], "\n".join([SCENARIOS[scenario], *lines])


@pytest.mark.parametrize("scenario", QUERY_SCENARIOS)
def test_node_client_queries(scenario: str, queries: Ask) -> None:
    """Each scenario of queries and indexes holds; QUERY_SCENARIOS says what it proves."""
    lines = queries(scenario)
    assert lines == ["passed"], "\n".join([QUERY_SCENARIOS[scenario], *lines])


def test_the_first_program_of_the_manual(store, node_modules: Path, tmp_path: Path) -> None:  # noqa: F811
    """It prints what the page says."""
    (tmp_path / "node_modules").symlink_to(node_modules)
    program = first_program("javascript", store, tmp_path / "first.mjs")
    assert subprocess.check_output(["node", program], timeout=SCENARIO_SECONDS_MAX) == b"Ada\n"
