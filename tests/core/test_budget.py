"""Environments share one budget of memory, give it back when they are quiet, and lose nothing by either."""

import contextlib
import os
import random
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from pynori_core.storage import Env, page_memory, release_quiet_memory, set_page_budget

from pynori.limits import MIB
from tests.core.page_model import PLAIN, RUN, Model, change, check_model

BUDGET_BYTES = 24 * MIB


@pytest.fixture
def outside_bytes() -> Iterator[int]:
    """Sets the budget, on top of what other tests' environments hold; that is the value."""
    settle()
    set_page_budget(page_memory() + BUDGET_BYTES)
    yield page_memory()
    set_page_budget(0)


def settle() -> None:
    release_quiet_memory()  # notes how far each has written
    release_quiet_memory()


def grow(env: Env, megabytes: int) -> list[int]:
    """New pages that each hold their number, a megabyte to a transaction."""
    pages = []
    for _ in range(megabytes):
        with env.write() as txn:
            for _ in range(128):
                pages.append(txn.allocate(type=PLAIN))
                txn.patch(pages[-1], 64, pages[-1].to_bytes(8))
    return pages


def check_grown(env: Env, pages: list[int]) -> None:
    with env.read() as txn:
        assert [int.from_bytes(txn.page(page)[64:72]) for page in pages] == pages


def held(env: Env) -> int:
    return env.statistics()["scratch_reserved_bytes"]


def test_a_load_does_not_keep_its_pages_in_memory(tmp_path: Path) -> None:
    """Its journal is far too short to call for a checkpoint, and there is no budget."""
    with Env.create(tmp_path / "a") as env:
        pages = grow(env, 24)
        assert env.statistics()["checkpoints"] == 0
        pages += grow(env, 10)
        for _ in range(3_000):
            env.write().abort()  # a writer takes back what a checkpoint has freed
            if env.statistics()["scratch_bytes"] < 8 * MIB:
                break
            time.sleep(0.01)
        assert env.statistics()["scratch_bytes"] < 8 * MIB
        check_grown(env, pages)


def test_journals_stay_small_while_checkpoints_free_them(tmp_path: Path) -> None:
    noise = random.Random(1).randbytes
    with Env.create(tmp_path / "a") as env:
        for _ in range(36):
            with env.write() as txn:
                for _ in range(128):
                    txn.patch(txn.allocate(type=PLAIN), 64, noise(8_000))
            env.checkpoint()
        assert max(each.stat().st_size for each in (tmp_path / "a").glob("journal.*")) < 16 * MIB


def test_writers_share_the_budget(tmp_path: Path, outside_bytes: int) -> None:
    """Three environments write five times the budget, and pass it by no more than a chunk and a transaction each."""
    with contextlib.ExitStack() as stack:
        pages: dict[Env, list[int]] = {stack.enter_context(Env.create(tmp_path / name)): [] for name in "abc"}
        for _ in range(40):
            for env, own in pages.items():
                own += grow(env, 1)
                assert page_memory() - outside_bytes < BUDGET_BYTES + 3 * 5 * MIB
        for env, own in pages.items():
            check_grown(env, own)
    assert page_memory() <= outside_bytes


@pytest.mark.usefixtures("outside_bytes")
def test_a_long_reader_costs_disk_and_not_memory(tmp_path: Path) -> None:
    """What no checkpoint may write goes to the disk beyond the allowance."""
    with Env.create(tmp_path / "env") as env, env.read():
        check_grown(env, grow(env, 48))
        assert held(env) < BUDGET_BYTES < env.statistics()["spilled_bytes"]


def test_a_quiet_environment_keeps_nothing(tmp_path: Path) -> None:
    """A busy one keeps its memory, and so does one with an old snapshot. A trickle of writes counts as quiet."""
    with Env.create(tmp_path / "env") as env:
        with env.write() as txn:
            txn.allocate(run_pages=2_000, type=RUN)
            for _ in range(64):
                txn.patch(txn.allocate(type=PLAIN), 64, b"x" * 8_000)
        release_quiet_memory()
        assert held(env) > 15 * MIB
        with env.read():
            pages = grow(env, 2)
            settle()
            assert held(env) > 15 * MIB
        with env.write() as txn:
            txn.allocate(type=PLAIN)
        release_quiet_memory()
        assert held(env) == 0
        check_grown(env, pages + grow(env, 1))


def test_pages_below_an_undone_transaction_are_freed(tmp_path: Path) -> None:
    """A checkpoint has written them while the transaction lay above; the next one frees them without a commit."""
    with Env.create(tmp_path / "env") as env:
        pages = grow(env, 1)
        txn = env.write()
        txn.patch(pages[0], 64, b"undone")
        env.checkpoint()
        txn.abort()
        settle()
        assert held(env) == 0
        check_grown(env, pages)


@pytest.mark.parametrize("seed", [1, 2])
def test_memory_goes_while_others_write_read_and_close(tmp_path: Path, seed: int) -> None:
    """With the smallest allowance and a thread that releases without pause, every page stays what the model says."""
    done, model, dice = threading.Event(), Model(), random.Random(seed)

    def release() -> None:
        while not done.wait(0.0002):
            release_quiet_memory()

    Env.create(tmp_path / "env").close()
    set_page_budget(1)
    with ThreadPoolExecutor(1) as threads:
        releasing = threads.submit(release)
        try:
            for _ in range(12):
                with Env.open(tmp_path / "env") as env:
                    for _ in range(8):
                        with env.write() as txn:
                            change(txn, model, dice, 10)
                        with env.read() as snapshot:
                            check_model(snapshot, model)
                        done.wait(dice.random() / 100)
        finally:
            done.set()
            set_page_budget(0)
        releasing.result()


BUSY_THREADS = """
import threading
from pynori_core.storage import limit_free_heaps, release_quiet_memory
from pynori.runtime.system.resources import private_bytes

def work():
    blocks = [b"x" * (1 << 20) for _ in range(30)]
    together.wait()

limit_free_heaps(1 << 20)
large = bytes(30 << 20)  # when it goes, glibc would raise its thresholds
del large
before, together = private_bytes(), threading.Barrier(4)
threads = [threading.Thread(target=work) for _ in range(4)]
for each in threads:
    each.start()
for each in threads:
    each.join()
release_quiet_memory()
print(private_bytes() - before)
"""


@pytest.mark.skipif("LD_PRELOAD" in os.environ, reason="a sanitizer has an allocator of its own")
def test_the_heaps_of_other_threads_keep_little_of_a_busy_moment() -> None:
    assert int(subprocess.check_output([sys.executable, "-c", BUSY_THREADS])) < 16 * MIB
