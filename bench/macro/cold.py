"""Random loads from a database that is larger than the server's memory, beside what its disk gives.

    python bench/macro/cold.py [--data-mb 3000] [--cap-mb 1000] [--seconds 5]

Printed: random reads of one page from the data file, past the cache, at the same queue depth; loads of random documents
over 64 connections; and the latency of one more connection that meanwhile loads the same document again and again.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import http.client
import mmap
import multiprocessing
import os
import random
import signal
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from memory_cap import capped
from queries import Pynori
from replay import CONNECTIONS, Replay, http_request

DOCUMENT_BYTES = 2_000
PAGE_BYTES = 8_192
BULK_DOCUMENTS = 5_000
LOADS = 300_000
DOCS = "/databases/Shop/docs"


def fill(server: Pynori, count: int) -> None:
    commands = []
    for number in range(count):
        text = base64.b64encode(random.randbytes(DOCUMENT_BYTES * 3 // 4)).decode()
        commands.append(f'{{"Id":"notes/{number}","Type":"PUT","Document":{{"Text":"{text}"}}}}')
        if len(commands) == BULK_DOCUMENTS:
            server.send(commands)
    server.send(commands)


def read_pages(file: Path, end_s: float, seed: int) -> int:
    dice, count, pages = random.Random(seed), 0, file.stat().st_size // PAGE_BYTES
    with open(os.open(file, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as opened, mmap.mmap(-1, PAGE_BYTES) as page:
        while time.monotonic() < end_s:
            os.preadv(opened.fileno(), [page], dice.randrange(pages) * PAGE_BYTES)
            count += 1
    return count


def disk_rate(file: Path, seconds: float) -> float:
    with multiprocessing.get_context("fork").Pool(CONNECTIONS, signal.signal, (signal.SIGTERM, signal.SIG_DFL)) as pool:
        return sum(pool.map(partial(read_pages, file, time.monotonic() + seconds), range(CONNECTIONS), 1)) / seconds


def cached_latencies_ms(address: str, seconds: float) -> list[float]:
    found, end_s = [], time.monotonic() + seconds
    with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
        while (began_s := time.monotonic()) < end_s:
            connection.request("GET", f"{DOCS}?id=notes/0")
            connection.getresponse().read()
            found.append((time.monotonic() - began_s) * 1_000)
            time.sleep(0.002)
    return found


def run(server: Pynori, folder: Path, count: int, seconds: float) -> None:
    fill(server, count)
    address = server.url.removeprefix("http://")
    loads = ([http_request("GET", f"{DOCS}?id=notes/{random.randrange(count)}", {})] for _ in range(LOADS))
    load = partial(Replay(folder, loads).run, address, server.process.pid, seconds)
    load()  # until the memory is full
    disk = disk_rate(folder / "data" / "Databases" / "Shop" / "data.pynori", seconds)
    with ThreadPoolExecutor(1) as thread:
        cached = thread.submit(cached_latencies_ms, address, seconds)
        figures = load()
    percentiles = statistics.quantiles(cached.result(), n=100)
    print(f"| the disk | {disk:,.0f}/s |")
    print(f"| random loads | {figures} | {figures.rate / disk:.2f} of the disk |")
    print(f"| a cached load beside them | {percentiles[49]:.1f} ms, 99th percentile {percentiles[98]:.1f} ms |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--data-mb", type=int, default=3_000)
    parser.add_argument("--cap-mb", type=int, default=1_000)
    parser.add_argument("--seconds", type=float, default=5)
    given = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the control group has to be removed
    with tempfile.TemporaryDirectory() as name:
        server = Pynori(Path(name) / "data", f"--memory-budget-mb={given.cap_mb // 2}", "--log-level=warn")
        with capped(server.process, given.cap_mb):
            run(server, Path(name), given.data_mb * 1_000_000 // DOCUMENT_BYTES, given.seconds)


if __name__ == "__main__":
    main()
