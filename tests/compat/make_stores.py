"""Makes the golden files of log-structured stores: python -m tests.compat.make_stores. Done once a format.

They are as a crash leaves them: two runs with deletions, ranges and expiry, and a log on both sides of a checkpoint.
"""

import io
import tarfile
import tempfile
from pathlib import Path

from pynori_core.lsm import Batch, Stores
from pynori_core.storage import Env

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from tests.encrypted import KEY

GOLDEN = Path(__file__).resolve().parent / "stores" / "1.tar.xz"
KEYS = {"plain": None, "encrypted": KEY}
# What store 7 holds in the end; store 8 holds the key "last".
ITEMS = [
    (b"%04d" % number, b"value %d " % number * 5, 100 + number if number % 10 == 0 else 0)
    for number in range(300)
    if number not in (0, 10, 33, 44) and not 200 <= number < 210
]


def make(stores: Stores) -> None:
    first, second, third, last = Batch(), Batch(), Batch(), Batch()
    for number in range(300):
        first.put(7, b"%04d" % number, b"value %d " % number * 5, 100 + number if number % 10 == 0 else 0)
    second.delete(7, b"0033")
    second.delete_range(7, b"0200", b"0210")
    second.set_clock(7, 110)
    third.delete(7, b"0044")
    last.put(8, b"last", b"")
    for batch, then in ((first, stores.flush), (second, stores.flush), (third, stores.env.checkpoint), (last, str)):
        stores.write(batch)
        then()
    assert stores.statistics()["runs"] == 2


if __name__ == "__main__":
    GOLDEN.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder, tarfile.open(GOLDEN, "w:xz") as archive:
        for name, key in KEYS.items():
            with Env.create(Path(folder, name), key=key) as env, Stores(env) as stores:
                make(stores)
                archive.add(env.directory, name, filter=lambda each: None if "lock" in each.name else each)
                (chunk,) = stores.export(7)
        entry = tarfile.TarInfo("chunk")
        entry.size = len(chunk)
        archive.addfile(entry, io.BytesIO(chunk))
