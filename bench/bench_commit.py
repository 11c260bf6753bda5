"""Durable single commits beside the disk's own limit, a preallocated 4 KB overwrite with fdatasync. Goal: 1.1."""

import itertools
import os

from pynori_core.storage import Env

COMMITS = 300
PAGES = 4
BLOCKS = 4_096


def test_commit(measure, tmp_path) -> None:
    """Each commit changes a few bytes in each of four pages."""
    block, numbers = os.urandom(4_096), itertools.count()
    with (tmp_path / "plain").open("wb", buffering=0) as file, Env.create(tmp_path / "env") as env:
        file.write(b"\1" * (4_096 * BLOCKS))
        os.fsync(file.fileno())
        with env.write() as txn:
            pages = [txn.allocate(type=2) for _ in range(PAGES)]

        def overwrite() -> None:
            for number in itertools.islice(numbers, COMMITS):
                os.pwrite(file.fileno(), block, number % BLOCKS * 4_096)
                os.fdatasync(file.fileno())

        def commit() -> None:
            for number in itertools.islice(numbers, COMMITS):
                value = number.to_bytes(8, "little") * 4
                with env.write() as txn:
                    for page in pages:
                        txn.patch(page, 256 + number * 32 % 4_096, value)

        measure(commit, COMMITS, ("overwrite and fdatasync", overwrite))
