"""Tools of the fault tests: the preloaded shim, small volumes, and a server on them.

A tool that is missing skips the test with a warning and a printed line; with PYNORI_FAULT_TOOLS=required it fails.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import urllib.error
import urllib.request
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn

import pytest

from pynori.drill.launcher import LaunchedServer
from tests.servers import ANY_PORT_URL, ROOT
from tests.waiting import wait_until

SHIM_SOURCE = Path(__file__).with_name("fault_shim.c")
MKFS = shutil.which("mkfs.ext4") or "/usr/sbin/mkfs.ext4"


def missing(what: str) -> NoReturn:
    """Skip the test because the machine lacks `what`, or fail it if PYNORI_FAULT_TOOLS is "required"."""
    text = f"NOT TESTED, this machine does not allow it: {what}"
    if os.environ.get("PYNORI_FAULT_TOOLS") == "required":
        pytest.fail(text)
    print(text, file=sys.stderr)
    warnings.warn(text, stacklevel=2)
    pytest.skip(text)


def build_shim(folder: Path, source: Path = SHIM_SOURCE) -> Path:
    """Compile a library for LD_PRELOAD, and return its path. The default one injects disk and memory faults."""
    target = folder / f"{source.stem}.so"
    compiler = shutil.which("gcc") or shutil.which("cc")
    if sys.platform != "linux" or compiler is None:
        missing("a C compiler and glibc, for the preloaded shim")
    command = [compiler, "-O1", "-shared", "-fPIC", "-o", str(target), str(source), "-ldl"]
    built = subprocess.run(command, capture_output=True, text=True)
    if built.returncode:
        missing(f"the shim does not compile: {built.stderr[:300]}")
    return target


class Volume:
    """An ext4 of its own on a loop device, mounted at `path`."""

    def __init__(self, folder: Path, size_mb: int, options: str = "") -> None:
        self.image = folder / "volume.img"
        self.path = folder / "volume"
        self.options = options
        self.path.mkdir()
        with self.image.open("wb") as file:
            file.truncate(size_mb << 20)
        result = subprocess.run([MKFS, "-q", "-F", "-m", "0", str(self.image)], capture_output=True, text=True)
        if result.returncode:
            raise OSError(result.stderr)
        self.mount()

    def mount(self) -> None:
        options = "loop" + ("," + self.options if self.options else "")
        done = subprocess.run(
            ["mount", "-o", options, str(self.image), str(self.path)], capture_output=True, text=True, timeout=60
        )
        if done.returncode:
            raise OSError(done.stderr)

    def unmount(self) -> None:
        subprocess.run(["umount", str(self.path)], check=True, capture_output=True, timeout=60)


@contextlib.contextmanager
def volume(folder: Path, size_mb: int, options: str = "") -> Iterator[Volume]:
    """A mounted volume; unmounted at the end. Skips loudly where mounting is not allowed."""
    try:
        mounted = Volume(folder, size_mb, options)
    except (OSError, subprocess.SubprocessError) as error:
        missing(f"an ext4 on a loop device: {error}")
    try:
        yield mounted
    finally:
        subprocess.run(["umount", str(mounted.path)], capture_output=True)


class ServerProcess(LaunchedServer):
    """A listening server on a data directory. With the `shim` preloaded, a test can make its disk slow or faulty."""

    def __init__(self, data: Path, *options: str, shim: Path | None = None) -> None:
        environment = dict(os.environ)
        self.plan = data.parent / "plan"  # the file from which the shim reads the fault to inject
        if shim is not None:
            environment |= {"LD_PRELOAD": str(shim), "PYNORI_SHIM": str(self.plan)}
        super().__init__(
            "--url", ANY_PORT_URL, "--data-dir", data, *options, cwd=ROOT, env=environment, stderr=subprocess.PIPE
        )
        self.wait_until_listening()

    def disk(self, error: int, milliseconds: int = 0, name: str = "journal.") -> None:
        """Make writes and syncs of files with this name wait for `milliseconds`, and then fail with the errno
        `error`.
        """
        temporary = self.plan.with_suffix(".new")
        temporary.write_text(f"{error} {milliseconds} {name}")
        temporary.rename(self.plan)

    def fail_once_then_hang(self, error: int, name: str) -> None:
        """Fail the next write or sync of files with this name, and hold the later ones until `heal`. It works once."""
        self.disk(error, -1, name)

    def heal(self) -> None:
        """End the injected disk fault."""
        self.plan.unlink(missing_ok=True)

    def call(self, method: str, path: str, body: object = None) -> tuple[int, dict[str, Any], dict[str, str]]:
        """Send a request and return its status, its JSON body and its headers with lower-case names, whatever the
        status.
        """
        data = body if isinstance(body, bytes) else None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, method=method)
        try:
            response = urllib.request.urlopen(request, timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            text = response.read()
            fields = {name.lower(): value for name, value in response.headers.items()}
            return response.status, json.loads(text) if text.startswith(b"{") else {}, fields

    def kill(self) -> None:
        self.process.kill()
        self.process.communicate()  # the pipes end when the server's own child processes have exited too


@contextlib.contextmanager
def served(data: Path, *words: str, shim: Path | None = None) -> Iterator[ServerProcess]:
    """A server with one database named `db`."""
    server = ServerProcess(data, *words, shim=shim)
    try:
        wait_until(lambda: _create_database(server))
        yield server
    finally:
        server.kill()


def _create_database(server: ServerProcess) -> bool:
    """Return whether `db` exists now. The first syncs of a new volume can be so slow that the outcome is not known."""
    status, body, _ = server.call("PUT", "/admin/databases?name=db", {"DatabaseName": "db"})
    if status == 201:
        return True
    record_status = server.call("GET", "/admin/databases?name=db")[0]
    has_timed_out = "Cluster.OperationTimeoutInSec" in str(body) or "had no leader for" in str(body)
    assert record_status == 200 or has_timed_out, (status, body)
    return record_status == 200 and "is being opened" not in str(server.call("GET", "/databases/db/stats")[1])
