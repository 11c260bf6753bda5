"""Measures loading documents into a folder, and renaming a field of each: `python -m bench.migrations [COUNT]`.

Each phase is a process of its own. Its peak memory is given with and without the mapped pages of the database's files.
"""

import re
import resource
import subprocess
import sys
import tempfile
import threading
import time
from decimal import Decimal
from pathlib import Path

import pynori

SAMPLE_SECONDS = 0.05


def load(db: pynori.Database, count: int) -> None:
    invoices = db.collection("Invoices")
    for start in range(0, count, 10_000):
        numbers = range(start, min(start + 10_000, count))
        invoices.put_many(
            {"number": number, "customer": f"customers/{number % 977}", "total": Decimal(number).scaleb(-2)}
            for number in numbers
        )


def rename_in_engine(db: pynori.Database, count: int) -> None:
    (report,) = db.migrate([pynori.Migration("amount", "Invoices", pynori.Rename("total", "amount"))])
    assert report.changed_count == count


def rename_by_function(db: pynori.Database, count: int) -> None:
    def rename(invoice: pynori.Document) -> None:
        invoice["sum"] = invoice.pop("amount")

    (report,) = db.migrate([pynori.Migration("sum", "Invoices", rename)])
    assert report.changed_count == count


PHASES = {phase.__name__: phase for phase in (load, rename_in_engine, rename_by_function)}


def measure(count: int, phase: str, folder: str) -> None:
    anonymous_kib = [0]

    def sample() -> None:
        while True:
            anonymous_kib.extend(map(int, re.findall(r"RssAnon:\s*(\d+)", Path("/proc/self/status").read_text())))
            time.sleep(SAMPLE_SECONDS)

    threading.Thread(target=sample, daemon=True).start()
    with pynori.open(folder) as db:
        began = time.process_time()
        PHASES[phase](db, count)
    seconds = time.process_time() - began
    peak_kib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    print(f"{phase:20}{seconds:7.2f} CPU s{peak_kib // 1024:6} MB, without files{max(anonymous_kib) // 1024:5} MB")


def main() -> None:
    count = int(sys.argv[1]) if sys.argv[1:] else 1_000_000
    if sys.argv[2:]:
        measure(count, *sys.argv[2:])
        return
    with tempfile.TemporaryDirectory() as folder:
        for phase in PHASES:
            subprocess.run([sys.executable, "-m", "bench.migrations", str(count), phase, f"{folder}/db"], check=True)


if __name__ == "__main__":
    main()
