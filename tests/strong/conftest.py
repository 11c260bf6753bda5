"""Fixtures for the tests of strong databases. Tests that kill nodes use `own_cluster`; all others share one."""

import asyncio

import pytest

from tests.sharding.databases import running_cluster
from tests.strong.clusters import strong_database
from tests.strong.group import assert_equal, running_group


@pytest.fixture
def run(tmp_path):
    """Runs a coroutine function on three members without servers, and compares them at the end."""

    async def in_group(steps, compares):
        async with running_group(tmp_path) as group:
            await steps(group)
            if compares:
                await assert_equal(group)

    return lambda steps, compares=True: asyncio.run(in_group(steps, compares))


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
