"""A folder of RavenDB's backups is restored like one of ours."""

import gzip
import json
from pathlib import Path

import pytest
import uvloop

import pynori
from pynori.backup.destinations import Folder
from pynori.backup.order import RestoreOrder
from pynori.embed.restores import restore_folder
from tests.backup.served import refusal, restore
from tests.dumps.remote import document, dump_of
from tests.http.conftest import opened_api
from tests.published import published, why_skipped

PUBLISHED = published("ravendb")


def test_a_chain_is_imported_in_order_and_damage_is_named(tmp_path: Path) -> None:
    full = tmp_path / "2024-01-01-10-00.ravendb-full-backup"
    later = tmp_path / "2024-01-01-11-00.ravendb-incremental-backup"
    deletion = {"Key": "a", "Type": "Document", "Collection": "Things", "LastModified": "2024-01-01T10:30:00.0000000Z"}
    full.write_bytes(gzip.compress(dump_of(Docs=[document("a"), document("b", N=1)])))
    later.write_bytes(gzip.compress(dump_of(Docs=[document("b", N=2)], Tombstones=[deletion])))
    restore_folder(RestoreOrder(Folder(tmp_path)), tmp_path / "folder")
    with pynori.open(tmp_path / "folder") as database:
        assert (database.get("a"), database.get("b")["N"]) == (None, 2)

    async def main() -> None:
        async with opened_api() as api:
            for name, last, expected in (("early", full, [1, None]), ("late", later, [2])):
                await restore(api, tmp_path, name, LastFileNameToRestore=str(last))
                found = await api.json("GET", f"/databases/{name}/docs")
                assert [each.get("N") for each in found["Results"]] == expected
            later.write_bytes(later.read_bytes()[:-9])
            assert later.name in (await restore(api, tmp_path, "new", "Faulted"))["Message"]
            snapshot = full.rename(full.with_suffix(".ravendb-snapshot"))
            assert f"only RavenDB can read {snapshot}" in (await restore(api, tmp_path, "new", "Faulted"))["Message"]
            snapshot.unlink()
            assert "no full backup" in await refusal(api, tmp_path, "new", 500)
            assert api.server.databases.names() == ["db", "early", "late"]

    uvloop.run(main())


@pytest.mark.skipif(not PUBLISHED.is_dir(), reason=why_skipped(PUBLISHED))
def test_a_backup_that_ravendb_has_made(tmp_path: Path) -> None:
    name = "gzip.ravendb-full-backup"
    expected = json.loads((PUBLISHED / f"{name}.expected.json").read_bytes())["answer"]

    async def main() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            result = await restore(api, PUBLISHED, "moved", LastFileNameToRestore=name, DisableOngoingTasks=True)
            assert result["Documents"]["ReadCount"] == expected["Documents"]["ReadCount"]
            statistics = await api.json("GET", "/databases/moved/stats/detailed")
            assert statistics["CountOfIdentities"] == expected["Identities"]["ReadCount"]
            assert statistics["CountOfIndexes"] == expected["Indexes"]["ReadCount"]
            assert api.server.state.records.get("moved")["Revisions"]

    uvloop.run(main())
