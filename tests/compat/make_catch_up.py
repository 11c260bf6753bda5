"""Makes the golden index whose journal has catch-up records: python -m tests.compat.make_catch_up.

It is as a crash leaves it. Transactions 2 to 6 are in two such records, 7 is an ordinary one, and 8 was not logged.
"""

import tarfile
import tempfile
from pathlib import Path

from pynori_core.index import IndexStore

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)

GOLDEN = Path(__file__).resolve().parent / "journals" / "catch-up.tar.xz"
BLOB = bytes(range(256)) * 100

if __name__ == "__main__":
    with (
        tempfile.TemporaryDirectory() as folder,
        tarfile.open(GOLDEN, "w:xz") as archive,
        IndexStore.create(Path(folder, "index")) as store,
    ):
        for txn_id in range(2, 9):
            writer = store.write()
            writer.put(f"goods/{txn_id}", [{writer.field("Price"): txn_id}])
            writer.set_meta("blob", BLOB[txn_id:])
            if txn_id == 7:
                writer.commit()
            else:
                writer.publish()
            if txn_id == 4:
                store.make_durable()
        archive.add(store.directory, "index", filter=lambda member: None if member.name.endswith("/lock") else member)
