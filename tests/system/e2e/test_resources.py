"""A server's process lives within its memory and its open files."""

import re
import resource
import time
from pathlib import Path
from urllib.error import HTTPError

import pytest

from pynori.limits import DATABASES_PRELOADED_MAX, MIB
from tests.system.e2e.conftest import Serve, ServerProcess


def metric(server: ServerProcess, name: str) -> float:
    (value,) = re.findall(rf"^pynori_{name} (\S+)$", server.text("/metrics"), re.MULTILINE)
    return float(value)


def test_memory_is_bounded_and_comes_back(serve: Serve, tmp_path: Path) -> None:
    """Twice the budget is written within it, the quiet server holds no pages, and a kill then loses nothing."""
    words = ("--data-dir", str(tmp_path), "--memory-budget-mb=64")
    with serve(*words) as server:
        server.call("PUT", "/admin/databases", {"DatabaseName": "db"})
        for number in range(256):
            server.call("PUT", f"/databases/db/docs?id=d/{number}", {"Text": "x" * 500_000})
            if number % 16 == 0:
                assert metric(server, "memory_pages_bytes") <= metric(server, "memory_pages_budget_bytes") == 32 * MIB
        deadline = time.monotonic() + 120
        while metric(server, "memory_pages_bytes"):
            assert time.monotonic() < deadline
            time.sleep(0.2)
    with serve(*words) as server:
        assert server.call("GET", "/databases/db/stats")["CountOfDocuments"] == 256


def test_more_databases_than_open_files(serve: Serve, tmp_path: Path) -> None:
    """Databases are unloaded to free files, and a restart loads none of them.

    Stopping its indexes keeps a database loaded. When none can be unloaded, the server says so and keeps accepting
    clients.
    """
    names = [f"db{number}" for number in range(DATABASES_PRELOADED_MAX + 1)]
    with serve("--data-dir", str(tmp_path)) as server:
        resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE, (120, 120))
        for name in names:
            server.call("PUT", "/admin/databases", {"DatabaseName": name})
            server.call("PUT", f"/databases/{name}/docs?id=a", {"Name": name})
        assert server.terminate()[0] == 0
    with serve("--data-dir", str(tmp_path)) as server:
        resource.prlimit(server.process.pid, resource.RLIMIT_NOFILE, (120, 120))
        assert metric(server, "databases_unloaded") == len(names)
        assert [server.call("GET", f"/databases/{name}/docs?id=a")["Results"][0]["Name"] for name in names] == names
        with pytest.raises(HTTPError) as refusal:
            for name in names:
                server.call("POST", f"/databases/{name}/admin/indexes/stop")
        assert refusal.value.code == 503 and b"of 120 are in use" in refusal.value.read()
        assert "running out of open files" in server.text("/health")
        for name in names[:3]:
            server.call("POST", f"/databases/{name}/admin/indexes/start")
        assert server.call("GET", f"/databases/{names[-1]}/stats")["CountOfDocuments"] == 1


def test_the_soft_limit_of_open_files_is_raised(serve: Serve) -> None:
    """The server takes what the hard limit allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard - 1, hard))
    try:
        with serve("--run-in-memory=true") as server:
            assert metric(server, "open_files_max") == hard
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
