"""The nodes lead equal numbers of a database's shards."""

import itertools
import random
from collections import Counter

from pynori.sharding.leads import plan_leads
from tests.sharding.test_copy import run
from tests.sharding.transfers import Transfers
from tests.strong.clusters import STRONG
from tests.waiting import wait_until


def first_members(db):
    return [shard["Members"][0] for shard in db.status()["Shards"]]


def reorder(db, shard, is_fixed=False):
    order = {"MembersOrder": ["C", "A", "B"], "Fixed": is_fixed}
    db.server.ask("POST", "/admin/databases/reorder", order, name=f"{db.name}${shard}")


def test_a_plan_is_as_even_as_any_and_leaves_even_leads_alone():
    def cost(nodes):
        return sum(count**2 for count in Counter(nodes).values())

    for seed in range(200):
        generator = random.Random(seed)
        candidates = {name: generator.sample("ABCDE", generator.randint(1, 3)) for name in "012345"}
        leads = {name: nodes[0] for name, nodes in candidates.items()} | plan_leads(candidates)
        assert cost(leads.values()) == min(map(cost, itertools.product(*candidates.values()))), seed
        assert plan_leads({name: [leads[name], *nodes] for name, nodes in candidates.items()}) == {}, seed


def test_spread_evens_out_the_leads_under_load_around_a_fixed_order(own_cluster):
    cluster = own_cluster
    with cluster.database(3, 3, Settings={**STRONG, "Sharding.MoveShards": "false"}) as db:
        reorder(db, 0)
        reorder(db, 1, is_fixed=True)
        assert run("cluster", "spread", "--dry-run", "--url", db.url).stdout.count("the lead from C") >= 2
        assert first_members(db) == ["C"] * 3
        with Transfers([db.through(node) for node in cluster.nodes]) as transfers:
            transfers.wait_for_more()
            db.server.ask("POST", "/admin/cluster/spread")
            transfers.wait_for_more()
        assert first_members(db) in (["A", "C", "B"], ["B", "C", "A"])
        assert (transfers.failures, transfers.faults(db)) == ([], [])


def test_a_node_leads_again_after_its_restart(own_cluster):
    db = own_cluster.create(3, 3, Settings=STRONG)
    own_cluster.nodes[1].kill()
    wait_until(lambda: "B" not in first_members(db))
    own_cluster.nodes[1].start()
    wait_until(lambda: sorted(first_members(db)) == ["A", "B", "C"])
