"""How long an index takes to build, and to catch up, as the database grows.

    python bench/macro/indexing.py [--only WORD] [--budget-mb 128] [100000 1000000]

A new server takes the people of steps.py and makes one index at a time. Then indexing stops, a random tenth of the
people get another address and age, and the index catches up. Each step begins on a quiet server. Cells are as in
steps.py: seconds, the server's highest private memory, and the longest read of another connection.
"""

from __future__ import annotations

import argparse
import json
import random
import tempfile
import time
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from queries import Pynori
from steps import NAMES, load, measured, people

from pynori.client.http import HttpClient

MAP = "from p in docs.People select new {{ {} }}".format
REDUCE = "from r in results group r by r.Mail into g select new { Mail = g.Key, Count = g.Sum(x => x.Count) }"
# The clauses of a query that makes an automatic index, or a definition.
INDEXES: dict[str, str | dict[str, Any]] = {
    "one field": "where Age = 1",
    "three fields, one of words": "where Age = 1 and Mail = 'a' and search(Mail, 'a')",
    "a hundred groups": "group by Age select key(), count()",
    "a group for each document": "group by Mail where Mail = 'a' select key(), count()",
    "C#: two fields": {"Maps": [MAP("p.Mail, p.Age")]},
    "C#: two stored fields": {"Maps": [MAP("p.Mail, p.Age")], "Fields": {"__all_fields": {"Storage": "Yes"}}},
    "C#: two fields, one created": {"Maps": [MAP('p.Age, _ = CreateField(p.Age > 50 ? "Old" : "Young", p.Mail)')]},
    "C#: a group for each document": {"Maps": [MAP("p.Mail, Count = 1")], "Reduce": REDUCE},
}


def up_to_date(server: Pynori, index: str | dict[str, Any]) -> str:
    """Make the index if it is not there, and wait for it; returns its name."""
    server.call("POST", "/databases/Shop/admin/indexes/start", b"")
    if isinstance(index, dict):
        server.call("PUT", "/databases/Shop/admin/indexes", {"Indexes": [{"Name": "People", **index}]})
    text = "from index People" if isinstance(index, dict) else f"from People {index}"
    waits = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:10:00"}
    answer = server.call("POST", "/databases/Shop/queries", {"Query": f"{text} limit 1", **waits})
    assert not answer["IsStale"]
    return str(answer["IndexName"])


def settle(server: Pynori) -> None:
    """Wait for the checkpoints of earlier steps, and until their memory is given back."""
    with HttpClient(server.url) as client:
        while b"\npynori_memory_pages_bytes 0.0" not in client.request("GET", "/metrics"):
            time.sleep(0.1)


def changed(command: str, dice: random.Random) -> str:
    made = json.loads(command)
    person = made["Document"]
    person.update(Mail=f"{dice.choice(NAMES)}.{person['Mail']}", Age=dice.randrange(100))
    return json.dumps(made)


def cells(count: int, names: list[str], folder: Path, settings: list[str]) -> dict[str, list[str]]:
    server, commands, dice = Pynori(folder, *settings), people(count), random.Random(4)
    made = {"index": [f"{count:,}: build", "catch up"], "---": ["---", "---"]}
    try:
        server.call("PUT", "/databases/Shop/docs?id=watched", {})
        load(server, commands)
        for name in names:
            wait = partial(up_to_date, server, INDEXES[name])
            settle(server)
            built = measured(server, wait)
            server.call("POST", "/databases/Shop/admin/indexes/stop", b"")
            load(server, [changed(each, dice) for each in dice.sample(commands, count // 10)])
            settle(server)
            made[name] = ["{:.2f} s, {} MB, {:.0f} ms".format(*each) for each in (built, measured(server, wait))]
            server.call("DELETE", f"/databases/Shop/indexes?name={quote(wait())}", b"")
        return made
    finally:
        server.process.terminate()
        server.process.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("counts", nargs="*", type=int, default=[100_000, 1_000_000])
    parser.add_argument("--only", default="", help="indexes with this in their name")
    parser.add_argument("--budget-mb", type=int, help="Memory.BudgetInMb of the server")
    options = parser.parse_args()
    columns, settings = [], [f"--memory-budget-mb={options.budget_mb}"] if options.budget_mb else []
    for count in options.counts:
        with tempfile.TemporaryDirectory() as folder:
            columns.append(cells(count, [name for name in INDEXES if options.only in name], Path(folder), settings))
    for name in columns[0]:
        print("|", " | ".join([name, *(cell for each in columns for cell in each[name])]), "|")


if __name__ == "__main__":
    main()
