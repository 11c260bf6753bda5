"""The Linux form and the POSIX form of each service of the operating system keep the same promise."""

import errno
import fcntl
import mmap
import os
import resource
import select
import shutil
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from pynori.runtime.net import local_sockets
from pynori.runtime.system import host


@pytest.fixture(params=["own", "posix"])
def form(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "posix":
        monkeypatch.setattr(host, "IS_LINUX", False)
        monkeypatch.setattr(host, "DESCRIPTOR_LINKS", "")


def test_a_wake_is_readable_until_it_is_cleared_however_often_it_was_set(form: None) -> None:
    with closing(host.Wake()) as wake:
        poll = select.poll()
        poll.register(wake.reader, select.POLLIN)
        assert not poll.poll(0)
        for _ in range(10_000):
            wake.set()
        assert poll.poll(0)
        wake.clear()
        assert not poll.poll(0)


def test_a_socket_at_a_long_path_accepts_until_it_is_stopped(form: None, tmp_path: Path) -> None:
    path = tmp_path / ("long" * 40) / "socket"
    path.parent.mkdir()
    with closing(local_sockets.listen(path)) as listener, ThreadPoolExecutor() as pool:
        with local_sockets.connect(path, 60_000) as caller, local_sockets.accept(listener) as accepted:
            caller.sendall(b"x")
            assert accepted.recv(1) == b"x"
        waiting = pool.submit(listener.accept)
        listener.stop()
        assert isinstance(waiting.exception(), OSError)
    assert path.is_socket()


def test_a_secret_can_be_read_from_both_paths(form: None) -> None:
    with host.paths_of_secret(b"key" * 1_000) as paths:
        assert [Path(path).read_bytes() for path in paths] == [b"key" * 1_000] * 2


def test_an_allocated_file_has_its_size(form: None, tmp_path: Path) -> None:
    with (tmp_path / "file").open("wb") as file:
        host.allocate_file(file.fileno(), 1_500_000)
        host.sync_data(file.fileno())
    assert (tmp_path / "file").stat().st_size == 1_500_000


def test_cpu_time_is_in_milliseconds(form: None) -> None:
    assert time.process_time() * 900 < host.cpu_time_ms(os.getpid()) < time.process_time() * 1_100


def test_memory_that_is_written_counts_as_private() -> None:
    _, before = host.process_memory()
    with mmap.mmap(-1, 64 * 2**20, flags=mmap.MAP_PRIVATE) as block:
        block[:: mmap.PAGESIZE] = b"1" * (len(block) // mmap.PAGESIZE)
        resident, private = host.process_memory(os.getpid())
    available, total = host.machine_memory()
    assert before + 48 * 2**20 < private < resident < total and 0 < available < total


def test_another_spelling_of_a_folder_leads_into_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where names are case-sensitive, a link stands in for the other spelling."""
    monkeypatch.setattr(host, "IS_LINUX", False)
    (tmp_path / "data").mkdir()
    if not (tmp_path / "DATA").exists():
        (tmp_path / "DATA").symlink_to("data")
    assert host.is_within(tmp_path / "DATA/new/file", tmp_path / "data")
    assert not host.is_within(tmp_path / "database", tmp_path / "data")


def test_on_macos_a_weaker_sync_never_hides_a_failed_one(tmp_path: Path) -> None:
    with (tmp_path / "file").open("wb") as file, pytest.MonkeyPatch.context() as patch:
        patch.setattr(host, "IS_MACOS", True)
        patch.setattr(fcntl, "fcntl", Mock(side_effect=[OSError(errno.ENOTSUP, ""), OSError(errno.EIO, "failed")]))
        host.sync_file(file.fileno())
        with pytest.raises(OSError, match="failed"):
            host.sync_file(file.fileno())


@pytest.mark.parametrize(
    ("soft", "hard", "raised"), [(256, 2**63 - 1, 10_240), (256, 4_096, 4_096), (65_536, 2**63 - 1, 65_536)]
)
def test_on_macos_the_limit_of_open_files_only_rises(soft, hard, raised):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(host, "IS_MACOS", True)
        patch.setattr(resource, "getrlimit", Mock(return_value=(soft, hard)))
        patch.setattr(resource, "setrlimit", Mock())
        host.raise_open_files_max()
        resource.setrlimit.assert_called_once_with(resource.RLIMIT_NOFILE, (raised, hard))


def test_a_disk_is_measured_in_bytes(tmp_path):
    usage = host.disk_usage(tmp_path)
    assert 0 < usage.free < usage.total == shutil.disk_usage(tmp_path).total
    with pytest.raises(FileNotFoundError):
        host.disk_usage(tmp_path / "missing")


def test_on_macos_a_disk_may_be_larger_than_16_tb(tmp_path):
    """`ci/macos` compares this layout with Apple's headers."""

    def statfs(path, report):
        struct.pack_into("=IiQQQ", report, 0, 4_096, 2**20, 2**34, 2**33 + 1, 2**33)
        return 0

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(host, "IS_MACOS", True)
        patch.setattr(host, "_libc", lambda: Mock(["statfs"], statfs=statfs))
        assert host.disk_usage(tmp_path) == (64 * 2**40, 32 * 2**40)
