"""What many collections cost on a server, each with a unique rule and a recurring query.

    python bench/macro/declarations.py [--collections 1000]

Each rule takes two changes of the catalog: one adds it, and one says that it has passed its check.
"""

from __future__ import annotations

import argparse
import os
import tempfile
import time
from pathlib import Path

from harness import WARM_UP_RUNS, Served, processor_seconds
from value_indexes import users

import pynori


def megabytes_in(folder: Path) -> float:
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file()) / 1e6


def measure(server: Served, folder: Path, count: int) -> None:
    server.call("PUT", "/admin/databases?name=many", {"DatabaseName": "many"})
    file_counts = []
    began_cpu_s = processor_seconds(server.process.pid)
    began_s = time.perf_counter()
    with pynori.open(f"{server.url}/many") as db:
        for number in range(count):
            rows = db.collection(f"Upload{number}", unique=["email"])
            rows.put_many(users(20))
            for _ in range(WARM_UP_RUNS):
                rows.where(rows.fields.age > 3).first()
            file_counts.append(len(os.listdir(f"/proc/{server.process.pid}/fd")))
    elapsed_s = time.perf_counter() - began_s
    cpu_s = processor_seconds(server.process.pid) - began_cpu_s
    print(f"{count:,} collections: {elapsed_s:.1f} s, with {cpu_s:.1f} s of the server's CPU time")
    print(f"{file_counts[0]} to {max(file_counts)} open files")
    database_mb = megabytes_in(folder / "Databases")
    state_mb = megabytes_in(folder / "System")
    print(f"{megabytes_in(folder):.0f} MB: the database has {database_mb:.0f}, and the cluster's state {state_mb:.0f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--collections", type=int, default=1_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary, Served(f"--DataDir={temporary}") as server:
        measure(server, Path(temporary), arguments.collections)


if __name__ == "__main__":
    main()
