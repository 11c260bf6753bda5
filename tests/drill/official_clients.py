"""`ci/soak clients`: the drill of strong databases, in which RavenDB's Python and Node.js clients take part too.

They work on the same keys as `pynori.open` and plain HTTP, in an unsharded and in a sharded database.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from ravendb import DocumentStore

from pynori.cli.drill import report
from pynori.drill.callers import Accounts, Libraries
from pynori.drill.run import Drill
from tests.planting import ROOT
from tests.soak_seeds import first_seed, make_parser, move_on
from tests.system.official.node import install_client

FAULTS = ("kill", "freeze", "partition", "one-way")
WORKLOADS = ("strong", "shards")


class PythonClient:
    failures: tuple[type[Exception], ...] = (Exception,)  # Its errors have no common class.
    guards_reads = False

    def __init__(self, urls: list[str], database: str) -> None:
        self._store = DocumentStore(urls, database)
        self._store.conventions.use_optimistic_concurrency = True
        self._store.initialize()

    def load(self, ids: Sequence[str]) -> Accounts:
        with self._store.open_session() as session:
            return dict.fromkeys(ids) | dict(session.load(list(ids), dict))

    def query(self, text: str) -> list[dict[str, Any]]:
        with self._store.open_session() as session:
            return list(session.advanced.raw_query(text, dict).wait_for_non_stale_results())

    def count(self, collection: str) -> int:
        with self._store.open_session() as session:
            return int(session.query_collection(collection, dict).count())

    def update(self, ids: Sequence[str], change: Callable[[Accounts], None]) -> None:
        with self._store.open_session() as session:
            change(dict.fromkeys(ids) | dict(session.load(list(ids), dict)))
            session.save_changes()

    def close(self) -> None:
        self._store.close()


class NodeFailure(Exception):
    """The Node.js client has thrown an error."""


class NodeClient:
    failures: tuple[type[Exception], ...] = (NodeFailure,)
    guards_reads = False

    def __init__(self, modules: Path, urls: list[str], database: str) -> None:
        command = ["node", str(Path(__file__).with_name("official_client.cjs")), str(modules), database, *urls]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.count("Accounts")  # The round begins when the process has started.

    def _order(self, name: str, argument: object) -> Any:
        assert self._process.stdin is not None and self._process.stdout is not None
        print(json.dumps([name, argument]), file=self._process.stdin, flush=True)
        response = json.loads(self._process.stdout.readline())
        if "error" in response:
            raise NodeFailure(response["error"])
        return response["result"]

    def load(self, ids: Sequence[str]) -> Accounts:
        return dict(self._order("load", ids))

    def query(self, text: str) -> list[dict[str, Any]]:
        return list(self._order("query", text))

    def count(self, collection: str) -> int:
        return int(self._order("count", collection))

    def update(self, ids: Sequence[str], change: Callable[[Accounts], None]) -> None:
        accounts = self.load(ids)
        change(accounts)
        self._order("save", accounts)

    def close(self) -> None:
        self._process.communicate()


def official_libraries(node_modules: Path) -> Libraries:
    return {"RavenDB's Python client": PythonClient, "RavenDB's Node.js client": partial(NodeClient, node_modules)}


def main() -> int:
    parser = make_parser(__doc__)
    parser.add_argument("--healthy", action="store_true", help="inject no faults")
    given = parser.parse_args()
    seed = first_seed("clients") if given.seed is None else given.seed
    cache = ROOT / ".pytest_cache/d/node-client"
    cache.mkdir(parents=True, exist_ok=True)
    libraries = official_libraries(install_client(cache))
    drill = Drill(seed, 60 * given.minutes, 3, () if given.healthy else FAULTS, WORKLOADS, False, print, libraries)
    folder = Path(tempfile.mkdtemp(prefix="pynori-drill-"))
    outcome = drill.run(folder)
    report(drill, outcome)
    move_on("clients", seed, seed + 1)
    if outcome.problems:
        print(f"seed {seed} has failed. Logs and files: {folder}")
        return 1
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
