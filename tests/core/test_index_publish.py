"""Commits of an index that are visible before they are durable."""

import itertools
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from pynori_core.base import DiskFull, EngineError, Poisoned, UnknownOutcome
from pynori_core.index import IndexSnapshot, IndexStore, IndexWriter
from pynori_core.storage import MODES, Env, FaultHandle, SimDisk, limit_journals, release_quiet_memory
from pynori_core.tools import check

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from pynori.security.keys import Key
from tests.waiting import wait_until

KEY = Key(bytes(range(32)))
BLOB_NAMES = ("a", "b", "c")
MEGABYTE = 1024 * 1024
# A crash may tear one copy of the file header, which stays so until the next checkpoint.
TORN_HEADERS = [[f"I4: header copy {copy} has no magic number"] for copy in ("A (page 0)", "B (page 8)")]
State = tuple[dict[str, int], dict[str, bytes]]  # the price of each document, and the meta values


def put(writer: IndexWriter | None, number: int, blob: bytes | None = None) -> IndexWriter:
    assert writer is not None
    writer.put(f"goods/{number}", [{writer.field("Price"): number}])
    if blob is not None:
        writer.set_meta(f"blob{number}", blob)
    return writer


def count(store: IndexStore) -> int:
    with store.read() as snapshot:
        return snapshot.entry_count


def count_after_power_cut(disk: SimDisk) -> int:
    with IndexStore.open(disk.crash(disk.calls, MODES.index("none"))) as store:
        return count(store)


def read_state(snapshot: IndexSnapshot) -> State:
    prices = {}
    for field in snapshot.fields():
        entries = snapshot.all()
        values = [terms[0] for terms in snapshot.values(entries, field.number)]
        prices = dict(zip(snapshot.documents(entries), values, strict=True))
    return prices, {name: blob for name in BLOB_NAMES if (blob := snapshot.meta(name)) is not None}


def change_at_random(writer: IndexWriter, state: State, chance: random.Random) -> State:
    """Put and delete documents and large values, and return the state after that."""
    prices = dict(state[0])
    blobs = dict(state[1])
    field = writer.field("Price")
    for _ in range(chance.choice((0, 1, 1, 3, 200))):
        id = f"goods/{chance.randrange(600)}"
        if chance.random() < 0.3:
            writer.delete(id)
            prices.pop(id, None)
        else:
            prices[id] = chance.randrange(1000)
            writer.put(id, [{field: prices[id]}])
    name = chance.choice(BLOB_NAMES)
    size = chance.choice((None, None, None, 0, 100, 9000, 40_000, 40_000, 400_000))
    if size == 0:
        writer.set_meta(name, None)
        blobs.pop(name, None)
    elif size is not None:
        blobs[name] = chance.randbytes(size)
        writer.set_meta(name, blobs[name])
    return prices, blobs


def run_history(disk: SimDisk, seed: int, key: Key | None) -> tuple[int, dict[int, State]]:
    """Mix all ways to end a transaction. Return the first point at which the index exists, and each commit's state."""
    chance = random.Random(seed)
    store = IndexStore.create(disk, key=key, checkpoint_bytes=chance.choice((0, 200_000)))
    first_point = disk.calls
    last = 1
    states: dict[int, State] = {last: ({}, {})}
    readers: list[IndexSnapshot] = []
    for _ in range(40):
        writer = store.write()
        state = change_at_random(writer, states[last], chance)
        ending = chance.choice(("publish",) * 8 + ("commit", "seal", "abort"))
        if ending == "abort":
            writer.abort()
            continue
        last += 1
        states[last] = state
        disk.mark_try(last)
        if ending == "publish":
            assert writer.publish() == last
        elif ending == "seal":
            writer.seal()
        else:
            writer.commit()
            disk.mark_ack(last)
        sequel = chance.randrange(12)
        if sequel < 2:
            readers.append(store.read())
        elif sequel == 2 and ending == "publish":
            store.make_durable()
            disk.mark_ack(last)
        elif sequel == 3 and ending == "publish":
            close_readers(readers, states)
            store.checkpoint()
            disk.mark_ack(last)
    close_readers(readers, states)
    store.close()
    disk.mark_ack(last)
    return first_point, states


def close_readers(readers: list[IndexSnapshot], states: dict[int, State]) -> None:
    while readers:
        with readers.pop() as snapshot:
            assert read_state(snapshot) == states[snapshot.txn_id]


@pytest.fixture
def small_journals() -> Iterator[None]:
    limit_journals(262144)
    yield
    limit_journals()


@pytest.mark.usefixtures("small_journals")
@pytest.mark.parametrize("key", [None, KEY], ids=["plain", "encrypted"])
@pytest.mark.parametrize("seed", range(3))
def test_a_crash_at_any_step_leaves_a_commit_not_older_than_the_durable_one(seed: int, key: Key | None) -> None:
    disk = SimDisk(seed + 1, durable=seed % 2 == 0)
    first_point, states = run_history(disk, seed, key)
    modes = itertools.cycle(("none", "all", "random", "garbage", "half"))
    for point, mode in zip(range(first_point, disk.calls + 1), modes, strict=False):
        _, acknowledged, tried, _, _ = disk.at(point)
        image = disk.crash(point, MODES.index(mode), seed=point + 1)
        with IndexStore.open(image, key=key) as store, store.read() as snapshot:
            assert acknowledged <= snapshot.txn_id <= max(tried, 1), (point, mode)
            assert read_state(snapshot) == states[snapshot.txn_id], (point, mode)
        if point % 8 == 0:
            assert check(image, key) in ([], *TORN_HEADERS), (point, mode)


def test_publishing_does_not_touch_the_disk_and_one_sync_makes_all_durable(tmp_path: Path) -> None:
    disk = FaultHandle(tmp_path)
    with IndexStore.create(disk) as store:
        before = disk.counts()
        syncs = store.statistics()["syncs"]
        store.make_durable()
        for number in range(100):
            txn_id = put(store.try_write(), number).publish()
            with store.read() as snapshot:
                assert (snapshot.txn_id, snapshot.entry_count) == (txn_id, number + 1)
        assert [disk.counts()[name] for name in ("write", "sync")] == [before["write"], before["sync"]]
        store.make_durable()
        assert store.statistics()["syncs"] == syncs + 1
        after = disk.counts()
        store.make_durable()
        assert disk.counts() == after
    assert check(tmp_path) == []


@pytest.mark.parametrize("ending", ["commit", "seal", "make_durable", "checkpoint", "close"])
def test_published_commits_become_durable(ending: str) -> None:
    disk = SimDisk()
    with IndexStore.create(disk) as store:
        put(store.write(), 1).publish()
        put(store.write(), 2).publish()
        assert count_after_power_cut(disk) == 0
        if ending == "commit":
            store.write().commit()
        elif ending == "seal":
            store.write().seal().wait()
        else:
            getattr(store, ending)()
        assert count_after_power_cut(disk) == 2


def test_a_quiet_index_logs_its_commits_and_frees_their_memory() -> None:
    disk = SimDisk()
    with IndexStore.create(disk) as store:
        put(store.write(), 1).publish()
        release_quiet_memory()
        assert count_after_power_cut(disk) == 0
        release_quiet_memory()
        assert count_after_power_cut(disk) == 1
        assert store.statistics()["scratch_bytes"] == 0


def test_a_deleted_journal_loses_no_published_commit(tmp_path: Path) -> None:
    with IndexStore.create(tmp_path) as store:
        put(store.write(), 1).publish()
        for journal in tmp_path.glob("journal.*"):
            journal.unlink()
    with IndexStore.open(tmp_path) as store:
        assert count(store) == 1
    assert check(tmp_path) == []


def test_a_checkpoint_leaves_out_the_open_writer() -> None:
    disk = SimDisk()
    with IndexStore.create(disk) as store:
        put(store.write(), 1).publish()
        writer = put(store.write(), 2)
        writer.merge()
        store.checkpoint()
        assert count_after_power_cut(disk) == 1
        writer.publish()
        store.make_durable()
        assert count_after_power_cut(disk) == 2


def test_try_write_gives_way_to_writers_and_sealed_commits_but_not_to_a_sync() -> None:
    disk = SimDisk()
    with IndexStore.create(disk) as store, ThreadPoolExecutor(1) as pool:
        writer = put(store.write(), 1)
        assert store.try_write() is None
        disk.hold()
        try:
            sealed = writer.seal()
            assert store.try_write() is None
        finally:
            disk.let_go()
        put(store.write(), 2).publish()
        assert sealed.done
        disk.hold()
        try:
            durable = pool.submit(store.make_durable)
            wait_until(lambda: store.statistics()["readers"] == 1)
            put(store.try_write(), 3).publish()
            assert count(store) == 3
            assert not durable.done()
        finally:
            disk.let_go()
        durable.result()
        assert count_after_power_cut(disk) == 2


@pytest.mark.parametrize("in_memory", [False, True])
def test_memory_stays_bounded_without_make_durable(tmp_path: Path, in_memory: bool) -> None:
    refusals = 0
    with IndexStore.create(None if in_memory else tmp_path, scratch_bytes_max=MEGABYTE) as store:
        for number in range(200):
            writer = store.try_write()
            refusals += writer is None
            put(writer or store.write(), number, bytes(50_000)).publish()
            assert store.statistics()["scratch_bytes"] < 2 * MEGABYTE
        assert count(store) == 200
    assert refusals > 0


def test_many_unlogged_pages_start_a_checkpoint(tmp_path: Path) -> None:
    with IndexStore.create(tmp_path, checkpoint_bytes=MEGABYTE) as store:
        txn_id = put(store.try_write(), 1, bytes(MEGABYTE)).publish()
        wait_until(lambda: store.statistics()["checkpoint_txn"] == txn_id)


@pytest.mark.parametrize("key", [None, KEY], ids=["plain", "encrypted"])
def test_records_are_complete_beside_publishing_and_checkpoints(key: Key | None) -> None:
    disk = SimDisk()
    chance = random.Random(1)
    states: dict[int, State] = {1: ({}, {})}
    finished = threading.Event()
    durable: set[int] = set()

    def keep_syncing() -> None:
        while not finished.is_set():
            txn_id = store.statistics()["published_txn"]
            store.make_durable()
            if txn_id not in durable:
                disk.mark_ack(txn_id)
                durable.add(txn_id)

    with IndexStore.create(disk, key=key, checkpoint_bytes=100_000) as store, ThreadPoolExecutor(1) as pool:
        syncing = pool.submit(keep_syncing)
        try:
            for txn_id in range(2, 200):
                writer = store.write()
                states[txn_id] = change_at_random(writer, states[txn_id - 1], chance)
                writer.publish()
            wait_until(lambda: durable)
        finally:
            finished.set()
        syncing.result()
    points = [call + 1 for call in range(disk.calls) if disk.kind(call) == "ack"]
    for point, txn_id in zip(points, sorted(durable), strict=True):
        with IndexStore.open(disk.crash(point, MODES.index("random")), key=key) as store, store.read() as snapshot:
            assert snapshot.txn_id >= txn_id
            assert read_state(snapshot) == states[snapshot.txn_id]


def test_a_full_disk_leaves_published_commits_for_the_next_attempt(tmp_path: Path) -> None:
    disk = FaultHandle(tmp_path)
    with IndexStore.create(disk) as store:
        put(store.write(), 1, bytes(400_000)).publish()
        disk.fail("allocate", error="ENOSPC")
        for attempt in (store.make_durable, store.checkpoint, lambda: put(store.write(), 2).commit()):
            with pytest.raises(DiskFull):
                attempt()
        put(store.write(), 3).publish()
        disk.heal()
    with IndexStore.open(tmp_path) as store:
        assert count(store) == 2
    assert check(tmp_path) == []


def test_a_failed_sync_ends_publishing(tmp_path: Path) -> None:
    disk = FaultHandle(tmp_path)
    with IndexStore.create(disk) as store:
        put(store.write(), 1).publish()
        writer = put(store.write(), 2)
        disk.fail("sync")
        with pytest.raises(UnknownOutcome):
            store.make_durable()
        for attempt in (writer.publish, store.try_write, store.make_durable):
            with pytest.raises(Poisoned):
                attempt()
        assert count(store) == 1
        disk.heal()
    assert check(tmp_path) == []


def test_only_an_index_publishes() -> None:
    with Env.create(None) as env, pytest.raises((EngineError, ValueError), match="only an index"):
        env.write().publish()


@pytest.mark.parametrize("share", [1.0, 0.5, 0.1, 0.003], ids=["run", "bits", "distances", "long distances"])
def test_single_changes_keep_every_kind_of_block_right(tmp_path: Path, share: float) -> None:
    """A commit of one document patches a block of ids without decoding it."""
    chance = random.Random(1)
    flags = {number: chance.random() < share for number in range(8100)}
    with IndexStore.create(tmp_path) as store:
        with store.write() as writer:
            field = writer.field("Flag")
            for number, flag in flags.items():
                writer.put(f"goods/{number}", [{field: flag}])
        for step in range(900):
            number = len(flags) if step < 300 or step % 3 == 0 else chance.randrange(len(flags))
            flags[number] = not flags[number] if number in flags else chance.random() < share
            writer = store.write()
            writer.put(f"goods/{number}", [{field: flags[number]}])
            writer.publish()
        with store.read() as snapshot:
            flagged = snapshot.documents(snapshot.equal(field, True))
        assert flagged == [f"goods/{number}" for number, flag in flags.items() if flag]
    assert check(tmp_path) == []
