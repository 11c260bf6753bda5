"""A page of an encrypted environment that goes bad after it has left memory fails reads, and never the process."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from pynori_core.base import CorruptError
from pynori_core.storage import Env

from tests.core.test_encryption import MIB, fill, one_megabyte, value  # noqa: F401  (a fixture)
from tests.damage.sample import DATA, PAGE_SIZE
from tests.encrypted import KEY

pytestmark = pytest.mark.usefixtures("one_megabyte")
LARGE = random.Random(0).randbytes(3 * MIB)


@pytest.fixture
def env(tmp_path: Path) -> Iterator[Env]:
    with Env.create(tmp_path / "env", key=KEY) as made:
        fill(made, 1_000)
        with made.write() as txn:
            txn.tree(b"large", create=True).put(b"one", LARGE)
    with Env.open(tmp_path / "env", key=KEY, read_only=True) as opened:
        yield opened


def flip(folder: Path, pages: range) -> None:
    with (folder / DATA).open("r+b") as file:
        for page in pages:
            file.seek(page * PAGE_SIZE + 100)
            byte = file.read(1)[0]
            file.seek(-1, 1)
            file.write(bytes([byte ^ 1]))


def test_a_large_value_is_asked_for_again_by_each_read(env: Env, tmp_path: Path) -> None:
    """One page in each stretch of the file goes bad between two reads, and is repaired before the next."""
    failures = 0
    for page in range(20, env.statistics()["file_pages"], 61):
        with env.read() as txn:
            assert txn.tree(b"large").get(b"one") == LARGE
        flip(tmp_path / "env", range(page, page + 1))
        try:
            with env.read() as txn:
                assert txn.tree(b"large").get(b"one") == LARGE
        except CorruptError as error:
            assert f"page {page}:" in str(error)
            failures += 1
        flip(tmp_path / "env", range(page, page + 1))
    assert failures  # how many of the pages have left memory depends on the other environments of the process


def test_a_read_that_is_in_a_page_gets_it_from_its_copy(env: Env, tmp_path: Path) -> None:
    """The cursor's pages leave memory and the whole file goes bad. The copies end with the transaction."""
    with env.read() as txn:
        waiting = txn.tree(b"values").items()
        assert next(waiting)[1] == value(0)
        assert txn.tree(b"large").get(b"one") == LARGE
        flip(tmp_path / "env", range(env.statistics()["file_pages"]))
        assert next(waiting)[1] == value(1)
    with pytest.raises(CorruptError), env.read() as txn:
        txn.tree(b"large").get(b"one")
