"""The Raft core alone: no network, no disk, all nodes in one thread."""

import pytest

from pynori.cluster.raft import HardState, Membership, MemoryStorage, Options, RaftNode, RaftSnapshot

GROUPS = 1_000
COMMAND = b"x" * 100


def create(count: int) -> list[tuple[RaftNode, MemoryStorage]]:
    """Return nodes that know one another."""
    first = RaftSnapshot(10, 1, Membership(frozenset(range(1, count + 1))))
    nodes = []
    for node_id in range(1, count + 1):
        storage = MemoryStorage()
        storage.install_snapshot(first)
        options = Options(node_id, lambda ticks: ticks // 2, applied=10, pre_vote=True, check_quorum=True)
        nodes.append((RaftNode(options, storage), storage))
    return nodes


def work_off(nodes: list[tuple[RaftNode, MemoryStorage]]) -> int:
    """Do all that is due at all nodes; return how many entries the first one has applied."""
    applied = 0
    is_busy = True
    while is_busy:
        is_busy = False
        for node, storage in nodes:
            if not node.has_ready():
                continue
            is_busy = True
            ready = node.ready()
            storage.set_hard_state(ready.hard_state or HardState())
            storage.append(list(ready.entries))
            for message in ready.messages:
                nodes[message.target - 1][0].step(message)
            if node is nodes[0][0]:
                applied += len(ready.committed_entries)
            node.advance()
            if node.applied - storage.first_index() > 5000:
                storage.compact(node.applied - 100)
    return applied


@pytest.mark.parametrize("batch", [1, 10, 1_000])
@pytest.mark.parametrize("count", [1, 3])
def test_proposal(measure, count: int, batch: int) -> None:
    """From proposed to applied, with the work of all `count` nodes."""
    nodes, commands = create(count), [COMMAND] * batch
    leader = nodes[0][0]
    leader.campaign()
    work_off(nodes)

    def propose() -> None:
        leader.propose_many(commands)
        assert work_off(nodes) == batch

    measure(propose, batch)


def test_tick_of_an_idle_group(measure) -> None:
    followers = [create(3)[1][0] for _ in range(GROUPS)]
    for follower in followers:
        follower.set_election_timeout(10**9)

    def tick() -> None:
        for follower in followers:
            follower.tick()
            follower.has_ready()

    measure(tick, GROUPS)
