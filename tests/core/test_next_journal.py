"""A journal that is made before it is needed: in steps beside commits, under faults, and across a restart."""

import random
import shutil
from pathlib import Path

from pynori_core.storage import Env, FaultHandle

from tests.core.page_model import PLAIN

MIB = 1 << 20


class Writer:
    """Overwrites the same pages with bytes that do not compress, and knows what they must hold."""

    def __init__(self, env: Env, page_count: int) -> None:
        self._dice = random.Random(page_count)
        with env.write() as txn:
            self.pages = [txn.allocate(type=PLAIN) for _ in range(page_count)]
        self.content = bytes(4_000)

    def commit(self, env: Env) -> None:
        self.content = self._dice.randbytes(4_000 * len(self.pages))
        with env.write() as txn:
            for position, page in enumerate(self.pages):
                txn.patch(page, 64, self.content[4_000 * position : 4_000 * (position + 1)])

    def read(self, env: Env) -> bytes:
        with env.read() as txn:
            return b"".join(txn.page(page)[64:4_064] for page in self.pages)


def journal_sizes(directory: Path) -> list[int]:
    return [file.stat().st_size for file in sorted(directory.glob("journal.*"))]


def read_after_kill(writer: Writer, directory: Path) -> bytes:
    """Return what a recovery finds in a copy of the files of an open environment."""
    with Env.open(shutil.copytree(directory, directory.with_name("copy"))) as env:
        return writer.read(env)


def test_an_unused_journal_does_not_take_a_live_one_away_after_a_restart(tmp_path: Path) -> None:
    """A smaller spare was renamed over the unused journal, which was later renamed as if it still were a spare."""
    directory = tmp_path / "env"
    directory.mkdir()
    disk = FaultHandle(directory)  # With this disk, the moments at which journals are made do not depend on the time.
    with Env.create(disk) as env:
        writer = Writer(env, 50)
        while journal_sizes(directory)[-1] <= 8 * MIB:
            writer.commit(env)
    with Env.open(disk) as env:
        for _ in range(200):
            writer.commit(env)
        assert read_after_kill(writer, directory) == writer.content
