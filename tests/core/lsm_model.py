"""Log-structured stores as dictionaries, and random batches that are applied to both."""

import hashlib
import random
from collections.abc import Sequence

from pynori_core.lsm import Batch, Snapshot, Stores

STORES = (0, 1, 2, 700, 2**31 - 1)
CLOCK = b""  # the key under which the model keeps a store's clock, as an expiry

Content = dict[bytes, tuple[bytes, int]]  # value and expiry
Model = dict[int, Content]


def copied(model: Model) -> Model:
    return {store: dict(content) for store, content in model.items()}


def clock_of(content: Content) -> int:
    return content.get(CLOCK, (b"", 0))[1]


def items_of(content: Content, now: int = 0) -> list[tuple[bytes, bytes, int]]:
    now = max(now, clock_of(content))
    return [
        (key, value, expires) for key, (value, expires) in sorted(content.items()) if key and not 0 < expires <= now
    ]


def random_key(dice: random.Random, keys: int) -> bytes:
    """Short ones, prefixes of each other, long ones that differ late, and the lowest and highest bytes."""
    number = dice.randrange(keys)
    return (
        b"%d" % number, b"users/%012d" % number, b"\0" * (number % 13 + 1), b"\xff" * (number % 11 + 1),
        b"long" * 40 + number.to_bytes(3, "big"), number.to_bytes(8, "big"),
    )[number % 6]  # fmt: skip


def random_value(dice: random.Random) -> bytes:
    size = dice.choice((0, 1, 20, 100, 100, 300)) if dice.random() < 0.99 else dice.choice((4000, 4090, 9000))
    return dice.randbytes(size) if dice.random() < 0.5 else dice.randbytes(1) * size


def random_batch(dice: random.Random, model: Model, size: int, keys: int = 3000) -> Batch:
    """The model has it when this returns."""
    batch = Batch()
    for _ in range(size):
        store = dice.choice(STORES)
        content, key, kind = model.setdefault(store, {}), random_key(dice, keys), dice.random()
        if kind < 0.8:
            content[key] = (random_value(dice), clock_of(content) + dice.randrange(1, 30) if kind < 0.1 else 0)
            batch.put(store, key, *content[key])
        elif kind < 0.98:
            content.pop(key, None)
            batch.delete(store, key)
        elif kind < 0.99:
            content[CLOCK] = (b"", clock_of(content) + dice.randrange(5))
            batch.set_clock(store, clock_of(content))
        elif kind < 0.9997:
            start = key if dice.random() < 0.98 else b""
            end = key[:-1] + b"\xff" if dice.random() < 0.9 else dice.choice((b"", random_key(dice, keys)))
            for gone in [each for each in content if each and start <= each and (not end or each < end)]:
                del content[gone]
            batch.delete_range(store, start, end)
        else:
            content.clear()
            batch.drop(store)
    return batch


def transfer(stores: Stores, source: int, target: int, chunk_bytes: int = 3000) -> None:
    with stores.ingest(target) as ingest:
        for chunk in stores.export(source, chunk_bytes=chunk_bytes):
            ingest.add(chunk)
        ingest.finish()


def compare_some(
    dice: random.Random, stores: Stores, model: Model, snapshot: Snapshot | None, keys: int = 3000
) -> None:
    store = dice.choice(STORES)
    content = model.get(store, {})
    now = dice.choice((0, clock_of(content) + 10))
    items = items_of(content, now)
    values = {key: value for key, value, _ in items}
    for _ in range(40):
        key = random_key(dice, keys)
        assert stores.get(store, key, now=now, snapshot=snapshot) == values.get(key), (store, key)
    start, end = (dice.choice((b"", random_key(dice, keys), random_key(dice, keys))) for _ in range(2))
    within = [item for item in items if start <= item[0] and (not end or item[0] < end)]
    assert list(stores.scan(store, start, end, now=now, snapshot=snapshot)) == within
    assert list(stores.scan(store, start, end, now=now, snapshot=snapshot, reverse=True)) == within[::-1]


def compare_all(stores: Stores, model: Model) -> None:
    assert stores.stores() == sorted(store for store, content in model.items() if CLOCK in content or items_of(content))
    for store, content in model.items():
        assert list(stores.scan(store)) == items_of(content), store


def key_of(number: int) -> bytes:
    return b"%08d" % number


def value_of(number: int, size: int = 100) -> bytes:
    return hashlib.shake_128(key_of(number)).digest(size)


def fill(stores: Stores, store: int, numbers: Sequence[int], size: int = 100, expires: int = 0) -> None:
    for first in range(0, len(numbers), 100):
        batch = Batch()
        for number in numbers[first : first + 100]:
            batch.put(store, key_of(number), value_of(number, size), expires)
        stores.write(batch, sync=False)


def is_at_rest(stores: Stores) -> bool:
    now = stores.statistics()
    return not now["jobs"] and not now["debt_bytes"] and now["memtables"] == 1
