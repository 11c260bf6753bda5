"""A voter that waits for reports on its log does not hold up the reads of the others."""

import pytest

from pynori.keyvalue.types import HostOptions, Members
from tests.keyvalue.simulation import Simulation


@pytest.mark.parametrize(("guarded", "unreached"), [(2, 3), (3, 2)])
def test_a_leader_confirms_reads_beside_a_voter_that_cannot_end_its_guard(guarded, unreached):
    cluster = Simulation(1, 3, 1, 3, HostOptions(replaces_lost_shards=True))

    def read():
        responses = []
        cluster.hosts[1].members(0, responses.append, 10_000)
        cluster.run(12, lambda: responses)
        return responses[0]

    assert read().leader == 1
    cluster.run(2)
    cluster.cut |= {(guarded, unreached), (unreached, guarded)}
    cluster.kill(guarded)
    cluster.start(guarded).guard_until_caught_up()
    cluster.hosts[guarded].link_lost(unreached)
    cluster.run(10)
    assert isinstance(read(), Members)
