"""What log-structured stores promise beside their contents: space, limits, stalls, settings, lifetimes, transfers."""

import os
import random
import threading
from contextlib import suppress
from pathlib import Path

import pytest
from pynori_core import tools
from pynori_core.base import Busy, Closed, CorruptError, InvalidArgument, NotFound, TooLarge, VersionError
from pynori_core.documents import DocumentStore
from pynori_core.lsm import KEY_SIZE_MAX, VALUE_SIZE_MAX, Batch, Stores
from pynori_core.storage import Env, FaultHandle, page_budget, page_memory, set_page_budget

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from tests.core.lsm_model import fill, is_at_rest, key_of, transfer
from tests.encrypted import KEY, MARKER, files_with
from tests.waiting import wait_until


@pytest.fixture
def env(tmp_path):
    with Env.create(tmp_path / "env") as made:
        yield made
    assert tools.check(tmp_path / "env") == []


@pytest.fixture
def stores(env):
    with Stores(env, flush_bytes=200_000, memory_bytes=2 << 20) as made:
        yield made


def one(method, *arguments):
    batch = Batch()
    getattr(batch, method)(*arguments)
    return batch


def run_bytes(env):
    while True:
        with suppress(FileNotFoundError):  # removed since the listing
            return sum(path.stat().st_size for path in Path(env.directory).glob("run.*"))


def test_overwritten_values_give_their_space_back(env, stores):
    dice = random.Random(1)
    fill(stores, 0, range(20_000))
    for _ in range(3):
        fill(stores, 0, dice.sample(range(20_000), 20_000))
    wait_until(lambda: is_at_rest(stores) and run_bytes(env) < 1.5 * 20_000 * 108)
    counted = {row["level"]: sum(row["counts"]) for row in stores.durations() if row["result"] == "ok"}
    assert counted["L0"] > 40 and counted["L1"] > 0 and counted["L2"] > 0


@pytest.mark.parametrize("how", ["delete", "delete_range", "drop", "expire"])
def test_removed_values_give_their_space_back(env, stores, how):
    fill(stores, 0, range(5000), size=1000, expires=7)
    fill(stores, 1, range(100))
    stores.compact()
    batch = Batch()
    for number in range(5000 if how == "delete" else 0):
        batch.delete(0, key_of(number))
    if how != "delete":
        {"delete_range": batch.delete_range, "drop": batch.drop, "expire": lambda store: batch.set_clock(store, 7)}[
            how
        ](0)
    assert stores.size(0) > 4_500_000 > 50_000 > stores.size(1)
    stores.write(batch)
    stores.flush()
    wait_until(lambda: run_bytes(env) < 50_000)
    assert list(stores.scan(0)) == [] and len(list(stores.scan(1))) == 100


def test_values_that_expire_during_a_merge_give_their_space_back(env):
    """The merge writes one file for three seconds, so the clock's change is estimated before that file exists."""
    one_slow_merge = {"compaction_threads": 1, "compaction_bytes_per_s": 1_700_000}
    with Stores(env, memory_bytes=256 << 20, flush_bytes=64 << 20, **one_slow_merge) as stores:
        fill(stores, 0, range(5000), size=1000, expires=7)
        stores.flush()
        merge = threading.Thread(target=stores.compact)
        merge.start()
        wait_until(lambda: len(list(Path(env.directory).glob("run.*"))) > 1 or not merge.is_alive())
        stores.write(one("set_clock", 0, 7))
        merge.join()
        wait_until(lambda: run_bytes(env) < 50_000)


def test_a_compaction_rewrites_the_data_once(env):
    with Stores(env, compaction_threads=2) as stores:
        fill(stores, 0, range(5000), size=1000)
        for _ in range(10):
            stores.compact()
        wait_until(lambda: is_at_rest(stores))
        assert stores.statistics()["compacted_bytes"] < 10.5 * run_bytes(env)


def test_a_snapshot_keeps_files_until_it_is_closed(env, stores):
    fill(stores, 0, range(3000))
    stores.flush()
    with stores.snapshot() as snapshot:
        stores.write(one("drop", 0))
        stores.compact()
        assert len(list(stores.scan(0, snapshot=snapshot))) == 3000
    wait_until(lambda: run_bytes(env) == 0)


def test_only_the_clock_of_its_own_store_ends_a_value(stores):
    fill(stores, 0, [1], expires=5)
    fill(stores, 1, [1], expires=5)
    stores.write(one("set_clock", 1, 5))
    assert stores.get(0, key_of(1), now=5) is None
    stores.compact()
    assert stores.get(0, key_of(1), now=4) is not None and stores.get(1, key_of(1)) is None


def test_ascending_keys_are_hardly_rewritten(stores):
    fill(stores, 0, range(60_000))
    wait_until(lambda: is_at_rest(stores))
    counters = stores.statistics()
    assert counters["compacted_bytes"] < counters["flushed_bytes"] and counters["runs"] < 12


def test_a_thousand_stores_share_one_sync_and_few_files(env, stores):
    batch = Batch()
    for store in range(1024):
        batch.put(store, b"key", b"%d" % store)
    before = env.statistics()["syncs"]
    stores.write(batch)
    assert env.statistics()["syncs"] == before + 1
    stores.flush()
    assert stores.statistics()["run_files"] == 1 and stores.stores() == list(range(1024))


def test_writes_that_nobody_syncs_become_durable_by_themselves(stores):
    stores.write(one("put", 0, b"key", b"value"), sync=False)
    wait_until(lambda: stores.statistics()["syncs"] == 1)


def test_journals_do_not_pile_up_behind_small_synced_writes(env):
    with Stores(env, flush_bytes=1 << 20) as stores:
        for number in range(300):
            stores.write(one("put", 0, b"key", b"%d" % number))
            with env.write() as txn:
                txn.tree(b"other", create=True).put(b"key", random.Random(number).randbytes(60_000))
        wait_until(lambda: stores.statistics()["flushed_bytes"] > 0)


def test_slow_compaction_throttles_writes_and_bounds_the_runs(env):
    options = {"flush_bytes": 20_000, "runs_throttle": 4, "runs_stall": 7, "compaction_bytes_per_s": 1_500_000}
    with Stores(env, **options) as stores:
        numbers, seen = random.Random(2).sample(range(6000), 6000), []
        for first in range(0, 6000, 50):
            fill(stores, 0, numbers[first : first + 50])
            seen.append(stores.statistics())
        assert max(each["runs"] for each in seen) <= 7
        assert any(0 < each["pressure"] < 1000 for each in seen) and seen[-1]["throttled_us"] > 0
        assert any(each["debt_bytes"] for each in seen)
        assert len(list(stores.scan(0))) == 6000


def test_a_writer_that_must_not_wait_is_refused_at_last_and_closing_does_not_wait_for_the_rate(env):
    options = {"flush_bytes": 20_000, "runs_stall": 3, "compaction_bytes_per_s": 1}
    with Stores(env, **options) as stores, pytest.raises(Busy, match="caught up"):
        for number in range(1_000_000):
            stores.write(one("put", 0, key_of(number * 7919 % 5000), bytes(100)), sync=False, wait=False)
            last = number
    with Stores(env) as stores:
        assert len(list(stores.scan(0))) == min(last + 1, 5000)


def test_a_read_that_must_not_wait_says_so():
    with Env.create(FaultHandle()) as env, Stores(env) as stores:
        fill(stores, 0, range(1000))
        assert stores.get(0, key_of(5), wait=False) is not None
        stores.flush()
        scan = stores.scan(0, wait=False)
        for read in (lambda: stores.get(0, key_of(5), wait=False), lambda: next(scan)):
            with pytest.raises(Busy, match="wait for the disk"):
                read()
        assert len(list(stores.scan(0))) == 1000
        assert stores.get(0, key_of(5), wait=False) is not None and len(list(scan)) == 1000


def test_memory_is_bounded_and_charged_to_the_budget(env):
    budget = page_budget()
    with Stores(env, memory_bytes=2 << 20) as stores:
        fill(stores, 0, range(50_000))
        stores.compact()
        wait_until(lambda: is_at_rest(stores))
        before = page_memory()
        assert len(list(stores.scan(0))) == 50_000
        held = stores.statistics()
        assert 1 << 20 < held["cache_bytes"] <= (2 << 20) - held["index_bytes"] - held["memtable_bytes"]
        assert page_memory() - before >= 1 << 20
        set_page_budget(1 << 20)
        try:
            assert len(list(stores.scan(0))) == 50_000
        finally:
            set_page_budget(budget)
        assert stores.statistics()["cache_bytes"] < 1 << 20


def test_the_largest_keys_and_values(stores):
    keys = [b"k" * (KEY_SIZE_MAX - 1) + bytes([last]) for last in range(3)]
    for key in keys:
        stores.write(one("put", 0, key, key))
    stores.write(one("put", 0, b"large", bytes(VALUE_SIZE_MAX)), sync=False)
    stores.flush()
    transfer(stores, 0, 1)
    assert [stores.get(1, key) for key in keys] == keys and len(stores.get(1, b"large")) == VALUE_SIZE_MAX


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        (("put", 0, b"", b""), InvalidArgument, "a key must have 1 to"),
        (("delete", 0, bytes(KEY_SIZE_MAX + 1)), InvalidArgument, "a key must have 1 to"),
        (("drop", 2**31), InvalidArgument, "a store's number"),
        (("put", 0, b"key", VALUE_SIZE_MAX + 1), TooLarge, "a value must have at most"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_bad_change_refuses_its_whole_batch(stores, arguments, error, text):
    batch = one("put", 0, b"good", b"")
    if error is TooLarge:
        arguments = (*arguments[:-1], bytes(arguments[-1]))
    getattr(batch, arguments[0])(*arguments[1:])
    with pytest.raises(error, match=text):
        stores.write(batch)
    assert stores.stores() == []


@pytest.mark.parametrize(
    "options",
    [{"flush_bytes": 100}, {"flush_bytes": 2 << 20, "memory_bytes": 2 << 20}, {"runs_throttle": 9, "runs_stall": 9}],
)
def test_a_bad_option_is_named(env, options):
    with pytest.raises(InvalidArgument, match=f"{next(iter(options))} must be between"):
        Stores(env, **options)


def test_things_close_in_their_order(env):
    stores = Stores(env)
    with pytest.raises(Busy, match="open already"):
        Stores(env)
    with pytest.raises(Busy, match="stores are still open"):
        env.close()
    with stores.snapshot() as snapshot, pytest.raises(Busy, match="1 snapshots"):
        stores.close()
    with pytest.raises(Closed):
        stores.get(0, b"key", snapshot=snapshot)
    stores.close()
    with pytest.raises(Closed):
        stores.get(0, b"key")


def test_closing_waits_for_calls_of_other_threads(env):
    stores, written = Stores(env, flush_bytes=20_000), []

    def write():
        with pytest.raises(Closed):
            for number in range(1_000_000):
                fill(stores, 0, [number])
                written.append(number)

    writer = threading.Thread(target=write)
    writer.start()
    wait_until(lambda: len(written) > 500)
    stores.close()
    writer.join()
    with Stores(env) as stores:
        assert len(list(stores.scan(0))) == len(written)


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_is_refused(stores):
    with stores.scan(0) as scan:
        if (child := os.fork()) == 0:
            refused = 0
            for call in (stores.sync, scan.__next__, stores.close):
                try:
                    call()
                except Closed:
                    refused += 1
            os._exit(refused)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 3


@pytest.mark.parametrize("count", [0, 10, 5000])
def test_an_ingest_is_all_or_nothing(env, stores, count):
    fill(stores, 0, range(count))
    fill(stores, 1, [9999])
    chunks = list(stores.export(0, chunk_bytes=500))
    with stores.ingest(1) as ingest:
        with pytest.raises(CorruptError, match="chunk 0 of the store has a wrong checksum"):
            ingest.add(chunks[0][:-1])
        for chunk in chunks[:-1]:
            ingest.add(chunk)
        with pytest.raises(InvalidArgument, match="not complete"):
            ingest.finish()
        ingest.add(chunks[-1])
        with pytest.raises(InvalidArgument, match="is complete"):
            ingest.add(chunks[0])
    assert [key for key, _, _ in stores.scan(1)] == [key_of(9999)]
    wait_until(lambda: is_at_rest(stores) and run_bytes(env) == stores.statistics()["run_bytes"])
    transfer(stores, 0, 1)
    assert list(stores.scan(1)) == list(stores.scan(0))


def test_a_chunk_that_is_left_out_is_noticed(stores):
    fill(stores, 0, range(100))
    with stores.ingest(1) as ingest, pytest.raises(InvalidArgument, match="expected chunk 0 of the store, got chunk 1"):
        ingest.add(list(stores.export(0, chunk_bytes=500))[1])


def test_encrypted_files_hold_no_key_and_no_value(tmp_path):
    with Env.create(tmp_path / "env", key=KEY) as env, Stores(env) as stores:
        stores.write(one("put", 0, MARKER.encode(), MARKER.encode()))
        stores.flush()
        stores.write(one("delete_range", 0, MARKER.encode() + b"1"))
        env.checkpoint()
        assert run_bytes(env) and files_with(tmp_path) == []
    assert tools.check(tmp_path / "env", KEY) == []


def test_only_an_environment_with_stores_is_marked(tmp_path):
    def features():
        return int.from_bytes((tmp_path / "env" / "data.pynori").read_bytes()[20:24], "little")

    Env.create(tmp_path / "env").close()
    with Env.open(tmp_path / "env", read_only=True) as env, pytest.raises(NotFound):
        Stores(env)
    assert features() == 0
    with Env.open(tmp_path / "env") as env, Stores(env):
        assert features() == 1
    with Env.open(tmp_path / "env") as env:
        with env.write() as txn:
            txn.tree(b"stores").put(0, (2).to_bytes(32, "little"))
        with pytest.raises(VersionError, match="format version 2"):
            Stores(env)


def test_a_database_of_documents_gets_no_stores(tmp_path):
    DocumentStore.create(str(tmp_path / "db"), bytes(16), "A").close()
    with Env.open(tmp_path / "db") as env, pytest.raises(InvalidArgument, match="database of documents"):
        Stores(env)
