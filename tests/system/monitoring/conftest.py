"""A cluster of three server processes that is ready for production, for the tests of one module."""

import contextlib
import json
import urllib.request

import pytest
from click.testing import CliRunner

import pynori.kv
from pynori.cli.main import cli
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable
from tests.rpc.nodes import Node
from tests.waiting import WAIT_SECONDS, wait_until

SECRET = "s3cr3t"  # stands in documents, keys' values, queries and passwords


def call(node, method, path, body=None):
    with HttpClient(node.url) as client:
        return client.call(method, path, body)


def read(url):
    with urllib.request.urlopen(url, timeout=WAIT_SECONDS) as response:
        return response.read().decode()


def command(*words, code=0):
    """What `pynori` prints. code: the exit code that it must have; None: any."""
    result = CliRunner().invoke(cli, [str(each) for each in words], catch_exceptions=False)
    assert code in (None, result.exit_code), result.output
    return json.loads(result.stdout) if "--json" in words else result.output


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("cluster")
    usual = ("--Lsm.CompactionThreads=2", "--slow-query-ms=10", "--election-timeout-ms=3000", "--probe-period-ms=200")
    with contextlib.ExitStack() as stack:
        found = [stack.enter_context(Node(folder / zone, f"--zone={zone}", *usual).start()) for zone in "xyz"]
        first = found[0]
        for node in found[1:]:
            call(first, "PUT", f"/admin/cluster/node?url={node.url}")
        wait_until(lambda: len(call(first, "GET", "/cluster/topology")["Topology"]["Members"]) == 3)
        wait_until(
            lambda: len(call(first, "GET", "/admin/shards")["Nodes"]) == 3, ignore=(RequestFailed, ServerNotReachable)
        )
        multi_master = {"Settings": {"Replication.Consistency": "Eventual"}}  # Only that has metrics of links.
        call(first, "PUT", "/admin/databases?name=shop&replicationFactor=3", multi_master)
        call(first, "PUT", "/databases/shop/docs?id=users/1", {"Pin": SECRET, "@metadata": {"@collection": "Users"}})
        call(first, "POST", "/databases/shop/queries", {"Query": f"from Users where Pin = '{SECRET}'"})
        with pynori.kv.connect(first.address) as keys:
            keys.put("pin", SECRET)
        yield found
