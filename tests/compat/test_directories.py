"""The data directories in `directories`, and the marks of restores and imports, mean what they meant when written."""

import asyncio
import re
import tarfile
from pathlib import Path

import pytest

import pynori
from pynori.cluster.model.keyvalue import SERVER_WIDE_STATUSES
from pynori.server.process.data_directory import DataDirectory
from pynori.upgrade.server.directory_format import FORMAT
from tests.backup.test_commands import run
from tests.compat.make_directories import HERE
from tests.http.conftest import opened_api

OWN_TAG = re.compile(r"A[A-Z]{3}")


@pytest.fixture(params=range(3, FORMAT + 1))
def golden(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    with tarfile.open(HERE / f"{request.param}.tar.xz") as archive:
        if hasattr(tarfile, "data_filter"):  # Debian 12's Python is older
            archive.extraction_filter = tarfile.data_filter
        archive.extractall(tmp_path)
    return tmp_path


@pytest.mark.parametrize("number", range(1, FORMAT))
def test_an_earlier_format_is_raised_at_the_start(tmp_path: Path, number: int) -> None:
    (tmp_path / "PYNORI").write_text(f"format {number}\ncreated by pynori 0.4.0\n")
    DataDirectory.acquire(tmp_path).release()
    assert (tmp_path / "PYNORI").read_text() == f"format {FORMAT}\ncreated by pynori 0.4.0\n"


def test_a_restored_database_tags_its_ids_and_a_revert_undoes_its_import(golden: Path) -> None:
    async def main() -> None:
        async with opened_api(data_dir=golden / "data") as api:
            assert OWN_TAG.fullmatch((await api.json("GET", "/databases/Shop/hilo/next?tag=orders"))["ServerTag"])
            assert api.server.state.records.shared("Shop")["HasOwnIdTags"] is True
            [status] = api.server.state.tables["cluster"][SERVER_WIDE_STATUSES].values()
            assert ".pynori-kv-snapshot" in str(status)
            await api.json("GET", "/databases/Shop/docs?id=orders/imported")
            moment = (golden / "before-import.txt").read_text()
            id = (await api.json("POST", "/databases/Shop/revisions/revert", {"Time": moment}))["OperationId"]
            while (await api.json("GET", f"/databases/Shop/operations/state?id={id}"))["Status"] == "InProgress":
                await asyncio.sleep(0.005)
            documents = (await api.json("GET", "/databases/Shop/docs?startsWith=orders/"))["Results"]
            assert [document["of"] for document in documents] == ["backup"]

    asyncio.run(main())


def test_a_restored_folder_tags_its_ids(golden: Path) -> None:
    with pynori.open(golden / "folder", create=False) as db:
        assert OWN_TAG.fullmatch(db.collection("Orders").put({}).rpartition("-")[2])


def test_a_dump_keeps_the_mark_of_an_imported_revision(golden: Path) -> None:
    run("import", golden / "shop.ravendbdump", "--folder", golden / "again", "--create")
    assert run("export", "--folder", golden / "again").stdout.count("@imported-at") == 1
