"""A real server whose disk takes not one more byte, and then has space again."""

import errno
from pathlib import Path

from tests.robustness.faults.test_server import NO_WATERMARK, put
from tests.robustness.faults.tools import served
from tests.waiting import wait_until


def test_everything_resumes_without_a_restart(tmp_path: Path, shim: Path) -> None:
    """Both the cluster's state and the database accept writes again, also after the disk fills a second time."""
    with served(tmp_path / "data", *NO_WATERMARK, shim=shim) as server:
        for turn in range(2):

            def lock(key: str) -> int:
                return server.call("PUT", f"/databases/db/cmpxchg?key={key}&index=0", {"Object": 1})[0]

            assert put(server, f"before/{turn}")[0] == 201
            server.disk(errno.ENOSPC)
            assert lock(f"refused{turn}") >= 500 and put(server, "refused")[0] >= 500
            assert server.call("GET", "/health")[1]["status"] == "unhealthy"
            server.heal()
            wait_until(lambda: put(server, "after")[0] == 201 and not server.call("GET", "/health")[1]["problems"])
            assert lock(f"taken{turn}") == 200
            assert server.call("GET", f"/databases/db/docs?id=before/{turn}")[0] == 200
