"""`pynori import` and `pynori export` where they meet a cluster and archived documents."""

import asyncio
import json
from pathlib import Path

from pynori_core.documents import Batch

import pynori
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.kinds import Flag
from pynori.embed.configuration import read_configuration, save_configuration
from tests.backup.test_commands import run as command
from tests.cluster.cluster_of_nodes import Cluster, run
from tests.http.conftest import Api

MARKED = b'{"n":1.50,"@metadata":{"@collection":"Users","@archived":true}}'


def test_any_node_of_a_cluster_will_do(tmp_path: Path) -> None:
    """The database is not on the node that is asked."""
    (file := tmp_path / "people.csv").write_text("name,age\nAda,36\n")

    async def steps(cluster: Cluster) -> None:
        node, _ = await cluster.of(2)
        await asyncio.to_thread(command, "database", "create", "crm", "--node", "B", "--url", node.server.url)
        where = ("--database", "crm", "--url", node.server.url)
        await asyncio.to_thread(command, "import", file, "--collection", "People", "--create", *where)
        assert node.topology("crm")["Members"] == ["B"]
        assert "Ada" in (await asyncio.to_thread(command, "export", *where)).stdout
        await asyncio.to_thread(command, "backup", "schedule", "crm", tmp_path / "b", *where[2:])
        assert "on node B" in (await asyncio.to_thread(command, "backup", "status", "crm", *where[2:])).stdout

    run(tmp_path, steps)


def test_an_import_creates_a_database_as_the_subcommand_does(tmp_path: Path) -> None:
    (file := tmp_path / "people.csv").write_text("name,age\nAda,36\n")

    async def steps(cluster: Cluster) -> None:
        node, *_ = await cluster.of(3)
        where = ("--database", "crm", "--url", node.server.url)
        await asyncio.to_thread(command, "import", file, "--collection", "People", "--create", *where)
        await asyncio.to_thread(command, "database", "create", "other", *where[2:])
        assert sorted(node.topology("crm")["Members"]) == sorted(node.topology("other")["Members"]) == ["A", "B", "C"]
        assert "Ada" in (await asyncio.to_thread(command, "export", *where)).stdout

    run(tmp_path, steps)


def test_archived_documents_stay_archived(tmp_path: Path) -> None:
    """Through each way of importing, and in a conflict. A document that only has the property is not archived."""

    async def archive(database: Database, id: str, json: bytes = MARKED) -> None:
        batch = Batch()
        batch.flags = Flag.ARCHIVED
        batch.put(id, json)
        await database.submit(batch)

    def archived(*where: object) -> list[str]:
        lines = list(map(json.loads, command("export", *where).stdout.splitlines()))
        found = [
            each["@metadata"]["@id"] for each in lines if "Archived" in each.get("@metadata", {}).get("@flags", "")
        ]
        return found + [each["Id"] for each in lines if each.get("IsArchived")]

    async def steps(cluster: Cluster) -> None:
        node = await cluster.add()
        await node.server.databases.create({"DatabaseName": "db"}, 1)
        database, url = node.server.databases.find("db").database, ("--url", node.server.url)
        await archive(database, "old")
        await database.put("marked", MARKED)
        await database.put("torn", MARKED.replace(b"1.50", b"2"))
        other = await Database.create(None, "other", DatabaseOptions(node_tag="B"))
        await archive(other, "torn")
        sent = other.outgoing(0, "", 100, 1 << 20)
        await database.apply(sent.frame, other.id, sent.last_etag, sent.vector)
        await other.close()
        for file in (tmp_path / "all.ravendbdump", tmp_path / "all.jsonl"):
            await asyncio.to_thread(command, "export", "--database", "db", "-o", file, *url)
            for where in (("--database", file.suffix[1:], *url), ("--folder", tmp_path / file.suffix[1:])):
                only = (
                    ("--only", "Documents,Conflicts") if "dump" in file.suffix else ()
                )  # a folder has no conflict rules
                await asyncio.to_thread(command, "import", file, "--create", *only, *where)
                assert await asyncio.to_thread(archived, *where) == ["old", "torn"], where
        await node.server.databases.create({"DatabaseName": "posted"}, 1)
        await Api(node.server, node.listener).call("POST", "/databases/posted/import", file.read_bytes())
        assert await asyncio.to_thread(archived, "--database", "posted", *url) == ["old", "torn"]
        csv, parquet = tmp_path / "users.csv", tmp_path / "users.parquet"
        query = ("query", "--database", "db", "from Users", "--allow-partial", *url)
        csv.write_bytes((await asyncio.to_thread(command, *query, "--csv")).stdout_bytes)
        await asyncio.to_thread(command, *query, "--parquet", parquet)
        for file in (csv, parquet):
            where = ("--folder", tmp_path / file.suffix[1:])
            await asyncio.to_thread(command, "import", file, "--create", *where)
            assert await asyncio.to_thread(archived, *where) == ["old"], where

    run(tmp_path, steps)
    with pynori.open(tmp_path / "jsonl", allow_partial=True) as folder:
        assert len(folder.query("from Users where n > 0")) == 1


def test_a_dump_carries_the_configuration_of_a_folder(tmp_path: Path) -> None:
    pynori.open(tmp_path / "shop").close()
    save_configuration(tmp_path / "shop", {"Revisions": {"Default": {"MinimumRevisionsToKeep": 3}}}, None)
    command("export", "--folder", tmp_path / "shop", "-o", file := tmp_path / "shop.ravendbdump")
    command("import", file, "--folder", tmp_path / "again", "--create")
    assert read_configuration(tmp_path / "again", None)["Revisions"]["Default"]["MinimumRevisionsToKeep"] == 3
