"""Imports and exports of dumps beside RavenDB: the same file into both servers in turn, as ratios of one run.

    python bench/macro/dumps.py [--ravendb COMMAND] [--count 200000] [--rounds 3] [WORD...]

COMMAND is as in beside_ravendb.py. Words choose the files whose names hold one of them. Rows show medians.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import random
import shlex
import statistics
import sys
import tempfile
import time
from array import array
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import requests
from beside_ravendb import Server, print_row

from pynori.documents.series.reads import Chunk
from pynori.documents.series.times import time_of, time_text
from pynori.documents.uploads import Upload
from pynori.dumps.segments import segments_of
from pynori.limits import QUERY_NEIGHBOUR_MS
from pynori.runtime.files.zstd import zstd

DATABASE_ID = "A" * 22
MOMENT = "2026-01-01T00:00:00.0000000Z"
dice = random.Random(1)


def text(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def order(number: int, **metadata: Any) -> bytes:
    """About 500 bytes."""
    lines = [{"product": f"products/{dice.randrange(9_999)}", "price": dice.randrange(9_999) / 100} for _ in range(6)]
    stated = {"collection": "Orders", "id": f"orders/{number}", "last-modified": MOMENT}
    stated |= {"change-vector": f"A:{number + 1}-{DATABASE_ID}", **metadata}
    return text(
        {"note": dice.randbytes(30).hex(), "lines": lines, "@metadata": {f"@{k}": v for k, v in stated.items()}}
    )


def with_attachment(number: int) -> bytes:
    content, data = Upload.of(dice.randbytes(20_000))
    named = {"Hash": content.hash, "Size": content.size_bytes}
    head = text({"@metadata": {"@export-type": "Attachment"}, **named, "Tag": "scan"})
    listed = [{"Name": "scan", "ContentType": "", **named}]
    return head + data + b"," + order(number, flags="HasAttachments", attachments=listed)


def counter(number: int) -> bytes:
    values = {"@dbIds": [DATABASE_ID], "@names": {"views": "Views"}, "@vals": {"views": [number, 1]}}
    return text({"DocId": f"orders/{number}", "ChangeVector": f"A:1-{DATABASE_ID}", "Values": values})


def segments(series_count: int, entries: int) -> Iterator[bytes]:
    times = range(time_of(MOMENT), time_of(MOMENT) + 1_000 * entries, 1_000)
    chunk = Chunk(times, [array("d", [dice.randrange(400) / 10 for _ in times])], [None] * entries, False)
    for number in range(series_count):
        place = {
            "DocId": f"orders/{number}",
            "Name": "Heat",
            "Collection": "Orders",
            "ChangeVector": f"A:1-{DATABASE_ID}",
        }
        for baseline, data in segments_of(chunk, print):
            yield text({"@raven-data": place | {"Baseline": time_text(baseline)}, "@raven-blob-size": len(data)}) + data


def files(count: int) -> dict[str, dict[str, Iterable[bytes]]]:
    some = range(count // 10)
    return {
        f"{count:,} documents": {"Docs": map(order, range(count))},
        f"{count // 100:,} attachments of 20 KB": {"Docs": map(with_attachment, range(count // 100))},
        f"{len(some):,} revisions": {"RevisionDocuments": (order(n, flags="HasRevisions, Revision") for n in some)},
        f"{len(some):,} counters": {"Docs": map(order, some), "CounterGroups": map(counter, some)},
        f"{count * 5:,} entries of series": {"Docs": map(order, range(100)), "TimeSeries": segments(100, count // 20)},
    }


def seconds(server: Server, dump: bytes) -> tuple[float, float]:
    """Of the import, and of the export."""
    url = f"http://{server.address}/databases/{server.database}/smuggler/import"
    began = time.perf_counter()
    result = requests.post(url, files={"importOptions": (None, "{}"), "file": dump}).json()
    imported = time.perf_counter()
    exported = server.call("POST", "/smuggler/export?operationId=1000", {})
    if result.get("LeftOut") or "Error" in result or len(exported) < len(dump) // 4:
        raise SystemExit(f"{url}: {result}")
    return imported - began, time.perf_counter() - imported


def one_round(servers: list[Server], dump: bytes) -> list[tuple[float, float]]:
    for server in servers:
        server.begin_anew(f"Dump{dice.randrange(2**32)}")
        server.call("GET", "/stats")
    time.sleep(QUERY_NEIGHBOUR_MS / 1_000)  # until then Pynori slows uploads, for the sake of the last round's database
    return [seconds(server, dump) for server in servers]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", default=[""])
    parser.add_argument("--ravendb", type=shlex.split, metavar="COMMAND")
    parser.add_argument("--count", type=int, default=200_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    commands = filter(None, ([sys.executable, "-m", "pynori", "serve", "--log-level=warn"], options.ravendb))
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        servers = [Server(command, Path(folder, str(index)), stack) for index, command in enumerate(commands)]
        for name, sections in files(options.count).items():
            if not any(word in name for word in options.words):
                continue
            joined = b"".join(b",%b:[%b]" % (text(section), b",".join(each)) for section, each in sections.items())
            dump = zstd.compress(b'{"BuildVersion":72000%b}' % joined, 1)
            rounds = [one_round(servers, dump) for _ in range(options.rounds)]
            for index, verb in enumerate(("import", "export")):
                medians = [statistics.median(each[index] for each in own) for own in zip(*rounds, strict=True)]
                print_row(f"{verb}, {name}", [f"{each:.2f} s" for each in medians], medians[-1] / medians[0])
        sizes = [server.memory_mb("VmHWM") for server in servers]
        print_row("most memory, with mapped files", [f"{each:,} MB" for each in sizes], sizes[-1] / sizes[0])


if __name__ == "__main__":
    main()
