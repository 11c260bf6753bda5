"""The official Node and .NET clients, each in a process of its own.

Scenarios about the preferred node use Node. The official Python client has no preferred node: it does not recognise
the roles that servers send, and takes turns over all nodes of a database.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

from tests.published import csharp_runner

CSHARP = csharp_runner()
HERE = Path(__file__).resolve().parent


def why_not() -> str:
    """Return the reason why the Node client cannot be used here, or "" if it can."""
    folder = os.environ.get("PYNORI_NODE_MODULES", "")
    if shutil.which("node") is None:
        return "node is not installed"
    if not folder or not (Path(folder) / "ravendb").is_dir():
        return "PYNORI_NODE_MODULES must name the node_modules folder that has it; npm install ravendb@7.2 makes one"
    return ""


class Client:
    """Drives a document store in another process, which reads one JSON command per line and responds to each."""

    def __init__(self, command: list[str | Path], urls: list[str], database: str) -> None:
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._order(open=urls, database=database)

    def save(self, id: str, title: str) -> None:
        self._order(save=id, title=title)

    def load(self, id: str, times: int = 1) -> None:
        """Load a document several times, each time in a new session."""
        self._order(load=id, times=times)

    def close(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        self._process.wait(10)

    def _order(self, **order: Any) -> None:
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.write(json.dumps(order) + "\n")
        self._process.stdin.flush()
        answer = json.loads(self._process.stdout.readline())
        if "error" in answer:
            raise RuntimeError(answer["error"])


def node_client(urls: list[str], database: str) -> Client:
    """Start the Node client, or raise RuntimeError with the reason why it cannot be used."""
    if reason := why_not():
        raise RuntimeError(f"this needs the official Node client: {reason}")
    return Client(["node", HERE / "client.cjs"], urls, database)


def dotnet_client(urls: list[str], database: str) -> Client:
    return Client([CSHARP, HERE / "client.cs"], urls, database)
