"""Recovery of a journal, and the life of an empty environment. Goals: 2 s for 256 MB, 5 ms to create and close."""

import itertools
import random
import shutil
from pathlib import Path

from pynori_core.storage import Env

JOURNAL_BYTES = 256 << 20
PAGES = 12_000
PAGES_A_TXN = 64


def fill(directory: Path, copy: Path) -> int:
    """Commits of random page changes until the journals hold enough; the files of a crash go to `copy`."""
    dice = random.Random(1)
    pool = dice.randbytes(1 << 20)
    with Env.create(directory, checkpoint_bytes=1 << 40) as env:
        pages: list[int] = []
        while len(pages) < PAGES:
            with env.write() as txn:
                for _ in range(500):
                    pages.append(txn.allocate(type=2))
        while env.statistics()["journal_bytes"] < JOURNAL_BYTES:
            with env.write() as txn:
                for page in dice.sample(pages, PAGES_A_TXN):
                    start = dice.randrange(len(pool) - 8000)
                    txn.patch(page, dice.randrange(64, 4000), pool[start : start + dice.choice((100, 1000, 4000))])
        shutil.copytree(directory, copy)
        return int(env.statistics()["commits"])


def test_recovery_of_256_mb(measure, tmp_path) -> None:
    fill(tmp_path / "env", tmp_path / "crash")
    copy, opened = tmp_path / "copy", []

    def remove() -> None:
        opened.pop().close()
        shutil.rmtree(copy)

    reference = "reading the files", lambda: sum(len(each.read_bytes()) for each in (tmp_path / "crash").iterdir())
    measure(
        lambda: opened.append(Env.open(copy)),
        beside=reference,
        before=lambda: shutil.copytree(tmp_path / "crash", copy),
        after=remove,
    )


def test_create_commit_close(measure, tmp_path) -> None:
    numbers = itertools.count()

    def create() -> None:
        with Env.create(tmp_path / str(next(numbers))) as env, env.write() as txn:
            txn.allocate(type=2)

    measure(create)


def test_open_close(measure, tmp_path) -> None:
    Env.create(tmp_path / "env").close()
    measure(lambda: Env.open(tmp_path / "env").close())
