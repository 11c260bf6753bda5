"""The guides and the receipts of parts in strong shards are read as format 1 wrote them."""

from pynori_core.documents import Batch

from pynori.documents import receipts
from pynori.http.handlers.request_ids import with_all_results
from pynori.sharding.inherited_receipts import find_here
from tests.compat.make_shard_receipts import FILES, run_together, shards_on, two_strong_shards


async def adopt(database, file):
    batch = Batch()
    receipts.add_arrived(batch, file.read_bytes())
    await database.submit_here(batch, is_accepted=True)


async def repeat_ids(home, name):
    stored = find_here(home, name)
    assert receipts.results_in(stored, 0, home.get) is None
    completed = await with_all_results(home, name, stored)
    return [result.id for result in receipts.results_in(completed, 0, home.get)]


def test_each_request_of_a_group_gets_its_results_from_both_shards(tmp_path):
    with two_strong_shards(tmp_path) as (cluster, requests):
        for node in cluster.nodes:
            run_together(cluster, node, map(adopt, shards_on(node), FILES))
        home, _ = shards_on(cluster.nodes[0])
        repeated = run_together(cluster, cluster.nodes[0], (repeat_ids(home, name) for name in requests))
    assert repeated == list(requests.values())
