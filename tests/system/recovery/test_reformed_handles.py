"""A re-formed cluster is another one for the handles of databases and of keys alike."""

import asyncio
import shutil
from contextlib import ExitStack

import pytest
from click.testing import CliRunner

import pynori
import pynori.kv
from pynori.api.options import Options
from pynori.cli.main import cli
from pynori.client.discovery import Discovery, Instance, Topology, read_addresses
from pynori.errors import DatabaseDoesNotExist, NodesNotReachable
from pynori.protocol.fields import reformed_id
from tests.system.keyvalue.in_process import run

WAIT_S = 60
REFUSALS = (DatabaseDoesNotExist, NodesNotReachable)


class Handles:
    """A database and a key-value client at one address, which have written once."""

    def __init__(self, node, stack):
        self.db = stack.enter_context(pynori.open(f"{node.server.url}/db", timeout=WAIT_S, topology_cache=False))
        self.kv = stack.enter_context(pynori.kv.connect(f"127.0.0.1:{node.rpc_port}", timeout=WAIT_S))
        assert "refused" not in self.db and self.kv.get("refused") is None
        self.db.put("served", {})
        self.kv.put("served", "1")

    def check_refused(self, cause):
        db, kv = self.db, self.kv
        db.backend.router.preferred().close()  # A write on a connection to the former process would be in doubt.
        calls = (lambda: db.get("served"), lambda: db.put("refused", {}), lambda: kv.get("served"))
        for call in (*calls, lambda: kv.put("refused", "1")):
            with pytest.raises(REFUSALS, match=cause):
                call()


async def reform(node):
    arguments = ["cluster", "reform", str(node.directory), "--yes", "--force"]
    result = await asyncio.to_thread(CliRunner().invoke, cli, arguments)
    assert result.exit_code == 0, result.output


def test_no_handle_moves_between_a_cluster_and_those_that_are_reformed_from_it(tmp_path):
    async def steps(cluster):
        node = await cluster.add()
        image = tmp_path / "image"

        async def start_from_image(is_reformed):
            await cluster.stop(node)
            shutil.rmtree(node.directory)
            shutil.copytree(image, node.directory)
            if is_reformed:
                await reform(node)
            await cluster.start(node)

        stack = ExitStack()
        try:
            original = await asyncio.to_thread(Handles, node, stack)
            await cluster.stop(node)
            shutil.copytree(node.directory, image)
            await reform(node)
            await cluster.start(node)
            await asyncio.to_thread(original.check_refused, "was re-formed, .* (open the database|connect) again")
            reformed = await asyncio.to_thread(Handles, node, stack)

            await start_from_image(is_reformed=True)
            await asyncio.to_thread(reformed.check_refused, "was re-formed, .* again")
            await asyncio.to_thread(Handles, node, stack)

            await start_from_image(is_reformed=False)
            await asyncio.to_thread(reformed.check_refused, "re-formed without it. Stop it")
        finally:
            await asyncio.to_thread(stack.close)

    run(tmp_path, steps)


def test_a_remembered_address_leads_to_a_reformed_cluster_but_not_back(tmp_path, dead_url):
    url = f"{dead_url}/db"
    cache = tmp_path / "cache"

    def open_through_cache(node, cached_id):
        discovery = Discovery(*read_addresses([url]), Options(topology_cache=cache))
        discovery.cluster_id = cached_id
        discovery.remember(Topology([Instance(node.server.url)], 1))
        pynori.open(url, topology_cache=cache).close()

    async def steps(cluster):
        node = await cluster.add()
        await node.server.databases.create({"DatabaseName": "db"}, 1)
        original_id = node.state.cluster_id
        with pytest.raises(NodesNotReachable, match="does not know the database"):
            await asyncio.to_thread(open_through_cache, node, reformed_id(original_id, "mark"))
        await cluster.stop(node)
        await reform(node)
        await cluster.start(node)
        await asyncio.to_thread(open_through_cache, node, original_id)

    run(tmp_path, steps)
