"""Settings of all tests: servers do not care how full this machine's disk is. A dead address, and an S3 server."""

import contextlib
import gc
import os
import socket
from collections.abc import Generator, Iterator
from typing import Any

import pytest

pytest.register_assert_rewrite("tests.sharding.databases")

# Tests of the watch over the disk give their own limits on the command line, which comes before the environment.
os.environ["PYNORI_STORAGE_FREESPACEWARNPERCENT"] = "0"
os.environ["PYNORI_STORAGE_FREESPACEREFUSEPERCENT"] = "0"
os.environ["PYNORI_STORAGE_FREESPACEREFUSEINMB"] = "64"


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    """Collect the garbage of each file at its end.

    Otherwise its finalizers would run at some moment of a later test, which may count or forbid warnings, and would
    get a ResourceWarning for each socket that the file has left open.
    """
    try:
        return (yield)
    finally:
        if nextitem is not None and nextitem.path != item.path:
            gc.collect()
            gc.freeze()  # or each collection would scan what all earlier files have kept, which takes seconds


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Name a failed test at once. Its details follow only at the end of the run, which may be half an hour later."""
    if report.failed and hasattr(report, "node"):  # in the process that controls a parallel run
        print(f"\nFAILED {report.nodeid}", flush=True)


@pytest.fixture(scope="session", autouse=True)
def transport_from_the_environment() -> Iterator[None]:
    """`ci/transport` chooses the threads of the servers that tests start. Servers in this process follow that too."""
    with pytest.MonkeyPatch.context() as patch:
        if "PYNORI_NETWORK_THREADS" in os.environ:
            from pynori.http.connection import network

            thread_count = int(os.environ["PYNORI_NETWORK_THREADS"])
            hand_over = network.HAND_OVERS[os.environ.get("PYNORI_NETWORK_HANDOVER", "UnderLoad")]
            patch.setattr(network, "default_thread_count", lambda _: thread_count)
            patch.setitem(network.HAND_OVERS, "UnderLoad", hand_over)
        yield


@pytest.fixture
def dead_url() -> Iterator[str]:
    """The URL of a port that this test holds, and at which nobody listens."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{held.getsockname()[1]}"


@pytest.fixture
def s3_settings(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The wire's S3Settings of an empty folder on a real S3 server."""
    from tests.backup.s3 import new_folder

    return new_folder(monkeypatch)


@pytest.fixture
def postgresql() -> Iterator[Any]:
    """An empty `SqlDatabase` (tests/sql/servers.py) on a real PostgreSQL server."""
    from tests.sql.servers import shared_postgresql

    with contextlib.closing(shared_postgresql().new_database()) as database:
        yield database


@pytest.fixture
def mariadb() -> Iterator[Any]:
    """An empty `SqlDatabase` on a real MariaDB server."""
    from tests.sql.servers import shared_mariadb

    with contextlib.closing(shared_mariadb().new_database()) as database:
        yield database


@pytest.fixture(scope="session")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Any:
    """The `Certificates` of tests/secured.py."""
    from tests.secured import Certificates

    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="session", autouse=True)
def early_s3_server(request: pytest.FixtureRequest) -> None:
    """SeaweedFS holds writes back in its first 15 seconds. Other tests run meanwhile; its own report a failed start.

    In a parallel run, only the processes that get such a test start a server.
    """
    is_parallel = hasattr(request.config, "workerinput")
    if not is_parallel and any("s3_settings" in item.fixturenames for item in request.session.items):
        from tests.backup.s3 import new_folder

        with pytest.MonkeyPatch.context() as patch, contextlib.suppress(pytest.skip.Exception, AssertionError):
            new_folder(patch)
