"""Trees beside LMDB, through its C interface and its Python one: appends, random updates, reads and scans.

Two trees of 500,000 entries: 1 KB under integers, and 32 bytes under ids. Reads and scans copy the value out. Writes
are timed inside their transactions, without the commit. Needs a C compiler and liblmdb-dev.
"""

import ctypes
import itertools
import random
import subprocess
from array import array
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import lmdb
import pytest
from pynori_core.storage import Env
from shared import BENCH, native_loops

ENTRIES = 500_000
OPERATIONS = 50_000
BATCH = 50_000  # entries a transaction while loading
SEED = 88172645463325252
VALUE_SIZES = {True: 1_024, False: 32}  # by whether the keys are integers
BOTH_TREES = pytest.mark.parametrize("integer", [True, False], ids=["integer", "string"])


def build_lmdb(directory: Path) -> ctypes.CDLL:
    library = directory / "lmdb_loops.so"
    source = BENCH / "lmdb_loops.c"
    subprocess.run(["cc", "-O3", "-shared", "-fPIC", source, "-o", library, "-llmdb"], check=True)
    loops = ctypes.CDLL(str(library))
    number = ctypes.c_uint64
    loops.lmdb_put.argtypes = [ctypes.c_int, number, number, number, number, number]
    loops.lmdb_get.argtypes = [ctypes.c_int, number, number, number, ctypes.c_int]
    loops.lmdb_scan.argtypes = [ctypes.c_int, number, number]
    for function in (loops.lmdb_put, loops.lmdb_get, loops.lmdb_scan):
        function.restype = ctypes.c_double
    return loops


class Engines:
    """Both engines, loaded with the same entries. LMDB's loops return their seconds."""

    def __init__(self, directory: Path) -> None:
        self.ours, self.lmdb = native_loops("tree_loops", directory), build_lmdb(directory)
        self.env = Env.create(directory / "ours")
        (directory / "lmdb").mkdir()
        assert self.lmdb.lmdb_open(str(directory / "lmdb").encode()) == 0
        for (integer, size), first in itertools.product(VALUE_SIZES.items(), range(0, ENTRIES, BATCH)):
            with self.env.write() as txn:
                self.ours.put(txn, integer, first, BATCH, 0, size, SEED)
            self.lmdb_put(integer, first, BATCH, 0, size, SEED)
        self.env.checkpoint()

    def lmdb_put(self, *arguments: int) -> float:
        assert self.lmdb.lmdb_begin(0) == 0
        seconds = self.lmdb.lmdb_put(*arguments)
        assert seconds >= 0 and self.lmdb.lmdb_commit() == 0
        return seconds

    def lmdb_read(self, work: Callable[[], float]) -> tuple[str, Callable[[], float]]:
        def read() -> float:
            assert self.lmdb.lmdb_begin(1) == 0
            seconds = work()
            self.lmdb.lmdb_abort()
            return seconds

        return "LMDB", read


@pytest.fixture(scope="module")
def engines(tmp_path_factory):
    both = Engines(tmp_path_factory.mktemp("trees"))
    yield both
    both.env.close()


@BOTH_TREES
@pytest.mark.parametrize("own_snapshot", [False, True], ids=["one snapshot", "own snapshot"])
def test_get(measure, engines, integer: bool, own_snapshot: bool) -> None:
    seeds = itertools.count(SEED)
    measure(
        lambda: engines.ours.get(engines.env, integer, OPERATIONS, ENTRIES, next(seeds), own_snapshot),
        OPERATIONS,
        engines.lmdb_read(lambda: engines.lmdb.lmdb_get(integer, OPERATIONS, ENTRIES, next(seeds), own_snapshot)),
    )


@BOTH_TREES
@pytest.mark.parametrize("length", [100, 10_000])
def test_scan(measure, engines, integer: bool, length: int) -> None:
    dice = random.Random(length)
    starts = [dice.randrange(ENTRIES - length) for _ in range(OPERATIONS // length)]
    measure(
        lambda: [engines.ours.scan(engines.env, integer, start, length) for start in starts],
        OPERATIONS,
        engines.lmdb_read(lambda: sum(engines.lmdb.lmdb_scan(integer, start, length) for start in starts)),
    )


@BOTH_TREES
@pytest.mark.parametrize("kind", ["update", "append"])
def test_put(measure, engines, integer: bool, kind: str) -> None:
    def arguments(turn: int) -> tuple[int, ...]:
        first, among = (0, ENTRIES) if kind == "update" else (ENTRIES + turn * 5_000, 0)
        return integer, first, 5_000, among, VALUE_SIZES[integer], SEED + turn

    ours, theirs, stack, txns = map(arguments, itertools.count()), map(arguments, itertools.count()), ExitStack(), []
    measure(
        lambda: engines.ours.put(txns.pop(), *next(ours)),
        5_000,
        ("LMDB", lambda: engines.lmdb_put(*next(theirs))),
        before=lambda: txns.append(stack.enter_context(engines.env.write())),
        after=stack.close,
    )


def test_get_with_page_hint(measure, engines) -> None:
    seeds, hints = itertools.count(SEED), array("Q", bytes(8 * ENTRIES))
    measure(
        lambda: engines.ours.get_hinted(engines.env, OPERATIONS, ENTRIES, next(seeds), hints),
        OPERATIONS,
        engines.lmdb_read(lambda: engines.lmdb.lmdb_get(True, OPERATIONS, ENTRIES, next(seeds), 0)),
    )


def test_get_from_python(measure, engines, tmp_path) -> None:
    """64 reads a snapshot, among a tenth of the entries."""
    dice = random.Random(1)
    batches = [[b"orders/%07d" % dice.randrange(ENTRIES // 10) for _ in range(64)] for _ in range(200)]

    def ours() -> None:
        for keys in batches:
            with engines.env.read() as txn:
                list(map(txn.tree(b"string").get, keys))

    def theirs() -> None:
        for keys in batches:
            with peer.begin() as txn:
                list(map(txn.get, keys))

    with lmdb.open(str(tmp_path), map_size=4 << 30, sync=False) as peer:
        with peer.begin(write=True) as txn:
            for number in range(ENTRIES // 10):
                txn.put(b"orders/%07d" % number, b"v" * 32, append=True)
        measure(ours, 64 * len(batches), ("py-lmdb", theirs))
