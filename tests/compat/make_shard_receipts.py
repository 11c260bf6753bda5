"""Makes the golden receipts of requests over two strong shards: `python -m tests.compat.make_shard_receipts`."""

import tempfile
from contextlib import closing, contextmanager
from pathlib import Path

from pynori import limits
from pynori.documents import receipts
from pynori.documents.patch import PutCommand
from tests.robustness.simulation.requests import NAME, advance_until, simulated_cluster, simulated_logs
from tests.robustness.simulation.sharded_batches import create

FILES = [Path(__file__).parent / "sharding" / f"receipts-{role}-1.bin" for role in ("home", "part")]


@contextmanager
def two_strong_shards(folder):
    """Yield a cluster, and the ids that three requests write by the names of their receipts."""
    with simulated_logs(), simulated_cluster(folder, 3, idle_s=5) as cluster:
        _, anchors = create(cluster, "ABC", "BCA")
        requests = {
            receipts.NEVER_EXPIRED + b"%016d" % number: [f"{number}${anchor}" for anchor in anchors]
            for number in range(3)
        }
        yield cluster, requests


def shards_on(node):
    return [node.find(f"{NAME}${number}").database for number in range(2)]


def run_together(cluster, node, coroutines):
    tasks = [node.run("request", coroutine) for coroutine in coroutines]
    advance_until(cluster, lambda: all(task.done() for task in tasks))
    return [task.result() for task in tasks]


async def write(database, name, ids):
    await database.prepare([*(PutCommand(id, b"{}", None) for id in ids), receipts.Receipt(name, 0)])


def main():
    with tempfile.TemporaryDirectory() as folder, two_strong_shards(Path(folder)) as (cluster, requests):
        node = cluster.nodes[0]
        home, _ = shards_on(node)
        run_together(cluster, node, (write(home, name, ids) for name, ids in requests.items()))
        cluster.wait(1)
        for database, file in zip(shards_on(node), FILES, strict=True):
            with closing(database.snapshot()) as snapshot:
                file.write_bytes(receipts.for_successors(snapshot, 0, limits.MIB))


if __name__ == "__main__":
    main()
