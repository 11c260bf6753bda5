"""Queries that wait for their indexes, on an encrypted database, with a token that may only read, during backups."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from pynori.security.files import write_private
from pynori.security.keys import Key
from tests.access.conftest import Client, Node, started
from tests.queries.moment_queries import INDEXES
from tests.queries.moments import HttpClient, index_names_of, plain_calls, run_beside_writers
from tests.waiting import wait_until

SEED = 3
OWN = "/databases/own"


class TokenClient(HttpClient):
    """Writes with the server's certificate, and queries with a token."""

    def __init__(self, node: Node, token: str) -> None:
        self._writer = Client(node, node.root.credential)
        self._reader = Client(node, None, token=token)

    def close(self) -> None:
        """Leave the connections to the node, which closes them."""

    def send(self, method: str, target: str, body: Any = None, allowed_status: int = 200) -> Any:
        if target == "/bulk_docs":
            return self._writer.call(method, OWN + target, body, 201)
        return self._reader.call(method, OWN + target, body)


def back_up(node: Node, folder: str) -> None:
    definition = {"BackupType": "Snapshot", "LocalSettings": {"FolderPath": folder}}
    id = node.root.call("POST", f"{OWN}/admin/backup", definition)["OperationId"]

    def status() -> str:
        return node.root.call("GET", f"{OWN}/operations/state?id={id}")["Status"]

    wait_until(lambda: status() != "InProgress")
    assert status() == "Completed"


def test_each_result_is_true_of_one_commit(certificates, tmp_path: Path) -> None:
    master = tmp_path / "master.key"
    write_private(master, Key.generate().text().encode())
    calls = plain_calls(SEED, rounds=1)
    are_calls_done = threading.Event()
    with started(certificates, data_dir=tmp_path / "data", master_key_path=master, backup_root=tmp_path) as node:
        node.root.call("POST", "/admin/secrets?name=own", Key.generate().text().encode(), 201)
        node.create("own", Encrypted=True)
        indexes = [{"Name": name, **INDEXES[name]} for name in index_names_of(calls)]
        node.root.call("PUT", f"{OWN}/admin/indexes", {"Indexes": indexes}, 201)
        token = node.bearer(own="Read").token

        def back_up_repeatedly() -> int:
            count = 0
            while not are_calls_done.is_set():
                count += 1
                back_up(node, f"backup-{count}")
            return count

        with ThreadPoolExecutor(1) as pool:
            backing_up = pool.submit(back_up_repeatedly)
            try:
                history = run_beside_writers(lambda: TokenClient(node, token), calls, SEED)
            finally:
                are_calls_done.set()
        assert backing_up.result() > 0
    assert history.find_wrong_reads() == []
    assert history.count_contended_reads() > 0
