"""Creates sharded databases in a simulated cluster."""

import itertools

from tests.robustness.simulation.requests import NAME, SimulatedDb


def create(cluster, *members):
    """Create a database whose shards are on these nodes, and return it with the id of a document in each shard."""
    db = SimulatedDb(cluster, 0)
    shards = {str(number): {"Members": list(tags)} for number, tags in enumerate(members)}
    db.ask(
        "PUT",
        "/admin/databases",
        {"DatabaseName": NAME, "Sharding": {"Shards": shards}},
        name=NAME,
    )
    cluster.wait(2)
    shard_map = cluster.leader.state.sharded.get(NAME)
    ids = (f"things/{number}" for number in itertools.count())
    return db, [next(id for id in ids if shard_map.shard_of(id) is shard) for shard in shard_map.shards]
