"""Requests that need the calls of version 0.4.0 are refused at once while a node is older."""

import sys

import pytest

from tests.sharding.databases import Refused, running_cluster

AT_LEVEL_4 = """
import runpy
from pynori.cluster.state import cluster_state
cluster_state.LEVEL = 4
runpy.run_module("pynori", run_name="__main__")
"""


def test_verifications_name_the_node_to_upgrade(tmp_path):
    with running_cluster(tmp_path, 1, command=(sys.executable, "-c", AT_LEVEL_4, "serve")) as cluster:
        db = cluster.create(2)
        with pytest.raises(Refused, match="Upgrade node A"):
            db.ask("POST", "/admin/etl/verify", {}, configurationName="etl")
