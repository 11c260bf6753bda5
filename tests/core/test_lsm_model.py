"""Log-structured stores behave as sorted maps while flushes and merges run, across snapshots, ingests and restarts."""

import random
import threading

import pytest
from pynori_core.lsm import Batch, Stores, check
from pynori_core.storage import Env

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from tests.core.lsm_model import STORES, compare_all, compare_some, copied, items_of, random_batch, transfer
from tests.encrypted import KEY


def live(dice, stores, model, steps):
    snapshots, scans = [], []
    for _ in range(steps):
        kind = dice.random()
        if kind < 0.7:
            stores.write(random_batch(dice, model, dice.choice((1, 10, 60, 400))), sync=kind < 0.1)
        elif kind < 0.74:
            snapshots.append((stores.snapshot(), copied(model)))
        elif kind < 0.77:
            store, reverse = dice.choice(STORES), dice.random() < 0.5
            scans.append((stores.scan(store, reverse=reverse), items_of(model.get(store, {}))[:: -1 if reverse else 1]))
        elif kind < 0.79:
            source, target = dice.choice(STORES), dice.choice(STORES)
            transfer(stores, source, target)
            model[target] = dict(model.get(source, {}))
        elif kind < 0.795:
            dice.choice((stores.flush, stores.compact))()
        else:
            snapshot, seen = dice.choice([(None, model), *snapshots])
            compare_some(dice, stores, seen, snapshot)
        for scan, rest in scans:
            assert next(scan, None) == (rest.pop(0) if rest else None)
        if len(snapshots) > 3:
            snapshots.pop(dice.randrange(4))[0].close()
    for scan, rest in scans:
        assert list(scan) == rest
    for snapshot, _ in snapshots:
        snapshot.close()


@pytest.mark.parametrize(
    ("seed", "flush_bytes", "threads", "key"), [(1, 8192, 2, None), (2, 40_000, 1, KEY), (3, 400_000, 3, None)]
)
def test_random_work_agrees_with_a_sorted_map(tmp_path, seed, flush_bytes, threads, key):
    dice, model = random.Random(seed), {}
    Env.create(tmp_path / "env", key=key).close()
    for _ in range(3):
        with Env.open(tmp_path / "env", key=key) as env:
            with Stores(env, flush_bytes=flush_bytes, memory_bytes=1 << 20, compaction_threads=threads) as stores:
                compare_all(stores, model)
                live(dice, stores, model, 200)
                compare_all(stores, model)
                assert stores.failure() is None
            assert check(env) == []


def test_readers_beside_writers_see_whole_batches():
    """Each writer keeps all keys of its two stores at one number."""
    failures, keys = [], [b"%04d" % index for index in range(300)]

    def write(store):
        for number in range(1, 120):
            batch = Batch()
            batch.delete_range(store)
            for key in keys:
                batch.put(store, key, b"%08d" % number)
                batch.put(store + 1, key, b"%08d" % number)
            stores.write(batch, sync=number % 7 == 0)

    def read(store):
        while any(writer.is_alive() for writer in writers):
            with stores.snapshot() as snapshot:
                values = [value for _, value, _ in stores.scan(store, snapshot=snapshot)]
                values += [stores.get(store + 1, key, snapshot=snapshot) for key in keys[::30]]
            if len(set(values)) != 1 or len(values) != (10 if values[0] is None else 310):
                failures.append(values)

    with Env.create(None) as env, Stores(env, flush_bytes=100_000) as stores:
        writers = [threading.Thread(target=write, args=(store,)) for store in (0, 2)]
        threads = writers + [threading.Thread(target=read, args=(store,)) for store in (0, 2)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert not failures
        assert stores.get(0, keys[0]) == stores.get(3, keys[-1]) == b"%08d" % 119
