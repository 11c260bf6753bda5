"""What the blueprints share: nodes on loopback in a temporary folder, and commands that are shown as they run."""

from __future__ import annotations

import contextlib
import json
import shlex
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

from pynori.errors import PynoriError

PYNORI = [sys.executable, "-m", "pynori"]
PATIENCE_S = 120
_port_holders: list[socket.socket] = []


def run(*arguments: object) -> str:
    """Runs a `pynori` command, and returns its output."""
    words = list(map(str, arguments))
    print("$ pynori", shlex.join(words), flush=True)
    return subprocess.run([*PYNORI, *words], stdout=subprocess.PIPE, text=True, check=True).stdout


def wait_until(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, PynoriError):
            if holds():
                print("ok:", what, flush=True)
                return
        time.sleep(0.1)
    sys.exit(f"FAILED: {what}")


def free_address() -> str:
    """Returns an address on which a server can listen. The system gives its port to no other program meanwhile."""
    holder = socket.socket()
    holder.bind(("127.0.0.1", 0))
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    _port_holders.append(holder)
    return f"127.0.0.1:{holder.getsockname()[1]}"


class Node:
    def __init__(self, folder: Path) -> None:
        self.folder, self.address = folder, free_address()
        self.url = f"http://{self.address}"
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, *settings: str) -> None:
        words = ["serve", f"--url={self.url}", f"--data-dir={self.folder}", *settings]
        print("$ pynori", shlex.join(words), "&", flush=True)
        self._process = subprocess.Popen([*PYNORI, *words, "--log-level=error"], stdout=subprocess.DEVNULL)

    def wait(self) -> None:
        wait_until(f"{self.folder.name} is ready", lambda: urllib.request.urlopen(f"{self.url}/readyz").read())

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()


def has_document(node: Node, database: str, id: str) -> bool:
    """Asks this very node, where a client would choose one."""
    return bool(json.load(urllib.request.urlopen(f"{node.url}/databases/{database}/docs?id={id}"))["Results"][0])


@contextlib.contextmanager
def nodes(*names: str) -> Iterator[list[Node]]:
    with tempfile.TemporaryDirectory() as folder:
        made = [Node(Path(folder, name)) for name in names]
        try:
            yield made
        finally:
            for each in made:
                each.kill()
