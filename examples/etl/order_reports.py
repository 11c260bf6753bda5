"""Reports from orders: ETL keeps two SQL tables up to date, and a report in SQL equals a query of the documents.

    python examples/etl/order_reports.py

It starts a server of its own in memory, and writes to a temporary SQLite file. For PostgreSQL, only `--to` differs.
"""

import sqlite3
import subprocess
import sys
import tempfile
import time
from contextlib import closing

import pynori
from pynori.testing.server import LocalServer

SCRIPT = """
for (const line of this.lines)
    loadTolines({ product: line.product, revenue: line.quantity * line.cents });
loadToorders({ company: load(this.company).name });
"""
TABLES = """
CREATE TABLE orders (id text PRIMARY KEY, company text);
CREATE TABLE lines (order_id text, product text, revenue integer);
CREATE INDEX lines_by_order ON lines (order_id);
"""
REPORT = "SELECT company, sum(revenue) FROM orders JOIN lines ON order_id = id GROUP BY company"


def order(number: int) -> dict:
    lines = [{"product": name, "quantity": number % 5 + 1, "cents": 250} for name in ("tea", "jam")[: number % 2 + 1]]
    return {"company": f"companies/{number % 3}", "lines": lines}


def check(db: pynori.Database, sql: sqlite3.Connection) -> None:
    """Wait until the report equals the sums of the documents."""
    expected: dict[str, int] = {}
    for each in db.query("from Orders"):
        name = db.get(each["company"])["name"]
        expected[name] = expected.get(name, 0) + sum(line["quantity"] * line["cents"] for line in each["lines"])
    deadline = time.monotonic() + 60
    while (report := dict(sql.execute(REPORT))) != expected:
        assert time.monotonic() < deadline, f"the report is {report}, but the documents give {expected}"
        time.sleep(0.05)
    print(report)


def main() -> None:
    with (
        LocalServer() as server,
        tempfile.TemporaryDirectory() as folder,
        closing(sqlite3.connect(f"{folder}/reports.db", timeout=30)) as sql,
        pynori.open(f"{server.url}/Shop") as db,
    ):
        sql.executescript(TABLES)
        for number, name in enumerate(("Acme", "Globex", "Initech")):
            db.put(f"companies/{number}", {"name": name}, collection="Companies")
        for number in range(100):
            db.put(f"orders/{number}", order(number), collection="Orders")

        options = ["--to", f"sqlite:///{folder}/reports.db", "--collection", "Orders", "--script", "-"]
        options += ["--table", "orders:id", "--table", "lines:order_id"]
        command = [sys.executable, "-m", "pynori", "etl", "create", f"{server.url}/Shop", "reports", *options]
        subprocess.run(command, input=SCRIPT, text=True, check=True)
        check(db, sql)

        db.put("orders/1", order(8), collection="Orders")  # its rows are replaced
        db.delete("orders/2")  # its rows are deleted
        check(db, sql)


if __name__ == "__main__":
    main()
