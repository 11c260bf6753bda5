"""Databases whose names are one file name on macOS."""

import asyncio
from urllib.parse import quote

import pytest

from pynori.runtime.system import host
from tests.backup.served import back_up, put, restore
from tests.http.conftest import opened_api


async def create(api, name, status):
    return await api.json("PUT", f"/admin/databases?name={quote(name)}", {"DatabaseName": name}, status)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_new_database_does_not_get_the_folder_of_another(tmp_path, monkeypatch, is_deleted):
    monkeypatch.setattr(host, "FOLDS_FILE_NAMES", True)

    async def main():
        async with opened_api(data_dir=tmp_path / "data") as api:
            await put(api, "users/1")
            await back_up(api, tmp_path / "backups")
            [backup] = (tmp_path / "backups").iterdir()
            await create(api, "Maße", 201)
            if is_deleted:
                await api.server.databases.delete(["Maße"], hard=False)
            assert "share its folder" in (await create(api, "Masse", 409))["Message"]
            assert "share its folder" in (await restore(api, backup, "MASSE", "Faulted"))["Message"]
            await create(api, "Maße", 201 if is_deleted else 409)
            await create(api, "Mase", 201)

    asyncio.run(main())
