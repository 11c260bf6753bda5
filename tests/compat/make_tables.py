"""Makes the golden database of the current format of tables: python -m tests.compat.make_tables. Once for each format.

A database that was replicated, as a crash leaves it: versions in conflict, resolved ones, cluster-wide transactions,
dropped deletions, positions, a vector, and rows that are compressed with and without a dictionary. Do not make the file
of a released version again: nothing else shows what that version wrote.
"""

from __future__ import annotations

import io
import json
import shutil
import tarfile
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pynori_core.documents import (
    TABLES_FORMAT_LATEST,
    Batch,
    DocumentReader,
    DocumentSnapshot,
    DocumentStore,
    DocumentStream,
    add_frame,
    conflict_versions,
    conflicted_ids,
    outgoing,
)
from pynori_core.writer import DocumentWriter

from pynori.documents.kinds import Flag
from pynori.documents.revisions import RevisionRule, RevisionRules
from pynori.parts.compression import encode_rule
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from tests.core.carrying import batch_with, one_of_each, rows_of, values_of
from tests.robustness.damage.sample import read_files

HERE = Path(__file__).resolve().parent / "tables"
SIZE_BYTES_MAX = 100 * 1024
GROUP = f"{'R' * 21}A"


class Side:
    """One of two instances of a database that replicate to each other."""

    def __init__(self, directory: Path, tag: str) -> None:
        self.store = DocumentStore.create(str(directory), bytes([ord(tag)] * 16), tag)
        self.writer = DocumentWriter(self.store)

    def put(self, id: str, collection: str, **fields: Any) -> None:
        batch = Batch()
        batch.put(id, json.dumps({**fields, "@metadata": {"@collection": collection}}).encode())
        self.writer.execute(batch)

    def delete(self, id: str) -> None:
        batch = Batch()
        batch.delete(id)
        self.writer.execute(batch)

    def agreed(self, id: str, number: int, **fields: Any) -> None:
        """Store a document as the cluster-wide transaction with this number would."""
        batch = Batch()
        batch.flags = Flag.FROM_CLUSTER
        body = json.dumps({**fields, "@metadata": {"@collection": "Agreed"}}).encode()
        batch.put(id, body, source_change_vector=f"RAFT:{number}-{GROUP}", exact=True, ticks=639_000_000_000_000_000)
        self.writer.execute(batch)

    def pull(self, other: DocumentStore, source: str) -> None:
        """Replicate the changes of the store `other` into this one, and record the position under the tag `source`."""
        sent = outgoing(other, 0, self.store.change_vector, 10_000, 1 << 24)
        batch = Batch()
        batch.set_position(f"replication/{source}", sent.last_etag)
        add_frame(batch, sent.frame, sent.vector)
        self.writer.execute(batch)

    def close(self) -> None:
        self.writer.close()
        self.store.close()


def fill(here: Side, there: Side) -> None:
    """Write and replicate until `here` holds everything that the module's docstring lists."""
    here.writer.compress_by(encode_rule({"Collections": ["Users", "Events"], "CompressRevisions": True}))
    for number in range(90):
        here.put(f"events/{number}", "Events", n=number)
    batch = Batch()
    for number in range(80):  # These were only needed for a dictionary.
        batch.delete(f"events/{number}")
    batch.purge_tombstones(here.store.last_etag + 80, 80)
    here.writer.execute(batch)
    for number in range(20):
        here.put(f"users/{number}", "Users", n=number, text="x" * 50 * number)
        there.put(f"orders/{number}", "Orders", n=number)
    here.put("large/1", "Large", text="y" * 30_000)
    for number in range(3):
        here.delete(f"users/{number}")
    here.pull(there.store, "B")
    there.pull(here.store, "A")
    batch = Batch()
    batch.purge_tombstones(here.store.last_etag - 1, 2)
    here.writer.execute(batch)
    for number in range(4):
        here.put(f"both/{number}", "Both", side="A", n=number)
        there.put(f"both/{number}", "Both", side="B", n=number)
    here.put("both/deleted", "Both", side="A")
    there.put("both/deleted", "Both", side="B")
    there.delete("both/deleted")
    here.put("same", "Both", n=1)
    there.put("same", "Both", n=1)
    there.delete("orders/3")
    there.put("orders/3", "Moved", n=3)
    here.agreed("agreed/1", 1, n=1)
    there.agreed("agreed/1", 1, n=1)
    there.put("users/5", "Users", side="B")
    here.agreed("users/5", 2, side="the cluster")
    here.store.checkpoint()
    here.pull(there.store, "B")
    batch = Batch()
    versions = [version.change_vector for version in conflict_versions(here.store, "both/0")]
    batch.resolve("both/0", b'{"side":"A and B","@metadata":{"@collection":"Both"}}', versions)
    here.writer.execute(batch)
    here.delete("orders/7")
    here.put("late/1", "Late", n=1)
    fill_extensions(here, there)


def fill_extensions(here: Side, there: Side) -> None:
    """Add extension rows of every kind on both sides, a limit on revisions, and a document that an index wrote."""
    here.writer.execute(batch_with(RevisionRules(None, {b"users": RevisionRule(3)}).command()))
    for side in (here, there):
        side.writer.execute(batch_with(*one_of_each("users/8")))
    here.pull(there.store, "B")
    here.delete("users/9")
    here.writer.execute(batch_with(*one_of_each("users/10")))
    there.delete("users/10")
    here.pull(there.store, "B")
    batch = Batch()
    batch.from_index = True
    batch.put("totals/1", b'{"n":1,"@metadata":{"@collection":"Totals"}}')
    here.writer.execute(batch)


def truth_of(store: DocumentStore) -> dict[str, Any]:
    """Return everything that can be read from the store, for comparison with what later versions read from its
    files.
    """
    reader = DocumentReader(store)
    conflicted = conflicted_ids(store, "", 1_000)
    carried = values_of(DocumentSnapshot(store))
    return {
        **({"carried": carried, "rows": rows_of(store)} if carried else {}),
        "counts": list(store.counts()), "conflicts": list(store.conflict_counts()), "vector": store.change_vector,
        "position": store.position("replication/B"),
        "items": [
            [item.id, item.kind, item.change_vector, item.last_modified, item.collection, item.flags, item.etag,
             json.loads(item.json) if item.json else None]
            for item in DocumentStream.items_since(store, 0)
        ],
        "versions": {
            id: [[version.change_vector, version.last_modified, version.collection, version.flags,
                  json.loads(version.json) if version.json else None] for version in conflict_versions(store, id)]
            for id in conflicted
        },
        "large": len(large.json) if (large := reader.get("large/1")) else 0,
    }  # fmt: skip


def make(target: Path, fill: Callable[[Side, Side], None]) -> dict[str, Any]:
    """Fill two instances, archive the files of the first in `target`, and return its contents as `truth_of` does."""
    place = Path(tempfile.mkdtemp(prefix="pynori-compat-"))
    here, there = Side(place / "A", "A"), Side(place / "B", "B")
    fill(here, there)
    truth, files = truth_of(here.store), read_files(place / "A")
    here.close()
    there.close()
    shutil.rmtree(place)
    target.mkdir(parents=True)
    with tarfile.open(target / "database.tar.xz", "w:xz") as archive:
        for name, content in sorted(files.items()):
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return truth


def main() -> None:
    target = HERE / str(TABLES_FORMAT_LATEST)
    truth = make(target, fill)
    (target / "truth.json").write_text(json.dumps(truth, indent=0) + "\n")
    size = sum(path.stat().st_size for path in target.iterdir())
    assert size < SIZE_BYTES_MAX, f"{size} bytes are too many for a repository"
    print(f"{target}: {size} bytes")


if __name__ == "__main__":
    main()
