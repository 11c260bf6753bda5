"""Makes the golden database whose journals are in another folder: python -m tests.compat.make_journals.

It is as a crash leaves it, so only the journals have its last document. The links are relative, to work anywhere.
"""

import os
import tarfile
import tempfile
from pathlib import Path

from pynori_core.documents import Batch, DocumentStore
from pynori_core.writer import DocumentWriter

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from pynori.runtime.files.journal_folders import move_journals

GOLDEN = Path(__file__).resolve().parent / "journals" / "1.tar.xz"

if __name__ == "__main__":
    GOLDEN.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder, tarfile.open(GOLDEN, "w:xz") as archive:
        database, disk = Path(folder, "Shop"), Path(folder, "disk")
        disk.mkdir()
        DocumentStore.create(str(database), b"A" * 16, "A").close()
        move_journals(database, disk)
        store, batch = DocumentStore.open(str(database), "A"), Batch()
        batch.put("last", b'{"n":1}')
        writer = DocumentWriter(store)
        writer.execute(batch)

        def portable(each: tarfile.TarInfo) -> tarfile.TarInfo | None:
            if each.issym():
                each.linkname = os.path.relpath(each.linkname, Path(folder, each.name).parent)
            return None if each.name.endswith("/lock") else each

        for each in (database, disk):
            archive.add(each, each.name, filter=portable)
        writer.close()
        store.close()
