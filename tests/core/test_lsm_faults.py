"""Log-structured stores lose nothing when the disk fails or is full, and name the place of any damage."""

import itertools
import random
import re
import shutil
from contextlib import suppress
from functools import partial

import pytest
from pynori_core import tools
from pynori_core.base import CorruptError, DiskError, DiskFull, UnknownOutcome
from pynori_core.lsm import Batch, Stores
from pynori_core.storage import Env, FaultHandle

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from tests.core.lsm_model import fill, is_at_rest, key_of, transfer, value_of
from tests.encrypted import KEY
from tests.waiting import wait_until

COUNT = 150


def items(numbers):
    return [(key_of(number), value_of(number), 0) for number in sorted(numbers)]


def has_no_failure(stores):
    return stores.failure() is None


def has_failed_or_rests(disk, stores):
    return disk.failed or (is_at_rest(stores) and has_only_listed_files(disk, stores))


def has_only_listed_files(disk, stores):
    return sum(name.startswith("run.") for name in disk.names()) == stores.statistics()["run_files"]


def work_until_failure(stores):
    """A flush, a merge and an ingest. Whether the ingest has said that it is done."""
    with suppress(DiskError, CorruptError):
        stores.flush()
        stores.compact()
        transfer(stores, 0, 1)
        return True
    return False


@pytest.mark.parametrize(
    ("operation", "error"),
    [("write", "ENOSPC"), ("open", "ENOSPC"), ("sync", "EIO"), ("sync_dir", "EIO"), ("read", "EIO"), ("unlink", "EIO")],
)
def test_each_call_of_a_flush_a_merge_and_an_ingest_may_fail(operation, error):
    """Work resumes when the disk does. After a failure of the journal that takes a new opening."""
    for after in itertools.count(1):
        disk = FaultHandle()
        env = Env.create(disk)
        stores = Stores(env, flush_bytes=30_000)
        fill(stores, 0, range(0, 2 * COUNT, 2))
        stores.flush()
        fill(stores, 0, range(1, 2 * COUNT, 2))
        stores.sync()
        disk.fail(operation, after, error)
        ingested = work_until_failure(stores)
        wait_until(partial(has_failed_or_rests, disk, stores))
        disk.heal()
        assert list(stores.scan(0)) == items(range(2 * COUNT)), after
        if not any(work_until_failure(stores) for _ in range(2)):
            with pytest.raises(DiskError, match=r"no more writes after a failure: (journal|data|transaction)"):
                stores.write(Batch())
        else:
            wait_until(partial(has_no_failure, stores))
        stores.close()
        env.close()
        with Env.open(disk) as env, Stores(env) as stores:
            assert list(stores.scan(0)) == items(range(2 * COUNT)), after
            assert list(stores.scan(1)) in ([], items(range(2 * COUNT))) and (stores.size(1) or not ingested)
            wait_until(partial(has_only_listed_files, disk, stores))
        assert tools.check(disk) == []
        if not disk.failed:
            break
    assert after > 1


def test_a_full_disk_refuses_a_synced_batch_whole_and_keeps_the_others():
    disk = FaultHandle()
    with Env.create(disk) as env, Stores(env) as stores:
        disk.fail("allocate", 1, "ENOSPC")
        batch = Batch()
        batch.put(1, b"large", bytes(1_000_000))
        with pytest.raises(DiskFull):
            stores.write(batch)
        assert stores.get(1, b"large") is None
        fill(stores, 0, range(5000))
        with pytest.raises(DiskFull):
            stores.sync()
        assert "No space left" in stores.failure()
        disk.heal()
        wait_until(lambda: stores.failure() is None)
    with Env.open(disk) as env, Stores(env) as stores:
        assert list(stores.scan(0)) == items(range(5000)) and stores.stores() == [0]


def test_stalled_writers_hear_why_and_flushes_resume_by_themselves():
    disk = FaultHandle()
    with Env.create(disk) as env, Stores(env, flush_bytes=20_000) as stores:
        disk.fail("open", 1, "ENOSPC")
        with pytest.raises(DiskFull, match=r"run\.\w+: cannot create"):
            fill(stores, 0, range(5000))
        assert any(row["result"] == "error" and sum(row["counts"]) for row in stores.durations())
        disk.heal()
        wait_until(lambda: is_at_rest(stores) and stores.failure() is None)
        fill(stores, 0, range(5000))
        assert list(stores.scan(0)) == items(range(5000))


def test_a_failed_journal_write_has_an_unknown_outcome():
    disk = FaultHandle()
    with Env.create(disk) as env:
        stores, batch = Stores(env), Batch()
        batch.put(0, b"key", b"value")
        disk.fail("write")
        with pytest.raises(UnknownOutcome):
            stores.write(batch)
        with pytest.raises(DiskError, match="no more writes"):
            stores.close()


def flip(path, offset):
    content = bytearray(path.read_bytes())
    content[offset] ^= 1 << offset % 8
    path.write_bytes(content)


def make_run(folder, key=None):
    with Env.create(folder, key=key) as env, Stores(env) as stores:
        fill(stores, 0, range(COUNT))
        stores.flush()
    (path,) = folder.glob("run.*")
    return path


def read_each(stores):
    """The messages of the reads that fail. The others must be right."""
    failures = []
    for number in range(COUNT):
        try:
            assert stores.get(0, key_of(number)) == value_of(number)
        except CorruptError as error:
            failures.append(error)
    return failures


@pytest.mark.parametrize("key", [None, KEY], ids=["plain", "encrypted"])
def test_a_flipped_bit_fails_the_reads_of_its_block(tmp_path, key):
    path = make_run(tmp_path / "env", key)
    size = path.stat().st_size
    for offset in [*random.Random(1).sample(range(size), 40), *range(size - 60, size, 3)]:
        flip(path, offset)
        with Env.open(tmp_path / "env", read_only=True, key=key) as env, Stores(env) as stores:
            failures = read_each(stores)
            with pytest.raises(CorruptError):
                list(stores.scan(0))
        assert failures and all(path.name in str(each) and 0 <= offset - each.offset < 4200 for each in failures)
        assert len(failures) < 40 or offset > size - 1000
        (finding,) = tools.check(tmp_path / "env", key)
        assert re.match(rf"L2 violated: {path.name} is damaged: the block at offset {failures[0].offset} ", finding)
        flip(path, offset)


@pytest.mark.parametrize("how", ["missing", "cut", "foreign", "longer"])
def test_a_wrong_file_is_named(tmp_path, how):
    path = make_run(tmp_path / "env")
    content = path.read_bytes()
    path.unlink()
    if how != "missing":
        other = make_run(tmp_path / "other").read_bytes()
        path.write_bytes({"cut": content[:-1], "foreign": other, "longer": content + b"\0"}[how])
    with Env.open(tmp_path / "env") as env, Stores(env) as stores:
        assert len(read_each(stores)) == (0 if how == "longer" else COUNT)
    (finding,) = tools.check(tmp_path / "env")
    assert path.name in finding


def test_a_damaged_run_is_set_aside_until_its_keys_are_dropped(tmp_path):
    flip(path := make_run(tmp_path / "env"), 100)
    with Env.open(tmp_path / "env") as env, Stores(env, flush_bytes=20_000, runs_stall=6) as stores:
        with pytest.raises(CorruptError, match=path.name):
            stores.compact()
        fill(stores, 1, random.Random(1).sample(range(5000), 5000))
        assert path.name in stores.failure() and list(stores.scan(1)) == items(range(5000))
        assert 0 < len(read_each(stores)) < 40
        batch = Batch()
        batch.drop(0)
        stores.write(batch)
        stores.compact()
        assert stores.failure() is None
    assert tools.check(tmp_path / "env") == []


def test_damage_in_the_log_before_a_checkpoint_is_not_passed_over(tmp_path):
    """Pages do not need these journals any more, but the memory table does."""
    with Env.create(tmp_path / "whole") as env, Stores(env) as stores:
        for number in range(300):
            fill(stores, 0, [number])
            stores.sync()
    first, second, _ = sorted(path.name for path in (tmp_path / "whole").glob("journal.*"))
    for name, offset in [
        (first, 0),
        (first, 4096 + 20),
        (first, 8192 + 140),
        (first, 258_050),
        (second, 9),
        (first, -1),
    ]:
        folder = shutil.copytree(tmp_path / "whole", tmp_path / f"{name}-{offset}")
        flip(folder / name, offset) if offset >= 0 else (folder / name).unlink()
        with pytest.raises(CorruptError, match=name), Env.open(folder) as env:
            Stores(env)
        assert any(name in finding for finding in tools.check(folder))
