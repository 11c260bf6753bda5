"""A replication link within the cluster warns of a failure that lasts, and not of one that passes."""

import random
from dataclasses import replace

import pytest

from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.world import World, run

CALM = replace(Plan.draw_operated(random.Random(0), {}), machines=3, is_dynamic=False, armed=(), mishap="", factor=2)


@pytest.mark.parametrize(("down_s", "levels"), ((0.5, {"info"}), (7.0, {"info", "warning"})))
def test_only_a_lasting_failure_is_a_warning(down_s: float, levels: set[str]) -> None:
    class Outage(World):
        def _work(self) -> None:
            receiver = next(node for node in self.nodes[1:] if node.find(self.db) is not None)
            receiver.crash(lost_power=False)
            self._go_on(self.time.now + down_s)

    result = run(0, CALM, is_traced=True, kind=Outage)
    assert not result.failure
    logged = [line.split()[1] for line in result.lines if "replication: no link to" in line]
    assert set(logged) == levels and logged.count("warning") <= 1
