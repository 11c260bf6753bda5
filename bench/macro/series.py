"""One sensor in Pynori, SQLite and DuckDB: durable appends in batches, bytes on disk, a month's daily averages.

    python bench/macro/series.py [--entries 10000000] [--ravendb URL]

The sensor gives a temperature with two decimal places every ten seconds. Each store gets batches that are ready,
and commits each: servers get JSON over HTTP, SQLite gets tuples and DuckDB gets arrays in this process. Both have a
primary key, since an entry replaces the one of its time.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import sqlite3
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import duckdb
import numpy as np
from harness import seconds
from node import serving

BATCH = 100_000
DAY_MS = 86_400_000
START_MS = 1_577_836_800_000  # 2020-01-01
MONTH = (START_MS + 60 * DAY_MS, START_MS + 91 * DAY_MS - 1)  # March
TABLE = "create table readings (time {} primary key, value double)"
AVERAGES = "select avg(value) from readings where time between ? and ? group by time {0} 86400000 order by min(time)"
QUERY = "from Sensors select timeseries(from Heat between $low and $high group by 1 day select avg())"

Batches = list[tuple[Any, Any]]
Figures = tuple[float, float, list[float]]  # seconds of all appends, of the query, and its result


def figures(append: Callable[[Any], Any], ready: Iterator[Any], averages: Callable[[], list[float]]) -> Figures:
    return sum(seconds(append, each) for each in ready), min(seconds(averages) for _ in range(5)), averages()


def texts(times: Any) -> list[str]:
    return [f"{each}0000Z" for each in np.datetime_as_string(np.array(times, "datetime64[ms]")).tolist()]


def over_http(url: str, batches: Batches, stays: bool = False) -> Figures:
    def call(method: str, path: str, body: Any) -> Any:
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(url + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request) as answer:
            return json.loads(answer.read() or b"null")

    def body(times: Any, values: Any) -> bytes:
        appends = ",".join(map('{{"Timestamp":"{}","Values":[{}]}}'.format, texts(times), values.tolist()))
        command = b'{"Type":"TimeSeries","Id":"sensors/1","TimeSeries":{"Name":"Heat","Appends":[%b]}}'
        return b'{"Commands":[%b]}' % (command % appends.encode())

    def averages() -> list[float]:
        asked = {"Query": QUERY, "QueryParameters": dict(zip(("low", "high"), texts(MONTH), strict=True))}
        return [each["Average"][0] for each in call("POST", f"{db}/queries", asked)["Results"][0]["Results"]]

    db = "/databases/series-bench"
    call("PUT", "/admin/databases", {"DatabaseName": "series-bench"})
    try:
        call("PUT", f"{db}/docs?id=sensors/1", {"@metadata": {"@collection": "Sensors"}})
        return figures(lambda each: call("POST", f"{db}/bulk_docs", each), (body(*each) for each in batches), averages)
    finally:
        if not stays:
            call("DELETE", "/admin/databases", {"DatabaseNames": ["series-bench"], "HardDelete": True})


def in_pynori(folder: Path, batches: Batches, url: str) -> Figures:
    with serving([f"--url={url}", f"--data-dir={folder}"]) as node:
        return over_http(node.url, batches, stays=True)


def in_sqlite(folder: Path, batches: Batches) -> Figures:
    with contextlib.closing(sqlite3.connect(folder / "data")) as db:
        db.executescript(f"pragma journal_mode=wal; pragma synchronous=full; {TABLE.format('integer')}")

        def append(rows: list[tuple[int, float]]) -> None:
            with db:
                db.executemany("insert or replace into readings values (?, ?)", rows)

        ready = (list(zip(times.tolist(), values.tolist(), strict=True)) for times, values in batches)
        return figures(append, ready, lambda: [each for (each,) in db.execute(AVERAGES.format("/"), MONTH)])


def in_duckdb(folder: Path, batches: Batches) -> Figures:
    with duckdb.connect(folder / "data") as db:
        db.execute(TABLE.format("bigint"))

        def append(batch: dict[str, Any]) -> None:
            db.execute("insert or replace into readings select * from batch")  # it finds the variable by its name

        ready = ({"time": times, "value": values} for times, values in batches)
        return figures(append, ready, lambda: [row[0] for row in db.execute(AVERAGES.format("//"), MONTH).fetchall()])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--entries", type=int, default=10_000_000)
    parser.add_argument("--url", default="127.0.0.1:0")
    parser.add_argument("--ravendb", help="the URL of a running one")
    given = parser.parse_args()
    times = START_MS + np.arange(given.entries) * 10_000
    values = np.round(20 + np.cumsum(np.random.default_rng(1).normal(0, 0.05, given.entries)), 2)
    batches = [(times[at : at + BATCH], values[at : at + BATCH]) for at in range(0, given.entries, BATCH)]
    expected = values[(times >= MONTH[0]) & (times <= MONTH[1])].reshape(31, -1).mean(axis=1)
    stores: dict[str, Callable[[Path, Batches], Figures]] = {
        "Pynori": lambda folder, batches: in_pynori(folder, batches, given.url),
        "SQLite": in_sqlite,
        "DuckDB": in_duckdb,
    }  # fmt: skip
    if given.ravendb:
        stores["RavenDB"] = lambda _, batches: over_http(given.ravendb, batches)
    for name, run in stores.items():
        with tempfile.TemporaryDirectory() as folder:
            append_s, query_s, averages = run(Path(folder), batches)
            size_bytes = max((each.stat().st_size for each in Path(folder).rglob("data*")), default=0)
        assert np.allclose(averages, expected), name
        size = f"{size_bytes / given.entries:6.2f} bytes an entry in the data file" if size_bytes else ""
        print(f"{name:8} {given.entries / append_s:12,.0f} entries/s   a month {query_s * 1_000:6.1f} ms   {size}")


if __name__ == "__main__":
    main()
