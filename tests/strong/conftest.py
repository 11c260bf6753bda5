"""Fixtures for the tests of strong databases. Tests that kill nodes use `own_cluster`; all others share one."""

import pytest

from tests.sharding.databases import running_cluster
from tests.strong.clusters import strong_database


@pytest.fixture(scope="package")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("strong"), 3) as running:
        yield running


@pytest.fixture
def own_cluster(tmp_path):
    with running_cluster(tmp_path, 3) as running:
        yield running


@pytest.fixture
def db(cluster):
    """A strong database with three members, reached through the first."""
    with strong_database(cluster) as database:
        yield database
