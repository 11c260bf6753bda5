"""Makes the golden data directory with encrypted files: python -m tests.compat.make_encrypted. Done once a format.

It is as a crash leaves it: one document is in the data file, one in the journal. KEY is the master key too.
"""

import asyncio
import tarfile
import tempfile
from pathlib import Path

from tests.encrypted import KEY, MARKER
from tests.secured import Certificates, secured_server

GOLDEN = Path(__file__).resolve().parent / "encrypted" / "data.tar.xz"


async def make(place: Path) -> None:
    (place / "key").write_text(KEY.text())
    async with secured_server(Certificates(place), data_dir=place / "data", master_key_path=place / "key") as node:
        await node.server.databases.keys.put("Vault", KEY)
        await node.call("PUT", "/admin/databases?name=Vault", {"Encrypted": True})
        for id, count in (("notes/1", 900), ("notes/2", 1)):
            node.server.databases.find("Vault").database.checkpoint()
            note = {"Text": MARKER * count, "@metadata": {"@collection": "Notes"}}
            await node.call("PUT", f"/databases/Vault/docs?id={id}", note)
        GOLDEN.parent.mkdir(exist_ok=True)
        with tarfile.open(GOLDEN, "w:xz") as archive:
            for name in ("PYNORI", "keys.sealed", "System", "Databases"):
                archive.add(place / "data" / name, name, filter=lambda each: None if "lock" in each.name else each)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(make(Path(folder)))
