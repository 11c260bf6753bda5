"""A server backs up and restores beside writers, and is killed at random moments, as is a `pynori restore`.

Each writer numbers its transactions, and a number decides what a transaction does. So the numbers in a restored
database say what all of it must be. They must also lie between what was acknowledged before its backup and after it.
"""

import base64
import contextlib
import itertools
import json
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from pynori_core.tools import check

import pynori
from pynori.backup.chains import restore_points
from pynori.backup.destinations import Folder
from pynori.client.http import HttpClient, ServerNotReachable
from pynori.drill.launcher import LaunchedServer
from tests import soak_seeds

# "plain" only writes documents. "carrying" also increments a counter in each transaction. "agreed" uses cluster-wide
# transactions, each of which also adds a compare-exchange value.
WRITERS = ("plain", "carrying", "agreed")
WAIT_SECONDS_MAX = 120
ITEMS = {"@metadata": {"@collection": "Items"}}
INDEX = {"Name": "ByNumber", "Maps": ["from i in docs.Items select new { i.N }"]}


def changes(writer: str, number: int) -> dict[str, dict[str, Any] | None]:
    """Return the documents that a writer's transaction puts, by id. None stands for a deletion."""
    dice = random.Random(f"{writer}{number}")
    text = base64.b64encode(dice.randbytes(dice.choice((10, 600, 30_000)))).decode()
    document = {"N": number, "Text": text}
    return {f"{writer}/{id}": document if dice.random() < 0.7 else None for id in dice.sample(range(300), 6)}


def check_history(documents: dict[str, Any]) -> dict[str, int]:
    """Assert that the documents show a single moment, and return the number of each writer's last transaction.

    A writer's *head* is the document that has its name as the id. It holds that number, and in `Seen` the numbers that
    all writers had got acknowledged before that transaction. The heads are removed from `documents`.
    """
    heads = {writer: documents.pop(writer) for writer in WRITERS}
    expected: dict[str, Any] = {}
    for writer, head in heads.items():
        assert all(seen <= heads[other]["Number"] for other, seen in head["Seen"].items()), heads
        for number in range(1, head["Number"] + 1):
            expected |= changes(writer, number)
    actual = {id: {"N": each["N"], "Text": each["Text"]} for id, each in documents.items()}
    assert actual == {id: each for id, each in expected.items() if each}, f"not the moment of {heads}"
    return {writer: head["Number"] for writer, head in heads.items()}


def operate(client: HttpClient, owner: str, path: str, body: dict[str, Any]) -> dict[str, Any]:
    """Start an operation and wait for its result. `owner` is the path of a database, or "" for the server."""
    id = client.call("POST", owner + path, body)["OperationId"]
    while (state := client.get_json(f"{owner}/operations/state?id={id}"))["Status"] == "InProgress":
        time.sleep(0.01)
    assert state["Status"] == "Completed", state
    return state["Result"]


class Soak:
    def __init__(self, seed: int, folder: Path) -> None:
        self.dice, self.folder, self.url = random.Random(seed), folder, ""
        self.acknowledged = dict.fromkeys(WRITERS, 0)
        # For each backup file, the numbers that were acknowledged before the backup began and after it ended.
        self.bounds: dict[str, tuple[dict[str, int], dict[str, int]]] = {}
        self.begun: dict[str, str] = {}  # the file of each restore, by database
        self.completed: set[str] = set()
        self.numbers = itertools.count()
        self.compared = 0

    @contextlib.contextmanager
    def process(self, *words: str) -> Iterator[subprocess.Popen[str]]:
        command = [sys.executable, "-m", "pynori", *words]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, kills: int) -> None:
        """Start the server and kill it under load, `kills` times. Each restart checks what the kill has left."""
        for life in range(kills + 1):
            options = ("--url=127.0.0.1:0", f"--data-dir={self.folder}/data", "--log-level=error")
            server = LaunchedServer(*options, stderr=subprocess.DEVNULL)
            with ThreadPoolExecutor(len(WRITERS) + 2) as threads, server:
                self.url = server.url
                with HttpClient(self.url, WAIT_SECONDS_MAX * 1_000) as client:
                    self.review(client) if life else self.begin(client)
                if life == kills:
                    return
                steps = [*(partial(self.write, writer) for writer in WRITERS), self.back_up, self.restore]
                running = [threads.submit(self.until_killed, step) for step in steps]
                with self.process("restore", f"{self.folder}/backups", f"{self.folder}/folder{life}"):
                    time.sleep(self.dice.uniform(0.2, 2))
            for each in running:
                each.result()
            self.review_folder(self.folder / f"folder{life}")

    def until_killed(self, step: Callable[[HttpClient], None]) -> None:
        with contextlib.suppress(ServerNotReachable), HttpClient(self.url, WAIT_SECONDS_MAX * 1_000) as client:
            while True:
                step(client)

    def begin(self, client: HttpClient) -> None:
        record = {"DatabaseName": "db", "Revisions": {"Default": {"MinimumRevisionsToKeep": 2}}}
        client.call("PUT", "/admin/databases", record)
        client.call("PUT", "/databases/db/admin/indexes", {"Indexes": [INDEX]})
        for writer in WRITERS:
            self.write(writer, client)
        self.back_up(client)

    def write(self, writer: str, client: HttpClient) -> None:
        number = self.acknowledged[writer] + 1
        commands = [{"Type": "PUT", "Id": writer, "Document": {"Number": number, "Seen": dict(self.acknowledged)}}]
        for id, each in changes(writer, number).items():
            commands.append({"Id": id} | ({"Type": "PUT", "Document": each | ITEMS} if each else {"Type": "DELETE"}))
        if writer == "carrying":
            counted = {"DocumentId": writer, "Operations": [{"Type": "Increment", "CounterName": "n", "Delta": 1}]}
            commands.append({"Type": "Counters", "Id": writer, "Counters": counted})
        if writer == "agreed":
            commands.append({"Type": "CompareExchangePUT", "Id": f"n/{number}", "Index": 0, "Document": {"Object": 1}})
        body = {"Commands": commands, "TransactionMode": "ClusterWide" if writer == "agreed" else "SingleNode"}
        client.call("POST", "/databases/db/bulk_docs?disableAtomicDocumentWrites=true", body)
        self.acknowledged[writer] = number

    def back_up(self, client: HttpClient) -> None:
        before, place = dict(self.acknowledged), {"FolderPath": f"{self.folder}/backups"}
        kind, is_incremental = self.dice.choice(("Backup", "Snapshot")), self.dice.random() < 0.7
        body = {"BackupType": kind, "Incremental": is_incremental, "LocalSettings": place}
        result = operate(client, "/databases/db", "/admin/backup", body)
        self.bounds.setdefault(result["LocalBackup"]["FileName"], (before, dict(self.acknowledged)))

    def restore(self, client: HttpClient, among_newest: int = 8) -> None:
        points, name = restore_points(Folder(self.folder / "backups")), f"restored{next(self.numbers)}"
        assert not any(each.error for each in points), points
        point = self.dice.choice(points[:among_newest])
        self.begun[name] = Path(point.file_name).name
        body = {"DatabaseName": name, "BackupLocation": point.location, "LastFileNameToRestore": point.file_name}
        operate(client, "", "/admin/restore/database", body)
        self.completed.add(name)

    def review(self, client: HttpClient) -> None:
        """After a kill each database is whole or gone, and the newest file can be restored."""
        self.acknowledged = self.compare(client, "db")
        self.restore(client, among_newest=1)
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            disabled_by_name = {each["Name"]: each["Disabled"] for each in client.get_json("/databases")["Databases"]}
            folders = {each.name for each in self.folder.glob("data/Databases/*")}
            if not any(disabled_by_name.values()) and folders == set(disabled_by_name):
                break
            assert time.monotonic() < deadline, f"half a database stays: {disabled_by_name}, {folders}"
            time.sleep(0.02)
        assert self.completed <= set(disabled_by_name)
        for name in disabled_by_name.keys() - {"db"}:
            numbers = self.compare(client, name)
            before, after = self.bounds.get(self.begun[name], (numbers, numbers))
            # The backup may hold one more transaction, which was committed but not yet acknowledged.
            assert all(before[each] <= numbers[each] <= after[each] + 1 for each in WRITERS), (before, numbers, after)
            client.call("DELETE", "/admin/databases", {"DatabaseNames": [name], "HardDelete": True})
            self.compared += 1
        self.completed.clear()

    def compare(self, client: HttpClient, name: str) -> dict[str, int]:
        """Check a database against the writers' transactions, and return the number of each writer's last one."""
        path = f"/databases/{name}"
        documents = {each["@metadata"]["@id"]: each for each in client.get_json(f"{path}/streams/docs")["Results"]}
        numbers = check_history(documents)
        assert client.get_json(f"{path}/counters?docId=carrying")["Counters"][0]["TotalValue"] == numbers["carrying"]
        assert client.get_json(f"{path}/stats/detailed")["CountOfCompareExchange"] == numbers["agreed"]
        least = numbers["agreed"] // 2
        query = {"Query": f"from index ByNumber where N >= {least} limit 0", "WaitForNonStaleResults": True}
        indexed = client.call("POST", f"{path}/queries", query)["TotalResults"]
        assert indexed == sum(each["N"] >= least for each in documents.values())
        return numbers

    def review_folder(self, folder: Path) -> None:
        if folder.exists():
            assert check(folder) == []
            with pynori.open(folder) as database, contextlib.closing(database.backend.snapshot()) as snapshot:
                check_history({each.id: json.loads(each.json) for each in snapshot.by_prefix("")})
            self.compared += 1


def main() -> None:
    asked = soak_seeds.asked(__doc__)
    first, deadline = asked.seed or soak_seeds.first_seed("backups"), time.monotonic() + asked.minutes * 60
    for seed in itertools.count(first):
        print(f"seed {seed}", end=": ", flush=True)
        with tempfile.TemporaryDirectory() as folder:
            soak = Soak(seed, Path(folder))
            soak.run(kills=6)
        print(f"{len(soak.bounds)} backups, {soak.compared} restored databases compared, {soak.acknowledged}")
        soak_seeds.move_on("backups", first, seed + 1)
        if asked.seed or time.monotonic() > deadline:
            return


if __name__ == "__main__":
    main()
