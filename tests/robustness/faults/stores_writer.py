"""The child of the power cuts under log-structured stores, and what must be there after it.

Batch n changes store 0 as (seed, n) says. Before every so-manieth batch, store 1 is replaced by a copy of store 0.
"""

import itertools
import random
import sys
from pathlib import Path

from pynori_core.lsm import Batch, Stores
from pynori_core.storage import Env
from pynori_core.tools import check as check_files

from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)
from tests.core.lsm_model import transfer

COPIED_EVERY = 25


def changes(seed: int, number: int) -> dict[bytes, bytes]:
    dice = random.Random(f"{seed} {number}")
    return {b"number": b"%d" % number} | {b"%d" % dice.randrange(1000): dice.randbytes(100) for _ in range(40)}


def after(seed: int, last: int) -> dict[bytes, bytes]:
    return {key: value for number in range(1, last + 1) for key, value in changes(seed, number).items()}


def check(folder: Path, seed: int, acknowledged: int) -> int:
    """Returns the last batch that survived."""
    with Env.open(folder) as env, Stores(env) as stores:
        found, copy = ({key: value for key, value, _ in stores.scan(store)} for store in (0, 1))
    survived, copied = (int(content.get(b"number", 0)) for content in (found, copy))
    assert acknowledged <= survived <= acknowledged + 1, f"seed {seed}: {acknowledged} acknowledged, {survived} found"
    assert copied + 1 >= survived - survived % COPIED_EVERY, f"seed {seed}: an ingest is lost"
    assert (found, copy) == (after(seed, survived), after(seed, copied)), f"seed {seed}: wrong values"
    assert check_files(folder) == []
    return survived


if __name__ == "__main__":
    stores = Stores(Env.open(sys.argv[1], checkpoint_bytes=int(sys.argv[3])), flush_bytes=30_000)
    for number in itertools.count(int(stores.get(0, b"number") or 0) + 1):
        if number % COPIED_EVERY == 0:
            transfer(stores, 0, 1)
        batch = Batch()
        for key, value in changes(int(sys.argv[2]), number).items():
            batch.put(0, key, value)
        stores.write(batch)
        print(number, flush=True)
