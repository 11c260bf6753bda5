"""Fixtures for the tests of sharded databases. Tests that kill nodes use `own_cluster`; all others share one."""

import pytest

from tests.sharding.databases import Pair, running_cluster


@pytest.fixture(scope="package")
def cluster(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("sharding"), 3) as running:
        yield running


@pytest.fixture
def own_cluster(tmp_path):
    with running_cluster(tmp_path, 3) as running:
        yield running


@pytest.fixture
def db(cluster):
    """A database with one shard on each of three nodes, reached through the first."""
    with cluster.database(3) as database:
        yield database


@pytest.fixture
def plain(cluster):
    with cluster.database() as database:
        yield database


@pytest.fixture
def pair(plain, db):
    return Pair(plain, db)
