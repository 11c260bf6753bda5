"""Nodes with different protocol numbers refuse each other before either changes, and operators are told why."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from pynori.cluster.model import topology
from pynori.errors import OperationFailed
from pynori.protocol.hello import PROTOCOL, RELEASE
from pynori.runtime.net import channel
from pynori.runtime.net.channel import ChannelClosed, OtherProtocol, connect
from tests.cluster.cluster_of_nodes import run
from tests.system.recovery.test_slips import command
from tests.waiting import until

BOTH_RELEASES = f"Pynori 9.9.9 with protocol {PROTOCOL + 1}, .* Pynori {RELEASE} with protocol {PROTOCOL}"


def call_as_a_later_release(monkeypatch):
    monkeypatch.setattr(channel, "PROTOCOL", PROTOCOL + 1)
    monkeypatch.setattr(channel, "RELEASE", "9.9.9")


async def open_channel(url, operation):
    return await connect(url, operation, {}, lambda kind, payload: None, lambda reason: None)


@asynccontextmanager
async def responding(head):
    """Yield the address of a server that gives each request this response."""

    async def respond(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(head + b"\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"


def test_no_operation_sees_the_hello_of_another_protocol(tmp_path, monkeypatch):
    async def steps(cluster):
        server = (await cluster.add(rpc_addr="tcp://127.0.0.1:0")).server
        accepted = []
        server.channels.update(dict.fromkeys(server.channels, accepted.append))
        call_as_a_later_release(monkeypatch)
        assert {"raft", "join", "replication"} <= server.channels.keys()
        for operation in server.channels:
            with pytest.raises(OtherProtocol, match=BOTH_RELEASES):
                await open_channel(server.url, operation)
        assert accepted == []

    run(tmp_path, steps)


def test_an_invitation_without_a_protocol_number_is_refused(tmp_path):
    async def steps(cluster):
        node = await cluster.add()
        node_id = node.state.driver.node_id
        reader, writer = await asyncio.open_connection("127.0.0.1", node.port)
        writer.write(
            b"GET /cluster/channel HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: pynori/1\r\n"
            b'Pynori-Operation: join\r\nPynori-Hello: {"topology": "other", "tag": "B", "from": "A"}\r\n\r\n'
        )
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 412 ")
        message = json.loads(await reader.readuntil(b"}"))["Message"]
        writer.close()
        assert "before protocol numbers" in message and f"Pynori {RELEASE}" in message
        assert node.state.driver.node_id == node_id and node.state.is_passive

    run(tmp_path, steps)


def test_a_server_without_protocol_numbers_is_told_from_a_proxy_that_drops_the_upgrade():
    async def main():
        async with responding(b"HTTP/1.1 426 Upgrade Required\r\nUpgrade: pynori/1") as url:
            with pytest.raises(OtherProtocol, match=f"{url} runs .* before protocol numbers, .* Pynori {RELEASE}"):
                await open_channel(url, "raft")
        async with responding(b"HTTP/1.1 426 Upgrade Required\r\nUpgrade: " + channel.UPGRADE.encode()) as url:
            with pytest.raises(ChannelClosed, match="status 426"):
                await open_channel(url, "raft")

    asyncio.run(main())


def test_a_node_of_another_protocol_cannot_join(tmp_path, monkeypatch):
    async def steps(cluster):
        member, newcomer = await cluster.add(), await cluster.add()
        node_id = newcomer.state.driver.node_id
        call_as_a_later_release(monkeypatch)
        with pytest.raises(OperationFailed, match=BOTH_RELEASES):
            await member.server.nodes.add(newcomer.server.url)
        assert list(topology.nodes(member.state.topology)) == ["A"]
        assert newcomer.state.driver.node_id == node_id

    run(tmp_path, steps)


def test_operators_see_a_member_of_another_protocol_until_it_is_upgraded(tmp_path, monkeypatch):
    def problems_of(node):
        return {problem.key: problem.text for service in node.server.services for problem in service.problems()}

    async def steps(cluster):
        a, b = await cluster.of(2)
        await b.stop()
        with monkeypatch.context() as later:
            call_as_a_later_release(later)
            await b.start()
            await until(lambda: "protocol/B" in problems_of(a))
            assert "9.9.9" in problems_of(a)["protocol/B"] and "node/B" not in problems_of(a)
            assert "refused: the calling node runs Pynori 9.9.9" in await command(a, "cluster", "status")
            assert a.state.away() == ["B"]
        await until(lambda: not a.state.away())
        assert "protocol/B" not in problems_of(a)

    run(tmp_path, steps)
