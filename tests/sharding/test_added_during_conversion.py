"""A shard gets another instance while its conversion holds all writes. The servers run in this process."""

from pynori.cluster.model import strong
from pynori.server.strong.conversion import Conversion
from tests.backup.test_tasks import ask
from tests.cluster.cluster_of_nodes import run
from tests.strong.test_deadlines import hold_back, put
from tests.waiting import until

SHARD = "db$0"


def test_the_new_instance_opens_without_waiting_for_the_conversion_that_needs_it(tmp_path, monkeypatch):
    async def steps(cluster):
        a, _, c = await cluster.of(3)
        record = {"Sharding": {"Shards": {"0": {"Members": ["A", "B"]}}}}
        await ask(a, "PUT", "/admin/databases?name=db", record, 201)
        await ask(a, "POST", "/databases/db/bulk_docs", put("things/1"), 201)
        await ask(a, "DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": False})

        may_compare = hold_back(monkeypatch, Conversion, "_share_leftovers")
        await ask(a, "PUT", "/admin/databases?name=db", {}, 201)
        await until(lambda: strong.conversion_of(a.state.records.shared(SHARD)).stage is strong.Stage.FENCED)
        await ask(a, "PUT", f"/admin/databases/node?name={SHARD}&node=C", None, 201)
        await until(lambda: c.server.databases.look_up(SHARD)[0], seconds=45)  # less than a write waits at a fence
        may_compare.set()
        await until(lambda: strong.is_strong(a.state.records.shared(SHARD)))
        assert (await ask(a, "GET", "/databases/db/docs?id=things/1"))["Results"]

    run(tmp_path, steps)
