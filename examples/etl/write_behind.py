"""Write-behind: the application stores documents, and ETL keeps the table of a legacy system up to date.

    python examples/etl/write_behind.py

The application neither waits for the table nor fails with it. Rows that the legacy system owns are left alone, and a
document that the table refuses is listed until it is corrected. It starts a server of its own in memory.
"""

import json
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing

import pynori
from pynori.testing.server import LocalServer

SCRIPT = "loadToCUSTOMER({ CUST_NAME: this.last.toUpperCase() + ', ' + this.first, ACTIVE: this.active ? 'Y' : 'N' })"
TABLE = """
CREATE TABLE CUSTOMER (DOC_ID text UNIQUE, CUST_NAME text CHECK (length(CUST_NAME) <= 20), ACTIVE char(1));
INSERT INTO CUSTOMER VALUES (NULL, 'OLD, Otto', 'Y');
"""


def expect(what: str, look: Callable[[], object], expected: object) -> None:
    deadline = time.monotonic() + 60
    while (found := look()) != expected:
        assert time.monotonic() < deadline, f"{what}: expected {expected}, found {found}"
        time.sleep(0.05)
    print(f"{what}: {found}")


def main() -> None:
    def etl(action: str, *options: str, script: str = "") -> str:
        command = [sys.executable, "-m", "pynori", "etl", action, f"{server.url}/Crm", "legacy", *options]
        return subprocess.run(command, input=script, stdout=subprocess.PIPE, text=True, check=True).stdout

    def rows() -> list[tuple[str, str]]:
        return legacy.execute("SELECT CUST_NAME, ACTIVE FROM CUSTOMER ORDER BY 1").fetchall()

    def failed() -> list[str]:
        return [each["DocumentId"] for each in json.loads(etl("failures", "--json"))["failures"]]

    with (
        LocalServer() as server,
        tempfile.TemporaryDirectory() as folder,
        closing(sqlite3.connect(f"{folder}/legacy.db", timeout=30, isolation_level=None)) as legacy,
        pynori.open(f"{server.url}/Crm") as db,
    ):
        legacy.executescript(TABLE)
        target = ("--to", f"sqlite:///{folder}/legacy.db", "--table", "CUSTOMER:DOC_ID")
        etl("create", *target, "--collection", "Customers", "--allow-empty", "--script", "-", script=SCRIPT)
        customers = db.collection("Customers")

        legacy.execute("BEGIN EXCLUSIVE")  # the nightly job of the legacy system locks its table
        customers.put({"first": "Ada", "last": "Byron", "active": True}, id="customers/1")
        customers.put({"first": "Maximiliana", "last": "Featherstonehaugh", "active": False}, id="customers/2")
        legacy.execute("COMMIT")
        expect("after the nightly job", rows, [("BYRON, Ada", "Y"), ("OLD, Otto", "Y")])
        expect("too long for the table", failed, ["customers/2"])

        customers.put({"first": "Max", "last": "Feather", "active": False}, id="customers/2")
        db.delete("customers/1")
        expect("after a correction and a deletion", rows, [("FEATHER, Max", "N"), ("OLD, Otto", "Y")])
        expect("failed documents", failed, [])


if __name__ == "__main__":
    main()
