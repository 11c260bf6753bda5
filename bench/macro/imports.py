"""`pynori import` into a real server: processor time and peak memory of the command, for a file and ten times that.

    python bench/macro/imports.py [--rows 50000] [--against CHECKOUT]

With --against, the command of another built checkout imports the same files in the same run.
"""

import argparse
import csv
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from harness import PYNORI, ROOT, Served

CASES = (("csv", []), ("csv", ["--id-field", "id"]), ("jsonl", []), ("jsonl", ["--id-field", "id"]), ("json", []))


def row(number: int) -> dict[str, Any]:
    return {
        "id": number, "name": f"Zoë Müller {number}", "street": f"{number % 200} Main Street, Flat {number % 9}",
        "zip": f"{number * 7 % 100_000:05}", "price": number % 9_973 / 4, "count": number % 50,
        "paid": number % 3 == 0, "day": f"2024-{number % 12 + 1:02}-{number % 28 + 1:02}",
    }  # fmt: skip


def write(path: Path, count: int) -> None:
    with path.open("w", encoding="utf-8", newline="") as file:
        lines = (json.dumps(row(number), ensure_ascii=False) + "\n" for number in range(count))
        if path.suffix == ".csv":
            csv.writer(file).writerow(row(0))
            csv.writer(file).writerows(row(number).values() for number in range(count))
        elif path.suffix == ".jsonl":
            file.writelines(lines)
        else:
            file.writelines(("," if number else "[") + line for number, line in enumerate(lines))
            file.write("]")


def measure(checkout: Path, url: str, words: list[str]) -> tuple[float, float]:
    """Processor seconds and peak megabytes of one import into a new database."""
    environment = {**os.environ, "PYTHONPATH": f"{checkout}:{checkout / 'ext'}", "PYNORI_URL": url}
    command = [*PYNORI, "import", *words, "--database", "bench", "--create", "--collection", "Rows"]
    with subprocess.Popen(command, cwd=checkout, env=environment, stderr=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        sys.exit(f"failed: {' '.join(command)}")
    subprocess.run([*PYNORI, "database", "delete", "bench", "--url", url], check=True, capture_output=True)
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1_024


def compare(folder: Path, url: str, rows: int, against: Path | None) -> None:
    for form, options in CASES:
        for count in (rows, 10 * rows):
            path = folder / f"{count}.{form}"
            if not path.exists():
                write(path, count)
            seconds, megabytes = measure(ROOT, url, [str(path), *options])
            line = f"{' '.join([form, *options]):20} {count:9} rows {path.stat().st_size / 1e6:5.0f} MB: "
            line += f"{seconds:6.2f} s, {count / seconds:7.0f} rows/s, {megabytes:4.0f} MB of memory"
            if against:
                other, _ = measure(against, url, [str(path), *options])
                line += f"; the other takes {other:.2f} s, {other / seconds:.2f} times as long"
            print(line, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=50_000)
    parser.add_argument("--against", type=lambda text: Path(text).resolve())
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, Served("--data-dir", f"{folder}/data", "--log-level=error") as server:
        compare(Path(folder), server.url, arguments.rows, arguments.against)


if __name__ == "__main__":
    main()
