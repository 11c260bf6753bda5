"""Makes the golden data directory of the current format: python -m tests.compat.make_directories. Once for each format.

It has a restored database, a revision that a dump has brought, and the status of a server-wide snapshot. Beside it are
a dump with that revision, and a restored folder. Do not make the files of a released version again.
"""

import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import pynori
from pynori.upgrade.server.directory_format import FORMAT
from tests.backup.test_commands import run
from tests.ports import free_port
from tests.sharding.databases import running_cluster
from tests.waiting import wait_until

HERE = Path(__file__).resolve().parent / "directories"
SERVER_WIDE = "/admin/configuration/server-wide/backup"


def make(target: Path, place: Path) -> None:
    with pynori.open(place / "source") as source:
        source.collection("Orders").keep_revisions(9)
        source.collection("Orders").put({"of": "dump"}, id="orders/imported")
    run("export", "--folder", place / "source", "-o", place / "source.ravendbdump")
    with pynori.open(place / "original") as original:
        original.collection("Orders").keep_revisions(9)
        original.collection("Orders").put({"of": "backup"})
    run("backup", place / "original", place / "backups")
    run("restore", place / "backups", place / "folder")

    rpc_address = f"127.0.0.1:{free_port()}"
    with running_cluster(place, 1, "--rpc-addr", rpc_address) as cluster:
        [node] = cluster.nodes
        shop = ("--url", node.url, "--database", "Shop")
        run("restore", place / "backups", f"{node.url}/Shop")
        (place / "before-import.txt").write_text(datetime.now(UTC).isoformat())
        run("import", place / "source.ravendbdump", *shop)
        run("export", *shop, "-o", place / "shop.ravendbdump")
        run("kv", "put", "key", "value", "--url", rpc_address)
        task = {"Name": "all", "LocalSettings": {"FolderPath": str(place / "all")}, "ExcludedDatabases": ["Shop"]}
        node.ask("PUT", SERVER_WIDE, task | {"FullBackupFrequency": "* * * * * *"})
        wait_until(lambda: len(list(place.glob("all/*/*.pynori-kv-snapshot"))) >= 2)
        node.ask("PUT", SERVER_WIDE, task | {"FullBackupFrequency": "0 0 1 1 *", "Disabled": True})

    with tarfile.open(target, "x:xz") as archive:
        for name in ("PYNORI", "System", "Databases", "Shards"):
            archive.add(node.directory / name, f"data/{name}")
        for name in ("folder", "shop.ravendbdump", "before-import.txt"):
            archive.add(place / name, name)


if __name__ == "__main__":
    HERE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        make(HERE / f"{FORMAT}.tar.xz", Path(folder))
