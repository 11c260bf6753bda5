"""Elections that need several attempts, among nodes that can reach each other."""

import asyncio
import math

from pynori.cluster.raft.types import MessageKind
from tests.cluster.cluster_of_nodes import make_leader, run
from tests.waiting import until


def test_a_change_waits_through_elections_that_nobody_wins(tmp_path):
    async def steps(cluster):
        leader, *followers = await cluster.of(3)
        await leader.server.databases.create({"DatabaseName": "db"}, 1)
        await make_leader(leader, followers)
        winning_term = math.inf

        def lose_votes(transport):
            send = transport.send

            def send_unless_vote(message):
                if message.kind != MessageKind.VOTE_RESPONSE or message.term >= winning_term:
                    send(message)

            transport.send = send_unless_vote

        for node in followers:
            await node.state.wait_for_index(leader.state.raft_index, 30)
            lose_votes(node.state.driver.transport)
        await cluster.stop(leader)
        state = followers[0].state
        await until(lambda: not state.driver.leader_id)
        change = asyncio.ensure_future(state.compare_exchange.put("db", "key", 0, b'{"Object":1}'))
        winning_term = state.driver.term + 7
        assert (await change).successful

    run(tmp_path, steps, operation_timeout_seconds=60)
