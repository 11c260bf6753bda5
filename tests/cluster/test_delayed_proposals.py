"""A proposal that is delayed on its way to the leader, and that its proposer has repeated meanwhile."""

from pynori.cluster.raft.types import MessageKind
from tests.cluster.cluster_of_nodes import run
from tests.replication.test_links import pair


def test_a_former_leader_does_not_pass_on_a_proposal_that_was_repeated(tmp_path):
    async def steps(cluster):
        nodes = await pair(cluster, 3)
        proposer, former_leader = (node for node in nodes if not node.state.driver.is_leader)
        transport = proposer.state.driver.transport
        send = transport.send
        delayed = []

        def delay_first_attempt(message):
            if message.kind == MessageKind.PROPOSE and not delayed and b"transact" in message.entries[0].data:
                delayed.append(message)
            else:
                send(message)

        transport.send = delay_first_attempt
        transactions = proposer.state.transactions
        documents = [{"id": "users/1", "document": "{}", "guard": 0}]
        await transactions.propose("db", [], documents, guarded=False)
        (first_attempt,) = delayed
        first_attempt.target = former_leader.state.driver.node_id
        former_leader.state.driver._receive(first_attempt)
        await former_leader.state.transactions.propose("db", [], documents, guarded=False)
        assert former_leader.state.transactions.command_count("db") == 2

    run(tmp_path, steps)
