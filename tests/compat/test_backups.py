"""The backups in `backups/VERSION` restore as they did when they were written. As a program, this writes such a set."""

import asyncio
import hashlib
from pathlib import Path

import pytest
import uvloop

from pynori.backup.chains import files_to_restore
from pynori.backup.destinations import Folder
from pynori.backup.files import VERSION
from pynori.backup.order import RestoreOrder
from pynori.backup.restoring import Restoration
from pynori.security.keys import Key
from tests.backup.served import ages, back_up, fill, put, restore
from tests.http.conftest import opened_api

FOLDER = Path(__file__).parent / "backups"
KEY = Key(bytes(range(32)))


async def fingerprint(api, name: str) -> str:
    """Of all items, in the frames that every later version can write."""
    return hashlib.sha256(api.server.databases.find(name).database.outgoing(0, "", 1 << 20, 1 << 26).frame).hexdigest()


def verified(folder: Path, key: Key | None) -> Restoration:
    order = RestoreOrder(Folder(folder), backup_key=key)
    return Restoration(order, files_to_restore(order.backups, ""))


@pytest.mark.parametrize("version", [1, VERSION])
def test_an_old_chain_restores(version: int) -> None:
    async def main() -> None:
        folder = FOLDER / str(version)
        async with opened_api() as api:
            for name, key in (("plain", None), ("encrypted", KEY.text())):
                await restore(api, folder / name, name, BackupEncryptionSettings={"Key": key})
                assert await fingerprint(api, name) == (folder / "items.sha256").read_text()
                photo = await api.call("GET", f"/databases/{name}/attachments?id=users/1&name=photo")
                assert photo.body == b"pixels" * 100_000
                assert api.server.state.identities.last(name) == {"orders|": 41}
                assert api.server.state.compare_exchange.object_text(name, "mail/ann") == b'"Mail/Ann"'
                assert await ages(api, name) == [2, 5, 70]
                restoration = await asyncio.to_thread(verified, folder / name, KEY if key else None)
                assert bool(restoration.summary.group) == (restoration.origin.copy_count == 1) == (version >= 3)

    uvloop.run(main())


async def make(folder: Path) -> None:
    folder.mkdir(parents=True)
    async with opened_api() as api:
        await fill(api)
        await back_up(api, folder / "plain")
        await put(api, "users/2", Age=70)
        await back_up(api, folder / "plain")
        await back_up(api, folder / "encrypted", key=KEY)
        (folder / "items.sha256").write_text(await fingerprint(api, "db"))


if __name__ == "__main__":
    uvloop.run(make(FOLDER / str(VERSION)))
