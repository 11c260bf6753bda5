"""A node that applies a cluster-wide transaction after the deletion of its document does not bring it back."""

from tests.cluster.cluster_of_nodes import run
from tests.cluster.test_old_copies import QUICK, database, group, ids, put, settled
from tests.waiting import until


async def nothing(*arguments):
    pass


def test_a_tombstone_outlasts_the_transaction_that_put_its_document(tmp_path, monkeypatch):
    async def steps(cluster):
        early, late = nodes = await group(cluster, 2)
        transactions = late.server.databases.find("db").transactions
        with monkeypatch.context() as patched:
            patched.setattr(transactions, "_catch_up_later", nothing)
            documents = [{"id": "deleted", "document": "{}", "guard": 0}]
            proposal = early.state.transactions.propose("db", [], documents, True)
            index, _ = await early.server.databases.find("db").transactions.run(proposal)
            await database(early).delete("deleted")
            await settled(nodes, written := await put(early, "kept"))
            await until(lambda: database(late).tombstones.etag_max >= database(late).last_etag)
            assert await database(late).tombstones.purge() == 1
        await late.state.wait_for_index(index)
        await transactions.catch_up()
        assert ids(late) == written

    run(tmp_path, steps, **QUICK)


def test_a_node_without_a_leader_keeps_its_tombstones(tmp_path):
    async def steps(cluster):
        node, other = nodes = await group(cluster, 2)
        await put(node, "deleted")
        await database(node).delete("deleted")
        await settled(nodes, await put(node, "kept"))
        await until(lambda: database(node).tombstones.etag_max >= database(node).last_etag)
        await cluster.stop(other)
        assert await database(node).tombstones.purge() == 0

    run(tmp_path, steps, **QUICK)
