"""The log-structured stores beside RocksDB, both through their C interfaces.

    python bench/engines/stores.py [--keys 20000000] [--passes 3] [--reads 500000] [--random-bytes 50]
                                  [--only synced|unsynced] [--no-cap] [--directory DIR]

Keys have 16 bytes and values 100, of which `--random-bytes` are random and repeated. Both engines use LZ4, filters of
12 bits and three background threads. A control group caps each process and its page cache at a quarter of the data,
and the engine is told to use half of that. With `--no-cap` the page cache is not limited.
After a load, one thread overwrites `--passes` times as many random keys in batches of 64, once with a sync for each
batch and once without. When compaction has come to rest it reads single keys and scans of 20.

Rates are operations a second. Amplification is the bytes that the process writes, the journal included, for each byte
of keys and values. Space is the size of all files over that of the live keys and values. Only the synced run has
equal durability: in the other, our journal still reaches the disk within a second, while RocksDB's stays in the page
cache and is mostly not counted as written.
"""

from __future__ import annotations

import argparse
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from contextlib import nullcontext
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "macro"))

from memory_cap import capped  # noqa: E402

MANY_STORES = 1024
ENTRY_BYTES = 116


def compile_loops(program: Path) -> None:
    asked = [sys.executable, "-m", "pynori.embed", "--cflags", "--libs"]
    flags = shlex.split(subprocess.run(asked, check=True, capture_output=True, text=True).stdout)
    subprocess.run(["cc", "-O2", HERE / "stores_loops.c", "-o", program, *flags, "-lrocksdb"], check=True)


def measure(base: Path, arguments: argparse.Namespace, engine: str, stores: int, sync: bool) -> dict[str, float]:
    """Run the compiled benchmark for one engine under the memory cap, and return the figures that it prints."""
    os.sync()
    numbers = (arguments.keys, stores, int(sync), arguments.passes, arguments.reads, arguments.random_bytes)
    cap_bytes = arguments.keys * ENTRY_BYTES // 4
    command = [str(base / "loops"), engine, str(base / "files"), *map(str, numbers), str(cap_bytes // 2)]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    with nullcontext() if arguments.no_cap else capped(process, cap_bytes >> 20):
        output, _ = process.communicate()
    if process.returncode:
        sys.exit(f"{engine} has ended with status {process.returncode}. Below 4 million keys the cap is too small.")
    shutil.rmtree(base / "files")
    return {name: float(value) for name, value in map(str.split, output.splitlines())}


def show(title: str, ours: dict[str, float], theirs: dict[str, float], many: dict[str, float]) -> None:
    print(f"\n{title:16}{'pynori':>12}{'rocksdb':>12}{'ratio':>7}{f'{MANY_STORES} stores':>14}{'to one':>8}")
    for name, value in ours.items():
        form = ",.0f" if value > 1000 else ".3f"
        print(f"{name:16}{value:12{form}}{theirs[name]:12{form}}{value / theirs[name]:7.2f}"
              f"{many[name]:14{form}}{many[name] / value:8.2f}", flush=True)  # fmt: skip


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=20_000_000)
    parser.add_argument("--passes", type=float, default=3)
    parser.add_argument("--reads", type=int, default=500_000)
    parser.add_argument("--random-bytes", type=int, default=50, choices=range(1, 101), metavar="1..100")
    parser.add_argument("--only", choices=("synced", "unsynced"))
    parser.add_argument("--no-cap", action="store_true")
    parser.add_argument("--directory", help="where to put the files; a temporary directory by default")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="pynori-stores-", dir=arguments.directory) as name:
        base = Path(name)
        compile_loops(base / "loops")
        for title in [arguments.only] if arguments.only else ["synced", "unsynced"]:
            contenders = (("pynori", 1), ("rocksdb", 1), ("pynori", MANY_STORES))
            show(title, *(measure(base, arguments, engine, stores, title == "synced") for engine, stores in contenders))


if __name__ == "__main__":
    main()
