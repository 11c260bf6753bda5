"""A database's limit of size does not keep its instances apart."""

from pathlib import Path

from pynori.errors import DiskFull
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.http.conftest import Api
from tests.waiting import until


def test_a_full_instance_takes_what_another_has_accepted(tmp_path: Path) -> None:
    """Documents, contents of attachments and cluster-wide transactions arrive; its own clients are refused."""

    async def steps(cluster: Cluster) -> None:
        first, second = await cluster.of(2)
        tenants = second.server.databases.tenants
        tenants.defaults = {**tenants.defaults, "Limits.MaxSizeInMb": 4}
        await first.server.databases.create({"DatabaseName": "db"}, 2)
        await until(lambda: bool(second.server.databases.open_databases()), 30)
        full = second.server.databases.find("db").database
        roomy, refusing = (Api(each.server, each.listener) for each in (first, second))
        await roomy.json("PUT", "/databases/db/docs?id=large", {"Lines": ["x" * 100_000] * 50}, 201)
        await until(lambda: full.admission.size_refused is not None, 30)
        await refusing.json("PUT", "/databases/db/docs?id=own", {}, DiskFull.status)
        await roomy.json("PUT", "/databases/db/attachments?id=large&name=x", bytes(3_000_000), 201)
        batch = {"Commands": [{"Type": "PUT", "Id": "agreed", "Document": {}}], "TransactionMode": "ClusterWide"}
        await roomy.json("POST", "/databases/db/bulk_docs", batch, 201)
        await roomy.json("PUT", "/databases/db/docs?id=last", {}, 201)
        await until(lambda: None not in (full.get("agreed"), full.get("last")), 30)
        assert (await refusing.call("GET", "/databases/db/attachments?id=large&name=x")).body == bytes(3_000_000)

    run(tmp_path, steps)
