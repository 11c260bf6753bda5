"""The supervisor keeps a surplus instance until the members have the writes that it has acknowledged."""

import random
from dataclasses import replace

from pynori.cluster.model import database_topology
from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.world import DB, QUIET_S, World, run

CALM = replace(Plan.draw_operated(random.Random(0), {}), machines=3, is_dynamic=True, armed=(), mishap="", factor=1)


class _CutOffPromotable(World):
    """The Promotable on node b accepts a write, and is then cut off for so long that node c replaces it."""

    def _work(self) -> None:
        first, newcomer, _ = self.nodes
        # Otherwise the cluster might have no majority without the newcomer.
        self._until("all nodes vote", lambda: len(first.server.state.driver.membership.voters) == 3, QUIET_S)
        self.network.blocked[first.name] += 1  # so that the newcomer stays a Promotable
        first.run("add", first.server.databases.add_instance(DB, newcomer.tag, None))
        self._until("the newcomer is open", lambda: newcomer.find(DB) is not None, QUIET_S)
        write = self.clients.start(newcomer, "insert", DB)
        self._until("the write is acknowledged", write.done, QUIET_S)
        assert [write.node for write in self.clients.work.writes] == [newcomer.name]

        def topology() -> database_topology.Topology:
            return first.server.state.records.topology(DB)

        assert topology().promotables == [newcomer.tag]
        reconnect = self.faults.separate({"b"}, {"a", "c"})
        self.network.blocked[first.name] -= 1
        self._until("the newcomer is replaced", lambda: len(topology().members) == 2, QUIET_S)
        self._go_on(self.time.now + 2)
        reconnect()


def test_a_write_to_a_promotable_that_is_cut_off_and_replaced_is_not_lost() -> None:
    result = run(0, CALM, kind=_CutOffPromotable)
    assert not result.failure
