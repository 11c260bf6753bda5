"""Makes the golden installation of a release: python -m tests.compat.make_installations RELEASE PYTHON.

PYTHON is an interpreter that has that release installed. The archive has what a user of it may have: the data directory
of a server and two embedded folders, all as a kill leaves them, a backup, a dump, and a key-value snapshot. Its
`truth.json` has the server's own responses. Do not make the files of a release again.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

from pynori.drill.launcher import LaunchedServer
from tests.compat.make_indexes import DEFINITIONS, OF_THE_PROCESS, documents
from tests.encrypted import KEY
from tests.ports import free_port
from tests.servers import ANY_PORT_URL

HERE = Path(__file__).resolve().parent / "installations"
RELEASES = ("preview", "0.1.0", "0.2.0", "0.3.0", "0.4.0")
SHOP = "/databases/Shop"
DOCUMENTS = documents() | {"towns/İzmir": {"Name": "İzmir", "@metadata": {"@collection": "Towns"}}}
ENCRYPTED_DOCUMENTS = {id: DOCUMENTS[id] for id in ("orders/1", "towns/İzmir")}  # few, since they do not compress
INDEXES = [definition for definition in DEFINITIONS if definition["Name"] in ("Orders/ByLines", "Sales")]
QUERIES = (
    "from Companies where Founded between 1990 and 1994 order by Founded as long desc",
    "from index 'Orders/ByLines' where CompanyName = 'company 2' and Product = 'P2' order by id()",
    "from index 'Sales' where Count > 3 order by Product",
)
# What is read from a server, by the first release that has it.
READS = {
    "preview": (f"{SHOP}/docs?startsWith=", f"{SHOP}/docs?id=towns/%C4%B0zmir", f"{SHOP}/cmpxchg?key=lock"),
    "0.1.0": (
        f"{SHOP}/counters?docId=orders/1",
        f"{SHOP}/timeseries?docId=orders/1&name=Speed",
        f"{SHOP}/attachments?id=orders/1&name=note.json",
        f"{SHOP}/revisions?id=companies/1",
    ),
    "0.2.0": (f"{SHOP}/subscriptions", "/kv/greeting"),
    "0.3.0": ("/databases/Split/docs?id=orders/1&id=orders/2&id=orders/3",),
}

# Runs in the release. Its arguments are a folder, and a file with the input.
EMBEDDED_PROGRAM = """
import json, os, sys, pynori
given = json.load(open(sys.argv[2]))
db = pynori.open(sys.argv[1], **given["options"])
for id, document in given["documents"].items():
    db.put(id, document)
for index in given["indexes"]:
    db.put_index(index["Name"], *index["Maps"], reduce=index.get("Reduce"), fields=index.get("Fields"))
for query in given["queries"]:
    list(db.query(query))
db.put("gone/1", {})
db.delete("gone/1")
os._exit(0)
"""


def has_features_of(first_release: str, release: str) -> bool:
    return RELEASES.index(release) >= RELEASES.index(first_release)


def ask(url: str, method: str, target: str, body: Any = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(url + target, data, method=method), timeout=60) as response:
        return json.loads(response.read() or "null")


def observe(url: str, release: str) -> dict[str, Any]:
    """Return the responses of a server to the reads and queries that a release knows."""
    targets = [target for first, targets in READS.items() if has_features_of(first, release) for target in targets]
    responses = {target: ask(url, "GET", target) for target in targets}
    for query in QUERIES:
        request = {"Query": query, "WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:00:50"}
        results = ask(url, "POST", f"{SHOP}/queries", request)["Results"]
        responses[query] = [result.pop("@metadata", {}).get("@id") or result for result in results]
    return responses


class Release:
    """Runs the programs of a release in the folder `place`."""

    def __init__(self, name: str, python: str, place: Path) -> None:
        self.name = name
        self.python = python
        self.place = place

    def has_features_of(self, first_release: str) -> bool:
        return has_features_of(first_release, self.name)

    def run(self, *words: str) -> None:
        subprocess.run([self.python, "-m", "pynori", *words], cwd=self.place, check=True)

    def make_folder(self, name: str, documents: dict[str, Any], **options: str) -> None:
        given = {"options": options, "documents": documents, "indexes": [], "queries": []}
        if self.has_features_of("0.1.0") and not options:
            given |= {"indexes": INDEXES, "queries": QUERIES}
        (self.place / "input.json").write_text(json.dumps(given))
        subprocess.run([self.python, "-c", EMBEDDED_PROGRAM, name, "input.json"], cwd=self.place, check=True)

    def make_data_directory(self) -> None:
        options = ["--url", ANY_PORT_URL, "--data-dir", "data"]
        if self.has_features_of("0.2.0"):
            options += ["--rpc-addr", f"127.0.0.1:{free_port()}"]
        with LaunchedServer(*options, command=[self.python, "-m", "pynori", "serve"], cwd=self.place) as server:
            self._fill(server.url)
            if self.has_features_of("0.1.0"):
                self._add_extensions(server.url)
                self.run("backup", f"{server.url}/Shop", str(self.place / "backups"))
                self.run("export", "--url", server.url, "--database", "Shop", "--output", "shop.ravendbdump")
            if self.has_features_of("0.2.0"):
                ask(server.url, "PUT", f"{SHOP}/subscriptions", {"Name": "orders", "Query": "from Orders"})
                ask(server.url, "PUT", "/kv/greeting", "hello")
                self.run("shard", "snapshot", str(self.place / "snapshots"), "--url", server.url)
            if self.has_features_of("0.3.0"):
                self.run("database", "create", "Split", "--shards", "2", "--url", server.url)
                for id in ("orders/1", "orders/2", "orders/3"):
                    ask(server.url, "PUT", f"/databases/Split/docs?id={id}", DOCUMENTS[id])
            (self.place / "truth.json").write_text(json.dumps(observe(server.url, self.name)))

    def _fill(self, url: str) -> None:
        ask(url, "PUT", "/admin/databases?name=Shop", {"DatabaseName": "Shop"})
        commands = [{"Type": "PUT", "Id": id, "Document": document} for id, document in DOCUMENTS.items()]
        ask(url, "POST", f"{SHOP}/bulk_docs", {"Commands": commands})
        ask(url, "PUT", f"{SHOP}/docs?id=gone/1", {})
        ask(url, "DELETE", f"{SHOP}/docs?id=gone/1")
        ask(url, "PUT", f"{SHOP}/admin/indexes", {"Indexes": INDEXES})
        ask(url, "PUT", f"{SHOP}/cmpxchg?key=lock&index=0", {"Object": "held"})

    def _add_extensions(self, url: str) -> None:
        increment = {"CounterName": "Views", "Type": "Increment", "Delta": 7}
        ask(url, "POST", f"{SHOP}/counters", {"Documents": [{"DocumentId": "orders/1", "Operations": [increment]}]})
        entry = {"Timestamp": "2024-05-01T00:00:00.0000000Z", "Values": [1.5], "Tag": None}
        ask(url, "POST", f"{SHOP}/timeseries?docId=orders/1", {"Name": "Speed", "Appends": [entry]})
        ask(url, "PUT", f"{SHOP}/attachments?id=orders/1&name=note.json", {"note": "fragile"})
        ask(url, "POST", f"{SHOP}/admin/revisions/config", {"Default": {"Disabled": False}})
        ask(url, "PUT", f"{SHOP}/docs?id=companies/1", DOCUMENTS["companies/1"])


def make(release: Release) -> None:
    release.make_data_directory()
    release.make_folder("folder", DOCUMENTS)
    if release.has_features_of("0.1.0"):
        release.make_folder("encrypted", ENCRYPTED_DOCUMENTS, key=KEY.text())
    (release.place / "input.json").unlink()
    HERE.mkdir(exist_ok=True)
    with tarfile.open(HERE / f"{release.name}.tar.xz", "x:xz") as archive:
        for path in sorted(release.place.iterdir()):
            archive.add(
                path, path.name, filter=lambda entry: None if Path(entry.name).name in OF_THE_PROCESS else entry
            )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        make(Release(sys.argv[1], sys.argv[2], Path(temporary)))
