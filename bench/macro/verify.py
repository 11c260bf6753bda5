"""`pynori database verify` on a group of three, from the start of the command to its end.

    python bench/macro/verify.py [--documents 1000000] [--size 500]

Three server processes share one machine. The time is set beside that of `pynori database list`, which is the start of
the command and one request, and beside reading the same documents from one node as a stream.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

from harness import document, fetch, free_port, processes, seconds, wait_for
from replication import BATCH, WRITERS, documents, fill

PYNORI = (sys.executable, "-m", "pynori")


def command(*words: str) -> None:
    subprocess.run([*PYNORI, "database", *words], check=True, capture_output=True)


def stream(url: str) -> None:
    with urllib.request.urlopen(f"{url}/databases/db/streams/docs") as response:
        while response.read(1 << 20):
            pass


def make_group(urls: list[str]) -> None:
    for url in urls:
        wait_for("a node", lambda url=url: fetch("GET", f"{url}/build/version"))
    fetch("PUT", f"{urls[0]}/admin/databases?name=first&replicationFactor=1", {"DatabaseName": "first"})
    for url in urls[1:]:
        fetch("PUT", f"{urls[0]}/admin/cluster/node?url={url}")
        wait_for(
            "a member",
            lambda url=url: url in fetch("GET", f"{urls[0]}/cluster/topology")["Topology"]["Members"].values(),
        )
    multi_master = {"Settings": {"Replication.Consistency": "Eventual"}}
    fetch("PUT", f"{urls[0]}/admin/databases?name=db&replicationFactor=3", multi_master)


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--documents", type=int, default=1_000_000)
    arguments.add_argument("--size", type=int, default=500, help="bytes of a document's JSON")
    given = arguments.parse_args()
    count = given.documents - given.documents % (BATCH * WRITERS)
    urls = [f"http://127.0.0.{node}:{free_port()}" for node in (1, 2, 3)]
    with tempfile.TemporaryDirectory(prefix="pynori-bench-") as name:
        folders = [str(Path(name) / str(number)) for number in range(len(urls))]
        servers = [[*PYNORI, "serve", "--url", url, "--data-dir", at] for url, at in zip(urls, folders, strict=True)]
        with processes(servers):
            make_group(urls)
            fill(urls[0], "db", count, document(given.size))
            wait_for("all documents everywhere", lambda: all(documents(url, "db") >= count for url in urls))
            idle = min(seconds(command, "list", "--url", urls[0]) for _ in range(3))
            first, *later = (seconds(command, "verify", "db", "--url", urls[0]) for _ in range(3))
            streamed = seconds(stream, urls[0])
    print(f"{count:,} documents of {given.size} bytes on three members: verify {first:.2f} s, again {min(later):.2f} s")
    print(f"a command without work {idle:.2f} s; one stream of them {streamed:.2f} s; ratio {first / streamed:.2f}")


if __name__ == "__main__":
    main()
