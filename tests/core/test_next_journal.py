"""A journal that is made before it is needed: in steps beside commits, under faults, and across a restart."""

import random
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from pynori_core.index import IndexStore
from pynori_core.storage import MODES, Env, FaultHandle, SimDisk, share_disk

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


@pytest.fixture
def small_steps() -> Iterator[None]:
    """Long writes take small steps, whatever the time between two commits."""
    share_disk(600_000)
    yield
    share_disk(0)


def commit_until_a_draft(writer: Writer, env: Env, directory: Path) -> None:
    """Commit until the journal that follows the one of 2 MB has its first zeros."""
    while journal_sizes(directory)[-2:-1] != [2 * MIB]:
        writer.commit(env)


@pytest.mark.usefixtures("small_steps")
def test_no_commit_fills_a_whole_journal(tmp_path: Path) -> None:
    directory = tmp_path / "env"
    with Env.create(directory) as env:
        writer = Writer(env, 10)
        commit_until_a_draft(writer, env, directory)
        while len(sizes := journal_sizes(directory)) < 8:
            writer.commit(env)
            assert sum(journal_sizes(directory)) - sum(sizes) <= MIB // 2
        assert sizes[2:7] == [MIB, 2 * MIB, 4 * MIB, 8 * MIB, 8 * MIB]
        assert read_after_kill(writer, directory) == writer.content


@pytest.mark.usefixtures("small_steps")
def test_a_large_commit_replaces_a_draft(tmp_path: Path) -> None:
    directory = tmp_path / "env"
    with Env.create(directory) as env:
        small = Writer(env, 10)
        commit_until_a_draft(small, env, directory)
        large = Writer(env, 800)
        for writer in (small, large, small, large, small):
            writer.commit(env)
        copy = shutil.copytree(directory, tmp_path / "copy")
    with Env.open(copy) as env:
        assert (small.read(env), large.read(env)) == (small.content, large.content)


@pytest.mark.usefixtures("small_steps")
def test_a_draft_is_deleted_by_closing_or_the_next_opening(tmp_path: Path) -> None:
    directory = tmp_path / "env"
    with Env.create(directory) as env:
        writer = Writer(env, 10)
        commit_until_a_draft(writer, env, directory)
        env.checkpoint()
        killed = shutil.copytree(directory, tmp_path / "killed")
    assert journal_sizes(directory) == [2 * MIB]
    assert len(journal_sizes(killed)) == 2
    with Env.open(killed) as env:
        assert journal_sizes(killed) == [2 * MIB]
        for _ in range(80):
            writer.commit(env)
        assert read_after_kill(writer, killed) == writer.content


@pytest.mark.usefixtures("small_steps")
@pytest.mark.parametrize("operation", ["open", "sync_dir"])
def test_a_failed_draft_fails_no_commit(tmp_path: Path, operation: str) -> None:
    directory = tmp_path / "env"
    directory.mkdir()
    disk = FaultHandle(directory)
    with Env.create(disk) as env:
        writer = Writer(env, 10)
        commit_until_a_draft(writer, env, directory)
        disk.fail(operation, lasting=False)  # type: ignore[arg-type]
        for _ in range(80):
            writer.commit(env)
        assert disk.failed == 1
        assert read_after_kill(writer, directory) == writer.content


@pytest.mark.usefixtures("small_steps")
@pytest.mark.parametrize("has_durable_writes", [True, False])
def test_a_power_cut_beside_a_draft_loses_nothing(has_durable_writes: bool) -> None:
    """The power fails at each call while the journal of 2 MB is filled, and during its first records."""
    dice = random.Random(1)
    disk = SimDisk(1, has_durable_writes)
    commits = []  # the first call, the last call, and the content before and after
    with Env.create(disk) as env:
        writer = Writer(env, 16)
        for _ in range(30):
            first_call, before = disk.calls, writer.content
            writer.commit(env)
            commits.append((first_call, disk.calls, before, writer.content))
    for first_call, last_call, before, after in commits[10:]:
        for point in range(first_call + 1, last_call + 1):
            mode = MODES.index(dice.choice(("none", "all", "random")))
            with Env.open(disk.crash(point, mode, names=dice.choice((-1, 0)), seed=point)) as env:
                assert writer.read(env) in ([after] if point == last_call else [before, after]), point


@pytest.mark.usefixtures("small_steps")
def test_a_record_of_an_index_that_was_written_in_steps_is_recovered(tmp_path: Path) -> None:
    dice = random.Random(1)
    names = [dice.randbytes(100).hex() for _ in range(5_000)]
    with IndexStore.create(tmp_path / "index") as store:
        with store.write() as writer:
            for number, name in enumerate(names):
                writer.put(f"goods/{number}", [{writer.field("Name"): name}])
        assert store.statistics()["journal_bytes"] > MIB
        copy = shutil.copytree(tmp_path / "index", tmp_path / "copy")
    with IndexStore.open(copy) as store, store.read() as snapshot:
        (field,) = snapshot.fields()
        assert list(snapshot.values(snapshot.all(), field.number)) == [[name] for name in names]
