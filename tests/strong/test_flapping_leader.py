"""The lead stays away from a node that keeps failing. The nodes run in virtual time."""

from pynori.keyvalue.types import HostOptions
from tests.keyvalue.simulation import Simulation


def test_the_wait_for_the_lead_doubles_with_each_loss():
    cluster = Simulation(1, 3, 1, 3, HostOptions(steady_doublings_max=6))

    def use_for(seconds):
        for _ in range(2 * seconds):
            cluster.hosts[2].keys.put(b"key", b"value", lambda outcome: None)
            cluster.run(0.5)
        return cluster.hosts[2].leader_of(0)

    assert use_for(5) == 1
    leaders = []
    for _ in range(4):
        cluster.cut |= {(1, 2), (2, 1), (1, 3), (3, 1)}
        assert use_for(4) != 1
        cluster.cut.clear()
        leaders.append(use_for(9))
    assert [leader == 1 for leader in leaders] == [True, False, False, False]
    assert cluster.hosts[2].is_held_back(1)
    assert use_for(6) == 1
    assert not cluster.hosts[2].is_held_back(1)
