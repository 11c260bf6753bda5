"""Backups beside writers and beside a plain copy, incremental backups, and a restore beside a bulk insert.

    python bench/macro/backups.py [--documents 1000000] [--rounds 3] [--connections 64]

Needs `wrk`, which overwrites random documents as fast as it can. The plain copy compresses the data file as a backup
compresses, and syncs the result. The writers' rate during a step is compared with their rate before and after it.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from harness import document
from node import Node, bulk_bodies, serving

from pynori import limits
from pynori.runtime.files.zstd import zstd
from pynori.runtime.system.resources import private_bytes

CALM_SECONDS = 2
SCRIPT = """
function init() before, after = wrk.format("PUT", "/databases/db/docs?id=orders/#", nil, [[%s]]):match("(.-)#(.*)") end
function request() return before .. math.random(%d) .. after end
"""


def operate(node: Node, owner: str, path: str, body: dict[str, Any]) -> None:
    id = node.call("POST", owner + path, body)["OperationId"]
    while (state := node.call("GET", f"{owner}/operations/state?id={id}"))["Status"] == "InProgress":
        time.sleep(0.02)
    assert state["Status"] == "Completed", state


def back_up(node: Node, folder: Path, incremental: bool = False) -> None:
    body = {"BackupType": "Backup", "Incremental": incremental, "LocalSettings": {"FolderPath": str(folder)}}
    operate(node, "/databases/db", "/admin/backup", body)


def copy_plainly(folder: Path) -> None:
    with (folder / "data/Databases/db/data.pynori").open("rb") as source, (folder / "copy").open("wb") as file:
        with zstd.ZstdFile(file, "w", level=limits.BACKUP_COMPRESSION_LEVEL) as target:
            shutil.copyfileobj(source, target, limits.BACKUP_PIECE_SIZE_BYTES)
        file.flush()
        os.fsync(file.fileno())


def timed(node: Node, work: Callable[[], object]) -> tuple[float, float, int]:
    """Its seconds, the writes a second meanwhile, and the server's peak of memory in MB."""
    etag = node.call("GET", "/databases/db/stats")["LastDocEtag"]
    node.peak_bytes, began = private_bytes(node.process.pid), time.monotonic()
    work()
    seconds = time.monotonic() - began
    return seconds, (node.call("GET", "/databases/db/stats")["LastDocEtag"] - etag) / seconds, node.peak_bytes >> 20


def without_writers(node: Node, folder: Path, documents: int) -> None:
    bodies, chain = bulk_bodies(documents), folder / "chain"
    print(f"bulk insert: {timed(node, partial(node.write, 'db', bodies))[0]:.2f} s")
    before = private_bytes(node.process.pid) >> 20
    seconds, _, peak = timed(node, partial(back_up, node, chain))
    print(f"full backup: {seconds:.2f} s, {max(chain.glob('*/2*')).stat().st_size:,} bytes, {peak - before:+} MB")
    print(f"plain copy: {timed(node, partial(copy_plainly, folder))[0]:.2f} s")
    order = {"DatabaseName": "again", "BackupLocation": str(chain)}
    print(f"restore: {timed(node, partial(operate, node, '', '/admin/restore/database', order))[0]:.2f} s")
    node.call("DELETE", "/admin/databases", {"DatabaseNames": ["again"], "HardDelete": True})
    for changes in ([b'[{"Type":"PUT","Id":"one","Document":{}}]'], bodies[:1], bodies[1:11]):
        node.write("db", changes)
        seconds = timed(node, partial(back_up, node, chain, incremental=True))[0]
        count, size_bytes = sum(each.count(b'"PUT"') for each in changes), max(chain.glob("*/2*")).stat().st_size
        print(f"incremental backup of {count:,} changes: {seconds:.2f} s, {size_bytes:,} bytes")


def with_writers(node: Node, folder: Path, rounds: int) -> None:
    steps = {"full backup": partial(back_up, node, folder / "busy"), "plain copy": partial(copy_plainly, folder)}
    results: dict[str, list[tuple[float, ...]]] = {title: [] for title in steps}
    calm = partial(timed, node, partial(time.sleep, CALM_SECONDS))
    calm()
    after = calm()
    for _ in range(rounds):
        for title, work in steps.items():
            before, (seconds, rate, peak), after = after, timed(node, work), calm()
            usual = (before[1] + after[1]) / 2
            results[title].append((seconds, usual, 1 - rate / usual, peak - max(before[2], after[2])))
    for title, rows in results.items():
        seconds, usual, loss, growth = map(statistics.median, zip(*rows, strict=True))
        losses = ", ".join(f"{row[2]:.0%}" for row in rows)
        print(f"{title} beside {usual:,.0f} writes/s: {seconds:.2f} s, they lose {loss:.0%} ({losses}), {growth:+} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--documents", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--url", default="127.0.0.1:0")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, serving([f"--url={given.url}", f"--data-dir={name}/data"]) as node:
        folder = Path(name)
        node.call("PUT", "/admin/databases", {"DatabaseName": "db"})
        without_writers(node, folder, given.documents)
        (folder / "put.lua").write_text(SCRIPT % (document(700), given.documents))
        command = ["wrk", "-t1", f"-c{given.connections}", "-d1h", "-s", f"{name}/put.lua", node.url]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as writers:
            try:
                with_writers(node, folder, given.rounds)
            finally:
                writers.terminate()


if __name__ == "__main__":
    main()
