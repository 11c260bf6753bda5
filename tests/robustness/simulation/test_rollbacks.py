"""A node whose file system is rolled back without a reboot."""

from contextlib import suppress

import pytest

from pynori.cluster.consensus.vote_guard import Cause
from pynori.errors import PynoriError
from tests.robustness.simulation.requests import advance_until, simulated_cluster


@pytest.mark.parametrize("is_rolled_back", [False, True])
def test_the_loss_of_an_entry_that_was_acknowledged_but_not_applied_is_noticed(tmp_path, is_rolled_back):
    with simulated_cluster(tmp_path, 4, idle_s=5) as cluster:
        leader, follower, *others = cluster.nodes
        applied_index = follower.server.state.driver.applied_index
        copy = follower.storage.copy()
        for node in others:
            node.pause()

        async def propose():
            with suppress(PynoriError):
                await leader.server.state.driver.propose("strong.free", {"group": 0, "epoch": 1})

        leader.run("proposal without a majority", propose())
        cluster.wait(0.2)
        assert follower.server.state.driver.applied_index == applied_index
        leader.crash(False)
        follower.crash(False)
        if is_rolled_back:
            follower.storage.put_back(copy, "file system")
        follower.start()
        advance_until(cluster, lambda: follower.is_up)

        assert follower.server.state.driver.guard.cause is (Cause.OLD_FILES if is_rolled_back else Cause.NONE)
